//! C28, scans: a page names each key once, in order, and none that nobody wrote; with R + W > N, it names every key whose write was
//! acknowledged before the page was asked for. Once replicas are equal it names the keys that hold something, and no others.
//!
//! In: pages, the history. Out: a violation. A key that somebody deletes, or lets expire, at about that time may be in or out.

use super::{Check, Final, broken};
use crate::history::{Acknowledgement, END, History, Key, KeyIndex, What};
use bytes::Bytes;
use merganser_core::catalog::{DeleteSemantics, Policy};
use merganser_core::id::{KeyspaceId, Millis};
use merganser_core::key::{self, SortRange};
use merganser_core::storage_key;

/// What a client was told of the keys between two places.
#[derive(Debug)]
pub struct Page<'a> {
    /// Of which keyspace.
    pub keyspace: KeyspaceId,
    /// Below all keys that it might name,
    pub from: Bytes,
    /// and above them.
    pub to: Bytes,
    /// The keys.
    pub keys: &'a [Bytes],
    /// The last one first.
    pub backwards: bool,
    /// R.
    pub needed: u32,
    /// When somebody asked.
    pub begun_us: u64,
}

/// A page is there.
pub fn on_page(history: &History, page: &Page) -> Check {
    let places: Vec<Bytes> = page.keys.iter().map(|key| storage_key::object(page.keyspace, key)).collect();
    let is_within = places.iter().all(|place| *place >= page.from && *place < page.to);
    if !is_within
        || !places.is_sorted_by(|one, next| if page.backwards { one > next } else { one < next })
        || page.to <= page.from && !page.keys.is_empty()
    {
        return broken("C28", format!("a key is out of its place in {page:?}"));
    }
    for place in &places {
        let key = history.keys.iter().position(|key| key.storage_key == *place);
        let is_written = |key| history.ops.iter().any(|op| op.key == key && fills(&op.what));
        if !key.is_some_and(is_written) {
            return broken("C28", format!("nobody wrote a key of {page:?}"));
        }
    }
    for (index, key) in history.keys.iter().enumerate() {
        let is_due =
            key.keyspace_id == page.keyspace && key.storage_key >= page.from && key.storage_key < page.to;
        if !is_due || places.contains(&key.storage_key) {
            continue;
        }
        if let Some(ack) = must_hold(history, index, page.needed, page.begun_us) {
            let text = format!(
                "{} was acknowledged at W={}; {:?} is not in",
                history.name(ack.dot),
                ack.needed,
                key.key
            );
            return broken("C28", text + &format!(" {page:?}"));
        }
    }
    Ok(())
}

/// A page of a partition says which sort keys it stands for: those between its places, and no others.
pub fn on_sort_keys(history: &History, page: &Page, partition: &[u8], said: &SortRange) -> Check {
    let is_wrong = |known: &&Key| {
        let (of, sort) = key::parts(&known.key);
        let is_within = (&page.from..&page.to).contains(&&known.storage_key);
        known.keyspace_id == page.keyspace && of == partition && said.holds(sort) != is_within
    };
    match history.keys.iter().find(is_wrong) {
        Some(known) => broken("C28", format!("{said:?} is wrong about {:?} of {page:?}", known.key)),
        None => Ok(()),
    }
}

/// An acknowledged write for which whoever looks at `needed` replicas, from `begun_us` on, must find a value in a key.
pub(super) fn must_hold(
    history: &History,
    index: KeyIndex,
    needed: u32,
    begun_us: u64,
) -> Option<&Acknowledgement> {
    let key = &history.keys[index];
    history.acknowledgements.iter().find(|ack| {
        let op = &history.ops[ack.op];
        op.key == index
            && fills(&op.what)
            && ack.at_us < begun_us
            && !ack.sloppy
            && ack.needed + needed > key.n as u32
            && !history.is_excused(ack)
            && !history.losses.blur(key, op.begun_us, begun_us)
            && !may_be_gone(history, key, index, ack)
    })
}

/// Whether a delete, or a value that expires, may have come after a write: they were under way at the same time, or later, or win over
/// what had not seen them.
fn may_be_gone(history: &History, key: &Key, index: KeyIndex, ack: &Acknowledgement) -> bool {
    let begun_us = history.ops[ack.op].begun_us;
    let is_late = |op: usize| history.ops[op].awaited_until_us >= begun_us;
    let wins = key.deletes != DeleteSemantics::default();
    let stamp = history.dots.get(&ack.dot).map(|fact| fact.stamp);
    let deleted = history
        .ops
        .iter()
        .enumerate()
        .any(|(number, op)| op.key == index && op.what == What::Delete && (wins || is_late(number)));
    let expired = history.dots.values().any(|fact| {
        let is_above = key.policy == Policy::Lww && stamp.is_none_or(|stamp| fact.stamp > stamp);
        fact.key == index && fact.is_gone(END) && (is_above || fact.op.is_none_or(is_late))
    });
    deleted || expired
}

/// Whether the key holds something after it.
fn fills(what: &What) -> bool {
    matches!(what, What::Put(..) | What::Apply(_))
}

/// All replicas are equal, and this is what a whole listing names that began at `now`. What expires after that may be in or out.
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
            return broken("C28", format!("{key:?} is {said}, and all replicas hold {:?}", end.joined));
        }
    }
    Ok(())
}
