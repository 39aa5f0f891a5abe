//! The columns of `hdfs dfs`, byte by byte, because scripts cut them apart.

use cairn_cli::output;
use cairn_engine::Metadata;

use crate::mode;

/// The bits of a mode that HDFS has.
pub const PERMISSION_BITS: u32 = 0o1777;

/// Formats a size as Hadoop's `-h` does: `48`, `24.1 K`, `252.0 G`.
pub fn size(bytes: u64, human: bool) -> String {
    match output::short_size(bytes) {
        short if human && bytes >= 1024 => {
            format!("{} {}", &short[..short.len() - 1], &short[short.len() - 1..])
        }
        _ => bytes.to_string(),
    }
}

/// Widths of the columns of `-ls`, which grow while it lists.
pub struct Widths {
    replication: usize,
    owner: usize,
    group: usize,
    size: usize,
}

/// A row of `-ls`, without its path.
pub struct Row {
    mode: String,
    replication: String,
    owner: String,
    group: String,
    size: String,
    time: String,
}

impl Default for Widths {
    fn default() -> Widths {
        Widths { replication: 3, owner: 0, group: 0, size: 10 }
    }
}

impl Row {
    /// Formats the attributes of an entry. `atime`: show the time of the last access.
    pub fn new(attr: &Metadata, owner: &str, group: &str, human: bool, atime: bool) -> Row {
        let is_directory = attr.is_dir();
        let (kind, acl) = (if is_directory { 'd' } else { '-' }, if attr.has_acl { '+' } else { ' ' });
        Row {
            mode: format!("{kind}{}{acl}", &mode::shown(attr.file_type, attr.mode & PERMISSION_BITS)[1..]),
            replication: if is_directory { "-".into() } else { attr.replication.to_string() },
            owner: owner.into(),
            group: group.into(),
            size: size(if is_directory { 0 } else { attr.size }, human),
            time: output::local_time(if atime { attr.atime_ns } else { attr.mtime_ns }, false),
        }
    }
}

impl Widths {
    /// Makes room for a row.
    pub fn grow(&mut self, row: &Row) {
        self.replication = self.replication.max(row.replication.len());
        self.owner = self.owner.max(row.owner.chars().count());
        self.group = self.group.max(row.group.chars().count());
        self.size = self.size.max(row.size.len());
    }

    /// Returns the text before the path.
    pub fn line(&self, row: &Row) -> String {
        let Row { mode, replication, owner, group, size, time } = row;
        let (r, o, g, s) = (self.replication, self.owner, self.group, self.size);
        format!("{mode}{replication:>r$} {owner:<o$} {group:<g$} {size:>s$} {time} ")
    }
}

/// Aligns rows in columns with two spaces between them. The last column is not padded. `right`: columns after the first
/// are aligned to the right.
pub fn table(rows: &[Vec<String>], right: bool) -> String {
    output::aligned(rows, |column| right && column > 0).into_iter().map(|line| line + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected lines are the output of Hadoop 3.3.6.
    #[test]
    fn columns_are_those_of_hadoop() {
        let file = Metadata::from(&cairn_engine::fs::Attr {
            kind: cairn_engine::fs::FileKind::File as i32,
            mode: 0o600,
            size: 8,
            replication: 2,
            ..Default::default()
        });
        let directory = Metadata::from(&cairn_engine::fs::Attr {
            kind: cairn_engine::fs::FileKind::Directory as i32,
            mode: 0o755,
            size: 99,
            ..Default::default()
        });
        let rows = [
            Row::new(&directory, "root", "supergroup", false, false),
            Row::new(&file, "anna", "staff", false, false),
        ];
        let mut widths = Widths::default();
        rows.iter().for_each(|row| widths.grow(row));
        let line = |row: &Row| widths.line(row).rsplitn(4, ' ').last().unwrap().to_owned();
        assert_eq!(line(&rows[0]), "drwxr-xr-x   - root supergroup          0");
        assert_eq!(line(&rows[1]), "-rw-------   2 anna staff               8");
        assert_eq!([size(48, true), size(24_720, true), size(24_720, false)], ["48", "24.1 K", "24720"]);
        let row = |cells: &[&str]| cells.iter().map(ToString::to_string).collect::<Vec<String>>();
        let used = table(&[row(&["4", "12", "/t/a"]), row(&["27", "81", "/t/z.gz"])], false);
        assert_eq!(used, "4   12  /t/a\n27  81  /t/z.gz\n");
        let space = [
            row(&["Filesystem", "Size", "Used", "Available", "Use%"]),
            row(&["hdfs://127.0.0.1:28020", "270553174016", "24720", "25245712384", "0%"]),
        ];
        assert_eq!(
            table(&space, true),
            "Filesystem                      Size   Used    Available  Use%\n\
             hdfs://127.0.0.1:28020  270553174016  24720  25245712384    0%\n"
        );
    }
}
