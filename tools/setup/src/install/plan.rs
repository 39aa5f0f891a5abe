//! The changes that set a machine up: how they are found, checked and made.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use cairn_authority::enrollment::{checked_addresses, identities};
use cairn_cli::client;
use cairn_cli::connection::Connection;
use cairn_cli::exit::{Usage, print_stderr};
use cairn_cli::output::print_line;
use cairn_cli::quoting::shell_word;
use cairn_cli::systemd::systemctl;
use cairn_engine::Cluster;
use cairn_engine::certificates::known_namenodes;
use cairn_host::tls::Tls;
use cairn_host::tls::files::CERTIFICATE;
use cairn_proto::sort::SharedSort;
use nix::sys::stat::{Mode, umask};

use super::directories::{Survey, require_empty};
use super::files::{Existing, Files};
use super::places::{self, ACCOUNT, Places};
use super::services::{self, Service};
use super::setup::{PORT, Setup};
use super::{MachineArgs, network};
use crate::ca::enrollment::{Machine, TokenRole};

/// Time limit for one request to the cluster.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for the nodes to serve, unless `--timeout` gives another one.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// What a command is to make of this machine.
pub struct Plan {
    /// Where the files go.
    pub places: Places,
    /// The configuration that the command has found.
    pub existing: Option<Existing>,
    /// That, with the command's arguments.
    pub setup: Setup,
    /// Whether nothing is to be changed.
    pub dry_run: bool,
    /// Whether the nodes that run know no address at which the namenodes are now.
    pub has_lost_namenodes: bool,
    /// Time for the cluster to answer, and for the nodes to serve.
    pub timeout: Duration,
    survey: Survey,
    /// The files as the command has found them.
    old_files: Files,
    new_files: Files,
    services: Vec<Service>,
    /// Why systemd does not start them.
    no_units: Option<&'static str>,
}

impl Plan {
    /// Adds the arguments and the `role` of a token for `namenodes` to what the machine is set up for, and examines the
    /// directories.
    pub fn new(
        connection: &Connection,
        args: MachineArgs,
        role: Option<TokenRole>,
        namenodes: &[String],
    ) -> Result<Plan> {
        if connection.tls.is_some() {
            bail!(Usage("--tls does not apply: this command makes the certificates, below --dir".into()));
        }
        let places = Places::find(connection.config.clone(), args.dir.clone())?;
        let old_files = Files::read(&places.config)?;
        let existing = old_files.existing(&places.config)?;
        if let Some(existing) = existing.as_ref().filter(|existing| !existing.uses(&places)) {
            bail!(
                "{} has settings that are not for the certificates in {}; move it away, or give --config or --dir",
                existing.path.display(),
                places.state.display()
            );
        }
        let named = args.disks.iter().map(|disk| places::absolute(disk)).collect::<Result<Vec<_>>>()?;
        let before = existing.as_ref().map(|existing| &existing.setup);
        let mut setup = merge(before, &args, &named, role)?;
        if setup.is_server() && setup.host.is_empty() {
            setup.host = network::own_address(namenodes)?;
        }
        if setup.is_server() {
            network::check_host(&setup.host, namenodes)?;
        }
        let (state, mut survey) = (&places.state, Survey::default());
        places
            .check_usable(state, require_empty(state).is_ok())
            .with_context(|| state.display().to_string())?;
        if setup.has_namenode {
            let configured = existing.as_ref().and_then(|existing| existing.file.namenode.as_ref());
            survey.add_namenode(&places, &configured.map_or(places.namenode(), |node| node.dir.clone()))?;
        }
        survey.add_disks(&places, &setup.disks, &named)?;
        let present = Some(known_namenodes(&places.user())).filter(|known| !known.is_empty());
        setup.namenodes = present.unwrap_or(setup.namenodes);
        let (dry_run, timeout) = (args.dry_run, connection.timeout.unwrap_or(START_TIMEOUT));
        Ok(Plan {
            places,
            existing,
            setup,
            dry_run,
            has_lost_namenodes: false,
            timeout,
            survey,
            new_files: old_files.clone(),
            old_files,
            services: Vec::new(),
            no_units: None,
        })
    }

    /// Returns the machine as the cluster's authority is to know it.
    pub fn machine(&self) -> Machine {
        let Setup { name, host, .. } = &self.setup;
        let mut addresses =
            if self.setup.is_server() { vec![host.clone(), name.clone()] } else { Vec::new() };
        // The name is for browsers and Prometheus, and need not be a host name.
        addresses
            .retain(|address| address == host || checked_addresses(std::slice::from_ref(address)).is_ok());
        let (node_dir, user_dir) = (self.places.node(), self.places.user());
        Machine { name: name.clone(), addresses, node_dir, user_dir }
    }

    /// Returns the id of the cluster that this machine has joined, if a directory has any: as the cluster says, else as
    /// the directories do that were in use before this command.
    pub async fn own_cluster(&self) -> Option<String> {
        self.survey.clusters.first()?;
        let ask = async { Some(Cluster::connect(self.client().ok()?).await.ok()?.cluster_id().to_owned()) };
        let earlier = self.earlier();
        let is_own = |dir: &PathBuf| {
            *dir == self.places.namenode() || earlier.iter().any(|one| one.dirs.contains(dir))
        };
        ask.await.or_else(|| Some(self.survey.clusters.iter().find(|(dir, _)| is_own(dir))?.1.clone()))
    }

    /// Whether the directory of the namenode is that of a cluster.
    pub fn has_namenode_state(&self) -> bool {
        self.survey.clusters.iter().any(|(dir, _)| *dir == self.places.namenode())
    }

    /// Refuses certificates with which the nodes or commands could not reach the cluster.
    pub fn check_certificates(&self) -> Result<()> {
        let dirs = self.setup.is_server().then(|| self.places.node()).into_iter().chain([self.places.user()]);
        // A namenode replaces them when it starts.
        for dir in dirs.filter(|_| !self.setup.has_namenode) {
            Tls::load(&dir).map_err(|error| anyhow!("{error}; give a token from `cairn ca token`"))?;
        }
        Ok(())
    }

    /// Returns the settings for a short request to the cluster.
    pub fn client(&self) -> Result<cairn_engine::Config> {
        Ok(cairn_engine::Config {
            namenodes: self.setup.namenodes.clone(),
            machine: client::machine(Some(&self.places.user()))?,
            operation_timeout: ANSWER_TIMEOUT,
            ..cairn_engine::Config::default()
        })
    }

    /// Takes the namenodes of the cluster that has accepted the token, and the certificates if there are any.
    pub fn set_namenodes(&mut self, namenodes: Vec<String>) -> Result<()> {
        if let Some(Existing { setup, path, .. }) = &self.existing
            && !self.places.user().join(CERTIFICATE).exists()
            && !setup.namenodes.iter().any(|address| namenodes.contains(address))
        {
            let (config, theirs) = (path.display(), setup.namenodes.join(", "));
            bail!("{config} is of another cluster, at {theirs}; move it away if that cluster is gone");
        }
        self.setup.namenodes = namenodes;
        Ok(())
    }

    /// Completes the plan for the cluster with this id, and refuses it if a step would fail or harm.
    pub fn check(&mut self, cluster_id: Option<&str>) -> Result<()> {
        self.survey.require_cluster(cluster_id)?;
        let own = self.setup.namenode_address();
        if self.setup.has_namenode && !self.setup.namenodes.contains(&own) {
            self.setup.namenodes.push(own);
        }
        self.setup.namenodes.shared_sort();
        let (files, settings) = self.old_files.changed_to(&self.setup, &self.places)?;
        (self.new_files, self.services) = (files, Service::all(&settings));
        for (path, _) in self.changes() {
            places::check_replaceable(&path).with_context(|| path.display().to_string())?;
        }
        self.no_units = services::why_no_units(&self.places, &self.services);
        let in_use = Vec::from_iter(self.earlier().into_iter().flat_map(|service| service.ports));
        for service in &self.services {
            let mut new =
                service.ports.iter().filter(|new| in_use.iter().all(|old| old.port() != new.port()));
            new.try_for_each(|address| network::check_free(*address))?;
            if self.no_units.is_none() {
                service.check_visible(&self.places.state)?;
            }
        }
        self.survey.warnings.iter().for_each(|text| print_stderr(format_args!("cairn: warning: {text}")));
        Ok(())
    }

    /// Returns the setup that the machine has, if its namenode is to get another address.
    pub fn moves_from(&self) -> Option<Setup> {
        let old = &self.existing.as_ref()?.setup;
        (old.has_namenode && old.namenode_address() != self.setup.namenode_address()).then(|| old.clone())
    }

    /// Stops the nodes that run with the earlier configuration.
    pub fn stop_nodes(&self) -> Result<()> {
        services::stop(&self.earlier(), self.no_units.is_none())
    }

    fn changes(&self) -> Vec<(PathBuf, &str)> {
        self.new_files.changes(&self.old_files, &self.places.config)
    }

    fn earlier(&self) -> Vec<Service> {
        self.existing.iter().flat_map(|existing| Service::all(&existing.file)).collect()
    }

    /// Whether a node that runs has to start again, to get its new settings or disks.
    fn needs_restart(&self, service: &Service) -> bool {
        let has_new_disk = service.dirs.iter().any(|dir| self.survey.new_disks.contains(dir));
        self.earlier().iter().any(|old| {
            old.role == service.role && (old != service || has_new_disk || self.has_lost_namenodes)
        })
    }

    /// Prints what [`Plan::carry_out`] would do.
    pub fn describe(&self) -> Result<()> {
        print_line(format_args!(
            "would store the certificates of {} in {}",
            self.setup.name,
            self.places.state.display()
        ))?;
        for disk in &self.survey.new_disks {
            print_line(format_args!("would prepare the disk {}", disk.display()))?;
        }
        for service in &self.services {
            let start = if self.needs_restart(service) { "restart" } else { "start" };
            print_line(match self.no_units {
                Some(why) => format!("would print how to {start} the {}: {why}", service.role),
                None => format!("would {start} {}", service.unit()),
            })?;
        }
        if self.changes().is_empty() {
            print_line(format_args!("would leave {} as it is", self.places.config.display()))?;
        }
        for (path, text) in self.changes() {
            print_line(format_args!("would write {}:\n{}", path.display(), text.trim_end()))?;
        }
        Ok(())
    }

    /// Makes the directory of the certificates, and keeps a second command out for as long as the result is held.
    pub fn lock(&self) -> Result<fs::File> {
        // The roles must be able to read what root writes. Keys have their own mode.
        umask(Mode::from_bits_truncate(0o022));
        let state = &self.places.state;
        if require_empty(state).is_ok() {
            self.places.hand_over(state)?;
        }
        self.places.lock()
    }

    /// Prepares the disks, writes the configuration, and starts the nodes or prints how to.
    pub async fn carry_out(&self) -> Result<()> {
        let config = &self.places.config;
        if Files::read(config)? != self.old_files {
            bail!("{} has changed meanwhile; repeat this command", config.display());
        }
        self.survey.new_disks.iter().try_for_each(|disk| self.places.hand_over(disk))?;
        if self.setup.has_namenode
            && self.places.namenode().exists()
            && require_empty(&self.places.namenode()).is_ok()
        {
            // It is the mount point of a disk for the namenode.
            self.places.hand_over(&self.places.namenode())?;
        }
        let units = if self.no_units.is_none() { &self.services[..] } else { &[] };
        // Before the configuration is written: a repeated command could not tell that the node runs with the old one.
        for service in units.iter().filter(|service| self.needs_restart(service)) {
            systemctl(&["stop", &service.unit()])?;
        }
        for (path, text) in self.changes() {
            places::replace(&path, text)?;
            print_line(format_args!("wrote {}", path.display()))?;
        }
        if self.changes().is_empty() {
            print_line(format_args!("kept {}", config.display()))?;
        }
        for service in units {
            systemctl(&["enable", "--now", &service.unit()])?;
        }
        if self.services.is_empty() || self.print_starts()? {
            return Ok(());
        }
        services::wait(&self.services, self.client()?, self.timeout).await?;
        self.services
            .iter()
            .try_for_each(|one| print_line(format_args!("the {} serves at {}", one.role, one.advertise)))
    }

    /// Prints the commands for the nodes that have to be started by hand. Returns whether there are any.
    fn print_starts(&self) -> Result<bool> {
        let Some(why) = self.no_units else { return Ok(false) };
        let (config, mut lines) = (self.places.config.to_string_lossy(), String::new());
        let user = self.places.account.map(|_| format!("runuser -u {ACCOUNT} -- ")).unwrap_or_default();
        for service in &self.services {
            let runs = |one: &Service| one.role == service.role && one.runs();
            let remark = match self.earlier().iter().any(runs) {
                true if self.needs_restart(service) => "   # stop the one that runs first",
                true => continue,
                false => "",
            };
            lines += &format!("\n  {user}cairn {} --config {}{remark}", service.role, shell_word(&config));
        }
        if !lines.is_empty() {
            print_line(format_args!(
                "\nNothing was started: {why}. Start these, and keep them running:{lines}"
            ))?;
        }
        Ok(!lines.is_empty())
    }
}

/// Adds the arguments, the `named` disks and a token's role to the setup that a machine has. No role is taken away.
fn merge(
    before: Option<&Setup>,
    args: &MachineArgs,
    named: &[PathBuf],
    role: Option<TokenRole>,
) -> Result<Setup> {
    let usage = |text: &str| Err(Usage(text.into()).into());
    let blank = Setup { port: PORT, ..Setup::default() };
    let old = before.unwrap_or(&blank);
    let mut setup = old.clone();
    setup.name = args
        .name
        .clone()
        .or((!old.name.is_empty()).then(|| old.name.clone()))
        .unwrap_or_else(client::host_name);
    setup.host = args.address.as_ref().map_or(setup.host, |host| host.trim_matches(['[', ']']).into());
    setup.port = args.port.unwrap_or(old.port);
    setup.rack = args.rack.clone().or(setup.rack);
    setup.has_namenode |= role == Some(TokenRole::Namenode);
    setup.disks.extend(named.iter().filter(|disk| !old.disks.contains(disk)).cloned());
    match role {
        None if before.is_none() => {
            return usage(
                "this machine has not joined yet; give a token from `cairn init` or `cairn ca token`",
            );
        }
        None if (setup.host != old.host && !old.has_namenode) || setup.is_server() != old.is_server() => {
            return usage(
                "a new address or role needs a new certificate; give a token from `cairn ca token`",
            );
        }
        Some(TokenRole::Client) if old.has_namenode => {
            return usage("the machine of a namenode can mount and run gateways without a client's token");
        }
        Some(TokenRole::Client) if setup.is_server() && (!old.is_server() || setup.host != old.host) => {
            return usage("a client's token gives no datanode and no address; see `cairn ca token datanode`");
        }
        Some(TokenRole::Datanode) if setup.disks.is_empty() => {
            return usage("a datanode needs disks; give --disks DIR,...");
        }
        _ => {}
    }
    if let Err(error) = identities(&setup.name, TokenRole::Client) {
        return usage(&format!("{}; give --name", error.detail));
    }
    if !old.name.is_empty() && setup.name != old.name {
        return usage(&format!("this machine has joined as {}, and keeps its name", old.name));
    }
    if !setup.is_server() && (args.address.is_some() || args.port.is_some()) {
        return usage("--address and --port are for namenodes and datanodes");
    }
    if args
        .rack
        .as_ref()
        .is_some_and(|rack| setup.disks.is_empty() || rack.is_empty() || rack.contains(char::is_control))
    {
        return usage("--rack takes a name without control characters, for a machine with disks");
    }
    Ok(setup)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        machine: MachineArgs,
    }

    fn merged(before: Option<&Setup>, role: Option<TokenRole>, line: &str) -> Result<Setup> {
        let args = Line::parse_from(["join"].into_iter().chain(line.split_whitespace())).machine;
        merge(before, &args, &args.disks, role)
    }

    #[test]
    fn a_repeated_command_adds_disks_and_takes_nothing_away() {
        let line = "--name h2 --address a --rack r --disks /1,/2";
        let first = merged(None, Some(TokenRole::Namenode), line).unwrap();
        assert_eq!(merged(Some(&first), Some(TokenRole::Namenode), line).unwrap(), first);
        for role in [None, Some(TokenRole::Datanode)] {
            let disks = ["/1", "/2", "/3"].map(PathBuf::from).to_vec();
            assert_eq!(
                merged(Some(&first), role, "--disks /3 /2").unwrap(),
                Setup { disks, ..first.clone() }
            );
        }
    }

    #[test]
    fn arguments_that_cannot_be_followed_are_refused() {
        let namenode = merged(None, Some(TokenRole::Namenode), "--name h2 --address a").unwrap();
        let client = merged(None, Some(TokenRole::Client), "--name c").unwrap();
        for (before, role, line, cause) in [
            (None, None, "--disks /1", "has not joined"),
            (None, Some(TokenRole::Client), "--disks /1", "a client's token"),
            (None, Some(TokenRole::Datanode), "", "needs disks"),
            (None, Some(TokenRole::Client), "--name a/b", "give --name"),
            (None, Some(TokenRole::Client), "--name c --port 9000", "are for namenodes"),
            (Some(&client), None, "--disks /1", "give a token"),
            (Some(&namenode), None, "--name h3", "keeps its name"),
            (Some(&namenode), None, "--rack r", "with disks"),
            (Some(&namenode), Some(TokenRole::Client), "", "without a client's token"),
        ] {
            let error = merged(before, role, line).unwrap_err().to_string();
            assert!(error.contains(cause), "{line}: {error}");
        }
    }
}
