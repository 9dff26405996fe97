//! Derives a record from that of a similar state, so that its values are not hashed, copied or compressed again.

use super::put_done;
use crate::base::record::Record;
use crate::model::version::KeyState;
use bytes::BytesMut;

/// Turns the `record` of the state `from` into that of `to`, if they differ at most in their completed requests. That
/// is common, because a replica keeps those that the coordinator has forgotten.
pub(crate) fn reuse(record: Record, from: &KeyState, to: &KeyState) -> Option<Record> {
    let (KeyState::Causal(old), KeyState::Causal(new)) = (from, to) else {
        return (from == to).then_some(record);
    };
    if old.seen() != new.seen() || !old.iter().eq(new.iter()) || from.consensus() != to.consensus() {
        return None;
    }
    if old.done() == new.done() {
        return Some(record);
    }
    let (mut old_done, mut new_done) = (BytesMut::new(), BytesMut::new());
    put_done(&mut old_done, old.done());
    put_done(&mut new_done, new.done());
    let start: &[u8] = record.head.strip_suffix(&old_done[..])?;
    let head: Vec<u8> = [start, &new_done[..]].concat();
    Some(Record { head: head.into(), body: record.body })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{ActorId, Dot};
    use crate::model::version::{Content, DoneSet, RequestMark, Siblings, Stamp, Version, codec};

    #[test]
    fn equals_a_new_encoding() {
        let (mut siblings, mut states) = (Siblings::default(), Vec::new());
        for counter in 1..=3_u64 {
            let version = Version {
                content: Content::Value(vec![counter as u8; 10].into()),
                stamp: Stamp::default(),
                content_type: None,
                request: Some(RequestMark([counter as u8; 16])),
                receipt: None,
                expires_at: None,
                created: Default::default(),
                ancestry: None,
                log: None,
            };
            let (seen, earlier) = (siblings.seen().clone(), siblings.done().clone());
            siblings.write(&seen, Dot { actor: ActorId(1), counter }, counter - 1, version);
            for done in [DoneSet::default(), earlier, siblings.done().clone()] {
                states.push((counter, KeyState::Causal(siblings.clone().with_done(done))));
            }
        }
        for (old_counter, from) in &states {
            for (new_counter, to) in &states {
                let expected = (old_counter == new_counter).then(|| codec::record(to));
                assert_eq!(reuse(codec::record(from), from, to), expected);
            }
        }
    }
}
