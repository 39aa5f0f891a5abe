//! `cairn share`: serves directories over NFS and SMB, with the distribution's NFS-Ganesha and Samba on mounts.
//!
//! Each server is an instance with its own configuration and unit, so those of the distribution stay as they are. A mount is
//! made before its share and removed after it, and a repeated command goes on where one ended.

mod args;
mod blocks;
mod domain;
mod ganesha;
mod guard;
mod mount;
mod programs;
mod samba;
mod server;
mod server_name;
mod serving;
mod status;
mod table;
#[cfg(test)]
mod tests;
mod words;

use std::num::NonZeroU16;
use std::path::Path;

use anyhow::{Context, Result, bail};
use cairn_cli::client::{Client, host_name};
use cairn_cli::connection::Connection;
use cairn_cli::output::print_line;
use cairn_cli::paths::ClusterPath;
use futures::future::BoxFuture;
use nix::unistd::{Group, User};

pub use args::{Ls, Nfs, Place, Rm, Serve, Smb, Verb};
pub use guard::guard;
use mount::Mount;
use server::{Protocol, Server};
use server_name::{LOCK_TIMEOUT, ServerName};
pub use serving::serve;
pub use status::{ShareStatus, list, statuses};
use table::{Share, ShareTable};
use words::{Account, Name, Subdir};

/// Shares a directory over NFS.
pub fn nfs(connection: Connection, args: Nfs) -> BoxFuture<'static, Result<u8>> {
    Box::pin(async move {
        let server = Server::new(&args.place.dir, Protocol::Nfs)?;
        let share = args.share()?;
        let share = add(&connection, &server, share, Identity { server: args.server, id: args.id }).await?;

        if let Some(id) = share.id().filter(|id| *id != table::id_of(&share.name)) {
            print_line(format_args!("To move this share to another machine, give --id {id} there"))?;
        }
        print_line(format_args!("On a client: mount -t nfs4 {}:/{} DIR", host_name(), share.name))?;
        Ok(0)
    })
}

/// Shares a directory over SMB.
pub fn smb(connection: Connection, args: Smb) -> BoxFuture<'static, Result<u8>> {
    Box::pin(async move {
        let server = Server::new(&args.place.dir, Protocol::Smb)?;
        let share = args.share()?;
        share.users().iter().try_for_each(check_account)?;
        let share = add(&connection, &server, share, Identity::default()).await?;

        if server.dir.join(samba::DOMAIN_CONFIG).exists() {
            print_line("Users of the domain log in with their domain passwords")?;
        } else {
            let config = server.config();
            print_line(format_args!("Give each user a password: smbpasswd -c {} -a USER", config.display()))?;
        }
        print_line(format_args!(r"On a client: \\{0}\{1} or smb://{0}/{1}", host_name(), share.name))?;
        Ok(0)
    })
}

/// What NFS clients recognize an export by, as far as the command has given it.
#[derive(Default)]
struct Identity {
    server: Option<Name>,
    id: Option<NonZeroU16>,
}

/// Returns the share as it is recorded.
async fn add(connection: &Connection, server: &Server, mut share: Share, given: Identity) -> Result<Share> {
    let client = Client::connect("share", connection).await?;
    let checked = check_directory(&client, &share.path).await;
    client.close(false).await;
    share.inode = checked?.cast_signed();
    server.check_startable()?;

    // Work out the new table.
    let lock = server.lock()?;
    let mut old = server.table()?;
    let mut table = table_to_change(server, old.as_ref(), client.cluster().cluster_id())?;
    cairn_cli::role::set(&mut table.server, given.server);
    share.set_id(given.id.unwrap_or_else(|| table.default_id(&share)));
    table.insert(share.clone())?;
    let mount = Mount::of(server, &share.name);
    let is_change = old.as_ref() != Some(&table) || !mount.is_up() || server.has_left_out(&share)?;
    if is_change {
        server.check_changeable()?;
    }
    if server.protocol == Protocol::Smb {
        server.follow_domain()?;
    }

    // Samba must release the mount of a directory that was replaced. The NFS server only needs its restart.
    if server.protocol == Protocol::Smb
        && let Some(old) = &mut old
        && old.get(&share.name).is_some_and(|recorded| recorded.inode != share.inode)
    {
        old.remove(&share.name);
        server.apply(old, Some(&share.name))?;
    }

    // What an interrupted command has left may be a mount of another directory.
    if !mount.is_used(server, old.as_ref()) {
        mount.remove().await?;
    }

    // A server on a mount that has ended has lost its name.
    let has_name =
        mount.is_up() && server.runs() && old.as_ref().is_some_and(|old| old.server == table.server);
    if !mount.is_up() {
        let subdir = if server.protocol == Protocol::Nfs { "/" } else { share.path.as_str() };
        mount.start(subdir, connection)?;
    }

    // Before the change, so that a refusal leaves a running server as it is.
    if server.protocol == Protocol::Nfs && !has_name {
        let timeout = connection.timeout.unwrap_or(LOCK_TIMEOUT);
        let claimed = ServerName::open(server, &table).and_then(|name| name.claim(timeout));
        if claimed.is_err() && old.is_none() {
            mount.remove().await?;
        }
        claimed?;
    }

    server.apply(&table, is_change.then_some(&share.name))?;
    drop(lock);

    if server.has_units {
        server.start().await?;
    }
    report(server, &table, &share)?;
    Ok(share)
}

fn table_to_change(server: &Server, old: Option<&ShareTable>, cluster_id: String) -> Result<ShareTable> {
    match old {
        Some(old) if old.cluster_id == cluster_id => Ok(old.clone()),
        Some(old) => bail!(
            "this machine has shares of another cluster, {}; run `cairn share rm` first",
            old.cluster_id
        ),
        None => server.empty_table(cluster_id, Name::of_host(&host_name())),
    }
}

fn report(server: &Server, table: &ShareTable, share: &Share) -> Result<()> {
    print_line(format_args!("{} is shared as {}", share.path, share.name))?;

    // The user may have meant to restrict that one.
    for Share { name, .. } in table.aliases(share) {
        print_line(format_args!(
            "It is still shared as {name}, too; give --name {name} to change that share"
        ))?;
    }

    if !server.runs() {
        let top = server.top().display();
        print_line(format_args!(
            "Start the server: cairn share serve {} --dir {top}",
            server.software().protocol
        ))?;
    }
    Ok(())
}

/// Ends a share, and with the last one its server's unit.
pub fn remove(args: Rm) -> BoxFuture<'static, Result<u8>> {
    Box::pin(async move {
        let Rm { protocol, name, place } = args;
        let server = Server::new(&place.dir, protocol)?;
        let mount = Mount::of(&server, &name);
        let lock = server.lock()?;
        let mut table = server.table()?;
        let has_run = server.runs();

        // After an interruption, only the mount may be left.
        let is_left_over = mount.exists() && !mount.is_used(&server, table.as_ref());
        match table.as_mut().filter(|table| table.get(&name).is_some()) {
            Some(table) => {
                server.check_changeable()?;
                table.remove(&name);
                server.apply(table, Some(&name))?;
            }
            None if is_left_over => {}
            None => {
                bail!("there is no {} share {name}; `cairn share ls` lists them", server.software().protocol)
            }
        }
        if !mount.is_used(&server, table.as_ref()) {
            mount
                .remove()
                .await
                .context("the share has ended, but its mount stays until you repeat this command")?;
        }
        drop(lock);

        if has_run && server.has_units && table.is_some_and(|table| !table.shares.is_empty()) {
            server.await_listening().await?;
        }
        print_line(format_args!("{name} is no longer shared; its files stay in the cluster"))?;
        Ok(0)
    })
}

/// Returns its inode. Refuses symbolic links anywhere in the path: a server would resolve them on its own machine.
async fn check_directory(client: &Client, path: &Subdir) -> Result<u64> {
    let parts = Vec::from_iter(Path::new(path.as_str()).ancestors().map(ClusterPath::from));
    for (level, part) in parts.iter().enumerate() {
        match client.stat(part, false).await {
            Ok(attr) if attr.is_dir() => {}
            Ok(_) => bail!("cannot share {path}: {part} is not a directory, but a file or a symbolic link"),
            // A certificate for one directory hides those above it.
            Err(error) if level > 0 && (error.is_denied() || error.is_gone()) => break,
            Err(error) if error.is_denied() => {
                bail!("{error}; as root, run `cairn join` with a token from `cairn ca token client`")
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(client.stat(&parts[0], false).await?.number)
}

fn check_account(account: &Account) -> Result<()> {
    let failed = || format!("cannot look up {account}");
    if let Some(group) = account.as_str().strip_prefix('@') {
        let found = Group::from_name(group).with_context(failed)?;
        return found.map(drop).with_context(|| format!("this machine has no group {group}; add it first"));
    }
    match User::from_name(account.as_str()).with_context(failed)? {
        Some(user) if user.uid.is_root() => bail!("root cannot log in to a share; name ordinary users"),
        Some(_) => Ok(()),
        None => bail!("this machine has no user {account}; add it first, with the uid that it has on mounts"),
    }
}
