//! C28, scans: a page lists each key once, in order, and lists no key that was never written. With R + W > N,
//! it lists every key whose write was acknowledged before the page was requested. Once the replicas are
//! equal, it lists exactly the keys that have a value.
//!
//! A key that is deleted or expires at about the time of the scan may be present or absent.

use super::{Check, Final, violated};
use crate::history::{Acknowledgement, END, History, Key, KeyIndex, What};
use crate::quorums::Quorum;
use bytes::Bytes;
use merganser_core::base::id::{KeyspaceId, Millis};
use merganser_core::base::key::{self, SortRange};
use merganser_core::model::catalog::{DeleteSemantics, Policy};
use merganser_core::model::storage_key;

/// One page of a listing, as returned to a client.
#[derive(Debug)]
pub struct Page<'a> {
    /// The keyspace that was listed.
    pub keyspace: KeyspaceId,
    /// The inclusive lower bound of the page, as a storage key.
    pub from: Bytes,
    /// The exclusive upper bound of the page, as a storage key.
    pub to: Bytes,
    /// The keys that were returned.
    pub keys: &'a [Bytes],
    /// Whether the keys are in descending order.
    pub backwards: bool,
    /// The read quorum.
    pub read: Quorum,
    /// When the page was requested.
    pub begun_us: u64,
}

/// Checks a page that a client received.
pub fn on_page(history: &History, page: &Page) -> Check {
    let places: Vec<Bytes> = page.keys.iter().map(|key| storage_key::object(page.keyspace, key)).collect();
    let is_within = places.iter().all(|place| *place >= page.from && *place < page.to);
    if !is_within
        || !places.is_sorted_by(|one, next| if page.backwards { one > next } else { one < next })
        || page.to <= page.from && !page.keys.is_empty()
    {
        return violated("C28", format!("a key is out of order or out of range in {page:?}"));
    }
    for place in &places {
        let key = history.keys.iter().position(|key| key.storage_key == *place);
        let is_written = |key| history.ops.iter().any(|op| op.key == key && writes_value(&op.what));
        if !key.is_some_and(is_written) {
            return violated("C28", format!("{page:?} lists a key that was never written"));
        }
    }
    for (index, key) in history.keys.iter().enumerate() {
        let is_due =
            key.keyspace_id == page.keyspace && key.storage_key >= page.from && key.storage_key < page.to;
        if !is_due || places.contains(&key.storage_key) {
            continue;
        }
        if let Some(ack) = must_hold(history, index, page.read, page.begun_us) {
            let text = format!(
                "{} was acknowledged at W={}; {:?} is not in",
                history.name(ack.dot),
                ack.needed,
                key.key
            );
            return violated("C28", text + &format!(" {page:?}"));
        }
    }
    Ok(())
}

/// Checks that the sort key range reported for a page of a partition matches the page's bounds.
pub fn on_sort_keys(history: &History, page: &Page, partition: &[u8], reported: &SortRange) -> Check {
    let is_wrong = |known: &&Key| {
        let (of, sort) = key::parts(&known.key);
        let is_within = (&page.from..&page.to).contains(&&known.storage_key);
        known.keyspace_id == page.keyspace && of == partition && reported.holds(sort) != is_within
    };
    match history.keys.iter().find(is_wrong) {
        Some(known) => violated("C28", format!("{reported:?} is wrong about {:?} of {page:?}", known.key)),
        None => Ok(()),
    }
}

/// Returns an acknowledged write that guarantees a value to any read at the quorum `read` that starts at
/// `begun_us` or later.
pub(super) fn must_hold(
    history: &History,
    index: KeyIndex,
    read: Quorum,
    begun_us: u64,
) -> Option<&Acknowledgement> {
    let key = &history.keys[index];
    history.acknowledgements.iter().find(|ack| {
        let op = &history.ops[ack.op];
        op.key == index
            && writes_value(&op.what)
            && !may_be_gone(history, key, index, ack)
            && history.must_be_read(ack, read, begun_us, None)
    })
}

/// Returns whether a delete or an expiring value may have superseded a write, because it was concurrent or
/// later, or because deletes win over concurrent values.
///
/// A scan lists a key "unless it was deleted" (guarantees.md, P6).
fn may_be_gone(history: &History, key: &Key, index: KeyIndex, ack: &Acknowledgement) -> bool {
    let begun_us = history.ops[ack.op].begun_us;
    let is_late = |op: usize| history.ops[op].awaited_until_us >= begun_us;
    let wins = key.deletes != DeleteSemantics::default();
    let stamp = history.dots.get(&ack.dot).map(|fact| fact.stamp);
    let deleted = history.ops.iter().enumerate().any(|(number, op)| {
        op.key == index && op.what == What::Delete && !op.was_refused() && (wins || is_late(number))
    });
    let expired = history.dots.values().any(|fact| {
        let is_above = key.policy == Policy::Lww && stamp.is_none_or(|stamp| fact.stamp > stamp);
        fact.key == index && fact.is_gone(END) && (is_above || fact.op.is_none_or(is_late))
    });
    deleted || expired || history.lifetimes.may_have_expired(ack.dot)
}

/// Returns whether a request leaves the key with a value.
fn writes_value(what: &What) -> bool {
    matches!(what, What::Put(..) | What::Apply(_))
}

/// Checks a complete listing that began at `now`, when all replicas are equal. A key that expires after `now`
/// may be present or absent.
pub fn at_end<'a>(
    history: &History,
    ends: impl Iterator<Item = &'a Final>,
    keyspace: KeyspaceId,
    listed: &[Bytes],
    now: Millis,
) -> Check {
    for end in ends.filter(|end| history.keys[end.key].keyspace_id == keyspace) {
        let key = &history.keys[end.key].key;
        let (holds, is_listed) = (end.joined.is_live(END), listed.contains(key));
        if holds != is_listed && !(is_listed && end.joined.is_live(now)) {
            let said = if is_listed { "listed" } else { "not listed" };
            return violated("C28", format!("{key:?} is {said}, and all replicas hold {:?}", end.joined));
        }
    }
    Ok(())
}
