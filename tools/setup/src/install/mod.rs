//! `cairn init`, `cairn join` and `cairn leave`: make a machine a part of a cluster, change it, and take it out.
//!
//! The first two check everything before they use a token or write anything. Then they write the certificates, the directories and the
//! machine file, in this order and each atomically, so a repeated command goes on where one ended.

mod directories;
mod files;
mod leaving;
mod membership;
mod network;
pub(crate) mod places;
mod plan;
mod relocation;
mod services;
mod setup;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use cairn_authority::adoption::TAKEN_OVER;
use cairn_authority::is_machine_user;
use cairn_authority::signer::SIGNER_LIFE;
use cairn_cli::addresses::check_address;
use cairn_cli::connection::Connection;
use cairn_cli::exit::Usage;
use cairn_cli::output::{parse_span, print_line};
use cairn_cli::quoting::shell_escaped;
use cairn_cli::systemd;
use cairn_host::tls::Tls;
use cairn_host::tls::files::CERTIFICATE;
use cairn_host::tls::right::Right;
use cairn_proto::limits::{DEFAULT_REPLICATION, MAX_REPLICATION};
use clap::{Args, value_parser};
use futures::future::BoxFuture;
use nix::unistd::geteuid;

use crate::ca::enrollment::{self, JoinToken, TokenRole};
pub use leaving::{Leave, leave};
pub use places::{ACCOUNT, Acting, act_as_roles};
use plan::Plan;

/// Shortest life of certificates: holders need time to renew them.
const MIN_LIFE: Duration = Duration::from_secs(60);
/// Life of certificates unless another one is given.
const LIFE: Duration = Duration::from_secs(365 * 86_400);

/// Arguments of both commands. Those that are left out stay as an earlier run has set them.
#[derive(Args, Clone, Default)]
pub struct MachineArgs {
    /// Data directories, one for each disk: empty, or to be made; with them, the machine runs a datanode
    #[arg(long, value_name = "DIR,...", value_delimiter = ',', num_args = 1..)]
    pub disks: Vec<PathBuf>,
    /// Name of this machine, unique in the cluster [default: its host name]
    #[arg(long)]
    pub name: Option<String>,
    /// Host name or IP address at which others reach this machine [default: its IP address]
    #[arg(long, value_name = "HOST")]
    pub address: Option<String>,
    /// Port of the namenode [default: 7400]; the datanode's is 100 higher, and each serves HTTPS 80 above its own
    #[arg(long, value_parser = value_parser!(u16).range(1024..=65_355))]
    pub port: Option<u16>,
    /// Rack of the datanode; replicas are spread over racks
    #[arg(long, value_name = "NAME")]
    pub rack: Option<String>,
    /// Directory for certificates and the namenode's state [default: /var/lib/cairn, or ~/.local/share/cairn/machine]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Check everything and print what would be done, but change nothing
    #[arg(short = 'n', long)]
    pub dry_run: bool,
}

/// Arguments of `cairn init`.
#[derive(Args)]
pub struct Init {
    /// The first machine.
    #[command(flatten)]
    pub machine: MachineArgs,
    /// Time for which certificates are valid, such as 90d; they are renewed after half of it [default: 365d]
    #[arg(long, value_name = "TIME", value_parser = parse_life)]
    pub certificate_life: Option<Duration>,
    /// Replicas of a chunk [default: 3]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(MAX_REPLICATION)))]
    pub replication: Option<u32>,
}

/// Arguments of `cairn join`.
#[derive(Args)]
pub struct Join {
    /// From `cairn init` or `cairn ca token`; - reads it from stdin. A machine that has joined needs none to add disks
    token: Option<String>,
    /// Read the token from this file
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    machine: MachineArgs,
}

fn parse_life(text: &str) -> Result<Duration, String> {
    let is_possible = |life: &Duration| (MIN_LIFE..=SIGNER_LIFE).contains(life);
    Some(parse_span(text)?).filter(is_possible).ok_or_else(|| "1m to 3650d is expected".into())
}

/// Makes this machine the first of a new cluster.
pub fn init(connection: Connection, args: Init) -> BoxFuture<'static, Result<u8>> {
    Box::pin(async move {
        let Some(tokens) = found(&connection, args, geteuid().is_root()).await? else { return Ok(0) };
        for token in &tokens {
            let (whom, disks) = match token.role {
                TokenRole::Namenode => {
                    ("two more machines, for the second and third namenode", " --disks DIR,...")
                }
                TokenRole::Datanode => ("each further machine with disks", " --disks DIR,..."),
                TokenRole::Client => ("each client; it may then use the files of all users", ""),
            };
            print_line(format_args!("\nOn {whom}:\n  cairn join {token}{disks}"))?;
        }
        print_line(
            "\nThe first tokens are valid for a day; `cairn ca token` makes others. Keep them secret.",
        )?;
        print_line("To watch the cluster, run `cairn status` or `cairn dashboard`.")?;
        print_line(
            "To be told when something fails, turn on notifications: `cairn notify --help` says how.",
        )?;
        Ok(0)
    })
}

/// Sets the first machine up. Returns the first tokens, unless this is a dry run or the cluster is a restored one.
///
/// `for_root`: a new cluster's `/` belongs to root. The number of the namenode's account is another account's elsewhere.
pub async fn found(connection: &Connection, args: Init, for_root: bool) -> Result<Option<Vec<JoinToken>>> {
    if !connection.namenodes.is_empty() {
        bail!(Usage("--namenodes names a cluster that exists; `cairn join` adds a machine to it".into()));
    }
    let mut plan = Plan::new(connection, args.machine, Some(TokenRole::Namenode), &[])?;
    if let Some(old) = plan.moves_from() {
        if args.certificate_life.is_some() || args.replication.is_some_and(|new| Some(new) != old.replication)
        {
            bail!(Usage("a cluster that moves keeps its replication and its life of certificates".into()));
        }
        return relocation::move_namenode(plan, &old, None).await.map(|()| None);
    }
    let authority = plan.places.authority();
    if authority.join(TAKEN_OVER).exists() && !plan.has_namenode_state() && plan.setup.namenodes.len() <= 1 {
        bail!(
            "this machine has founded a cluster, but its namenode's directory is empty; mount its disk, or run \
             `cairn metadata restore`. To give that cluster up, run `cairn leave --force`"
        );
    }
    let is_repeated = authority.exists();
    if !is_repeated && plan.existing.is_none() && plan.has_namenode_state() {
        if args.certificate_life.is_some() || args.replication.is_some() {
            bail!(Usage("a restored cluster keeps its replication and its life of certificates".into()));
        }
        return set_up_restored(plan).await.map(|()| None);
    }
    if !is_repeated {
        let certificates = [plan.places.node(), plan.places.user()].map(|dir| dir.join(CERTIFICATE));
        let traces = plan.existing.iter().map(|existing| &existing.path).chain(&certificates);
        if let Some(trace) = traces.into_iter().find(|path| path.exists()) {
            bail!(
                "{} is of a cluster that exists; `cairn join` adds this machine or its disks to that one. \
                 To found another one, move it away, or give --config and --dir",
                trace.display()
            );
        }
    }
    plan.setup.is_first = true;
    // A cluster that exists keeps its owner and its settings.
    plan.setup.owned_by_root |= for_root && !plan.has_namenode_state();
    if plan.existing.is_none() && !plan.has_namenode_state() {
        plan.setup.min_replicas = Some(2);
    }
    if let Some(new) = args.replication
        && plan.has_namenode_state()
        && new != plan.setup.replication.unwrap_or(DEFAULT_REPLICATION)
    {
        bail!(Usage(format!(
            "--replication applies only to a new cluster; leave it out, and run `cairn config set default_replication {new}`"
        )));
    }
    plan.setup.replication = args.replication.or(plan.setup.replication);
    let cluster_id = if is_repeated { plan.own_cluster().await } else { None };
    plan.check(cluster_id.as_deref())?;
    let verb = match (is_repeated, plan.dry_run) {
        (true, _) => "keeping the cluster, with its life of certificates, and",
        (false, true) => "would found a cluster with",
        (false, false) => "founding a cluster with",
    };
    print_line(format_args!("{verb} the authority in {}", authority.display()))?;
    if plan.dry_run {
        return plan.describe().map(|()| None);
    }
    let _lock = plan.lock()?;
    let mut tokens = {
        let _owner = plan.places.act_as_owner()?;
        let life = args.certificate_life.unwrap_or(LIFE);
        enrollment::found(&authority, &plan.machine(), &plan.setup.namenode_address(), life)?
    };
    for token in tokens.iter_mut().filter(|token| !token.namenodes.contains(&plan.setup.namenode_address())) {
        token.namenodes.clone_from(&plan.setup.namenodes);
    }
    plan.carry_out().await?;
    Ok(Some(tokens))
}

/// Sets a new machine up around the directory of a namenode that was restored from a backup.
async fn set_up_restored(mut plan: Plan) -> Result<()> {
    let (dir, address) = (plan.places.namenode(), plan.setup.namenode_address());
    let enroll = |plan: &Plan, dry_run| {
        let _owner = plan.places.act_as_owner()?;
        enrollment::enroll_restored(&dir, &address, &plan.machine(), dry_run)
    };
    let cluster_id = plan.own_cluster().await;
    plan.check(cluster_id.as_deref())?;
    enroll(&plan, true)?;
    print_line(format_args!("keeping the cluster in {}, with its authority", dir.display()))?;
    if plan.dry_run {
        return plan.describe();
    }
    let _lock = plan.lock()?;
    enroll(&plan, false)?;
    plan.carry_out().await?;
    // A lost machine with this address can be revoked only once these are recorded. The namenode asks by itself, but later.
    for dir in [plan.places.node(), plan.places.user()] {
        drop(cairn_engine::certificates::refresh(&dir, &[], None).await);
    }
    print_line("Revoke the lost machines (`cairn ca ls`); `cairn ca token` lets others join.")
}

/// Adds this machine to a cluster, or disks to this machine.
pub fn join(connection: Connection, mut args: Join) -> BoxFuture<'static, Result<u8>> {
    Box::pin(async move {
        // `--disks` takes all words that follow it, so that a pattern of the shell works.
        if args.token.is_none() && args.token_file.is_none() {
            let is_token = |word: &mut PathBuf| {
                word.to_str().is_some_and(|word| word == "-" || word.parse::<JoinToken>().is_ok())
            };
            args.token = args.machine.disks.pop_if(is_token).map(|word| word.to_string_lossy().into_owned());
        }
        join_with(&connection, args.machine, read_token(args.token, args.token_file)?).await.map(|()| 0)
    })
}

/// As [`join`], with a token that was read.
pub async fn join_with(
    connection: &Connection,
    machine: MachineArgs,
    mut token: Option<JoinToken>,
) -> Result<()> {
    connection.namenodes.iter().try_for_each(|address| check_address(address))?;
    if let Some(token) = token.as_mut().filter(|_| !connection.namenodes.is_empty()) {
        token.namenodes.clone_from(&connection.namenodes);
    }
    let namenodes = token.as_ref().map_or(&connection.namenodes, |token| &token.namenodes);
    let mut plan = Plan::new(connection, machine, token.as_ref().map(|token| token.role), namenodes)?;
    if let Some(old) = plan.moves_from() {
        if !connection.namenodes.is_empty() {
            plan.setup.namenodes.clone_from(&connection.namenodes);
        }
        return relocation::move_namenode(plan, &old, token).await;
    }
    let cluster_id = match &token {
        Some(token) => {
            let _owner = plan.places.act_as_owner()?;
            let cluster = enrollment::enroll(token, &plan.machine(), true).await?;
            if plan.setup.is_server() && !cluster.holders.iter().any(|holder| is_machine_user(holder)) {
                bail!(Usage(
                    "the token is a person's; join with it as that user, or give --config and --dir".into()
                ));
            }
            plan.set_namenodes(cluster.namenodes)?;
            Some(cluster.cluster_id)
        }
        None => {
            plan.check_certificates()?;
            if !connection.namenodes.is_empty() {
                relocation::follow_namenodes(&mut plan, &connection.namenodes).await?;
            }
            plan.own_cluster().await
        }
    };
    plan.check(cluster_id.as_deref())?;
    if plan.dry_run {
        if let (Some(_), Some(cluster_id)) = (&token, &cluster_id) {
            print_line(format_args!("would join cluster {cluster_id}, which accepts the token"))?;
        }
        return plan.describe();
    }
    let _lock = plan.lock()?;
    if let Some(token) = &token {
        let _owner = plan.places.act_as_owner()?;
        let cluster = enrollment::enroll(token, &plan.machine(), false).await?;
        print_line(format_args!(
            "joined cluster {} as {}",
            cluster.cluster_id,
            cluster.holders.join(" and ")
        ))?;
    }
    if plan.has_lost_namenodes {
        plan.places.record_namenodes(&plan.setup.namenodes)?;
    }
    plan.carry_out().await?;
    if plan.setup.has_namenode && plan.setup.namenodes.len() == 2 {
        print_line("A group of two namenodes survives no failure: join a third one.")?;
    } else if !plan.setup.is_server() {
        let own = Tls::load(&plan.places.user()).ok().map(|tls| tls.own());
        match own.as_ref().and_then(|own| own.subdir()).map(|path| shell_escaped(path.as_bytes())) {
            Some(subdir) => print_line(format_args!(
                "Commands reach only {subdir}; `cairn mount --daemon --subdir {subdir} DIR` mounts it."
            ))?,
            None if own
                .as_ref()
                .and_then(|own| own.user())
                .is_some_and(|user| user.right() == Right::Observe) =>
            {
                print_line("`cairn status` and `cairn dashboard` find the cluster now.")?
            }
            None => {
                let how =
                    if geteuid().is_root() && systemd::is_running() { "--permanent" } else { "--daemon" };
                print_line(format_args!("Commands find the cluster now; `cairn mount {how} DIR` mounts it."))?
            }
        }
    }
    Ok(())
}

fn read_token(argument: Option<String>, file: Option<PathBuf>) -> Result<Option<JoinToken>> {
    let text = match (argument, file) {
        (Some(dash), _) if dash == "-" => {
            std::io::read_to_string(std::io::stdin()).context("cannot read the token from stdin")?
        }
        (Some(text), _) => text,
        (None, Some(path)) => std::fs::read_to_string(&path)
            .with_context(|| format!("cannot read the token from {}", path.display()))?,
        (None, None) => return Ok(None),
    };
    Ok(Some(text.trim().parse().map_err(Usage)?))
}
