//! `cairn find -delete`.

use std::collections::HashMap;

use cairn_cli::client::Client;
use cairn_cli::path_error::{At, PathError};
use cairn_engine::Metadata;
use cairn_engine::filesystem::if_exists;
use cairn_transfer::tree::Entry;

/// Removes entries, and counts the names that their files have left.
#[derive(Default)]
pub struct Deletion {
    links: HashMap<u64, u32>,
}

impl Deletion {
    /// Returns the number of hard links without those that were removed. A listing may be older, and a name in the trash
    /// still counts there: `-links +1 -delete` would take the last name, too.
    pub fn links_of(&self, attr: &Metadata) -> u32 {
        self.links.get(&attr.number).copied().unwrap_or(attr.nlink)
    }

    /// Removes a file, or a directory if it is empty: what did not match the tests stays.
    pub async fn remove(&mut self, client: &Client, entry: &Entry) -> Result<(), PathError> {
        let Entry { path, at, attr, .. } = entry;
        if entry.attr.is_dir() {
            if path.is_root() || path.means_content() {
                return Ok(());
            }
            return if_exists(client.files.remove_dir(at).await).map(drop).at(path);
        }
        if !client.files.move_to_trash(path).await.at(path)? {
            client.files.remove_file(at).await.at(path)?;
        }
        if attr.nlink > 1 {
            self.links.insert(attr.number, attr.nlink - 1);
        }
        Ok(())
    }
}
