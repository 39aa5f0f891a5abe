//! The mount helper for mount(8): `cairn` called as `mount.cairn` or `mount.fuse.cairn`.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use cairn_cli::addresses::{check_address, split_addresses};
use cairn_cli::connection::Connection;
use cairn_cli::exit::Usage;
use cairn_cli::role::{block_on, set};
use cairn_fuse::MountOptions;

use super::{
    Keeping, Plan, caller, daemon, helper_call, options, permanent, remount, succession, unmount_helper,
};

/// Sources that mean "the cluster that the configuration names".
const CONFIGURED: [&str; 3] = ["cairn", "none", "-"];

/// Arguments from mount(8): `SOURCE DIR [-sfnv] [-N NAMESPACE] [-t TYPE] [-o OPTIONS]`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Invocation {
    source: String,
    dir: PathBuf,
    options: String,
    sloppy: bool,
    fake: bool,
    verbose: bool,
    namespace: Option<PathBuf>,
}

/// Returns the function to run if the program was called as a helper: mount(8) and umount(8) name it after
/// the type, which is `cairn`, or `fuse.cairn` as the kernel shows it.
pub fn called_as(program: Option<&OsStr>) -> Option<fn(Vec<OsString>) -> u8> {
    match program.and_then(|path| Path::new(path).file_name()).and_then(OsStr::to_str)? {
        "mount.cairn" | "mount.fuse.cairn" => Some(run),
        "umount.cairn" | "umount.fuse.cairn" => Some(unmount_helper::run),
        _ => None,
    }
}

/// Mounts and returns when the mount can be used, with mount(8)'s exit codes.
fn run(arguments: Vec<OsString>) -> u8 {
    let result = parse(arguments).and_then(|mut invocation| {
        let kept = match daemon::is_serving() {
            // The first process has passed them on.
            true => Vec::new(),
            false => caller::omitted_options(&invocation.source, &invocation.dir, &invocation.options),
        };
        for word in &kept {
            invocation.options = format!("{},{word}", invocation.options);
        }
        // A keeper is in the namespace already, and its file may be gone.
        helper_call::enter_namespace(invocation.namespace.as_deref().filter(|_| !daemon::is_kept()))?;
        if !daemon::is_serving() {
            // Before the options are checked: a mistake in them leaves the mount absent, too.
            permanent::guard_for_unit(&invocation.dir);
        }
        match plan(&invocation)? {
            Some(plan) if daemon::is_serving() => return Ok(daemon::serve(plan)),
            Some(plan) if plan.other_options.remount => {
                block_on(remount::run(&invocation.dir, &invocation.options, invocation.sloppy))?
            }
            Some(_) => daemon::launch(&kept)?,
            None => {}
        }
        Ok(0)
    });
    result.unwrap_or_else(|error| helper_call::code_of("mount.cairn", &error))
}

fn parse(arguments: Vec<OsString>) -> Result<Invocation> {
    let mut found = Invocation::default();
    let places = helper_call::operands(arguments, "otN", |letter, value| {
        match letter {
            's' => found.sloppy = true,
            'f' => found.fake = true,
            'v' => found.verbose = true,
            'o' => found.options += &format!(",{}", value.to_str().ok_or(Usage("-o needs a value".into()))?),
            'N' => found.namespace = Some(value.into()),
            'n' | 't' => {}
            _ => bail!(Usage(format!(
                "unknown flag -{letter}; usage: mount.cairn SOURCE DIR [-sfnv] [-o OPTIONS]"
            ))),
        }
        Ok(())
    })?;
    let Ok([source, dir]) = <[OsString; 2]>::try_from(places) else {
        bail!(Usage("usage: mount.cairn HOST:PORT[,HOST:PORT...][:/PATH] DIR [-sfnv] [-o OPTIONS]".into()));
    };
    let Ok(source) = source.into_string() else { bail!(Usage("the source is not text".into())) };
    Ok(Invocation { source, dir: dir.into(), ..found })
}

/// Returns the mount to be made; None for a dry run.
fn plan(invocation: &Invocation) -> Result<Option<Plan>> {
    let mut connection = Connection::default();
    let mut mount = MountOptions::new(std::path::absolute(&invocation.dir)?);
    // The name of the mount in `df`, findmnt and `mount -a`.
    mount.fs_name = invocation.source.clone();
    mount.allow_other = nix::unistd::geteuid().is_root();
    // As NFS has it: `HOST:PORT:/DIRECTORY`. A source with `://` is a mistaken address.
    let subdir_at = invocation.source.find(":/").filter(|at| !invocation.source[*at..].starts_with("://"));
    let cluster = &invocation.source[..subdir_at.unwrap_or(invocation.source.len())];
    set(&mut mount.subdir, subdir_at.map(|at| invocation.source[at + 1..].into()));
    if !CONFIGURED.contains(&cluster) {
        connection.namenodes = split_addresses(cluster);
        for address in &connection.namenodes {
            if let Err(error) = check_address(address) {
                bail!(Usage(format!("source {}: {error}", invocation.source)));
            }
        }
    }
    let mut other_options =
        options::apply(&invocation.options, invocation.sloppy, &mut mount, &mut connection)?;
    if let Some(named) =
        subdir_at.map(|at| &invocation.source[at + 1..]).filter(|named| *named != mount.subdir)
    {
        bail!(Usage(format!(
            "the source names {named}, and the option subdir {}; leave one out",
            mount.subdir
        )));
    }
    if invocation.verbose {
        let _ =
            writeln!(io::stdout(), "mount.cairn: {} on {}", invocation.source, mount.mount_point.display());
    }
    if invocation.fake {
        return Ok(None);
    }
    let file = succession::own_mount(None).locate_all(&mut connection, &mut other_options)?;
    if let Some((_, names)) = &mut other_options.http {
        *names = file.mount.http_allowed_hosts;
    }
    let trace = file.trace;
    Ok(Some(Plan { connection, options: mount, other_options, trace, keeping: Keeping::None }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(arguments: &[&str]) -> Result<Invocation> {
        parse(arguments.iter().map(OsString::from).collect())
    }

    #[test]
    fn the_helper_is_known_by_its_name() {
        for name in ["/sbin/mount.fuse.cairn", "mount.cairn", "/sbin/umount.cairn", "umount.fuse.cairn"] {
            assert!(called_as(Some(OsStr::new(name))).is_some(), "{name}");
        }
        for name in ["/usr/bin/cairn", "remount.cairn", ""] {
            assert!(called_as(Some(OsStr::new(name))).is_none(), "{name}");
        }
        assert!(called_as(None).is_none());
    }

    #[test]
    fn arguments_come_as_mount_passes_them() {
        let found = parsed(&[
            "a:1,b:2",
            "/mnt",
            "-sv",
            "-n",
            "-t",
            "fuse.cairn",
            "-o",
            "rw,noexec",
            "-oro",
            "-N",
            "/n",
        ]);
        let expected = Invocation {
            source: "a:1,b:2".into(),
            dir: "/mnt".into(),
            options: ",rw,noexec,ro".into(),
            sloppy: true,
            fake: false,
            verbose: true,
            namespace: Some("/n".into()),
        };
        assert_eq!(found.unwrap(), expected);
        for wrong in [&["/mnt"][..], &["a", "b", "c"], &["a", "b", "-o"], &["a", "b", "-x"]] {
            assert!(parsed(wrong).unwrap_err().downcast_ref::<Usage>().is_some(), "{wrong:?}");
        }
    }

    #[test]
    fn the_source_names_the_cluster_and_the_mount() {
        let plan_of = |source: &str, options: &str| {
            let invocation = Invocation {
                source: source.into(),
                dir: "/mnt".into(),
                options: options.into(),
                ..Invocation::default()
            };
            plan(&invocation)
        };
        let plan = plan_of("a:1,b:2", "ro").unwrap().unwrap();
        assert_eq!(plan.connection.namenodes, ["a:1", "b:2"]);
        assert_eq!((plan.options.fs_name.as_str(), plan.options.read_only), ("a:1,b:2", true));
        assert!(plan_of("none", "").unwrap().unwrap().connection.namenodes.is_empty());
        for (source, options) in [("a", ""), ("a:1,b", ""), ("a:1", "colour"), ("a:1:/b", "subdir=/a")] {
            let Err(error) = plan_of(source, options) else { panic!("{source} {options}") };
            assert!(error.downcast_ref::<Usage>().is_some());
        }
    }
}
