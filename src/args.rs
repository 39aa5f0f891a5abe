//! The command line.

use cairn_cli::connection::{Connection, WithConnection};
use cairn_local_cluster::demo;
use cairn_setup::{ca, install, kubernetes, share};
use clap::{Parser, Subcommand};

use crate::{commands, completion, dfs, manual, roles, sync, top};

/// CairnFS: a distributed file system with a POSIX mount and gateways for HDFS and S3
#[derive(Parser)]
#[command(name = "cairn", version, max_term_width = 100)]
pub struct Cli {
    /// Where the cluster is.
    #[command(flatten)]
    pub connection: Connection,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// Every command.
#[derive(Subcommand)]
pub enum Command {
    /// List files
    #[command(disable_help_flag = true)]
    Ls(WithConnection<commands::ls::Ls>),
    /// Copy files and directories into the cluster
    Put(WithConnection<commands::copy::Put>),
    /// Copy files and directories out of the cluster
    Get(WithConnection<commands::copy::Get>),
    /// Print files
    Cat(WithConnection<commands::cat::Cat>),
    /// Print the beginning of a file
    Head(WithConnection<commands::cat::Head>),
    /// Print the end of a file
    Tail(WithConnection<commands::tail::Tail>),
    /// Show the attributes of a file
    Stat(WithConnection<commands::stat::Stat>),
    /// Create directories
    Mkdir(WithConnection<commands::mkdir::Mkdir>),
    /// Remove files and directories
    Rm(WithConnection<commands::rm::Rm>),
    /// Rename or move files and directories
    Mv(WithConnection<commands::mv::Mv>),
    /// Copy files and directories within the cluster
    Cp(WithConnection<commands::copy::Cp>),
    /// Synchronize two directory trees, local or in clusters
    Sync(WithConnection<sync::Sync>),
    /// Compare two trees, local or in clusters (exit code 0 equal, 1 different, 2 errors)
    Verify(WithConnection<sync::verify::Verify>),
    /// Keep a read-only copy of a directory in another cluster
    #[command(subcommand)]
    Mirror(commands::mirror::Mirror),
    /// Run a command line of `hdfs dfs` or `hadoop fs`
    Dfs(WithConnection<dfs::Dfs>),
    /// Search for files by name, size, time and other attributes
    Find(WithConnection<commands::find::Find>),
    /// Show the disk usage of files and directories
    #[command(disable_help_flag = true)]
    Du(WithConnection<commands::du::Du>),
    /// List, restore and empty the trash, and set its retention time
    #[command(subcommand)]
    Trash(commands::trash::Trash),
    /// Create, list, compare, restore and delete snapshots of directories
    #[command(subcommand)]
    Snapshot(commands::snapshot::Snapshot),
    /// Set and show quotas of directories, users and groups
    #[command(subcommand)]
    Quota(commands::quota::Quota),
    /// Set and show storage policies: replication, erasure coding, classes
    #[command(subcommand)]
    Policy(commands::policy::Policy),
    /// Manage user and group names and rate limits
    #[command(subcommand)]
    User(commands::user::User),
    /// Show the capacity and free space of the cluster
    #[command(disable_help_flag = true)]
    Df(WithConnection<commands::df::Df>),
    /// Create files or update their times
    Touch(WithConnection<commands::touch::Touch>),
    /// Change permissions
    Chmod(WithConnection<commands::chmod::Chmod>),
    /// Change owner and group
    Chown(WithConnection<commands::chown::Chown>),
    /// Create hard or symbolic links
    Ln(WithConnection<commands::ln::Ln>),
    /// Set the size of files
    Truncate(WithConnection<commands::truncate::Truncate>),
    /// Append local files to a file
    Append(WithConnection<commands::append::Append>),
    /// Print the BLAKE3 checksums of files
    Checksum(WithConnection<commands::checksum::Checksum>),
    /// Set the number of replicas of files
    Setrep(WithConnection<commands::setrep::Setrep>),
    /// Show the chunks and datanodes of a file
    Chunks(WithConnection<commands::chunks::Chunks>),
    /// Check files, chunks and replicas, and report problems
    Fsck(WithConnection<commands::fsck::Fsck>),
    /// Show the cluster's health
    ///
    /// Exit code: 0 healthy, 1 degraded, 2 data missing or cluster unreachable.
    Status(WithConnection<commands::status::Status>),
    /// Monitor the cluster interactively
    Top(WithConnection<top::Top>),
    /// Open the web dashboard in a browser
    ///
    /// It has the rights of your certificate. For a local cluster, it has buttons to kill and start nodes.
    Dashboard(WithConnection<commands::dashboard::Dashboard>),
    /// Diagnose this machine's setup and the cluster
    ///
    /// Exit code: 0 no problems, 1 warnings, 2 failures.
    Doctor(WithConnection<cairn_doctor::Doctor>),
    /// Run a script that tells you when a problem lasts, and when it is over
    ///
    /// A timer runs this check every minute. It reports a problem that it has seen five times, reminds you daily, and gives
    /// the all-clear after 30 checks without any problem. If nothing is left to send, it runs SCRIPT.alive, if that exists.
    ///
    /// To get mail, link /usr/lib/cairn/notify/mail as /etc/cairn/notify/mail, write your address into
    /// /etc/cairn/notify/mail.conf, try it with --test, and run `systemctl enable --now cairn-notify@mail.timer`.
    /// Scripts for ntfy, Slack and Healthchecks are beside the one for mail.
    ///
    /// Exit code: 0 whatever the cluster's health; 1 if the check or a script has failed.
    Notify(WithConnection<commands::notify::Notify>),
    /// Show the event log: node failures, leader changes and repairs
    Events(WithConnection<commands::events::Events>),
    /// List or end client sessions, with their open files and locks
    Sessions(commands::sessions::SessionsCommand),
    /// Show and change settings of the running cluster, such as the rate of repair
    #[command(subcommand)]
    Config(commands::config::Config),
    /// Show the cluster as `hdfs dfsadmin -report` would
    Report(WithConnection<commands::report::Report>),
    /// Even out the disk usage of the datanodes
    Balance(WithConnection<commands::balance::Balance>),
    /// Back up all metadata, and restore a lost namenode group from a backup
    #[command(subcommand)]
    Metadata(commands::metadata::Metadata),
    /// Finalize an upgrade, change the namenode group, or start a scrub
    #[command(subcommand)]
    Admin(commands::admin::Admin),
    /// Mount the cluster on a directory
    Mount(WithConnection<cairn_mount::Mount>),
    /// Commit written data and unmount
    Umount(cairn_mount::unmount::Umount),
    /// Share directories over NFS or SMB
    #[command(subcommand)]
    Share(share::Verb),
    /// Manage the certificate authority, TLS certificates and join tokens
    #[command(subcommand)]
    Ca(ca::Verb),
    /// Make this machine the first of a new cluster, and print how others join
    Init(WithConnection<install::Init>),
    /// Add this machine to a cluster, or disks to this machine
    Join(WithConnection<install::Join>),
    /// Take this machine out of its cluster, after its data has moved to the others
    Leave(WithConnection<install::Leave>),
    /// Run a namenode
    Namenode(WithConnection<roles::namenode::Namenode>),
    /// Run a datanode
    Datanode(WithConnection<roles::datanode::Datanode>),
    /// Run an HDFS gateway: Hadoop's clients use the cluster as an HDFS
    Hdfs(WithConnection<roles::hdfs::Hdfs>),
    /// Run an S3 gateway, and manage its access keys
    S3(WithConnection<roles::s3::S3>),
    /// Run a part of the driver for Kubernetes
    #[cfg_attr(feature = "full", command(subcommand))]
    #[command(hide = true)]
    Csi(roles::csi::Csi),
    /// Internal commands for the Helm chart
    #[command(subcommand, hide = true)]
    Kubernetes(kubernetes::Verb),
    /// Run a whole cluster on this machine
    #[command(subcommand)]
    Cluster(cairn_local_cluster::Verb),
    /// Start a temporary cluster, kill nodes, and verify the data
    Demo(demo::Demo),
    /// Measure how fast the cluster is
    Bench(WithConnection<cairn_bench::Bench>),
    /// Decommission, recommission and forget datanodes, and put them into maintenance
    #[command(subcommand)]
    Node(commands::node::Node),
    /// Print the completion script of a shell (see docs/cli.md)
    Completions(manual::Completions),
    /// Print candidates for the word at the cursor
    #[command(hide = true)]
    Complete(completion::Complete),
    /// Write the manual pages into a directory
    #[command(hide = true)]
    Man(manual::Man),
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn subcommands_take_the_cluster_as_their_command_does() {
        let takes_it = |command: &clap::Command| command.get_arguments().any(|arg| arg.get_id() == "config");
        for command in Cli::command().get_subcommands().filter(|command| takes_it(command)) {
            for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.has_subcommands()) {
                assert!(takes_it(subcommand), "cairn {command} {subcommand} --config");
            }
        }
    }

    #[test]
    fn the_cluster_is_named_before_or_after_the_command() {
        let cli = Cli::try_parse_from(["cairn", "--namenodes", "a:1,b:2", "ls", "/"]).unwrap();
        let Command::Ls(on) = cli.command else { panic!("not ls") };
        assert_eq!(on.connection.merged(&cli.connection).namenodes, ["a:1", "b:2"]);
        let cli = Cli::try_parse_from(["cairn", "--namenodes", "a:1", "ls", "--namenodes", "c:3"]).unwrap();
        let Command::Ls(on) = cli.command else { panic!("not ls") };
        assert_eq!(on.connection.merged(&cli.connection).namenodes, ["c:3"]);
    }
}
