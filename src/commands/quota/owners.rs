//! `cairn quota` for users and groups, whose totals the namenodes keep.

use std::cmp::Reverse;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output::{self, Table};
use cairn_cli::quoting::one_line;
use cairn_engine::fs::owner::Id;
use cairn_engine::fs::{ListOwners, Owner, OwnerLimit, OwnerList, OwnerUsage, SetOwnerQuota};
use cairn_ops::owner_quota::{self, Label};
use cairn_proto::sort::SharedSort;
use clap::Args;
use serde_json::{Value, json};

use super::percent;
use crate::names::Names;

/// The options that name an owner instead of directories.
#[derive(Args)]
#[group(id = "owner", multiple = false, conflicts_with = "paths")]
pub struct OwnerArgs {
    /// A user instead of directories, by name or number
    #[arg(short, long, value_name = "USER")]
    user: Option<String>,
    /// A group instead of directories, by name or number
    #[arg(short, long, value_name = "GROUP")]
    group: Option<String>,
    /// The limits of each user from uid 1000 on who has none of their own
    #[arg(long)]
    user_default: bool,
}

impl OwnerArgs {
    /// Whether the command is about an owner.
    pub fn is_given(&self) -> bool {
        self.user.is_some() || self.group.is_some() || self.user_default
    }

    fn resolve(&self, names: &Names) -> Result<Owner, Usage> {
        let id = |name: &str, what: &str| {
            names.id(name, what == "group").ok_or_else(|| {
                let places = "on this machine or, for root, in `cairn user ls`";
                Usage(format!("{name:?}: no such {what} {places}; give the number"))
            })
        };
        match (&self.user, &self.group) {
            (Some(name), _) => id(name, "user").map(Owner::user),
            (_, Some(name)) => id(name, "group").map(Owner::group),
            (None, None) => Ok(Owner::default_user()),
        }
    }
}

/// What a command prints.
struct Report {
    /// The default, if it gets a row.
    default_limit: Option<OwnerLimit>,
    owners: Vec<OwnerUsage>,
    is_counting: bool,
}

impl From<OwnerList> for Report {
    fn from(list: OwnerList) -> Report {
        Report { default_limit: None, owners: list.owners, is_counting: list.is_counting }
    }
}

/// Sets or removes limits, and names those who are then over them.
pub async fn change(client: &Client, args: &OwnerArgs, request: SetOwnerQuota, json: bool) -> Result<()> {
    let mut names = Names::try_load(client).await?;
    let owner = args.resolve(&names)?;
    let request = SetOwnerQuota { owner: Some(owner), ..request };
    client.cluster().set_owner_quota(client.cred(), request).await?;

    let report = match owner.id {
        Some(Id::DefaultUser(_)) => over_default(list_all(client).await?),
        _ => list_one(client, owner).await?.into(),
    };
    let over = report.owners.iter().filter(|usage| usage.over().is_some());
    let over = Vec::from_iter(over.map(|usage| shown(usage, &mut names)));
    if !over.is_empty() {
        let over = over.join(", ");
        client
            .report
            .note(format!("over the limit now: {over}; they get no new files until they have made room"));
    }
    report.print(client, &mut names, json)
}

/// Shows one owner, or the default.
pub async fn get(client: &Client, args: &OwnerArgs, json: bool) -> Result<()> {
    let mut names = Names::try_load(client).await?;
    let owner = args.resolve(&names)?;
    let report = match owner.id {
        // Each answer has the default, and everybody may ask about themselves.
        Some(Id::DefaultUser(_)) => {
            let default_limit = list_one(client, caller(client)).await?.default_limit.unwrap_or_default();
            Report { default_limit: Some(default_limit), owners: Vec::new(), is_counting: false }
        }
        _ => list_one(client, owner).await?.into(),
    };
    report.print(client, &mut names, json)
}

/// Shows the user as whom the command acts.
pub async fn get_own(client: &Client, json: bool) -> Result<()> {
    let report = Report::from(list_one(client, caller(client)).await?);
    report.print(client, &mut Names::load(client).await, json)
}

/// Lists the default, then all users and all groups, the largest first.
pub async fn list(client: &Client, json: bool) -> Result<()> {
    let mut all = list_all(client).await?;
    let is_group = |usage: &OwnerUsage| matches!(usage.owner.and_then(|owner| owner.id), Some(Id::Gid(_)));
    all.owners.shared_sort_by_key(|usage| (is_group(usage), Reverse((usage.bytes, usage.inodes))));

    let default_limit = all.default_limit.filter(|limit| *limit != OwnerLimit::default());
    Report { default_limit, ..all.into() }.print(client, &mut Names::load(client).await, json)
}

/// A certificate's user need not be the local one.
fn caller(client: &Client) -> Owner {
    Owner::user(client.cluster().sole_uid().unwrap_or(client.cred().uid))
}

async fn list_one(client: &Client, owner: Owner) -> Result<OwnerList> {
    let request = ListOwners { owners: vec![owner], ..ListOwners::default() };
    Ok(client.cluster().list_owners(client.cred(), request).await?)
}

async fn list_all(client: &Client) -> Result<OwnerList> {
    let mut all = OwnerList::default();
    loop {
        let after = all.owners.last().and_then(|usage| usage.owner);
        let request = ListOwners { after, ..ListOwners::default() };
        let page = client.cluster().list_owners(client.cred(), request).await?;

        all.owners.extend(page.owners);
        all.is_counting |= page.is_counting;
        if !page.has_more {
            return Ok(OwnerList { default_limit: page.default_limit, ..all });
        }
    }
}

/// Selects the default, and the users who are over it.
fn over_default(mut all: OwnerList) -> Report {
    all.owners.retain(|usage| usage.is_default && usage.over().is_some());
    Report { default_limit: Some(all.default_limit.unwrap_or_default()), ..all.into() }
}

fn label(usage: &OwnerUsage, names: &mut Names) -> Label {
    match usage.owner.and_then(|owner| owner.id) {
        Some(Id::Uid(uid)) => Label::user(uid, names.user(uid)),
        Some(Id::Gid(gid)) => Label::group(gid, names.group(gid)),
        Some(Id::DefaultUser(_)) | None => Label { kind: "unknown", id: 0, name: String::new() },
    }
}

/// Returns the owner as a text names it: `user anna`.
fn shown(usage: &OwnerUsage, names: &mut Names) -> String {
    let Label { kind, name, .. } = label(usage, names);
    format!("{kind} {}", one_line(&name))
}

impl Report {
    fn print(&self, client: &Client, names: &mut Names, json: bool) -> Result<()> {
        if let Some(note) = self.note() {
            client.report.note(note);
        }
        if json { output::print_json(&self.as_json(names)) } else { output::print(self.render(names)) }
    }

    fn note(&self) -> Option<&'static str> {
        self.is_counting.then_some(
            "the files from before the upgrade are still being counted: totals may be too low, and more \
             owners may be over their limits; look again later",
        )
    }

    fn render(&self, names: &mut Names) -> String {
        let mut table =
            Table::new(&[">Inodes", ">Limit", ">Used%", ">Bytes", ">Limit", ">Used%", "State", "Owner"]);
        let none = || "-".to_owned();
        let inodes = |limit: OwnerLimit| limit.max_inodes.map_or_else(none, |most| most.to_string());
        let bytes = |limit: OwnerLimit| limit.max_bytes.map_or_else(none, output::size);

        if let Some(limit) = self.default_limit {
            let owner = "default for users".into();
            table.row(vec![none(), inodes(limit), none(), none(), bytes(limit), none(), none(), owner]);
        }
        for usage in &self.owners {
            let limit = usage.limit.unwrap_or_default();
            let source = if usage.is_default { " (default)" } else { "" };
            table.row(vec![
                usage.inodes.to_string(),
                inodes(limit),
                percent(usage.inodes, limit.max_inodes),
                output::size(usage.bytes),
                bytes(limit),
                percent(usage.bytes, limit.max_bytes),
                self.state(usage).into(),
                format!("{}{source}", shown(usage, names)),
            ]);
        }
        table.render(0)
    }

    /// A partial total can show that an owner is over, but not that it is within its limits.
    fn state(&self, usage: &OwnerUsage) -> &'static str {
        match usage.over() {
            Some(_) => "over",
            None if self.is_counting => "counting",
            None => "ok",
        }
    }

    fn as_json(&self, names: &mut Names) -> Value {
        let default = self.default_limit.map(
            |limit| json!({ "kind": "default", "max_bytes": limit.max_bytes, "max_inodes": limit.max_inodes }),
        );
        let owners = self.owners.iter().map(|usage| owner_quota::as_json(usage, &label(usage, names)));

        let mut rows = Vec::from_iter(default.into_iter().chain(owners));
        for row in &mut rows {
            row["counting"] = self.is_counting.into();
        }
        rows.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: OwnerLimit = OwnerLimit { max_bytes: Some(100), max_inodes: None };

    fn user(uid: u32, bytes: u64) -> OwnerUsage {
        OwnerUsage {
            owner: Some(Owner::user(uid)),
            bytes,
            inodes: 1,
            limit: Some(LIMIT),
            is_default: true,
            ..OwnerUsage::default()
        }
    }

    #[test]
    fn the_default_names_only_those_whom_it_puts_over_the_limit() {
        let with_own_limit = OwnerUsage { is_default: false, ..user(1003, 500) };
        let owners = vec![user(1001, 100), user(1002, 101), with_own_limit];
        let report = over_default(OwnerList { owners, default_limit: Some(LIMIT), ..OwnerList::default() });

        assert_eq!((report.default_limit, report.owners), (Some(LIMIT), vec![user(1002, 101)]));
    }

    #[test]
    fn totals_that_are_still_being_counted_say_so() {
        let owners = vec![user(2_000_000_001, 5), user(2_000_000_002, 500)];
        let mut report = Report { default_limit: None, owners, is_counting: true };
        let states = |report: &Report| Vec::from_iter(report.owners.iter().map(|usage| report.state(usage)));

        assert!(report.note().is_some());
        assert_eq!(states(&report), ["counting", "over"]);
        assert_eq!(report.as_json(&mut Names::default())[0]["counting"], true);

        report.is_counting = false;
        assert_eq!((report.note(), states(&report)), (None, vec!["ok", "over"]));
    }
}
