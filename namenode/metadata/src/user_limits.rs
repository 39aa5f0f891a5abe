//! Limits of the requests and bytes that a user may have in a second. The state only keeps them; leader and clients enforce
//! them.

use std::ops::ControlFlow;

use cairn_proto::ErrorCode;
use cairn_proto::fs::{Cred, SetUserLimit, UserLimit, outcome};
use cairn_proto::limits::{MAX_USER_LIMITS, MIN_USER_BYTES_PER_SECOND};
use cairn_proto::store::Meta;

use crate::error::{ApplyResult, NOTHING};
use crate::feature_level::size_text;
use crate::levels::LEVEL_0_2;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{events, records, require_level};

/// Returns the key of a user's limit in [`Table::Meta`].
fn key_of(user: u64) -> Vec<u8> {
    [&b"limit"[..], &user.to_be_bytes()].concat()
}

/// Returns all limits, by user.
pub fn all(view: &dyn View) -> Result<Vec<UserLimit>, StoreError> {
    let mut found = Vec::new();
    view.scan(Table::Meta, &key_of(0), &key_of(u64::MAX), &mut |_, value| {
        found.push(records::decode(Table::Meta, value));
        ControlFlow::Continue(())
    })?;
    found.into_iter().collect()
}

/// Sets, changes or ends the limit of a user.
pub(crate) fn set(batch: &mut Batch, cred: &Cred, request: &SetUserLimit) -> ApplyResult<outcome::Result> {
    require_level(&batch.meta, LEVEL_0_2)?;
    if cred.uid != 0 {
        return Err(ErrorCode::NotPermitted.because("only root may limit users").into());
    }
    let (user, limits) = (request.user, all(batch)?);
    let none = UserLimit { user, ..UserLimit::default() };
    let old = limits.iter().find(|limit| limit.user == user).copied().unwrap_or(none);
    let new = UserLimit {
        user,
        requests_per_second: request.requests_per_second.unwrap_or(old.requests_per_second),
        bytes_per_second: request.bytes_per_second.unwrap_or(old.bytes_per_second),
    };
    if new == old {
        return Ok(NOTHING);
    }
    if user == 0 {
        let why = "root cannot be limited: mounts and gateways do their own work as root";
        return Err(ErrorCode::Invalid.because(why).into());
    }
    if (1..MIN_USER_BYTES_PER_SECOND).contains(&new.bytes_per_second) {
        let why = format!("the lowest limit is {} KiB a second", MIN_USER_BYTES_PER_SECOND >> 10);
        return Err(ErrorCode::Invalid.because(why).into());
    }
    if old == none && limits.len() >= MAX_USER_LIMITS {
        let why = format!("{MAX_USER_LIMITS} users have a limit; end one first");
        return Err(ErrorCode::TooLarge.because(why).into());
    }
    match new != none {
        true => batch.set_record(Table::Meta, &key_of(user.into()), &new),
        false => batch.remove(Table::Meta, &key_of(user.into())),
    }
    let sentence = describe(&batch.meta, &new);
    events::record_act(batch, sentence, request.uid.unwrap_or(cred.uid))?;
    Ok(NOTHING)
}

fn describe(meta: &Meta, limit: &UserLimit) -> String {
    let requests =
        (limit.requests_per_second != 0).then(|| format!("{} requests", limit.requests_per_second));
    let bytes = (limit.bytes_per_second != 0).then(|| size_text(meta, limit.bytes_per_second));
    let rates = requests.into_iter().chain(bytes);
    match rates.collect::<Vec<_>>().join(" and ") {
        rates if rates.is_empty() => format!("limit of uid {} ended", limit.user),
        rates => format!("uid {} limited to {rates} a second", limit.user),
    }
}
