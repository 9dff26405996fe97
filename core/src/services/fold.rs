//! The storage engine's merge operator: folds the stored fragments of one key into one record, with the same
//! sync that replicas use.
//!
//! Lattice operands are kept, not joined, so no plugin runs here. The plugin merges them when the key is next
//! read or written.

use crate::base::id::Millis;
use crate::base::wire::Malformed;
use crate::model::leaf;
use crate::model::storage_key;
use crate::model::version::expiry::EXPIRED_KEPT_MS;
use crate::model::version::{Content, KeyState, codec};
use crate::protocol::event::Record;
use crate::services::handoff;
use bytes::Bytes;
use std::cmp::Ordering;

/// Folds two records that consist only of heads, at the time the newer one is written. Returns `None` unless
/// they are leaf records. Every write adds a leaf record, so accumulating them would cost more than adding
/// them up at once.
pub fn fold_at_once(storage_key: &[u8], newer_head: &Bytes, older_head: &Bytes) -> Option<Bytes> {
    storage_key::parse_leaf(storage_key)?;
    leaf::fold_heads(newer_head, older_head)
}

/// Decides from the heads alone which of two `lww` fragments [`fold`] would return, so that only one value is
/// ever read. Returns `true` for the newer one, and `None` if the heads do not decide it or are not
/// registers.
pub fn newer_wins(storage_key: &[u8], newer_head: &Bytes, older_head: &Bytes) -> Option<bool> {
    if storage_key::is_hint(storage_key) || storage_key::parse_leaf(storage_key).is_some() {
        return None;
    }
    match codec::register_order(newer_head)?.cmp(&codec::register_order(older_head)?) {
        Ordering::Greater => Some(true),
        Ordering::Less => Some(false),
        // The same write, but one copy may have dropped its expired value.
        Ordering::Equal => (newer_head == older_head).then_some(true),
    }
}

/// How long after its expiry a value's bytes are dropped from disk, even if its key has not been collected.
///
/// Tombstone GC takes minutes while all members are up, but values that expire while one is down would fill
/// the others' disks. The hour allows for clocks that are ahead: bytes that such a node drops early still
/// exist on all other nodes.
pub const EXPIRED_STORED_MS: u64 = 3_600_000;

/// Returns the time from which a record's body can be dropped because all its values expired long ago, and
/// the head to store then. Returns `None` if it has no values, one that never expires, or an open proposal.
pub fn expiry(storage_key: &[u8], head: &Bytes) -> Option<(Millis, Bytes)> {
    storage_key::slot_of(storage_key)?;
    let mut state = codec::outline(head).ok()?;
    let at = state.values_expire_at().filter(|_| state.open_proposal().is_none())?;
    let is_dropped = state.drop_expired(at.after(EXPIRED_KEPT_MS));
    is_dropped.then(|| (at.after(EXPIRED_STORED_MS), codec::record(&state).head))
}

/// Returns whether an object holds a delete beside values, such as those that the delete had not seen. A full
/// disk must store it although it has a body.
pub fn holds_delete(storage_key: &[u8], head: &Bytes) -> bool {
    if storage_key::slot_of(storage_key).is_none() {
        return false;
    }
    match codec::outline(head) {
        Ok(KeyState::Causal(siblings)) => {
            siblings.iter().any(|(_, version)| version.content == Content::Tombstone)
        }
        Ok(KeyState::Lattice(fragments)) => !fragments.removed.is_empty(),
        Ok(KeyState::Lww(_) | KeyState::Atomic(_)) | Err(_) => false,
    }
}

/// Returns the join of a key's fragments, or an error if one does not decode or their kinds differ. Hints and
/// leaves have their own rules.
pub fn fold(storage_key: &[u8], fragments_newest_first: &[Record]) -> Result<Record, Malformed> {
    if storage_key::is_hint(storage_key) {
        return handoff::fold(fragments_newest_first);
    }
    if storage_key::parse_leaf(storage_key).is_some() {
        return leaf::fold(fragments_newest_first);
    }
    let mut fragments = fragments_newest_first.iter();
    let newest = fragments.next().ok_or(Malformed("fold of nothing"))?;
    let mut state = codec::state(newest)?;
    for record in fragments {
        let older = codec::state(record)?;
        if older.kind() != state.kind() {
            return Err(Malformed("fold of two kinds"));
        }
        // A reused dot is reported when the state is received. Here the newer bytes win.
        match (&mut state, &older) {
            (KeyState::Causal(newer), KeyState::Causal(older)) => drop(newer.fold(older)),
            _ => drop(state.sync(&older)),
        }
    }
    Ok(codec::record(&state))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{ActorId, Dot, KeyspaceId, NodeId};
    use crate::model::version::{Content, DotSet, KeyState, Register, RequestMark, Siblings, Stamp, Version};
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    /// Returns a random register. There are few timestamps and dots, so that they often collide. The dot
    /// determines the version, except that an expired value may have been dropped.
    fn register(random: &mut SmallRng) -> Register {
        if random.random_ratio(1, 20) {
            return Register::default();
        }
        let dot = Dot { actor: ActorId(random.random_range(1..4)), counter: random.random_range(1..4) };
        let kind = dot.actor.0 * 4 + dot.counter;
        let expires_at = kind.is_multiple_of(3).then_some(Millis(70));
        let is_dropped = expires_at.is_some() && random.random();
        let value = Bytes::from(format!("value {kind}").repeat(kind as usize));
        let version = Version {
            content: if is_dropped || kind.is_multiple_of(5) {
                Content::Tombstone
            } else {
                Content::Value(value)
            },
            stamp: Stamp { millis: kind / 4, logical: (kind % 2) as u32 },
            content_type: (kind.is_multiple_of(2) && !is_dropped).then(|| Bytes::from_static(b"text/plain")),
            request: kind.is_multiple_of(2).then_some(RequestMark([kind as u8; 16])),
            receipt: None,
            expires_at,
            created: Millis(0),
            ancestry: None,
            log: None,
        };
        Register::of(dot, version)
    }

    #[test]
    fn the_register_that_wins_by_its_head_is_what_the_fold_makes() {
        let mut random = SmallRng::seed_from_u64(7);
        let key = storage_key::object(KeyspaceId(3), b"k");
        let (mut decided, mut left_to_the_fold) = (0, 0);
        for _ in 0..20_000 {
            let mut record = || codec::record(&KeyState::Lww(register(&mut random)));
            let both = [record(), record()];
            let folded = fold(&key, &both).expect("two registers");
            match newer_wins(&key, &both[0].head, &both[1].head) {
                Some(newer) => {
                    assert_eq!(folded, both[usize::from(!newer)]);
                    decided += 1;
                }
                None => left_to_the_fold += 1,
            }
        }
        assert!(decided > 19_000 && left_to_the_fold > 100, "{decided} {left_to_the_fold}");
    }

    #[test]
    fn of_anything_but_registers_heads_do_not_tell_who_wins() {
        let key = storage_key::object(KeyspaceId(3), b"k");
        let head = |state: &KeyState| codec::record(state).head;
        let (causal, register) =
            (head(&KeyState::Causal(Siblings::default())), head(&KeyState::Lww(Register::default())));
        assert_eq!(newer_wins(&key, &register, &register), Some(true));
        for (newer, older) in [(&causal, &causal), (&causal, &register), (&register, &causal)] {
            assert_eq!(newer_wins(&key, newer, older), None);
        }
        assert_eq!(newer_wins(&key, &Bytes::new(), &register), None);
        let hint = storage_key::hint(NodeId(1), &key);
        assert_eq!(newer_wins(&hint, &register, &register), None);
    }

    #[test]
    fn a_record_does_without_its_body_an_hour_after_its_last_value_has_expired() {
        let key = storage_key::object(KeyspaceId(3), b"k");
        let version = |value: &'static str, expires_at: Option<u64>| Version {
            content: Content::Value(Bytes::from_static(value.as_bytes())),
            stamp: Stamp { millis: 1, logical: 0 },
            content_type: Some(Bytes::from_static(b"text/plain")),
            request: None,
            receipt: None,
            expires_at: expires_at.map(Millis),
            created: Millis(0),
            ancestry: None,
            log: None,
        };
        for (expiries, expected) in [
            (vec![Some(70)], Some(70)),
            (vec![Some(70), Some(90), Some(80)], Some(90)),
            (vec![Some(70), None], None),
            (vec![None], None),
            (vec![], None),
        ] {
            let mut siblings = Siblings::default();
            for (counter, expires_at) in (1..).zip(&expiries) {
                // Equal values are stored once.
                let dot = Dot { actor: ActorId(1), counter };
                siblings.write(&DotSet::new(), dot, counter - 1, version("v", *expires_at));
            }
            let whole = KeyState::Causal(siblings);
            let found = expiry(&key, &codec::record(&whole).head);
            assert_eq!(
                found.as_ref().map(|found| found.0),
                expected.map(|at| Millis(at + EXPIRED_STORED_MS))
            );
            let Some((_, head)) = found else { continue };
            let light = codec::state(&Record { head, body: Bytes::new() }).expect("a head without a body");
            assert_eq!(light.digest(), whole.digest(), "replicas stay equal");
            let mut synced = light.clone();
            assert_eq!(synced.sync(&whole), []);
            assert_eq!(synced, whole, "a replica that has the bytes restores them");
            assert_eq!(expiry(&key, &codec::record(&light).head), None, "the body is dropped only once");
        }
        let register =
            KeyState::Lww(Register::of(Dot { actor: ActorId(1), counter: 1 }, version("v", Some(5))));
        let head = codec::record(&register).head;
        assert_eq!(expiry(&key, &head).map(|found| found.0), Some(Millis(5 + EXPIRED_STORED_MS)));
        assert_eq!(
            expiry(&storage_key::hint(NodeId(1), &key), &head),
            None,
            "only objects expire, not hints"
        );
    }
}
