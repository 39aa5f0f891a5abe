//! Removes from an answer what the caller's right does not cover.

use cairn_host::tls::peer::PeerIdentity;
use cairn_host::tls::right::Right;
use cairn_proto::credentials::is_secret;
use cairn_proto::fs::{Answer, Event, EventKind, answer};

/// Hides the gateways' secrets in lists of attributes, and paths from a caller that may not use all files.
pub fn apply(caller: &PeerIdentity, answer: &mut Answer) {
    let (hides_secrets, hides_paths) = (!caller.has(Right::Gateway), !caller.has(Right::Proxy));
    match &mut answer.result {
        Some(answer::Result::Names(list)) if hides_secrets => list.names.retain(|name| !is_secret(name)),
        Some(answer::Result::ListingWithXattr(list)) if hides_secrets => {
            list.extras.iter_mut().for_each(|entry| entry.xattrs.retain(|xattr| !is_secret(&xattr.name)));
        }
        Some(answer::Result::Events(list)) if hides_paths => hide_event_paths(&mut list.events),
        Some(answer::Result::Status(status)) if hides_paths => {
            hide_event_paths(&mut status.events);
            for mirror in &mut status.mirrors {
                mirror.path = unnamed(mirror.directory).into();
                mirror.source.iter_mut().for_each(|source| source.path = unnamed(source.directory).into());
                let next = mirror.round.iter_mut().flat_map(|round| &mut round.to);
                mirror.copy_of.iter_mut().chain(next).for_each(|snapshot| snapshot.name.clear());
            }
        }
        Some(answer::Result::Sessions(list)) if hides_paths => {
            list.sessions.iter_mut().for_each(|it| hide_subdir(&mut it.owner))
        }
        Some(answer::Result::Traffic(list)) if hides_paths => {
            list.clients.iter_mut().for_each(|it| hide_subdir(&mut it.owner))
        }
        _ => {}
    }
}

/// Returns what stands for the path of a directory.
pub fn unnamed(inode: u64) -> String {
    format!("(inode {inode})")
}

/// Cuts the sentence of an administrator's act where a path begins. A path can contain any text, so its end is unknown.
pub fn without_path(sentence: &str) -> String {
    sentence.split_once(" /").map_or_else(|| sentence.into(), |(head, _)| format!("{head} (hidden)"))
}

/// The owner of a confined session is its whole identity.
fn hide_subdir(owner: &mut String) {
    owner.truncate(owner.find("&subdir=").unwrap_or(owner.len()));
}

fn hide_event_paths(events: &mut [Event]) {
    for event in events.iter_mut().filter(|event| event.kind() == EventKind::Administered) {
        event.name = without_path(&event.name);
    }
}
