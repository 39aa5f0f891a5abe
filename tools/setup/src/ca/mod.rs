//! `cairn ca`: the cluster's own authority, and the certificates it issues to nodes and users.

mod authority;
pub(crate) mod enrollment;
pub mod kept;
pub mod narrow;
pub mod show;
pub mod token;

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use cairn_authority::adoption::CA_KEY;
use cairn_cli::connection::{Connection, WithConnection};
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_gateway::user_table;
use cairn_host::tls::files::CA;
use cairn_host::tls::peer::{CertificateIdentity, Kind, Roles, User, is_name};
use cairn_host::tls::right::Right;
use cairn_proto::quantity::Unit;
use clap::{Args, Subcommand, ValueEnum};

pub use authority::{Authority, CertificateRequest, days};

/// `cairn ca ...`.
#[derive(Subcommand)]
pub enum Verb {
    /// Create a join token for a machine or a user
    Token(WithConnection<token::Token>),
    /// List the certificates and tokens that the cluster has issued
    Ls(WithConnection<kept::List>),
    /// Revoke the certificates of nodes or users, or tokens
    Revoke(WithConnection<Revoke>),
    /// Take from certificates the rights that they do not need
    Narrow(WithConnection<narrow::Narrow>),
    /// Replace the certificate authority without downtime
    Rotate(WithConnection<kept::Rotate>),
    /// Renew this command's certificate now
    Renew(WithConnection<kept::Renew>),
    /// The verbs that need no cluster.
    #[command(flatten)]
    Offline(Offline),
}

/// The commands that need no cluster.
#[derive(Subcommand)]
pub enum Offline {
    /// Create a certificate authority in a directory, to be kept offline
    Init(Init),
    /// Issue a certificate for a namenode or datanode from an offline authority
    Node(Node),
    /// Issue a certificate for a user from an offline authority
    User(UserArgs),
    /// Show the certificates in directories
    Show(Show),
}

/// Where the authority is.
#[derive(Args)]
struct CaDir {
    /// The authority's directory [default: the current one]
    #[arg(long, value_name = "DIR", env = "CAIRN_CA", default_value = ".", hide_default_value = true)]
    ca: PathBuf,
}

/// What is wanted of any certificate.
#[derive(Args)]
struct CertificateArgs {
    #[command(flatten)]
    at: CaDir,
    /// Output directory for certificate and key [default: nodes/NAME or users/NAME beside the authority]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Validity
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = parse_days)]
    days: u32,
    /// Replace the existing one
    #[arg(long)]
    force: bool,
}

fn parse_days(text: &str) -> Result<u32, String> {
    Some(Unit::Days.parse(text)?)
        .filter(|days| (1..=36_500).contains(days))
        .ok_or_else(|| "1 to 36500 days are expected".into())
}

/// A new authority.
#[derive(Args)]
pub struct Init {
    /// The directory
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Name of the authority
    #[arg(long, value_name = "NAME", default_value = "CairnFS")]
    name: String,
    /// Validity
    #[arg(long, value_name = "DAYS", default_value_t = 3650, value_parser = parse_days)]
    days: u32,
    /// Replace the existing authority; all certificates that it issued become invalid
    #[arg(long)]
    force: bool,
}

/// A node's certificate.
#[derive(Args)]
pub struct Node {
    /// Name of the node
    #[arg(value_name = "NAME")]
    name: String,
    /// Host names and IP addresses of the node, without ports
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', required = true)]
    address: Vec<String>,
    /// Allowed roles [default: both]
    #[arg(long, value_name = "ROLE,...", value_delimiter = ',')]
    role: Vec<Role>,
    #[command(flatten)]
    wanted: CertificateArgs,
}

/// What a node may be.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Role {
    /// A namenode
    Namenode,
    /// A datanode
    Datanode,
}

/// A user's certificate.
#[derive(Args)]
pub struct UserArgs {
    /// Name of the user
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    numbers: Numbers,
    #[command(flatten)]
    wanted: CertificateArgs,
}

/// A user's numbers and rights.
#[derive(Args, Default, PartialEq, Eq)]
struct Numbers {
    /// User ID [default: that of the local user with this name]
    #[arg(long, value_name = "N")]
    uid: Option<u32>,
    /// Primary group ID [default: that of the local user]
    #[arg(long, value_name = "N")]
    gid: Option<u32>,
    /// Supplementary group IDs [default: those of the local user]
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    groups: Option<Vec<u32>>,
    /// What the holder may do: observe, files, proxy, gateway or admin; each includes those before it [default: files;
    /// admin for user ID 0; proxy for a token without --user]
    #[arg(long, value_name = "RIGHT")]
    right: Option<Right>,
    /// Allow acting on behalf of every user, and administering the cluster; prefer --right
    #[arg(long, conflicts_with = "right")]
    proxy: bool,
    /// Confine the certificate to this directory of the cluster; it then never administers the cluster
    #[arg(long, value_name = "/PATH", value_parser = cairn_host::tls::peer::checked_subdir)]
    subdir: Option<String>,
}

/// A certificate that is good no more.
#[derive(Args)]
pub struct Revoke {
    /// Names, USER@MACHINE for one key of a user, or ids of tokens; for an offline authority, also files of certificates or their directories
    #[arg(value_name = "NAME|PATH", required = true)]
    targets: Vec<PathBuf>,
    /// The directory of an offline authority [default: the current one if it is one, then the cluster is asked]
    #[arg(long, value_name = "DIR", env = "CAIRN_CA")]
    ca: Option<PathBuf>,
}

/// What to show.
#[derive(Args)]
pub struct Show {
    /// Directories of certificates, or of an authority: then all that is below it
    #[arg(value_name = "DIR")]
    dirs: Vec<PathBuf>,
    #[command(flatten)]
    at: CaDir,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Revokes certificates of the offline authority that is named, or else of the cluster's.
pub async fn revoke(connection: Connection, args: Revoke) -> Result<u8> {
    let names: Option<Vec<String>> = args
        .targets
        .iter()
        .map(|target| target.to_str().filter(|name| name.splitn(2, '@').all(is_name)).map(String::from))
        .collect();
    match (args.ca, names) {
        (None, Some(names)) if !is_authority(Path::new(".")) => {
            crate::revocation::revoke_certificates(&connection, &names).await?
        }
        (ca, _) => {
            let list = Authority::open(&ca.unwrap_or_else(|| ".".into()))?.revoke(&args.targets)?;
            output::print_line(format!(
                "{} is to be copied to every directory of certificates that nodes use; they read it within seconds",
                list.display()
            ))?;
            cairn_cli::exit::print_stderr(
                "a user keeps S3 access keys and Hadoop logins until you run `cairn user revoke NAME`",
            );
        }
    }
    Ok(0)
}

/// Runs a command of `cairn ca` that needs no cluster.
pub fn run(verb: Offline) -> Result<u8> {
    match verb {
        Offline::Init(args) => {
            let authority = Authority::create(&args.dir, &args.name, days(args.days), args.force)?;
            output::print_line(format!(
                "the authority is in {dir}\nkeep {dir}/{key} to yourself: its holder can impersonate every user and node\n\
                 next: cairn ca node NAME --address HOST --ca {dir}",
                dir = authority.dir().display(),
                key = CA_KEY
            ))
        }
        Offline::Node(args) => node(args),
        Offline::User(args) => user(args),
        Offline::Show(args) => {
            let dirs = if args.dirs.is_empty() { vec![args.at.ca] } else { args.dirs };
            show::show(&dirs, args.json)
        }
    }?;
    Ok(0)
}

fn checked_name(name: &str) -> Result<()> {
    if !is_name(name) {
        bail!(Usage(format!("{name:?} is no name: up to 64 letters, digits, dots, dashes and underscores")));
    }
    Ok(())
}

fn node(args: Node) -> Result<()> {
    checked_name(&args.name)?;
    for address in &args.address {
        if address.is_empty() || address.parse::<std::net::IpAddr>().is_err() && address.contains(':') {
            bail!(Usage(format!("{address:?} is no name or address of a machine; ports are left out")));
        }
    }
    let has = |role| args.role.is_empty() || args.role.contains(&role);
    let roles = Roles { namenode: has(Role::Namenode), datanode: has(Role::Datanode) };
    let peer = CertificateIdentity { name: args.name, kind: Kind::Node(roles) };
    issue(peer, &args.address, args.wanted)
}

fn user(args: UserArgs) -> Result<()> {
    issue(user_identity(args.name, args.numbers)?, &[], args.wanted)
}

fn user_identity(name: String, mut given: Numbers) -> Result<CertificateIdentity> {
    checked_name(&name)?;
    if given.subdir.is_some()
        && given.right.is_some_and(|right| !matches!(right, Right::Files | Right::Proxy))
    {
        bail!(Usage("with --subdir, the right is files or proxy".into()));
    }
    if given.right == Some(Right::Observe) && given.uid.is_none() {
        (given.uid, given.gid) = (Some(user_table::NOBODY), given.gid.or(Some(user_table::NOBODY)));
    }
    let Some(user_table::User { uid, gid, groups }) = crate::accounts::completed(&name, given.uid, given.gid)
    else {
        let number = given.uid.map(|uid| format!(" with the number {uid}")).unwrap_or_default();
        bail!(Usage(format!("there is no user {name}{number} on this machine: give --uid and --gid")));
    };
    // With a uid given, the local user of this name may be another one, whose groups do not count.
    let groups = given.groups.or(given.uid.is_none().then_some(groups)).unwrap_or_default();
    Ok(CertificateIdentity {
        name,
        kind: Kind::User(User {
            uid,
            gid,
            groups,
            proxy: given.proxy || given.right >= Some(Right::Proxy),
            subdir: given.subdir,
            stated: given.right,
        }),
    })
}

fn issue(peer: CertificateIdentity, addresses: &[String], wanted: CertificateArgs) -> Result<()> {
    let authority = Authority::open(&wanted.at.ca)?;
    let out = wanted.out.unwrap_or_else(|| default_place(authority.dir(), &peer));
    let order = CertificateRequest { peer, addresses, life: days(wanted.days) };
    authority.issue(&order, &out, wanted.force)?;
    let dir = out.display();
    let section = if matches!(order.peer.kind, Kind::Node(_)) { "namenode] or [datanode" } else { "client" };
    output::print_line(format!(
        "{dir} has all that {} needs\ncopy it there, and say tls = \"DIRECTORY\" in [{section}]",
        order.peer
    ))
}

fn default_place(dir: &Path, peer: &CertificateIdentity) -> PathBuf {
    let kind = if matches!(peer.kind, Kind::Node(_)) { "nodes" } else { "users" };
    dir.join(kind).join(&peer.name)
}

/// Whether `dir` contains an authority.
fn is_authority(dir: &Path) -> bool {
    dir.join(CA_KEY).exists() && dir.join(CA).exists()
}

/// Returns an error for a person: those of the authority have the cause and the next step in their detail.
fn plain(error: cairn_proto::Error) -> anyhow::Error {
    if error.detail.is_empty() {
        error.into()
    } else {
        anyhow::anyhow!(cairn_cli::quoting::one_line(&error.detail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_users_group_is_not_taken_by_the_name() {
        let error =
            user_identity("root".into(), Numbers { uid: Some(4242), ..Numbers::default() }).unwrap_err();
        assert!(error.downcast_ref::<Usage>().is_some_and(|usage| usage.0.contains("4242")), "{error}");
    }
}
