//! `-ls`, `-stat` and `-test`.

use std::cmp::Reverse;
use std::io::Write;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output;
use cairn_cli::paths::ClusterPath;
use cairn_cli::times::utc_time;
use cairn_engine::Metadata;
use cairn_engine::filesystem::Access;
use cairn_proto::sort::SharedSort;
use cairn_transfer::tree::{self, Entry};

use super::columns::{PERMISSION_BITS, Row, Widths};
use super::syntax::Request;
use super::{named, shown};
use crate::mode;
use crate::names::Names;

struct Listing<'a> {
    client: &'a Client,
    request: &'a Request,
    out: output::Out,
    widths: Widths,
    names: Names,
}

/// Lists files and directories.
pub async fn ls(client: &Client, request: &Request) -> Result<()> {
    let recursive = request.has("R") || request.verb.name == "lsr";
    let (widths, names) = (Widths::default(), Names::load(client).await);
    let mut listing = Listing { client, request, out: output::stdout(), widths, names };
    for top in named(client, &request.arguments).await? {
        if !top.attr.is_dir() || request.has("d") {
            listing.print(&top)?;
            continue;
        }
        // Entries to be printed, the next one last; those of a directory come right after it.
        let mut waiting = listing.entries(&top).await;
        if !recursive && !waiting.is_empty() && !request.has("C") {
            writeln!(listing.out, "Found {} items", waiting.len())?;
        }
        while let Some(entry) = waiting.pop() {
            listing.print(&entry)?;
            if recursive && entry.attr.is_dir() {
                waiting.extend(listing.entries(&entry).await);
            }
        }
    }
    Ok(listing.out.flush()?)
}

impl Listing<'_> {
    /// Returns the entries of a directory, the first one last, and makes room for their columns.
    async fn entries(&mut self, directory: &Entry) -> Vec<Entry> {
        let mut found = tree::listed(self.client, &directory.path, &directory.attr).await;
        for link in found.iter_mut().filter(|entry| entry.attr.is_symlink()) {
            link.attr = self.client.stat(&link.path, true).await.unwrap_or(link.attr);
        }
        if self.request.has("t") {
            let atime = self.request.has("u");
            found.shared_sort_by_key(|Entry { attr, .. }| {
                Reverse(if atime { attr.atime_ns } else { attr.mtime_ns })
            });
        } else if self.request.has("S") {
            let size = |attr: &Metadata| if attr.is_dir() { 0 } else { attr.size };
            found.shared_sort_by_key(|Entry { attr, .. }| Reverse(size(attr)));
        }
        if !self.request.has("r") {
            found.reverse();
        }
        found.iter().for_each(|entry| drop(self.row(&entry.attr)));
        found
    }

    /// Formats a row, and makes room for it.
    fn row(&mut self, attr: &Metadata) -> Row {
        let (owner, group) = (self.names.user(attr.uid), self.names.group(attr.gid));
        let row = Row::new(attr, &owner, &group, self.request.has("h"), self.request.has("u"));
        self.widths.grow(&row);
        row
    }

    fn print(&mut self, entry: &Entry) -> Result<()> {
        if !self.request.has("C") {
            let row = self.row(&entry.attr);
            write!(self.out, "{}", self.widths.line(&row))?;
        }
        let mut name = shown(self.request, &entry.path);
        if self.request.has("q") {
            name = String::from_utf8_lossy(&name).replace(char::is_control, "?").into();
        }
        Ok(self.out.write_all(&[&name[..], b"\n"].concat())?)
    }
}

/// Prints attributes in a format.
pub async fn stat(client: &Client, request: &Request) -> Result<()> {
    let first = request.arguments[0].to_string_lossy().into_owned();
    // As in Hadoop, a first argument with a percent sign is the format.
    let (format, words) = match first.contains('%') {
        true => (first.as_str(), &request.arguments[1..]),
        false => ("%y", &request.arguments[..]),
    };
    let mut names = Names::load(client).await;
    for Entry { path, attr, .. } in named(client, words).await? {
        output::print_line(formatted(format, &path, &attr, &mut names))?;
    }
    Ok(())
}

fn formatted(format: &str, path: &ClusterPath, attr: &Metadata, names: &mut Names) -> String {
    let of_file = |value: u64| if attr.is_dir() { 0 } else { value }.to_string();
    let mut field = |letter| match letter {
        'a' => format!("{:o}", attr.mode & PERMISSION_BITS),
        'A' => mode::shown(attr.file_type, attr.mode & PERMISSION_BITS)[1..].into(),
        'b' => of_file(attr.size),
        'F' => if attr.is_dir() { "directory" } else { "regular file" }.into(),
        'g' => names.group(attr.gid),
        'n' => String::from_utf8_lossy(path.name().unwrap_or_default()).into(),
        'o' => of_file(128 << 20),
        'r' => of_file(attr.replication.into()),
        'u' => names.user(attr.uid),
        'x' => utc_time(attr.atime_ns),
        'X' => (attr.atime_ns / 1_000_000).to_string(),
        'y' => utc_time(attr.mtime_ns),
        'Y' => (attr.mtime_ns / 1_000_000).to_string(),
        other => String::from(other),
    };
    let text = output::filled(format, |letter| letter.map(&mut field).unwrap_or_default().into_bytes());
    String::from_utf8_lossy(&text).into()
}

/// Fails without a message if a path does not have the property.
pub async fn test(client: &Client, request: &Request) -> Result<()> {
    let named = super::paths::cluster_path(&request.arguments[0])?;
    for path in cairn_transfer::pattern::names(client, &named, true).await.unwrap_or(vec![named]) {
        let Some(attr) = client.report.ok(client.stat_if_exists(&path, true).await) else { continue };
        let holds = match attr {
            None => false,
            Some(_) if request.has("w") => client.files.access(&path, Access::WRITE).await.is_ok(),
            Some(_) if request.has("r") => client.files.access(&path, Access::READ).await.is_ok(),
            Some(attr) if request.has("d") => attr.is_dir(),
            Some(attr) if request.has("f") => attr.is_file(),
            Some(attr) if request.has("s") => attr.size > 0 || attr.is_dir(),
            Some(attr) if request.has("z") => attr.size == 0 && !attr.is_dir(),
            Some(_) => true,
        };
        if !holds {
            client.report.fail();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected line is the output of Hadoop 3.3.6.
    #[test]
    fn formats_are_those_of_hadoop() {
        let attr = Metadata::from(&cairn_engine::fs::Attr {
            kind: cairn_engine::fs::FileKind::File as i32,
            size: 8,
            mode: 0o644,
            replication: 3,
            mtime_ns: 1_798_083_821_605_000_000,
            ..Default::default()
        });
        let path = ClusterPath::new(b"/t/a.txt");
        let text = formatted("%n %o %r %b %F %a %A %Y", &path, &attr, &mut Names::default());
        assert_eq!(text, "a.txt 134217728 3 8 regular file 644 rw-r--r-- 1798083821605");
        assert_eq!(formatted("%y", &path, &attr, &mut Names::default()), "2026-12-24 03:43:41");
    }
}
