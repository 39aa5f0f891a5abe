//! The certificate authority that a cluster keeps: its signers, the holders of its certificates, and tokens.
//!
//! Signing needs random numbers, so the leader decides (`cairn-authority`), and the state machine only stores the result.

use std::ops::ControlFlow;

use cairn_proto::ErrorCode;
use cairn_proto::fs::{Authority, ChangeAuthority, Holder, Token, outcome};
use prost::Message;

use crate::error::{ApplyResult, NOTHING};
use crate::levels::LEVEL_0_2;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{events, records, require_level};

const AUTHORITY_KEY: &[u8] = b"a";
const HOLDER: &[u8] = b"h";
const TOKEN: &[u8] = b"t";

/// Returns the authority, if the cluster keeps one.
pub fn authority(view: &dyn View) -> Result<Option<Authority>, StoreError> {
    view.get(Table::Authority, AUTHORITY_KEY)?
        .map(|bytes| records::decode(Table::Authority, &bytes))
        .transpose()
}

/// Returns all holders, by name.
pub fn holders(view: &dyn View) -> Result<Vec<Holder>, StoreError> {
    with_prefix(view, HOLDER)
}

/// Returns the holders of one name, such as `user anna`: one for each key.
pub fn holders_named(view: &dyn View, name: &str) -> Result<Vec<Holder>, StoreError> {
    with_prefix(view, &holder_key(name, b""))
}

/// Returns all tokens.
pub fn tokens(view: &dyn View) -> Result<Vec<Token>, StoreError> {
    with_prefix(view, TOKEN)
}

fn holder_key(name: &str, public_key: &[u8]) -> Vec<u8> {
    [HOLDER, name.as_bytes(), b"\0", public_key].concat()
}

fn with_prefix<M: Message + Default>(view: &dyn View, prefix: &[u8]) -> Result<Vec<M>, StoreError> {
    let mut found = Vec::new();
    view.scan(Table::Authority, prefix, &[], &mut |key, value| {
        if !key.starts_with(prefix) {
            return ControlFlow::Break(());
        }
        found.push(records::decode(Table::Authority, value));
        ControlFlow::Continue(())
    })?;
    found.into_iter().collect()
}

/// Stores a decision, unless another one came first: two joins must not both get the last use of a token.
pub(crate) fn change(batch: &mut Batch, request: &ChangeAuthority) -> ApplyResult<outcome::Result> {
    require_level(&batch.meta, LEVEL_0_2)?;
    let stored = authority(batch)?.unwrap_or_default();
    if stored.version != request.version {
        return Err(ErrorCode::Unavailable.because("the authority has changed meanwhile").into());
    }
    let changed = Authority { version: request.version + 1, ..request.authority.clone().unwrap_or(stored) };
    batch.set_record(Table::Authority, AUTHORITY_KEY, &changed);
    for holder in &request.holders {
        batch.set_record(Table::Authority, &holder_key(&holder.name, &holder.public_key), holder);
    }
    for digest in &request.removed_tokens {
        batch.remove(Table::Authority, &[TOKEN, digest].concat());
    }
    for token in &request.tokens {
        batch.set_record(Table::Authority, &[TOKEN, &token.digest].concat(), token);
    }
    if let Some(event) = &request.event {
        events::record(batch, event.clone())?;
    }
    Ok(NOTHING)
}
