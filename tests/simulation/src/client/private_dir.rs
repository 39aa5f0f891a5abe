//! Operations in a client's own directory, where their results are predictable.

use std::time::Duration;

use bytes::Bytes;
use cairn_engine::{ErrorCode, File, Result, fs};

use super::{
    CLASS_POLICIES, CODING, Client, MAX_SIZE, OpResult, at, difference, is_definite, observe, result_code,
    root,
};
use crate::event;
use crate::model::{Content, Edit};

impl Client {
    pub(super) async fn put(&mut self) {
        let (name, content, sync) = (self.random_name(), self.unique_bytes(MAX_SIZE), self.random.chance(70));
        let exclusive = self.random.chance(20);
        let mut after = self.state();
        let expected = (exclusive && after.names.contains_key(&name)).then_some(ErrorCode::Exists);
        let file = match after.names.get(&name) {
            Some(file) => *file,
            None => self.new_file(),
        };
        after.names.insert(name.clone(), file);
        after.files.insert(file, Content::committed(content.clone()));
        self.begin(after.clone());
        let request = fs::CreateFile {
            at: Some(at(&self.path(&name))),
            mode: 0o644,
            truncate: !exclusive,
            exclusive,
            ..Default::default()
        };
        let length = content.len();
        let put = self.cluster.put_small(&root(), request, content.into(), None, sync).await;
        let what = format!(
            "put {name} of {length}{}{}",
            if sync { " sync" } else { "" },
            if exclusive { " excl" } else { "" }
        );
        self.update_model(&what, put, expected, after).await;
    }

    async fn open(&self, name: &str) -> Result<File> {
        let attr = self.cluster.stat(&root(), at(&self.path(name)), false).await?;
        Ok(self.cluster.open(&root(), attr))
    }

    pub(super) async fn write(&mut self) {
        let state = self.state();
        let name = self.existing_name(&state);
        let Some(content) = state.file(&name) else { return };
        let file = match self.open(&name).await {
            Ok(file) => file,
            Err(error) if is_definite(&error) => {
                return self.violation(format!("{name} exists but was not found: {error}"));
            }
            Err(_) => return,
        };
        let mut edits = Vec::new();
        for _ in 0..self.random.between(1, 3) {
            let offset = self.random.below((content.base.len() as u64 + 500).min(MAX_SIZE)) as usize;
            edits.push(Edit::Write(offset, self.unique_bytes(8_000)));
            self.operation += 1;
        }
        let sync = self.random.chance(60);
        let mut after = state.clone();
        if let Some(content) = after.file_mut(&name) {
            content.possible_edits.clone_from(&edits);
        }
        self.begin(after.clone());
        let written = async {
            for edit in &edits {
                if let Edit::Write(offset, bytes) = edit {
                    file.write_at(*offset as u64, Bytes::copy_from_slice(bytes)).await?;
                }
            }
            if sync { file.sync().await } else { file.flush().await }
        };
        let written = written.await;
        let what = format!("write {name}{}", if sync { " sync" } else { "" });
        match self.record_result(&what, written) {
            OpResult::Succeeded(_) => {
                if let Some(content) = after.file_mut(&name) {
                    *content = Content::committed(content.with_all_edits());
                }
                self.complete(after);
            }
            OpResult::Failed(error) => {
                self.violation(format!("{what}: {error}"));
                self.discard_writes(&file).await;
                self.resolve_unknown(&what, state, after).await;
            }
            OpResult::Unknown => {
                self.discard_writes(&file).await;
                self.resolve_unknown(&what, state, after).await;
            }
        }
    }

    /// Discards uncommitted writes, so that the library does not retry them.
    async fn discard_writes(&mut self, file: &File) {
        while !self.history.stopping() {
            file.abandon(ErrorCode::Interrupted.because("the write is discarded"));
            let flushed = file.flush().await;
            if file.dirty_bytes() == 0 && flushed.is_ok() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    pub(super) async fn truncate(&mut self) {
        let state = self.state();
        let name = self.existing_name(&state);
        let Some(content) = state.file(&name) else { return };
        let Ok(file) = self.open(&name).await else { return };
        let size = self.random.below(content.base.len() as u64 + 300) as usize;
        let mut after = state.clone();
        if let Some(content) = after.file_mut(&name) {
            Edit::Size(size).apply(&mut content.base);
        }
        self.begin(after.clone());
        let truncated = file.truncate(size as u64).await;
        self.update_model(&format!("truncate {name} to {size}"), truncated, None, after).await;
    }

    pub(super) async fn rename(&mut self) {
        let state = self.state();
        let (from, to) = (self.existing_name(&state), self.random_name());
        let expected = (!state.names.contains_key(&from)).then_some(ErrorCode::NotFound);
        let mut after = state.clone();
        // If both names belong to the same file, POSIX requires rename to do nothing.
        if state.names.get(&from) != state.names.get(&to)
            && let Some(file) = after.names.remove(&from)
        {
            after.names.insert(to.clone(), file);
        }
        self.begin(after.clone());
        let request =
            fs::Rename { from: Some(at(&self.path(&from))), to: Some(at(&self.path(&to))), mode: 0 };
        let renamed = self.cluster.rename(&root(), request).await;
        self.update_model(&format!("rename {from} to {to}"), renamed, expected, after).await;
    }

    pub(super) async fn link(&mut self) {
        let state = self.state();
        let (from, to) = (self.existing_name(&state), self.random_name());
        let expected = match (state.names.get(&from), state.names.contains_key(&to)) {
            (None, _) => Some(ErrorCode::NotFound),
            (_, true) => Some(ErrorCode::Exists),
            _ => None,
        };
        let mut after = state.clone();
        if let (None, Some(file)) = (expected, state.names.get(&from)) {
            after.names.insert(to.clone(), *file);
        }
        self.begin(after.clone());
        let request = fs::Link { from: Some(at(&self.path(&from))), at: Some(at(&self.path(&to))) };
        let linked = self.cluster.link(&root(), request).await;
        self.update_model(&format!("link {from} as {to}"), linked, expected, after).await;
    }

    pub(super) async fn unlink(&mut self) {
        let state = self.state();
        let name = self.existing_name(&state);
        let expected = (!state.names.contains_key(&name)).then_some(ErrorCode::NotFound);
        let mut after = state.clone();
        after.names.remove(&name);
        self.begin(after.clone());
        let unlinked = self.cluster.unlink(&root(), at(&self.path(&name))).await;
        self.update_model(&format!("unlink {name}"), unlinked, expected, after).await;
    }

    pub(super) async fn clone_file(&mut self) {
        let state = self.state();
        let (from, to) = (self.existing_name(&state), self.random_name());
        if state.names.get(&from) == state.names.get(&to) {
            return;
        }
        let Some(content) = state.file(&from).cloned() else { return };
        let Ok(source) = self.open(&from).await else { return };
        let mut after = state.clone();
        let file = match state.names.get(&to) {
            Some(file) => *file,
            None => self.new_file(),
        };
        after.names.insert(to.clone(), file);
        after.files.insert(file, content);
        self.begin(after.clone());
        let create = fs::CreateFile {
            at: Some(at(&self.path(&to))),
            mode: 0o644,
            truncate: true,
            ..Default::default()
        };
        let cloned = self.cluster.clone_file(&root(), source.inode(), create, None).await;
        self.update_model(&format!("clone {from} as {to}"), cloned, None, after).await;
    }

    /// Gives one file a policy of its own, so that the users of a chunk differ.
    pub(super) async fn change_policy(&mut self) {
        let name = self.existing_name(&self.state());
        if self.has_classes {
            return self.set_class_policy(self.path(&name)).await;
        }
        let (replication, coding) = *self.random.pick(&[(3, 0), (2, CODING)]);
        let set = self.cluster.set_policy(&root(), at(&self.path(&name)), replication, coding).await;
        self.record_result(&format!("policy of {name}: {replication} replicas, coding {coding:#x}"), set);
    }

    /// Sets a random policy with storage classes. The leader refuses it until enough datanodes have registered.
    pub(super) async fn set_class_policy(&mut self, path: String) {
        let policy = self.random.pick(&CLASS_POLICIES).parse().expect("a valid policy");
        let set = self.cluster.set_storage_policy(&root(), at(&path), policy).await;
        event!("policy of {path}: {policy}: {}", result_code(&set));
    }

    /// Reads a file, or the whole directory.
    pub(super) async fn read(&mut self) {
        let state = self.state();
        if self.random.chance(20) {
            match observe(&self.cluster, &self.directory, &[&state]).await {
                Ok(Some(_)) => event!("{} verified the directory", self.operation),
                Ok(None) => self.violation("the directory is not in the expected state".into()),
                Err(error) => event!("{} cannot read the directory: {:?}", self.operation, error.code),
            }
            return;
        }
        let name = self.existing_name(&state);
        let Some(content) = state.file(&name) else { return };
        let read = async {
            let file = self.open(&name).await?;
            file.read_at(0, MAX_SIZE as usize * 4).await
        };
        match self.record_result(&format!("read {name}"), read.await) {
            OpResult::Succeeded(found) if content.allows(&found) => {}
            OpResult::Succeeded(found) => self.violation(difference(&name, content, &found)),
            OpResult::Failed(error) => self.violation(format!("reading {name}: {error}")),
            OpResult::Unknown => {}
        }
    }
}
