//! `cairn chown`.

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::paths::ClusterPath;
use cairn_engine::filesystem::Location;
use cairn_transfer::pattern;
use cairn_transfer::tree::Walk;
use clap::Args;

use crate::names::Names;

/// Arguments of `cairn chown`.
#[derive(Args)]
pub struct Chown {
    /// USER, USER:GROUP or :GROUP, by name or number
    #[arg(value_name = "OWNER")]
    owner: String,
    /// Paths to change
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<ClusterPath>,
    /// Process directories recursively
    #[arg(short = 'R', long)]
    recursive: bool,
}

/// Changes owner and group.
pub async fn run(client: Client, args: Chown) -> Result<()> {
    let (uid, gid) = parse(&args.owner, &Names::try_load(&client).await?)?;
    let walk = Walk::unreserved(&client, pattern::expand(&client, args.paths, false).await, args.recursive);
    super::for_each(&client, walk, |_, attr| client.files.set_owner(Location::from(&attr), uid, gid)).await;
    Ok(())
}

fn parse(owner: &str, names: &Names) -> Result<(Option<u32>, Option<u32>), Usage> {
    let (user, group) = owner.split_once(':').unwrap_or((owner, ""));
    if user.is_empty() && group.is_empty() {
        return Err(Usage(format!("{owner:?}: neither a user nor a group")));
    }
    let id = |name: &str, what: &str| {
        let unknown =
            || Usage(format!("{name}: no such {what} on this machine or, for root, in `cairn user ls`"));
        (!name.is_empty()).then(|| names.id(name, what == "group").ok_or_else(unknown)).transpose()
    };
    Ok((id(user, "user")?, id(group, "group")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_are_names_or_numbers() {
        let parse = |owner| parse(owner, &Names::default());
        assert_eq!(parse("7:8").unwrap(), (Some(7), Some(8)));
        assert_eq!(parse("root").unwrap(), (Some(0), None));
        assert_eq!(parse(":0").unwrap(), (None, Some(0)));
        assert!(parse(":").is_err());
        assert!(parse("no-such-user-here").is_err());
    }
}
