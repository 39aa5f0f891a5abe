//! The calls of a program, and their text form.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

/// A descriptor's number. Each thread has its own numbers.
pub type Fd = u8;

/// A path from the top of the tree (`d/f`), from the working directory (`./f`) or from a descriptor (`@3/f`).
/// It cannot lead out of the tree.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Path(pub(crate) String);

/// Where a [`Path`] starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Base {
    /// The top of the tree.
    Top,
    /// The thread's working directory.
    Cwd,
    /// An open directory.
    Descriptor(Fd),
}

impl Path {
    /// Returns where the path starts, and the rest.
    pub fn split(&self) -> (Base, &str) {
        let (first, rest) = self.0.split_once('/').unwrap_or((&self.0, "."));
        match first.strip_prefix('@').and_then(|fd| fd.parse().ok()) {
            Some(fd) => (Base::Descriptor(fd), rest),
            None if first == "." => (Base::Cwd, rest),
            None => (Base::Top, &self.0),
        }
    }

    /// Returns whether this path is `other`, or leads through it.
    pub fn starts_with(&self, other: &Path) -> bool {
        self.0.strip_prefix(&other.0).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    pub(crate) fn join(&self, name: &str) -> Path {
        Path(format!("{}/{name}", self.0))
    }

    pub(crate) fn parent(&self) -> Path {
        Path(self.0.rsplit_once('/').map_or(".", |(parent, _)| parent).to_owned())
    }

    pub(crate) fn name(&self) -> &str {
        self.0.rsplit_once('/').map_or(&self.0, |(_, name)| name)
    }
}

impl Display for Path {
    fn fmt(&self, out: &mut Formatter) -> fmt::Result {
        out.write_str(&self.0)
    }
}

impl FromStr for Path {
    type Err = String;

    fn from_str(text: &str) -> Result<Path, String> {
        match text.split('/').any(|name| name.is_empty() || name == "..") {
            true => Err("a path has to stay in the tree".into()),
            false => Ok(Path(text.into())),
        }
    }
}

/// Bytes to write: `100x7` are 100 bytes of pattern 7.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Data {
    /// Number of bytes.
    pub length: usize,
    /// Tells the bytes apart from those of other writes.
    pub pattern: u32,
}

impl Data {
    /// Returns the bytes. None is zero, so that they differ from a hole.
    pub fn bytes(self) -> Vec<u8> {
        // A prime, so that a page at the wrong offset differs.
        const PERIOD: u32 = 251;
        let byte = |at: u32| ((self.pattern + at * (1 + self.pattern / 255)) % 255 + 1) as u8;
        let period: Vec<u8> = (0..PERIOD).map(byte).collect();
        let mut bytes = period.repeat(self.length.div_ceil(period.len()));
        bytes.truncate(self.length);
        bytes
    }
}

impl Display for Data {
    fn fmt(&self, out: &mut Formatter) -> fmt::Result {
        write!(out, "{}x{}", self.length, self.pattern)
    }
}

impl FromStr for Data {
    type Err = String;

    fn from_str(text: &str) -> Result<Data, String> {
        let (length, pattern) = text.split_once('x').ok_or("expected LENGTHxPATTERN")?;
        Ok(Data { length: parse(Some(length))?, pattern: parse(Some(pattern))? })
    }
}

/// Parses the next word of a step.
pub(crate) fn parse<T: FromStr<Err: Display>>(word: Option<&str>) -> Result<T, String> {
    let word = word.ok_or("an argument is missing")?;
    word.parse().map_err(|error| format!("`{word}`: {error}"))
}

/// Defines an enum whose text form is a word for the variant, and one for each field.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$variant_doc:meta])* $word:literal $variant:ident $(($($field:ident: $type:ty),+))?,)+
    }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$variant_doc])* $variant $(($($type),+))?,)+
        }

        impl $name {
            /// Returns the first word of the text form.
            pub fn word(&self) -> &'static str {
                match self {
                    $($name::$variant { .. } => $word,)+
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, out: &mut std::fmt::Formatter) -> std::fmt::Result {
                out.write_str(self.word())?;
                match self {
                    $($name::$variant $(($($field),+))? => { $($(write!(out, " {}", $field)?;)+)? })+
                }
                Ok(())
            }
        }

        impl std::str::FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<$name, String> {
                let mut words = text.split_whitespace();
                let parsed = match words.next().unwrap_or_default() {
                    $($word => $name::$variant $(($($crate::call::parse::<$type>(words.next())?),+))?,)+
                    other => return Err(format!("`{other}` is none of {}", [$($word),+].join(", "))),
                };
                words.next().map_or(Ok(parsed), |extra| Err(format!("`{extra}` is one word too many")))
            }
        }
    };
}
pub(crate) use words;

words! {
    /// How bytes leave a file.
    Reading {
        /// `pread`.
        "pread" Pread,
        /// `sendfile`.
        "sendfile" Sendfile,
        /// `splice` through a pipe.
        "splice" Splice,
        /// `copy_file_range`; only for [`Call::Copy`].
        "range" Range,
        /// A shared mapping, which stays until the descriptor is closed. Zeros at the end do not count.
        "map" Map,
    }
}

words! {
    /// How bytes get into a file.
    Writing {
        /// `pwrite`.
        "pwrite" Pwrite,
        /// `io_submit`, and the wait for its result.
        "aio" Aio,
        /// A shared mapping, and `msync`.
        "map" Map,
    }
}

words! {
    /// The flags of an `open`.
    Access {
        /// `O_RDONLY`.
        "ro" Read,
        /// `O_RDWR`.
        "rw" Update,
        /// `O_RDWR | O_CREAT`.
        "creat" Create,
        /// `O_RDWR | O_CREAT | O_TRUNC`.
        "trunc" Truncate,
        /// `O_RDWR | O_CREAT | O_APPEND`.
        "append" Append,
        /// `O_RDWR | O_CREAT | O_DIRECT`.
        "direct" Direct,
        /// `O_PATH`.
        "path" Path,
    }
}

words! {
    /// A lock of a whole file.
    Lock {
        /// `flock`, exclusive.
        "flock" Flock,
        /// `flock`, shared.
        "shared" Shared,
        /// `F_SETLKW`, exclusive.
        "posix" Posix,
        /// `F_OFD_SETLKW`, exclusive.
        "ofd" Ofd,
    }
}

words! {
    /// What a thread does. A call on a path that needs a descriptor opens and closes one.
    Call {
        /// Creates or truncates a file, and writes it.
        "put" Put(path: Path, data: Data),
        /// Creates a file with `O_EXCL`, and writes it.
        "create" Create(path: Path, data: Data),
        /// Appends to a file, which is created if needed.
        "add" Add(path: Path, data: Data),
        /// Like [`Call::Add`], under a lock. Returns the offset afterwards.
        "log" Log(path: Path, data: Data),
        /// Increments the first byte of a file under a lock. Returns the old value.
        "increment" Increment(path: Path),
        /// Returns a file's content.
        "get" Get(how: Reading, path: Path),
        /// Copies a file's content over that of another. Returns the number of bytes.
        "copy" Copy(how: Reading, from: Path, to: Path),
        /// `truncate`.
        "truncate" Truncate(path: Path, size: u64),
        /// `fsync` of a file or directory.
        "sync" Sync(path: Path),
        /// `mkdir`.
        "mkdir" Mkdir(path: Path),
        /// `rmdir`.
        "rmdir" Rmdir(path: Path),
        /// `unlink`.
        "unlink" Unlink(path: Path),
        /// `rename`.
        "rename" Rename(from: Path, to: Path),
        /// `renameat2` with `RENAME_NOREPLACE`.
        "noreplace" NoReplace(from: Path, to: Path),
        /// `renameat2` with `RENAME_EXCHANGE`.
        "exchange" Exchange(from: Path, to: Path),
        /// `link`.
        "link" Link(from: Path, to: Path),
        /// `symlink`.
        "symlink" Symlink(target: Path, path: Path),
        /// `readlink`.
        "readlink" Readlink(path: Path),
        /// `lstat`.
        "stat" Stat(path: Path),
        /// `fstat` of a new `O_PATH` descriptor.
        "peek" Peek(path: Path),
        /// Returns the names and types in a directory.
        "list" List(path: Path),
        /// Lists a directory again and again, with pauses of so many milliseconds, while other threads work.
        "watch" Watch(path: Path, pause_ms: u64),
        /// `chmod`: the owner has all rights, the group and others have these (0 to 7).
        "chmod" Chmod(path: Path, rights: u8),
        /// Makes a directory a team's: sets its set-group-id bit, and as root its group. An odd number also sets a default
        /// access control list.
        "share" Share(path: Path, team: u8),
        /// Sets the modification time, in seconds since 1970.
        "touch" Touch(path: Path, seconds: u16),
        /// Sets the extended attribute `user.KEY`.
        "setxattr" SetXattr(path: Path, key: u8, value: Data),
        /// Removes the extended attribute `user.KEY`.
        "removexattr" RemoveXattr(path: Path, key: u8),
        /// Returns all extended attributes.
        "xattrs" Xattrs(path: Path),
        /// `chdir`.
        "chdir" Chdir(path: Path),
        /// `open`.
        "open" Open(fd: Fd, access: Access, path: Path),
        /// `close`.
        "close" Close(fd: Fd),
        /// Closes a duplicate of the descriptor, as a child process does.
        "flush" Flush(fd: Fd),
        /// `fsync`.
        "fsync" Fsync(fd: Fd),
        /// Returns the whole content.
        "read" Read(how: Reading, fd: Fd),
        /// Writes at an offset.
        "write" Write(how: Writing, fd: Fd, offset: u64, data: Data),
        /// Writes through an `O_APPEND` descriptor. Returns the offset afterwards.
        "append" Append(fd: Fd, data: Data),
        /// `ftruncate`.
        "ftruncate" Ftruncate(fd: Fd, size: u64),
        /// `fallocate` with `FALLOC_FL_PUNCH_HOLE`.
        "punch" Punch(fd: Fd, offset: u64, length: u64),
        /// `fchmod`, with rights as for [`Call::Chmod`].
        "fchmod" Fchmod(fd: Fd, rights: u8),
        /// `fstat`.
        "fstat" Fstat(fd: Fd),
        /// `lseek` to the end.
        "size" Size(fd: Fd),
        /// Takes a lock. If the local disk refuses it, the mount has to refuse it, too.
        "lock" Lock(fd: Fd, lock: Lock),
        /// Releases the descriptor's lock.
        "unlock" Unlock(fd: Fd),
        /// Does nothing for so many milliseconds.
        "sleep" Sleep(ms: u64),
    }
}

impl Call {
    /// Returns the paths that the call resolves.
    pub fn paths(&self) -> Vec<&Path> {
        use Call::*;
        match self {
            Copy(_, from, to)
            | Rename(from, to)
            | NoReplace(from, to)
            | Exchange(from, to)
            | Link(from, to) => {
                vec![from, to]
            }
            Put(path, _)
            | Create(path, _)
            | Add(path, _)
            | Log(path, _)
            | Increment(path)
            | Get(_, path)
            | Truncate(path, _)
            | Sync(path)
            | Mkdir(path)
            | Rmdir(path)
            | Unlink(path)
            | Symlink(_, path)
            | Readlink(path)
            | Stat(path)
            | Peek(path)
            | List(path)
            | Watch(path, _)
            | Chmod(path, _)
            | Share(path, _)
            | Touch(path, _)
            | SetXattr(path, ..)
            | RemoveXattr(path, _)
            | Xattrs(path)
            | Chdir(path)
            | Open(_, _, path) => vec![path],
            Close(_) | Flush(_) | Fsync(_) | Read(..) | Write(..) | Append(..) | Ftruncate(..)
            | Punch(..) | Fchmod(..) | Fstat(_) | Size(_) | Lock(..) | Unlock(_) | Sleep(_) => Vec::new(),
        }
    }

    /// Returns the open descriptor that the call works on.
    pub fn fd(&self) -> Option<Fd> {
        use Call::*;
        match self {
            Close(fd)
            | Flush(fd)
            | Fsync(fd)
            | Read(_, fd)
            | Write(_, fd, ..)
            | Append(fd, _)
            | Ftruncate(fd, _)
            | Punch(fd, ..)
            | Fchmod(fd, _)
            | Fstat(fd)
            | Size(fd)
            | Lock(fd, _)
            | Unlock(fd) => Some(*fd),
            _ => None,
        }
    }

    /// Returns whether the call works on directory entries, and so follows no symbolic link at the end of a path.
    pub fn is_on_entries(&self) -> bool {
        use Call::*;
        matches!(
            self,
            Mkdir(_)
                | Rmdir(_)
                | Unlink(_)
                | Rename(..)
                | NoReplace(..)
                | Exchange(..)
                | Link(..)
                | Symlink(..)
                | Readlink(_)
                | Stat(_)
        )
    }

    /// Returns whether no later result depends on the call.
    pub fn only_looks(&self) -> bool {
        use Call::*;
        matches!(
            self,
            Get(..)
                | Readlink(_)
                | Stat(_)
                | Peek(_)
                | List(_)
                | Watch(..)
                | Xattrs(_)
                | Read(..)
                | Fstat(_)
                | Size(_)
                | Sleep(_)
        )
    }

    /// Returns whether the call changes the content of its last path, or of its descriptor.
    pub fn writes(&self) -> bool {
        use Call::*;
        matches!(
            self,
            Put(..)
                | Create(..)
                | Add(..)
                | Log(..)
                | Increment(_)
                | Copy(..)
                | Truncate(..)
                | Write(..)
                | Append(..)
                | Ftruncate(..)
                | Punch(..)
                | Open(_, Access::Truncate, _)
        )
    }

    /// Returns whether threads that make the call at once get the results of making it in turn, in some order.
    pub fn can_race(&self) -> bool {
        use Call::*;
        self.only_looks()
            || matches!(
                self,
                Create(..)
                    | Add(..)
                    | Log(..)
                    | Increment(_)
                    | Mkdir(_)
                    | Rmdir(_)
                    | Unlink(_)
                    | Rename(..)
                    | Link(..)
                    | Symlink(..)
            )
    }
}
