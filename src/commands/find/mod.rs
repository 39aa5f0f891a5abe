//! `cairn find`: searches trees of the cluster with the tests of find(1).

mod delete;
mod expression;
mod format;
mod parse;

use std::ffi::OsString;
use std::io::Write;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output;
use cairn_cli::path_error::At;
use cairn_transfer::pattern;
use cairn_transfer::tree::{self, Entry, Walk};
use clap::Args;
use futures::StreamExt;

use self::delete::Deletion;
use self::expression::{Action, Found, References};
use self::parse::Search;
pub use self::parse::count_paths;
use crate::names::Names;

/// Description of the tests, for `--help`.
const TESTS: &str = "\
Tests, all of which must hold:
  -name PATTERN  -iname PATTERN   name, with * ? [a-z]; -iname ignores case
  -path PATTERN  -ipath PATTERN   whole path; * also matches slashes
  -type f|d|l|p|s|b|c             file, directory, link, pipe, socket, device
  -size [+-]N[cwbkMGT]            size in units, rounded up: +10M is more than 10 MiB
  -mtime [+-]DAYS  -mmin [+-]MIN  time since the last change; also -atime -amin -ctime -cmin
  -newer PATH                     changed after PATH; also -anewer -cnewer -newerXY
  -newermt TIME                   changed after 2026-03-31, '2026-03-31 14:56' or @SECONDS
  -empty                          files without bytes, directories without entries
  -user NAME  -group NAME         owner, by name or number
  -uid [+-]N  -gid [+-]N          number of the owner or the group
  -perm MODE  -perm -MODE  /MODE  exactly, all or any of these bits
  -links [+-]N  -inum N           number of hard links, inode number
  -draft                          unfinished copies, which no other search finds
  -true  -false                   always, never
  !  -o  ( )                      not, or, grouping

Options:
  -maxdepth N  -mindepth N        levels below PATH
  -depth                          the entries of a directory before it, as with -delete

Actions, each for the tests before it, back to the last -o:
  -prune                          do not enter the directory
  -print  -print0                 print paths, ended by a newline or by a zero byte
  -ls                             print paths with their attributes
  -printf FORMAT                  print with escapes as \\n and widths as %-8u; paths %p %P %f %h
                                  %H %l, sizes %s %k %b, owners %u %U %g %G, %m %M %y %n %i %d,
                                  times %t %a %c, or %T %A %C with @, + or a letter of strftime
  -delete                         remove what was found, as `cairn rm` does";

/// Arguments of `cairn find`.
#[derive(Args)]
#[command(after_help = TESTS)]
pub struct Find {
    /// Where to search (/), then tests and actions; options of the connection come before them
    #[arg(value_name = "PATH|TEST", trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Searches all paths.
pub async fn run(client: Client, args: Find) -> Result<()> {
    let names = Names::try_load(&client).await?;
    let search = parse::parse(&args.arguments, cairn_cli::times::now_ns(), &names)?;
    let paths = pattern::expand(&client, search.paths.clone(), false).await;
    let mut references = References::default();
    for path in search.expression.references() {
        references.insert(path.clone(), client.stat(path, false).await?);
    }
    let mut visitor = Visitor {
        client: &client,
        search: &search,
        references,
        names,
        deletion: Deletion::default(),
        out: output::stdout(),
    };
    for path in paths {
        let mut walk = Walk::unreserved(&client, vec![path], true);
        (walk.max_depth, walk.follows, walk.with_drafts) = (search.max_depth, false, search.with_drafts);
        visitor.tree(walk).await?;
    }
    Ok(visitor.out.flush()?)
}

/// Evaluates the expression for entries, and does its actions.
struct Visitor<'a> {
    client: &'a Client,
    search: &'a Search,
    references: References,
    names: Names,
    deletion: Deletion,
    out: output::Out,
}

impl Visitor<'_> {
    async fn tree(&mut self, mut walk: Walk) -> Result<()> {
        // Directories that are visited when the walk has left them.
        let mut entered: Vec<Entry> = Vec::new();
        loop {
            let next = walk.next_listed().await;
            let depth = next.as_ref().map_or(0, |entry| entry.depth);
            while let Some(directory) = entered.pop_if(|directory| directory.depth >= depth) {
                self.visit(directory).await?;
            }
            let Some(entry) = next else { return Ok(()) };
            if entry.attr.is_dir() && self.search.entries_first {
                entered.push(entry);
            } else if self.visit(entry).await? {
                walk.skip();
            }
        }
    }

    /// Returns whether the entry was pruned.
    async fn visit(&mut self, mut entry: Entry) -> Result<bool> {
        if entry.depth < self.search.min_depth {
            return Ok(false);
        }
        entry.attr.nlink = self.deletion.links_of(&entry.attr);
        let expression = &self.search.expression;
        let is_empty = expression.asks_if_empty() && is_empty(self.client, &entry).await;
        let found = Found { path: &entry.path, attr: &entry.attr, is_empty };
        let (mut outcomes, mut is_pruned) = (Vec::new(), false);
        while let Err(action) = expression.evaluate(&found, &self.references, &mut outcomes.iter()) {
            is_pruned |= action == Action::Prune;
            outcomes.push(self.act(action, &entry).await?);
        }
        Ok(is_pruned)
    }

    /// Returns the value of the action.
    async fn act(&mut self, action: Action, entry: &Entry) -> Result<bool> {
        match action {
            Action::Print => output::write_name(&mut self.out, entry.path.as_bytes())?,
            Action::List => {
                super::ls::write_long(&mut self.out, &entry.attr, &mut self.names, false)?;
                output::write_name(&mut self.out, entry.path.as_bytes())?;
            }
            Action::Print0 => self.out.write_all(&[entry.path.as_bytes(), b"\0"].concat())?,
            Action::Printf(number) => {
                let (format, client) = (&self.search.formats[number], self.client);
                let link = match format.has_link() && entry.attr.is_symlink() {
                    true => entry.outcome(client, client.files.read_link(&entry.attr).await.at(&entry.path)),
                    false => None,
                };
                self.out.write_all(&format.filled(entry, &link.unwrap_or_default(), &mut self.names))?;
            }
            Action::Delete => {
                return Ok(entry
                    .outcome(self.client, self.deletion.remove(self.client, entry).await)
                    .is_some());
            }
            Action::Prune => {}
        }
        Ok(true)
    }
}

async fn is_empty(client: &Client, entry: &Entry) -> bool {
    if !entry.attr.is_dir() {
        return entry.attr.is_file() && entry.attr.size == 0;
    }
    tree::list(client, &entry.path, &entry.attr).next().await.is_none()
}
