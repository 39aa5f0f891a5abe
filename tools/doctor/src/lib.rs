//! `cairn doctor`: checks this machine's setup, the connections to the nodes, and the cluster's health.
//!
//! Each part first collects facts, which needs I/O, then evaluates them, which does not. Each possible finding
//! has a code ([`cairn_ops::health_code`]) and a section in `docs/health.md`.

// These macros panic if the reader is gone; `output` and `exit::print_stderr` handle that.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod certificates;
mod cluster;
mod datanodes;
mod disk;
mod explain;
mod finding;
mod gateways;
mod kerberos;
mod kernel;
mod machine;
mod port;
mod rights;
mod root_owner;
mod shares;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, anyhow};
use cairn_cli::addresses::host_port;
use cairn_cli::client;
use cairn_cli::config;
use cairn_cli::connection::Connection;
use cairn_cli::exit::Usage;
use cairn_cli::{output, selection};
use cairn_engine::Probe;
use cairn_host::tls::right::Right;
use cairn_ops::encryption;
use cairn_ops::health_code::HealthCode;
use cairn_proto::fs::Encryption;
use cairn_proto::sort::SharedSort;
use cairn_setup::ServerFile;
use cairn_setup::install::{ACCOUNT, act_as_roles};
use clap::{Args, ValueEnum};
use futures::future::BoxFuture;
use futures::future::join_all;

use self::disk::Purpose;
use self::finding::Findings;

/// Timeout of a node's or a mount's answer, and of the leader's status.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of files that a datanode keeps open for a data directory, with some to spare.
const FILES_OF_DIRECTORY: u64 = 1024;
/// Number of files that a role opens besides connections and chunks.
const FILES_OF_ROLE: u64 = 256;

/// Arguments of `cairn doctor`.
#[derive(Args)]
pub struct Doctor {
    /// Check only this machine; ask neither namenodes nor the cluster
    #[arg(long)]
    local: bool,
    /// Check this role [default: all roles in the configuration file]
    #[arg(long, value_name = "ROLE")]
    role: Vec<Role>,
    /// Show only warnings and failures
    #[arg(short, long)]
    quiet: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// Check nothing: print what a health code means, and what to do about it
    #[arg(long, value_name = "CODE", value_parser = explain::parse_code, conflicts_with_all = ["local", "role", "quiet", "json"])]
    explain: Option<HealthCode>,
}

/// What a machine can be set up for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Role {
    /// A namenode
    Namenode,
    /// A datanode
    Datanode,
    /// Mounts
    Mount,
    /// An HDFS gateway
    Hdfs,
    /// An S3 gateway
    S3,
}

/// Runs the checks; returns the exit code: 0 nothing is wrong, 1 warnings, 2 failures.
pub fn run(connection: Connection, args: Doctor) -> BoxFuture<'static, Result<u8>> {
    Box::pin(async move {
        let connection = &connection;
        if let Some(code) = args.explain {
            return output::print(explain::explanation(code)).map(|()| 0);
        }
        let mut findings = Findings::default();
        let path = config::File::path_of(connection);
        let file = configuration(path.as_deref(), &mut findings);
        let section = connection.section();
        if let Ok(section) = &section {
            certificates::check(certificates::CLIENT, section.tls.as_deref(), &mut findings);
        }
        let mut namenodes = section.as_ref().map(|section| section.namenodes.clone()).unwrap_or_default();
        if let Some((_, file)) = &file {
            let own = file.datanode.iter().flat_map(|datanode| &datanode.namenodes);
            let peers = file.namenode.iter().flat_map(|namenode| &namenode.peers);
            if namenodes.is_empty() {
                namenodes = own.chain(peers).cloned().collect();
                namenodes.shared_sort();
                namenodes.dedup();
            }
        }
        let resolved: Vec<SocketAddr> =
            namenodes.iter().filter_map(|address| port::resolve(address).ok()).flatten().collect();
        let (has, file) = file.unwrap_or_default();
        let wants = |role: Role| {
            if args.role.is_empty() { has.contains(&role) } else { args.role.contains(&role) }
        };
        if wants(Role::Namenode) {
            namenode(file.namenode.unwrap_or_default(), path.as_deref(), &resolved, &mut findings);
        }
        if wants(Role::Datanode) {
            datanode(
                file.datanode.unwrap_or_default(),
                path.as_deref(),
                &namenodes,
                &resolved,
                &mut findings,
            );
        }
        if wants(Role::Hdfs) {
            let config = file.hdfs.unwrap_or_default();
            let has_tls = config.tls.is_some() || section.as_ref().is_ok_and(|section| section.tls.is_some());
            kerberos::check(&config, has_tls, !args.local, &mut findings);
            gateway(config, &mut findings);
        }
        if wants(Role::S3) {
            s3_gateway(file.s3.unwrap_or_default(), &mut findings);
        }
        // A machine without any role is a client, which may want to mount.
        if wants(Role::Mount) || args.role.is_empty() && has.is_empty() {
            let mut options = cairn_fuse::MountOptions::new(PathBuf::new());
            options.allow_other = file.common.mount.allow_other.unwrap_or(false);
            let list = file.common.mount.options.as_deref().unwrap_or_default();
            if let Err(error) =
                cairn_mount::options::apply(list, false, &mut options, &mut connection.clone())
            {
                findings.fail("mount", HealthCode::ConfigInvalid, format!("[mount] options: {error:#}"));
            }
            let others = options.allow_other;
            machine::check_fuse(&machine::examine_fuse(), wants(Role::Mount), others, &mut findings);
        }
        if args.role.is_empty() || wants(Role::Mount) {
            kernel::check(&kernel::release(), &mut findings);
            machine::check_mounts(ANSWER_TIMEOUT, &mut findings).await;
        }
        for (role, name) in [(Role::Hdfs, "hdfs"), (Role::S3, "s3")] {
            if !args.local && (args.role.is_empty() || wants(role)) {
                gateways::check_running(name, &namenodes, &mut findings);
            }
        }
        let mut connected = None;
        let wrong = section.as_ref().err().filter(|error| error.downcast_ref::<Usage>().is_some());
        if let Some(error) = wrong {
            findings.fail("namenodes", HealthCode::ConfigInvalid, format!("{error:#}"));
        } else if !args.local {
            if namenodes.is_empty() {
                let text = selection::why_none_runs(&config::ConfigDirs::from_environment())
                    .unwrap_or("no namenodes are configured".into());
                findings.fail("namenodes", HealthCode::NamenodesNotConfigured, text);
            } else {
                let tls = section.ok().and_then(|section| section.tls);
                connected = cluster(&connection_for(connection, &namenodes, tls), &mut findings).await;
            }
        }
        if args.role.is_empty() {
            shares::check(connected.as_ref(), &mut findings).await;
        }
        if args.json {
            output::print_json(&findings.as_json())?;
        } else {
            output::print(findings.render(args.quiet))?;
        }
        Ok(findings.exit_code())
    })
}

/// Reads the file that roles and commands would read, and returns it with the roles that have a section.
fn configuration(path: Option<&Path>, findings: &mut Findings) -> Option<(Vec<Role>, ServerFile)> {
    let Some(path) = path else {
        findings.fine("configuration", "no file; everything is as built in");
        return None;
    };
    let shown = path.display();
    let text = std::fs::read_to_string(path).map_err(|error| anyhow!(config::why_unreadable(&error)));
    let parse = |text: &str| Ok((ServerFile::parse(text)?, text.to_owned()));
    let (mut file, text) =
        match text.and_then(|text| cairn_cli::machine_file::parse_completed(path, &text, parse)) {
            Ok(read) => read,
            Err(error) => {
                let text = format!("{shown}: {}", format!("{error:#}").replace('\n', "\n        "));
                findings.fail("configuration", HealthCode::ConfigInvalid, text);
                return None;
            }
        };
    for warning in file.common.warnings() {
        findings.warn("configuration", HealthCode::ConfigInvalid, format!("{shown}: {warning}"));
    }
    for path in file.relative_paths() {
        let path = path.display();
        let text = format!("{path:?} is relative to where a program is started; write the whole path");
        findings.warn("configuration", HealthCode::ConfigInvalid, text);
    }
    let sections: toml::Table = toml::from_str(&text).unwrap_or_default();
    let names: Vec<&str> = sections.keys().map(String::as_str).collect();
    findings.fine("configuration", format!("{shown}: sections {}", names.join(", ")));
    let roles = [Role::Namenode, Role::Datanode, Role::Mount, Role::Hdfs, Role::S3];
    let has =
        |role: &Role| role.to_possible_value().is_some_and(|value| sections.contains_key(value.get_name()));
    Some((roles.into_iter().filter(has).collect(), file))
}

/// Runs checks as the user of the roles that `file` configures: root can write where that user cannot.
fn as_roles(
    role: &'static str,
    file: Option<&Path>,
    findings: &mut Findings,
    checks: impl FnOnce(&mut Findings),
) {
    let acting = act_as_roles(file);
    match &acting {
        Ok(Some(_)) => findings.fine(role, format!("directories are checked as the user {ACCOUNT}")),
        Ok(None) => {}
        Err(error) => findings.fine(role, format!("directories are checked as root: {error:#}")),
    }
    checks(findings);
}

fn namenode(
    config: cairn_namenode::Config,
    file: Option<&Path>,
    namenodes: &[SocketAddr],
    findings: &mut Findings,
) {
    let role = "namenode";
    let config = match config.checked() {
        Ok(config) => config,
        Err(error) => {
            let text = format!("[namenode] {}", error.detail);
            return findings.fail(role, HealthCode::ConfigInvalid, text);
        }
    };
    as_roles(role, file, findings, |findings| {
        let directories = [disk::examine(&config.dir)];
        disk::check(&directories, Purpose::namenode(), findings);
        let assumed = config.assume_encrypted.then_some(Encryption::Assumed);
        disk::show_encryption(&directories, role, assumed, findings);
    });
    certificates::check(role, config.tls.as_deref(), findings);
    let pid = port::check_all(role, [("listen", Some(config.listen)), ("http", config.http)], findings);
    let resolved = port::resolve(&config.advertise);
    port::check_advertised(role, &config.advertise, &resolved, namenodes, findings);
    let wanted = config.max_connections as u64 + FILES_OF_ROLE;
    machine::check_open_files(role, machine::open_files(pid), wanted, findings);
}

fn datanode(
    mut config: cairn_datanode::Config,
    file: Option<&Path>,
    addresses: &[String],
    namenodes: &[SocketAddr],
    findings: &mut Findings,
) {
    let role = "datanode";
    if config.namenodes.is_empty() {
        config.namenodes = addresses.to_vec();
    }
    if let Err(error) = config.check() {
        findings.fail(role, HealthCode::ConfigInvalid, format!("[datanode] {}", error.detail));
    }
    as_roles(role, file, findings, |findings| {
        let directories = disk::examine_data_directories(&config.dirs);
        disk::check(&directories, Purpose::datanode(config.reserve_bytes), findings);
        disk::show_classes(&directories, &config, findings);
        let assumed = config.assume_encrypted.then_some(Encryption::Assumed);
        disk::show_encryption(&directories, role, assumed, findings);
    });
    certificates::check(role, config.tls.as_deref(), findings);
    let pid = port::check_all(role, [("listen", Some(config.listen)), ("http", config.http)], findings);
    if !config.advertise.is_empty() {
        let resolved = port::resolve(&config.advertise);
        port::check_advertised(role, &config.advertise, &resolved, namenodes, findings);
    }
    let connections = (config.max_connections as u64).saturating_mul(2);
    let wanted = connections.saturating_add(FILES_OF_DIRECTORY * config.dirs.len() as u64 + FILES_OF_ROLE);
    machine::check_open_files(role, machine::open_files(pid), wanted, findings);
}

fn gateway(config: cairn_gateway::config::hdfs::Config, findings: &mut Findings) {
    let role = "hdfs";
    if let Err(error) = config.check() {
        return findings.fail(role, HealthCode::ConfigInvalid, format!("[hdfs] {}", error.detail));
    }
    certificates::check_server(role, config.https_tls.as_deref(), findings);
    let [rpc, data, http] = [config.rpc, config.data, config.http].map(Some);
    let pid = port::check_all(
        role,
        [("rpc", rpc), ("data", data), ("http", http), ("https", config.https)],
        findings,
    );
    // Clients find all gateways by these names, and read and write blocks there.
    for host in std::iter::once(config.host()).chain(config.gateways.iter().cloned()) {
        if let Err(why) = port::resolve(&host_port(&host, config.rpc.port())) {
            findings.fail(role, HealthCode::AddressUnusable, format!("gateway {host}: {why}"));
        }
    }
    let wanted = (config.max_connections as u64).saturating_mul(2) + FILES_OF_ROLE;
    machine::check_open_files(role, machine::open_files(pid), wanted, findings);
}

fn s3_gateway(config: cairn_gateway::config::s3::Config, findings: &mut Findings) {
    let role = "s3";
    if let Err(error) = config.check() {
        return findings.fail(role, HealthCode::ConfigInvalid, format!("[s3] {}", error.detail));
    }
    certificates::check_server(role, config.https.as_deref(), findings);
    let pid = port::check_all(role, [("listen", Some(config.listen)), ("http", config.http)], findings);
    let wanted = (config.max_connections as u64).saturating_mul(2) + FILES_OF_ROLE;
    machine::check_open_files(role, machine::open_files(pid), wanted, findings);
}

/// Checks the cluster, and returns the connection to it, if that reaches all paths.
async fn cluster(connection: &Connection, findings: &mut Findings) -> Option<cairn_engine::Cluster> {
    let timeout = connection.timeout.unwrap_or(ANSWER_TIMEOUT).min(ANSWER_TIMEOUT);
    if connection.tls.as_deref().is_some_and(certificates::belongs_to_other_user) {
        let text = "not checked: this user cannot read the client's certificate, and so can run no command; use sudo, \
                    or join with a token from `cairn ca token client --user`";
        findings.warn("namenodes", HealthCode::CertificateUnusable, text);
        return None;
    }
    let machine = match client::settings("doctor", connection, None) {
        Ok(config) => config.machine,
        Err(error) => {
            findings.fail("tls", HealthCode::CertificateUnusable, format!("{error:#}"));
            return None;
        }
    };
    let probes = connection.namenodes.iter().map(|address| {
        let machine = &machine;
        async move { (address.clone(), Probe::of(address, machine, timeout).await) }
    });
    if !cluster::check_namenodes(&join_all(probes).await, findings) {
        return None;
    }
    let status = async {
        let connected = client::connect("doctor", connection, Some(timeout)).await?;
        anyhow::Ok((connected.status().await?, connected))
    };
    match status.await {
        Ok((status, connected)) => {
            datanodes::check(&connected, &status, timeout, findings).await;
            cluster::check_cluster(&status, findings);
            // A confined client may not list the settings.
            let settings = connected.settings().await.unwrap_or_default();
            cluster::explain_min_replicas(&status, &settings, findings);
            // Otherwise the warnings have named the nodes.
            if encryption::coverage(&status) != encryption::Coverage::Incomplete {
                findings.fine("cluster", encryption::describe(&status));
            }
            if machine.tls.is_some() {
                rights::check_capabilities(&settings, findings);
            } else if status.snapshot_locks.is_some() {
                let text = "snapshots are locked, but without TLS any client can break the locks";
                findings.warn("tls", HealthCode::LocksNeedTls, text);
            }
            let user = machine.tls.as_ref().and_then(|tls| tls.own().user().cloned());
            let is_confined =
                user.as_ref().is_some_and(|user| user.subdir.is_some() || user.right() == Right::Observe);
            root_owner::check(&connected, &connection.namenodes, is_confined, findings).await;
            if user.is_some_and(|user| user.right() == Right::Admin) {
                rights::check(connection, &connected, &status, findings).await;
            }
            (!is_confined).then_some(connected)
        }
        Err(error) => {
            findings.fail("cluster", HealthCode::ClusterUnreachable, format!("{error:#}"));
            None
        }
    }
}

/// Returns the connection to these namenodes, with the certificate configured together with them, if any: a
/// role may know addresses where clients know none.
fn connection_for(connection: &Connection, namenodes: &[String], tls: Option<PathBuf>) -> Connection {
    let tls = tls.or_else(|| connection.tls.clone());
    Connection { namenodes: namenodes.to_vec(), tls, ..connection.clone() }
}
