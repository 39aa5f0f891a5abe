//! The ways to open a file.

use cairn_proto::policy::Policy;
use cairn_proto::protection::Protection;
use cairn_proto::snapshot::is_inside;
use cairn_proto::{ErrorCode, Result, fs};
use futures::future::BoxFuture;

use super::{Access, File, FileSystem, FileType, Location, Metadata};
use crate::Handle;

/// How a file is opened, with the meanings of `std::fs::OpenOptions`.
#[derive(Clone, Copy, Debug)]
pub struct OpenOptions {
    pub(super) read: bool,
    write: bool,
    pub(super) append: bool,
    truncate: bool,
    create: bool,
    create_new: bool,
    mode: u32,
    policy: NewPolicy,
}

/// The policy that a new file is to get.
#[derive(Clone, Copy, Debug)]
enum NewPolicy {
    /// This protection, with the storage classes and the aging of its directory.
    Protection(Protection),
    /// The caller's, which the cluster must be able to meet.
    Chosen(Policy),
    /// That of the file that it replaces.
    Copied(Policy),
}

impl Default for OpenOptions {
    fn default() -> OpenOptions {
        OpenOptions::new()
    }
}

macro_rules! setters {
    ($($(#[doc = $doc:literal])* $name:ident: $type:ty;)*) => {$(
        $(#[doc = $doc])*
        pub fn $name(&mut self, $name: $type) -> &mut OpenOptions {
            self.$name = $name;
            self
        }
    )*};
}

impl OpenOptions {
    /// Returns options that are all off.
    pub fn new() -> OpenOptions {
        OpenOptions {
            read: false,
            write: false,
            append: false,
            truncate: false,
            create: false,
            create_new: false,
            mode: 0o666,
            policy: NewPolicy::Protection(Protection::Default),
        }
    }

    setters! {
        /// Allows reads.
        read: bool;
        /// Allows writes.
        write: bool;
        /// Has each write go to the end of the file, whole, also while other clients append. Each takes at most 64 MiB, and waits
        /// for the namenodes.
        append: bool;
        /// Empties an existing file.
        truncate: bool;
        /// Creates the file if it is missing.
        create: bool;
        /// Creates the file, and fails with `Exists` if the name is taken.
        create_new: bool;
        /// Sets the permission bits of a new file, before the umask; 0o666 at first.
        mode: u32;
    }

    /// Sets the protection of a new file. The rest of its policy is that of its directory.
    pub fn policy(&mut self, protection: Protection) -> &mut OpenOptions {
        self.policy = NewPolicy::Protection(protection);
        self
    }

    /// Sets the whole policy of a new file; at first, that of its directory.
    pub fn storage_policy(&mut self, policy: Policy) -> &mut OpenOptions {
        self.policy = NewPolicy::Chosen(policy);
        self
    }

    pub(super) fn policy_of(&mut self, replaced: &fs::Attr) -> &mut OpenOptions {
        self.policy = NewPolicy::Copied(Policy::of(replaced));
        self
    }

    pub(super) fn writes(&self) -> bool {
        self.write || self.append
    }

    /// Opens a regular file. It has all that any client has flushed before, and outlives its names until it is dropped.
    pub async fn open(&self, files: &FileSystem, at: impl Into<Location>) -> Result<File> {
        let at = at.into().of_file()?;
        let wanted =
            self.access().map_err(|why| ErrorCode::Invalid.because(format!("opening {at}: {why}")))?;
        let (handle, existed) = match self.create || self.create_new {
            true => self.create_handle(files, &at, wanted).await?,
            false => (self.open_handle(files, &at, wanted).await?, true),
        };
        if self.writes() {
            files.cluster.keep_writable(&handle).await?;
        }
        let mut file = File::new(files, handle, *self);
        file.follow_dropped().await;
        if self.truncate && existed {
            file.set_len(0).await?;
        }
        Ok(file)
    }

    fn access(&self) -> Result<Access, &'static str> {
        match (self.read, self.writes()) {
            (false, false) => Err("neither for reading nor for writing"),
            (true, false) if self.truncate || self.create || self.create_new => {
                Err("only a writer can create or truncate")
            }
            _ if self.append && self.truncate && !self.create_new => Err("to append and to truncate"),
            (true, false) => Ok(Access::READ),
            (false, true) => Ok(Access::WRITE),
            (true, true) => Ok(Access::READ | Access::WRITE),
        }
    }

    fn create_handle<'a>(
        &'a self,
        files: &'a FileSystem,
        at: &'a Location,
        wanted: Access,
    ) -> BoxFuture<'a, Result<(Handle, bool)>> {
        Box::pin(async move {
            let (replication, coding, tiering) = match self.policy {
                NewPolicy::Protection(protection) => {
                    let (replication, coding) = protection.numbers();
                    (replication, coding, None)
                }
                NewPolicy::Chosen(policy) => {
                    files.cluster.check_storage_policy(policy).await?;
                    policy.to_fields()
                }
                NewPolicy::Copied(policy) => policy.to_fields(),
            };

            let ask = fs::CreateFile {
                exclusive: self.create_new,
                replication,
                coding,
                tiering,
                ..files.new_file(at, self.mode)?
            };
            let (handle, existed) = files.cluster.create_handle(&files.cred, ask).await?;
            if existed {
                self.check(at, &files.access(&Metadata::from(&handle.attr()), wanted).await?)?;
            }
            Ok((handle, existed))
        })
    }

    fn open_handle<'a>(
        &'a self,
        files: &'a FileSystem,
        at: &'a Location,
        wanted: Access,
    ) -> BoxFuture<'a, Result<Handle>> {
        Box::pin(async move {
            let mut deleted = None;
            loop {
                let found = files.access(at, wanted).await?;
                self.check(at, &found)?;
                match files.cluster.open_handle(found.number).await {
                    // Another file may have taken the name meanwhile.
                    Err(error) if error.code == ErrorCode::Stale && deleted != Some(found.number) => {
                        deleted = Some(found.number);
                    }
                    opened => return opened,
                }
            }
        })
    }

    fn check(&self, at: &Location, found: &Metadata) -> Result<()> {
        match found.file_type {
            FileType::File if self.writes() && is_inside(found.number) => {
                Err(ErrorCode::ReadOnly.because(at.to_string()))
            }
            FileType::File => Ok(()),
            FileType::Directory => Err(ErrorCode::IsDirectory.because(at.to_string())),
            _ => Err(ErrorCode::Invalid.because(format!("{at} is not a regular file"))),
        }
    }
}
