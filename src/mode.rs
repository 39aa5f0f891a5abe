//! File modes in the syntax of `chmod` and of `ls -l`.

use cairn_cli::exit::Usage;
use cairn_engine::FileType;

/// A change of permission bits: octal, or clauses such as `u+x,go-w`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ModeChange {
    /// Exactly these bits.
    Exact(u32),
    /// Clauses, applied in order.
    Clauses(Vec<Clause>),
}

/// One `who op what` of a symbolic mode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Clause {
    /// The bits of the named classes, with their set-id bits. None: no class was named, so the umask applies.
    who: Option<u32>,
    /// `+`, `-` or `=`.
    operator: char,
    /// Letters of `rwxXst`, or the class whose permissions are copied.
    what: String,
}

impl ModeChange {
    /// Parses an octal or symbolic mode.
    pub fn parse(text: &str) -> Result<ModeChange, Usage> {
        if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
            return match u32::from_str_radix(text, 8) {
                Ok(mode @ ..=0o7777) => Ok(ModeChange::Exact(mode)),
                Ok(_) => Err(Usage(format!("{text}: a mode is at most 7777"))),
                Err(_) => Err(Usage(format!("{text}: not an octal mode"))),
            };
        }
        let wrong = |why: &str| Err(Usage(format!("{text}: not a mode: {why} (as in 644 or u+rwx,go-w)")));
        let mut clauses = Vec::new();
        for part in text.split(',') {
            let who = part.chars().map_while(class_bits).reduce(|all, one| all | one);
            let mut rest = part.trim_start_matches(|letter| class_bits(letter).is_some());
            if rest.is_empty() {
                return wrong("an operation (+, - or =) is missing");
            }
            while let Some(operator) = rest.chars().next() {
                let Some(after) = rest.strip_prefix(['+', '-', '=']) else {
                    return wrong(&format!("'{operator}' where +, - or = is expected"));
                };
                let after_permissions = after.trim_start_matches(['r', 'w', 'x', 'X', 's', 't']);
                rest = after.strip_prefix(['u', 'g', 'o']).unwrap_or(after_permissions);
                clauses.push(Clause { who, operator, what: after[..after.len() - rest.len()].into() });
            }
        }
        Ok(ModeChange::Clauses(clauses))
    }

    /// Returns the new mode of a file that had `mode`.
    pub fn apply(&self, mode: u32, directory: bool, umask: u32) -> u32 {
        match self {
            ModeChange::Exact(exact) => *exact,
            ModeChange::Clauses(clauses) => {
                clauses.iter().fold(mode, |mode, clause| clause.apply(mode, directory, umask))
            }
        }
    }
}

fn class_bits(letter: char) -> Option<u32> {
    match letter {
        'u' => Some(0o4700),
        'g' => Some(0o2070),
        'o' => Some(0o0007),
        'a' => Some(0o6777),
        _ => None,
    }
}

impl Clause {
    fn apply(&self, mode: u32, directory: bool, umask: u32) -> u32 {
        let in_all_classes = |letter| match letter {
            'r' => 0o444,
            'w' => 0o222,
            'X' if !directory && mode & 0o111 == 0 => 0,
            'x' | 'X' => 0o111,
            's' => 0o6000,
            't' => 0o1000,
            'u' => (mode >> 6 & 7) * 0o111,
            'g' => (mode >> 3 & 7) * 0o111,
            _ => (mode & 7) * 0o111,
        };
        let allowed = self.who.unwrap_or(0o6777 & !umask) | 0o1000;
        let bits = self.what.chars().fold(0, |bits, letter| bits | in_all_classes(letter)) & allowed;
        // As in GNU chmod, `=` on a directory keeps its set-id bits unless they are named.
        let cleared = self.who.unwrap_or(0o6777) & if directory { 0o777 } else { 0o6777 };
        match self.operator {
            '+' => mode | bits,
            '-' => mode & !bits,
            _ => mode & !cleared | bits,
        }
    }
}

/// Returns the letter of a file kind, as in the first column of `ls -l`.
pub fn kind_letter(kind: FileType) -> char {
    match kind {
        FileType::Directory => 'd',
        FileType::Symlink => 'l',
        FileType::Fifo => 'p',
        FileType::Socket => 's',
        FileType::CharDevice => 'c',
        FileType::BlockDevice => 'b',
        FileType::File => '-',
    }
}

/// Returns the name of a file kind.
pub fn kind_name(kind: FileType) -> &'static str {
    match kind {
        FileType::Directory => "directory",
        FileType::Symlink => "symbolic link",
        FileType::Fifo => "fifo",
        FileType::Socket => "socket",
        FileType::CharDevice => "character device",
        FileType::BlockDevice => "block device",
        FileType::File => "regular file",
    }
}

/// Formats kind and mode as `drwxr-xr-x`.
pub fn shown(kind: FileType, mode: u32) -> String {
    let mut text = String::with_capacity(10);
    text.push(kind_letter(kind));
    for (shift, special, lower, upper) in
        [(6, 0o4000, 's', 'S'), (3, 0o2000, 's', 'S'), (0, 0o1000, 't', 'T')]
    {
        let bits = mode >> shift;
        text.push(if bits & 4 != 0 { 'r' } else { '-' });
        text.push(if bits & 2 != 0 { 'w' } else { '-' });
        text.push(match (bits & 1 != 0, mode & special != 0) {
            (true, true) => lower,
            (false, true) => upper,
            (true, false) => 'x',
            (false, false) => '-',
        });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(text: &str, mode: u32) -> u32 {
        ModeChange::parse(text).unwrap().apply(mode, false, 0o022)
    }

    #[test]
    fn octal_modes_are_exact() {
        assert_eq!(changed("644", 0o777), 0o644);
        assert_eq!(changed("4755", 0), 0o4755);
        assert!(ModeChange::parse("10000").is_err());
        assert!(ModeChange::parse("888").is_err());
    }

    #[test]
    fn symbolic_modes_change_only_what_they_name() {
        assert_eq!(changed("u+x", 0o644), 0o744);
        assert_eq!(changed("go-w", 0o666), 0o644);
        assert_eq!(changed("u=rw,go=r", 0o777), 0o644);
        assert_eq!(changed("a=", 0o777), 0);
        assert_eq!(changed("g=u", 0o700), 0o770);
        assert_eq!(changed("u+rw-x", 0o500), 0o600);
        assert_eq!(changed("u+s,+t", 0o755), 0o5755);
    }

    #[test]
    fn without_a_class_the_umask_holds_bits_back() {
        assert_eq!(changed("+w", 0o444), 0o644);
        assert_eq!(changed("a+w", 0o444), 0o666);
    }

    #[test]
    fn capital_x_is_for_directories_and_programs() {
        let change = ModeChange::parse("a+X").unwrap();
        assert_eq!(change.apply(0o644, false, 0), 0o644);
        assert_eq!(change.apply(0o744, false, 0), 0o755);
        assert_eq!(change.apply(0o644, true, 0), 0o755);
    }

    #[test]
    fn nonsense_is_refused() {
        for text in ["", "u", "u?x", "rwx", "u+q", "u+x,,"] {
            assert!(ModeChange::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn modes_are_shown_as_ls_shows_them() {
        assert_eq!(shown(FileType::Directory, 0o1777), "drwxrwxrwt");
        assert_eq!(shown(FileType::File, 0o4640), "-rwSr-----");
        assert_eq!(shown(FileType::Symlink, 0o777), "lrwxrwxrwx");
    }
}
