//! `cairn share serve`: checks what a server would export, and becomes that server.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, bail};
use cairn_cli::exit::print_stderr;

use super::args::Serve;
use super::mount::Mount;
use super::server::{Protocol, Server};
use super::table::ShareTable;
use super::{ganesha, guard};

/// Returns only if the server cannot start.
pub fn serve(args: Serve) -> Result<u8> {
    let server = Server::new(&args.place.dir, args.protocol)?;

    // The exec releases it.
    let _lock = server.lock()?;
    let Some(mut table) = server.table()? else {
        bail!("nothing is shared; run `cairn share {} PATH` first", server.software().protocol);
    };
    server.check_absent()?;

    let stdin = match server.protocol {
        Protocol::Nfs => {
            prepare_exports(&server, &mut table)?;

            // The server never reads it, and closes it only by ending.
            let Some(pipe) = guard::start(&server)? else { return Ok(1) };
            Stdio::from(pipe)
        }
        // Samba checks a share's mount at each login.
        Protocol::Smb => Stdio::null(),
    };
    server.exec(&table, stdin).map(|never| match never {})
}

/// Requires the mount, and leaves out the exports whose directories are gone.
pub(super) fn prepare_exports(server: &Server, table: &mut ShareTable) -> Result<()> {
    // Clients wait for a server that is away, but fail if it lacks their export.
    for share in table.shares.clone() {
        let mount = Mount::of(server, &share.name);
        if !mount.is_up() {
            bail!(
                "{} is not mounted; repeat the `cairn share nfs` command of a share",
                mount.point.display()
            );
        }
        if !is_real_directory(&ganesha::exported(&server.dir, &share))? {
            print_stderr(format_args!(
                "cairn: warning: {} is left out: {} is no directory",
                share.name, share.path
            ));
            table.remove(&share.name);
        }
    }
    Ok(())
}

/// Whether `path` leads to a directory, without a symbolic link.
pub(super) fn is_real_directory(path: &Path) -> Result<bool> {
    let mut parts = Vec::from_iter(path.ancestors());
    while let Some(part) = parts.pop() {
        match fs::symlink_metadata(part) {
            Ok(attr) if attr.is_dir() => {}
            Err(error) if error.kind() != ErrorKind::NotFound => {
                bail!("cannot read {}: {error}", part.display())
            }
            _ => return Ok(false),
        }
    }
    Ok(true)
}
