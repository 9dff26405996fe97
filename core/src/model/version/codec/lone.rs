//! Decodes the head of a key that holds a single value, in place and without allocating.
//!
//! Nearly every key in a scan is of this kind, and building its full state would cost more than the rest of
//! the scan. The head is untrusted. [`super::state`] decodes all other records.

use super::{
    CAUSAL, CAUSAL_WITH_CREATION, DONE_MAX, EXPIRES, FORMAT, LWW, REQUESTED, TYPED, VALUE_DIGEST_BYTES,
    consensus, split_kind, take_done, take_dot,
};
use crate::base::id::{Dot, Millis};
use crate::base::wire::{take_array, take_varint};
use crate::model::version::context::{SPANS_MAX, put_dots, take_span, take_stamp};
use crate::model::version::{DotSet, Span, Stamp};
use bytes::BytesMut;

/// The only version of a key. Its value is the record's body.
pub(crate) struct Lone<'a> {
    /// The encoded dots that the key has seen, or `None` for an `lww` key.
    seen: Option<&'a [u8]>,
    pub(crate) content_type: Option<&'a [u8]>,
    pub(crate) dot: Dot,
    pub(crate) stamp: Stamp,
    pub(crate) expires_at: Option<Millis>,
    pub(crate) created: Millis,
    /// The required length of the body.
    pub(crate) value_bytes: u64,
}

impl<'a> Lone<'a> {
    /// Decodes a head. Returns `None` if it is malformed, or holds siblings, a delete, a resolution, a
    /// lineage, an open proposal or a lattice.
    #[inline(always)]
    pub(crate) fn of(whole: &'a [u8]) -> Option<Lone<'a>> {
        let head = &mut &whole[..];
        let [FORMAT, kind] = take_array(head)? else { return None };
        let (kind, has_consensus) = split_kind(kind);
        if has_consensus {
            consensus::skip_closed(head)?;
        }
        let from_seen = *head;
        let (last_span, seen) = match kind {
            CAUSAL | CAUSAL_WITH_CREATION => {
                (Some(take_last_span(head)?), Some(&from_seen[..from_seen.len() - head.len()]))
            }
            LWW => (None, None),
            _ => return None,
        };
        let ([1], dot, [flags]) = (take_array(head)?, take_dot(head)?, take_array(head)?) else {
            return None;
        };
        if flags & !(TYPED | REQUESTED | EXPIRES) != 0 {
            return None;
        }
        let (stamp, value_bytes) = (take_stamp(head)?, take_varint(head)?);
        take_array::<VALUE_DIGEST_BYTES>(head)?;
        let mut content_type = None;
        if flags & TYPED != 0 {
            let length = usize::try_from(take_varint(head)?).ok()?;
            content_type = Some(head.split_off(..length)?);
        }
        if flags & REQUESTED != 0 {
            take_array::<16>(head)?;
        }
        let expires_at = if flags & EXPIRES != 0 { Some(Millis(take_varint(head)?)) } else { None };
        let created = Millis(if kind == CAUSAL_WITH_CREATION { take_varint(head)? } else { 0 });
        if let Some((last, seen)) = last_span.zip(seen) {
            (holds(last, dot) || has_dot(seen, dot)).then_some(())?;
            skip_done(head)?;
        }
        head.is_empty().then_some(Lone { seen, content_type, dot, stamp, expires_at, created, value_bytes })
    }

    /// Returns whether the value is unexpired at `now`.
    pub(crate) fn is_live(&self, now: Millis) -> bool {
        self.expires_at.is_none_or(|at| at > now)
    }

    /// Returns the timestamp and the time of creation for the key's context. Only an `lww` key has the former.
    pub(crate) fn context_times(&self) -> (Option<Stamp>, Millis) {
        (self.seen.is_none().then_some(self.stamp), self.created)
    }

    /// Writes the dots of the context that covers the key.
    #[inline(always)]
    pub(crate) fn put_seen(&self, buffer: &mut BytesMut) {
        match self.seen {
            Some(seen) => buffer.extend_from_slice(seen),
            None => put_dots(buffer, &DotSet::single(self.dot, 0)),
        }
    }
}

/// Skips a set of dots and returns its last span. Returns `None` unless the set is canonical and fits in a
/// context token.
#[inline(always)]
fn take_last_span(bytes: &mut &[u8]) -> Option<Span> {
    let count = take_varint(bytes).filter(|count| *count <= SPANS_MAX as u64)?;
    let mut last: Option<Span> = None;
    for _ in 0..count {
        let span = take_span(bytes).filter(|span| span.after < span.upto)?;
        last.is_none_or(|last| (last.actor, last.upto) < (span.actor, span.after)).then_some(())?;
        last = Some(span);
    }
    last
}

fn has_dot(mut dots: &[u8], dot: Dot) -> bool {
    take_varint(&mut dots);
    std::iter::from_fn(|| take_span(&mut dots)).any(|span| holds(span, dot))
}

fn holds(span: Span, dot: Dot) -> bool {
    span.actor == dot.actor && span.after < dot.counter && dot.counter <= span.upto
}

#[inline(always)]
fn skip_done(head: &mut &[u8]) -> Option<()> {
    if head.is_empty() {
        return Some(());
    }
    let count = take_varint(head).filter(|count| (1..=DONE_MAX as u64).contains(count))?;
    let mut last = None;
    for _ in 0..count {
        last = Some(take_done(head).filter(|done| last < Some(*done))?);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::ActorId;
    use crate::model::version::{
        Content, Context, KeyState, Register, RequestMark, Siblings, Version, codec,
    };
    use bytes::Bytes;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    fn version(random: &mut SmallRng) -> Version {
        let value = Bytes::from(vec![random.random(); random.random_range(0..200)]);
        Version {
            content: if random.random_ratio(1, 8) { Content::Tombstone } else { Content::Value(value) },
            stamp: Stamp { millis: random.random_range(0..50_000), logical: random.random_range(0..3) },
            content_type: random.random::<bool>().then(|| Bytes::from_static(b"text/plain")),
            request: random.random::<bool>().then(|| RequestMark(random.random())),
            receipt: None,
            expires_at: random.random::<bool>().then(|| Millis(random.random_range(0..200))),
            created: Millis(random.random_range(0..3)),
            ancestry: None,
            log: None,
        }
    }

    fn state(random: &mut SmallRng) -> KeyState {
        let dot = |random: &mut SmallRng, counter| Dot { actor: ActorId(random.random_range(1..4)), counter };
        if random.random_ratio(1, 4) {
            return KeyState::Lww(Register::of(
                dot(random, 300),
                Version { created: Millis(0), ..version(random) },
            ));
        }
        let mut siblings = Siblings::default();
        for counter in 1..random.random_range(2..12) {
            let context = if random.random_ratio(1, 5) { DotSet::new() } else { siblings.seen().clone() };
            siblings.write(&context, dot(random, counter), counter - 1, version(random));
        }
        KeyState::Causal(siblings)
    }

    /// Returns a state's only version, if it has exactly one and that is a value.
    fn only(state: &KeyState) -> Option<&(Dot, Version)> {
        let only = match state {
            KeyState::Causal(siblings) => siblings.iter().next().filter(|_| siblings.len() == 1),
            KeyState::Lww(register) => register.winner.as_ref(),
            KeyState::Lattice(_) | KeyState::Atomic(_) => None,
        };
        only.filter(|(_, version)| version.content != Content::Tombstone)
    }

    #[test]
    fn a_lone_value_is_read_as_its_whole_state_is_whatever_was_done_to_its_head() {
        let (mut random, mut lone_ones) = (SmallRng::seed_from_u64(1), 0);
        for _ in 0..50_000 {
            let mut record = codec::record(&state(&mut random));
            let mut head = record.head.to_vec();
            let at = random.random_range(0..head.len());
            match random.random_range(0..6) {
                0 => head[at] ^= 1 << random.random_range(0..8),
                1 => head[at] = random.random_range(0..3),
                2 => head.truncate(at),
                3 => record.body.clear(),
                _ => {}
            }
            record.head = head.into();
            let whole = codec::state(&record).ok();
            let lone = Lone::of(&record.head).filter(|lone| lone.value_bytes == record.body.len() as u64);
            let expected = whole.as_ref().and_then(only);
            assert_eq!(lone.is_some(), expected.is_some(), "{record:?}");
            let (Some(lone), Some((dot, version)), Some(whole)) = (lone, expected, &whole) else { continue };
            assert_eq!((lone.dot, lone.stamp, lone.expires_at), (*dot, version.stamp, version.expires_at));
            assert_eq!(lone.content_type, version.content_type.as_deref());
            assert_eq!(Some(&record.body), version.content.value());
            assert_eq!(lone.is_live(Millis(100)), whole.is_live(Millis(100)));
            let (context, mut told, mut written) =
                (Context::of(&whole.seen(), whole), BytesMut::new(), BytesMut::new());
            lone.put_seen(&mut told);
            put_dots(&mut written, &context.seen);
            assert_eq!((told, lone.context_times()), (written, (context.stamp, version.created)));
            lone_ones += 1;
        }
        assert!(lone_ones > 10_000, "{lone_ones}");
    }
}
