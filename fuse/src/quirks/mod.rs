//! What the mount does for particular programs. No request names its program, so each rule here is a guess.
//!
//! A rule only decides: it calls neither the cluster nor the kernel, and reads no file and no clock. The operation that asks
//! fetches the facts, and acts. Each rule states three things, and has a test of what an innocent program gets that looks the same:
//!
//! - the **program**, and what it would get wrong without the rule;
//! - the **evidence** in that program's source;
//! - what a **wrong guess** costs.
//!
//! | rule | asked in | a wrong guess |
//! |---|---|---|
//! | [`file_server`] | `callers/programs.rs` | **lets a program write on after it has lost a lock** |
//! | [`ganesha::modes`] | `operations/ganesha/`, `kernel_cache/replies.rs` | **gives a group write permission, or keeps one through a `chmod`** |
//! | [`ganesha::exclusive`] | `operations/ganesha/`, `operations/opens.rs` | **applies that to a `chmod`** |
//! | [`ganesha::errors`] | `mount/requests/`, `operations/directories.rs`, `operations/opens.rs` | gives another error, or a later one |
//! | [`samba::names`] | `operations/directories.rs` | hides a name from listings |
//! | [`samba::snapshot_times`] | `operations/directories.rs`, `operations/lookup.rs` | finds another snapshot, or none |
//! | [`samba::streams`] | `operations/xattrs.rs` | brings a removed attribute back |
//! | [`sqlite::journal`] | `operations/remover.rs` | **drops a removed file from the trash early** |
//! | [`sqlite::wal_index`] | `locks/wal_index.rs` | refuses a lock |
//! | [`tar`] | `kernel_cache/known_attrs.rs`, `operations/opens.rs` | shows one block too many |
//! | [`truncate`] | `operations/attributes.rs` | **empties a file that cannot be written again** |
//!
//! A new rule must neither delete data nor widen a permission.

pub(crate) mod file_server;
pub(crate) mod ganesha;
pub(crate) mod samba;
pub(crate) mod sqlite;
pub(crate) mod tar;
pub(crate) mod truncate;
