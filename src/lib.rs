//! The `cairn` program: parse, dispatch, exit. No logic of the system lives here.

// These macros panic if the reader is gone; `output` and `exit::print_stderr` handle that.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod args;
mod commands;
mod completion;
mod dfs;
mod habits;
mod help;
mod journal;
#[cfg(not(feature = "full"))]
mod left_out;
mod manual;
mod mode;
mod names;
mod roles;
mod sync;
#[cfg(feature = "full")]
mod top;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::{Context, Result};
use cairn_cli::client::Client;
use cairn_cli::connection::Connection;
use cairn_cli::role::{self, DEFAULT_LOG_FILTER};
use cairn_cli::{config, exit, log_filter, waiting};
use cairn_local_cluster::{Build, demo};
use cairn_mount::helper;
use cairn_ops::trace;
use cairn_setup::{ServerFile, ca, install, kubernetes, ok_to_stop, share};
use clap::{CommandFactory, FromArgMatches};
use futures::future::BoxFuture;
use tracing_subscriber::EnvFilter;

use args::{Cli, Command};
use commands::admin::{self, Admin};
use commands::config::Config;
use commands::metadata::{self, Metadata};
use commands::mirror::{self, Mirror};
use commands::node::{self, Node};
use commands::policy::{self, Policy};
use commands::quota::{self, Quota};
use commands::snapshot::{self, Snapshot};
use commands::trash::{self, Trash};
use commands::user::{self, User};
use commands::{schedule, sessions};
#[cfg(not(feature = "full"))]
use left_out::top;

const BUILD: Build = if cfg!(feature = "full") { Build::Full } else { Build::Minimal };

/// The log filter of commands.
const QUIET: &str = "off";

/// Runs the command that the arguments of this process name.
pub fn run() -> ExitCode {
    config::check_servers_with(ServerFile::check);
    cairn_host::timer::align_ticks();
    let mut arguments = std::env::args_os();
    if let Some(helper) = helper::called_as(arguments.next().as_deref()) {
        return ExitCode::from(helper(arguments.collect()));
    }
    let cli = match parse_arguments() {
        Cli { connection, command: Command::Mount(on) } if on.args.daemon => {
            let connection = on.connection.merged(&connection);
            return ExitCode::from(finish("mount", cairn_mount::run_daemon(connection, on.args)));
        }
        cli => cli,
    };
    let code = role::block_on(async {
        // Spawned, because the root task runs on this thread and would be woken across threads at every step.
        cairn_host::spawn(dispatch(cli)).await.context("internal error")
    });
    ExitCode::from(code.unwrap_or_else(|error| {
        exit::print_stderr(format_args!("cairn: {error:#}"));
        exit::FAILED
    }))
}

/// Parses the command line, or exits with the help or a usage error.
fn parse_arguments() -> Cli {
    let parse = |program: clap::Command, arguments: &[OsString]| {
        program.try_get_matches_from(arguments).and_then(|matches| Cli::from_arg_matches(&matches))
    };
    let program = Cli::command();
    let arguments = habits::translated(std::env::args_os().collect(), &program);
    if habits::only_reads(&arguments) {
        cairn_cli::paths::mounted::tolerate_relative();
    }
    if let Ok(cli) = parse(program, &arguments) {
        return cli;
    }

    // Composing the help of all commands takes longer than many commands run, so it is done only to print it.
    let program = help::program();
    parse(program.clone(), &arguments).unwrap_or_else(|error| {
        let error = commands::help_flag::checked(error, std::env::args_os(), &program);
        habits::advised(error, &program).exit()
    })
}

async fn dispatch(cli: Cli) -> u8 {
    let top = cli.connection;
    macro_rules! verb {
        ($name:literal, $on:ident, $run:path) => {
            on_cluster(
                $name,
                $on.connection.merged(&top),
                Box::new(move |client| Box::pin($run(client, $on.args))),
            )
            .await
        };
    }
    // A command that connects by itself, or not at all, and chooses its exit code.
    macro_rules! own {
        ($name:literal, $on:ident, $run:path, $log:expr) => {{
            let connection = $on.connection.merged(&top);
            logged($name, connection.log.clone(), $log, Box::pin($run(connection, $on.args))).await
        }};
    }
    match cli.command {
        Command::Ls(on) => verb!("ls", on, commands::ls::run),
        Command::Put(on) => verb!("put", on, commands::copy::put),
        Command::Get(on) => verb!("get", on, commands::copy::get),
        Command::Cat(on) => verb!("cat", on, commands::cat::run),
        Command::Head(on) => verb!("head", on, commands::cat::run_head),
        Command::Tail(on) => verb!("tail", on, commands::tail::run),
        Command::Stat(on) => verb!("stat", on, commands::stat::run),
        Command::Mkdir(on) => verb!("mkdir", on, commands::mkdir::run),
        Command::Rm(on) => verb!("rm", on, commands::rm::run),
        Command::Mv(on) => verb!("mv", on, commands::mv::run),
        Command::Cp(on) => verb!("cp", on, commands::copy::cp),
        Command::Find(on) => verb!("find", on, commands::find::run),
        Command::Du(on) => verb!("du", on, commands::du::run),
        Command::Df(on) => verb!("df", on, commands::df::run),
        Command::Touch(on) => verb!("touch", on, commands::touch::run),
        Command::Chmod(on) => verb!("chmod", on, commands::chmod::run),
        Command::Chown(on) => verb!("chown", on, commands::chown::run),
        Command::Ln(on) => verb!("ln", on, commands::ln::run),
        Command::Truncate(on) => verb!("truncate", on, commands::truncate::run),
        Command::Append(on) => verb!("append", on, commands::append::run),
        Command::Checksum(on) => verb!("checksum", on, commands::checksum::run),
        Command::Setrep(on) => verb!("setrep", on, commands::setrep::run),
        Command::Chunks(on) => verb!("chunks", on, commands::chunks::run),
        Command::Fsck(on) => own!("fsck", on, commands::fsck::run, QUIET),
        Command::Status(on) => own!("status", on, commands::status::run, QUIET),
        Command::Doctor(on) => own!("doctor", on, cairn_doctor::run, QUIET),
        Command::Notify(on) => own!("notify", on, commands::notify::run, QUIET),
        Command::Top(on) => own!("top", on, top::run, QUIET),
        Command::Dashboard(on) => own!("dashboard", on, commands::dashboard::run, QUIET),
        Command::Events(on) => verb!("events", on, commands::events::run),
        Command::Sessions(sessions::SessionsCommand { list, action }) => match action {
            None => verb!("sessions", list, sessions::run),
            Some(sessions::Action::End(on)) => verb!("sessions end", on, sessions::end),
        },
        Command::Config(Config::Ls(on)) => verb!("config ls", on, commands::config::list),
        Command::Config(Config::Get(on)) => verb!("config get", on, commands::config::get),
        Command::Config(Config::Set(on)) => verb!("config set", on, commands::config::set),
        Command::Config(Config::Unset(on)) => {
            verb!("config unset", on, commands::config::unset)
        }
        Command::Report(on) => verb!("report", on, commands::report::run),
        Command::Balance(on) => verb!("balance", on, commands::balance::run),
        Command::Metadata(Metadata::Backup(on)) => verb!("metadata backup", on, metadata::snapshot),
        Command::Metadata(Metadata::Restore(args)) => {
            logged("metadata restore", top.log.clone(), QUIET, Box::pin(metadata::restore(&top, args))).await
        }
        Command::Metadata(Metadata::Recover(args)) => {
            logged("metadata recover", top.log.clone(), QUIET, Box::pin(metadata::recover(&top, args))).await
        }
        Command::Metadata(Metadata::Accept(on)) => {
            verb!("metadata accept", on, metadata::accept)
        }
        Command::Metadata(Metadata::Schedule(on)) => {
            verb!("metadata schedule", on, schedule::backups)
        }
        Command::Snapshot(Snapshot::Schedule(on)) => {
            verb!("snapshot schedule", on, schedule::snapshots)
        }
        Command::Admin(Admin::RemoveNamenode(on)) => {
            verb!("admin remove-namenode", on, admin::remove_namenode)
        }
        Command::Admin(Admin::TransferLeader(on)) => {
            verb!("admin transfer-leader", on, admin::transfer_leader)
        }
        Command::Admin(Admin::FinalizeUpgrade(on)) => {
            verb!("admin finalize-upgrade", on, admin::finalize_upgrade)
        }
        Command::Admin(Admin::Scrub(on)) => verb!("admin scrub", on, admin::scrub),
        Command::Node(Node::Decommission(on)) => {
            verb!("node decommission", on, node::decommission)
        }
        Command::Node(Node::Forget(on)) => verb!("node forget", on, node::forget),
        Command::Node(Node::Maintenance(on)) => {
            verb!("node maintenance", on, node::maintenance)
        }
        Command::Node(Node::OkToStop(on)) => {
            verb!("node ok-to-stop", on, ok_to_stop::run)
        }
        Command::Node(Node::PrepareShutdown(on)) => {
            own!("node prepare-shutdown", on, cairn_setup::shutdown::run, DEFAULT_LOG_FILTER)
        }
        Command::Node(Node::Recommission(on)) => {
            verb!("node recommission", on, node::recommission)
        }
        Command::Trash(Trash::Ls(on)) => verb!("trash ls", on, trash::list),
        Command::Trash(Trash::Restore(on)) => {
            verb!("trash restore", on, trash::restore)
        }
        Command::Trash(Trash::Empty(on)) => verb!("trash empty", on, trash::empty),
        Command::Trash(Trash::Keep(on)) => verb!("trash keep", on, trash::keep),
        Command::Snapshot(Snapshot::Create(on)) => {
            verb!("snapshot create", on, snapshot::create)
        }
        Command::Snapshot(Snapshot::Ls(on)) => {
            verb!("snapshot ls", on, snapshot::list)
        }
        Command::Snapshot(Snapshot::Mv(on)) => {
            verb!("snapshot mv", on, snapshot::rename)
        }
        Command::Snapshot(Snapshot::Rm(on)) => {
            verb!("snapshot rm", on, snapshot::remove)
        }
        Command::Snapshot(Snapshot::Lock(on)) => verb!("snapshot lock", on, snapshot::lock),
        Command::Snapshot(Snapshot::Diff(on)) => {
            verb!("snapshot diff", on, snapshot::diff)
        }
        Command::Snapshot(Snapshot::Restore(on)) => {
            verb!("snapshot restore", on, snapshot::restore)
        }
        Command::Policy(Policy::Set(on)) => verb!("policy set", on, policy::set),
        Command::Policy(Policy::Get(on)) => verb!("policy get", on, policy::get),
        Command::Policy(Policy::Ls(on)) => verb!("policy ls", on, policy::list),
        Command::Quota(Quota::Set(on)) => verb!("quota set", on, quota::set),
        Command::Quota(Quota::Clear(on)) => verb!("quota clear", on, quota::clear),
        Command::Quota(Quota::Get(on)) => verb!("quota get", on, quota::get),
        Command::Quota(Quota::Ls(on)) => verb!("quota ls", on, quota::list),
        Command::User(User::Ls(on)) => verb!("user ls", on, user::list),
        Command::User(User::Set(on)) => verb!("user set", on, user::set),
        Command::User(User::Rm(on)) => verb!("user rm", on, user::remove),
        Command::User(User::Show(on)) => own!("user show", on, cairn_setup::user_record::show, QUIET),
        Command::User(User::Revoke(on)) => own!("user revoke", on, commands::user::revoke, QUIET),
        Command::User(User::Traffic(on)) => verb!("user traffic", on, commands::traffic::run),
        Command::User(User::Limit(on)) => verb!("user limit", on, commands::traffic::limit),
        Command::Mount(on) => own!("mount", on, cairn_mount::run, DEFAULT_LOG_FILTER),
        Command::Umount(args) => finish("umount", cairn_mount::unmount::run(args).await),
        Command::Share(share::Verb::Nfs(on)) => own!("share nfs", on, share::nfs, QUIET),
        Command::Share(share::Verb::Smb(on)) => own!("share smb", on, share::smb, QUIET),
        Command::Share(share::Verb::Ls(args)) => finish("share ls", share::list(args)),
        Command::Share(share::Verb::Rm(args)) => finish("share rm", share::remove(args).await),
        Command::Share(share::Verb::Serve(args)) => finish("share serve", share::serve(args)),
        Command::Share(share::Verb::Guard(place)) => finish("share guard", share::guard(place)),
        Command::Init(on) => own!("init", on, install::init, QUIET),
        Command::Join(on) => own!("join", on, install::join, QUIET),
        Command::Leave(on) => own!("leave", on, install::leave, QUIET),
        Command::Namenode(on) => own!("namenode", on, roles::namenode::run, DEFAULT_LOG_FILTER),
        Command::Datanode(on) => own!("datanode", on, roles::datanode::run, DEFAULT_LOG_FILTER),
        Command::Hdfs(on) if roles::hdfs::is_role(&on.args) => {
            own!("hdfs", on, roles::hdfs::run, DEFAULT_LOG_FILTER)
        }
        Command::Hdfs(on) => own!("hdfs", on, roles::hdfs::run, QUIET),
        Command::S3(on) if roles::s3::is_role(&on.args) => own!("s3", on, roles::s3::run, DEFAULT_LOG_FILTER),
        Command::S3(on) => own!("s3", on, roles::s3::run, QUIET),
        Command::Csi(verb) => {
            let connection = verb.connection().merged(&top);
            let log = connection.log.clone();
            logged("csi", log, DEFAULT_LOG_FILTER, Box::pin(roles::csi::run(connection, verb))).await
        }
        Command::Kubernetes(verb) => {
            let connection = verb.connection().merged(&top);
            let log = connection.log.clone();
            logged("kubernetes", log, DEFAULT_LOG_FILTER, kubernetes::run(connection, verb)).await
        }
        Command::Cluster(verb) => {
            logged("cluster", top.log.clone(), QUIET, cairn_local_cluster::run(verb, BUILD)).await
        }
        Command::Sync(on) => own!("sync", on, sync::run, QUIET),
        Command::Verify(on) => own!("verify", on, sync::verify::run, QUIET),
        Command::Mirror(Mirror::Run(on)) => own!("mirror", on, mirror::run, QUIET),
        Command::Mirror(Mirror::Ls(on)) => verb!("mirror ls", on, mirror::list),
        Command::Mirror(Mirror::Promote(on)) => {
            verb!("mirror promote", on, mirror::promote)
        }
        Command::Dfs(on) => {
            let connection = on.connection.merged(&top);
            match dfs::parse(on.args, &connection) {
                Ok(request) => {
                    let verb = request.verb.name;
                    on_cluster(verb, connection, Box::new(move |client| Box::pin(dfs::run(client, request))))
                        .await
                }
                Err(code) => code,
            }
        }
        Command::Bench(on) => {
            let connection = on.args.connection().merged(&on.connection).merged(&top);
            on_cluster(
                "bench",
                connection.clone(),
                Box::new(move |client| cairn_bench::run(client, connection, on.args)),
            )
            .await
        }
        Command::Ca(ca::Verb::Token(on)) => own!("ca token", on, ca::token::run, QUIET),
        Command::Ca(ca::Verb::Ls(on)) => own!("ca ls", on, ca::kept::list, QUIET),
        Command::Ca(ca::Verb::Revoke(on)) => own!("ca", on, ca::revoke, QUIET),
        Command::Ca(ca::Verb::Narrow(on)) => own!("ca narrow", on, ca::narrow::run, QUIET),
        Command::Ca(ca::Verb::Rotate(on)) => own!("ca rotate", on, ca::kept::rotate, QUIET),
        Command::Ca(ca::Verb::Renew(on)) => own!("ca renew", on, ca::kept::renew, QUIET),
        Command::Ca(ca::Verb::Offline(verb)) => finish("ca", ca::run(verb)),
        Command::Completions(args) => finish("completions", manual::completions(args, Cli::command())),
        Command::Complete(args) => {
            // The candidates come from the cluster, and the library that collects them is not asynchronous.
            let found = tokio::task::block_in_place(|| completion::run(args, Cli::command()));
            finish("complete", found)
        }
        Command::Man(args) => finish("man", manual::man(args, Cli::command())),
        Command::Demo(demo) => logged("demo", top.log.clone(), QUIET, demo::run(demo, BUILD)).await,
    }
}

/// The future of a command.
///
/// Boxed, because the future of `dispatch` would otherwise hold that of every command: half of the time it takes to
/// build the program went into the code that moves and drops it.
type Work<'a, T> = BoxFuture<'a, Result<T>>;

/// Runs a command on files: connects, runs it, closes the session, and returns the exit code.
async fn on_cluster(
    verb: &'static str,
    connection: Connection,
    run: Box<dyn FnOnce(Client) -> Work<'static, ()> + Send>,
) -> u8 {
    let work = async {
        // Slow requests are not logged, because the user notices them.
        let section = config::TraceSection { slow_threshold_ms: 0, ..config::File::of(&connection)?.trace };
        role::start_tracing(&section, "cli", &std::process::id().to_string())?;
        let client = Client::connect(verb, &connection).await?;
        let result = tokio::select! {
            result = run(client.clone()) => result,
            () = waiting::watch(client.cluster().clone(), |what| client.report.note(what)) => Ok(()),
        };
        client.close(result.is_ok()).await;
        trace::flush().await;
        result.map(|()| client.report.exit_code())
    };
    logged(verb, connection.log.clone(), QUIET, Box::pin(work)).await
}

fn finish(verb: &str, result: Result<u8>) -> u8 {
    result.unwrap_or_else(|error| exit::code_of(verb, &error))
}

/// Runs a command that logs to stderr with the filter of `--log`, else `RUST_LOG`, else `default`.
async fn logged(verb: &str, flag: Option<String>, default: &str, work: Work<'_, u8>) -> u8 {
    let filter = match &flag {
        Some(text) => log_filter::parse(text).with_context(|| format!("--log {text}")),
        None => Ok(log_filter::of_environment().unwrap_or_else(|| EnvFilter::new(default))),
    };
    let filter = filter.unwrap_or_else(|error| {
        exit::print_stderr(format_args!("cairn: {error:#}; logging {default} instead"));
        EnvFilter::new(default)
    });
    // The report of a failed write would panic if standard error is closed or full.
    let builder =
        tracing_subscriber::fmt().log_internal_errors(false).with_env_filter(filter).with_ansi(false);
    if !journal::is_stderr() {
        builder.with_writer(std::io::stderr).init();
        return finish(verb, work.await);
    }
    builder.with_writer(journal::Journal).without_time().init();
    let result = work.await;
    if result.is_err() && default != QUIET {
        journal::begin_line(tracing::Level::ERROR);
    }
    finish(verb, result)
}
