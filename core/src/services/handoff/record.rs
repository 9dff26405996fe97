//! The on-disk format of a hint, and how two hints of one key are merged.
//!
//! ```text
//!   head  format 1 │ 0 marker, 1 state │ since, ms │ bytes of the body │ the state's head
//!   body  the state's body
//! ```
//!
//! A *marker* hint has no state. It records that its holder, itself a primary, has something of a key that
//! the target lacks, and replay sends whatever the holder has by then. The head gives a hint's total size, so
//! scanning heads is enough to account for all hints. The target and the key are in the storage key. Records
//! read from disk are validated, never trusted.

use crate::base::id::Millis;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::version::codec;
use crate::protocol::event::Record;
use bytes::{BufMut, Bytes, BytesMut};

const FORMAT: u8 = 1;
const MARKER: u8 = 0;
const STATE: u8 = 1;

/// A decoded hint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hint {
    /// Since when a hint of the key has been stored here, by the holder's clock. Used only for limits, never
    /// for correctness.
    pub since: Millis,
    /// The whole raw state (see [`codec::state`]), or `None` for a marker hint.
    pub state: Option<Record>,
}

/// The metadata in the head of a hint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HintHeader {
    pub(super) since: Millis,
    pub(super) is_marker: bool,
    /// The size of the state, head and body together.
    pub(super) size_bytes: u64,
}

/// Encodes a hint.
pub fn record(hint: &Hint) -> Record {
    let state = hint.state.as_ref();
    let (head, body) = state.map(|state| (&state.head[..], state.body.clone())).unwrap_or_default();
    let mut buffer = BytesMut::with_capacity(16 + head.len());
    buffer.put_u8(FORMAT);
    buffer.put_u8(if state.is_some() { STATE } else { MARKER });
    buffer.varint(hint.since.0);
    buffer.varint(body.len() as u64);
    buffer.put_slice(head);
    Record { head: buffer.freeze(), body }
}

/// Decodes a hint.
pub fn hint(record: &Record) -> Result<Hint, Malformed> {
    let mut reader = Reader::new(record.head.clone());
    let header = read_header(&mut reader)?;
    let rest = reader.take(reader.remaining(), "hint state")?;
    let body_bytes = header.size_bytes - rest.len() as u64;
    match (header.is_marker, rest.is_empty()) {
        (true, true) if record.body.is_empty() => Ok(Hint { since: header.since, state: None }),
        (false, false) if record.body.len() as u64 == body_bytes => {
            let state = Record { head: rest, body: record.body.clone() };
            Ok(Hint { since: header.since, state: Some(state) })
        }
        _ => Err(Malformed("hint body")),
    }
}

/// Decodes the metadata of a hint from its head alone.
pub(super) fn header(head: &Bytes) -> Result<HintHeader, Malformed> {
    read_header(&mut Reader::new(head.clone()))
}

fn read_header(reader: &mut Reader) -> Result<HintHeader, Malformed> {
    if reader.u8("hint format")? != FORMAT {
        return Err(Malformed("hint format"));
    }
    let is_marker = match reader.u8("hint kind")? {
        MARKER => true,
        STATE => false,
        _ => return Err(Malformed("hint kind")),
    };
    let since = Millis(reader.varint("hint time")?);
    let body_bytes = reader.varint("hint body")?;
    let head_bytes = reader.remaining() as u64;
    let size_bytes = body_bytes.checked_add(head_bytes).ok_or(Malformed("hint body"))?;
    Ok(HintHeader { since, is_marker, size_bytes })
}

/// Joins the fragments of a hint: a state wins over a marker, states are synced, and the oldest time is kept.
pub(crate) fn fold(fragments_newest_first: &[Record]) -> Result<Record, Malformed> {
    let hints = fragments_newest_first.iter().map(hint).collect::<Result<Vec<_>, _>>()?;
    let since = hints.iter().map(|hint| hint.since).min().ok_or(Malformed("fold of nothing"))?;
    let mut states = hints.into_iter().filter_map(|hint| hint.state);
    let Some(newest) = states.next() else { return Ok(record(&Hint { since, state: None })) };
    let older: Vec<Record> = states.collect();
    if older.is_empty() {
        return Ok(record(&Hint { since, state: Some(newest) }));
    }
    let mut state = codec::state(&newest)?;
    for older in &older {
        let older = codec::state(older)?;
        if older.kind() != state.kind() {
            return Err(Malformed("fold of two kinds"));
        }
        // A reused dot is reported when the state is received. Here the newer bytes win.
        let _ = state.sync(&older);
    }
    Ok(record(&Hint { since, state: Some(codec::record(&state)) }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{ActorId, Dot};
    use crate::model::version::{Content, DotSet, KeyState, Siblings, Stamp, Version};

    fn state(actor: u64) -> KeyState {
        let mut siblings = Siblings::default();
        let content = Content::Value(Bytes::from(format!("value of {actor}")));
        let stamp = Stamp::default();
        let version = Version {
            content,
            stamp,
            content_type: None,
            request: None,
            receipt: None,
            expires_at: None,
            created: Millis(0),
            ancestry: None,
            log: None,
        };
        siblings.write(&DotSet::new(), Dot { actor: ActorId(actor), counter: 3 }, 2, version);
        KeyState::Causal(siblings)
    }

    fn of(since: u64, state: Option<&KeyState>) -> Record {
        record(&Hint { since: Millis(since), state: state.map(codec::record) })
    }

    #[test]
    fn hints_come_back_and_their_heads_tell_their_size() {
        for state in [None, Some(&state(1))] {
            let record = of(77, state);
            let back = hint(&record).unwrap();
            assert_eq!((back.since, back.state.clone()), (Millis(77), state.map(codec::record)));
            let size = back.state.map_or(0, |state| state.head.len() + state.body.len()) as u64;
            let decoded = header(&record.head).unwrap();
            assert_eq!((decoded.size_bytes, decoded.is_marker), (size, state.is_none()));
        }
    }

    #[test]
    fn damaged_hints_are_refused() {
        let record = of(77, Some(&state(1)));
        for length in 0..5 {
            let truncated = Record { head: record.head.slice(..length), body: record.body.clone() };
            assert!(hint(&truncated).is_err(), "{length}");
        }
        assert!(hint(&Record { head: record.head.clone(), body: record.body.slice(1..) }).is_err());
        assert!(hint(&Record { head: of(1, None).head, body: record.body }).is_err());
    }

    #[test]
    fn markers_lose_against_states_and_states_sync_in_either_order() {
        assert_eq!(fold(&[of(9, None), of(5, None)]).unwrap(), of(5, None));
        let mut both = state(1);
        assert!(both.sync(&state(2)).is_empty());
        let (a, b) = (of(9, Some(&state(1))), of(5, Some(&state(2))));
        assert_eq!(fold(&[a.clone(), of(7, None), b.clone()]).unwrap(), of(5, Some(&both)));
        assert_eq!(fold(&[b, a]).unwrap(), of(5, Some(&both)));
    }
}
