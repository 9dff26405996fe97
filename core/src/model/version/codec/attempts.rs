//! Encodes the attempts that a lattice key remembers.
//!
//! ```text
//!   count │ per attempt: flags │ actor? │ counter, less the actor's preceding one │ length of the span │ request
//!                        │ expires at? │ number and time of a milestone?
//! ```

use crate::base::id::{ActorId, Dot, Millis};
use crate::base::wire::{Malformed, Reader, Writer, take_array, take_varint};
use crate::model::version::fragments::{Milestone, StoredAttempt};
use bytes::{BufMut, BytesMut};

const NEW_ACTOR: u8 = 1;
const EXPIRES: u8 = 2;
const RETRY: u8 = 4;
const MISSED_READ_QUORUM: u8 = 8;
const MILESTONE: u8 = 16;

const ATTEMPT_BYTES_MIN: usize = 11;

pub(super) fn put_attempts(head: &mut BytesMut, attempts: &[StoredAttempt]) {
    head.reserve(2 * ATTEMPT_BYTES_MIN * attempts.len());
    head.varint(attempts.len() as u64);
    let mut last: Option<Dot> = None;
    for attempt in attempts {
        let of_same_actor = last.filter(|last| last.actor == attempt.dot.actor);
        let mut flags = 0;
        flags |= if of_same_actor.is_none() { NEW_ACTOR } else { 0 };
        flags |= if attempt.expires_at.is_some() { EXPIRES } else { 0 };
        flags |= if attempt.is_retry { RETRY } else { 0 };
        flags |= if attempt.missed_read_quorum { MISSED_READ_QUORUM } else { 0 };
        flags |= if attempt.milestone.is_some() { MILESTONE } else { 0 };
        head.put_u8(flags);
        if of_same_actor.is_none() {
            head.put_u64(attempt.dot.actor.0);
        }
        head.varint(attempt.dot.counter - of_same_actor.map_or(0, |last| last.counter));
        head.varint(attempt.dot.counter - attempt.previous);
        head.put_u64(attempt.request);
        if let Some(at) = attempt.expires_at {
            head.varint(at.0);
        }
        if let Some(Milestone { number, at }) = attempt.milestone {
            head.varint(number);
            head.varint(at.0);
        }
        last = Some(attempt.dot);
    }
}

pub(super) fn read_attempts(head: &mut Reader) -> Result<Vec<StoredAttempt>, Malformed> {
    let count = head.count(ATTEMPT_BYTES_MIN, "attempts")?;
    if count == 0 {
        return Err(Malformed("attempts"));
    }
    let mut attempts: Vec<StoredAttempt> = Vec::with_capacity(count);
    for _ in 0..count {
        let last = attempts.last().map(|attempt| attempt.dot);
        attempts.push(head.read("attempt", |bytes| take_attempt(bytes, last))?);
    }
    Ok(attempts)
}

/// Reads an attempt, whose dot must be above `last`.
fn take_attempt(bytes: &mut &[u8], last: Option<Dot>) -> Option<StoredAttempt> {
    let [flags] = take_array(bytes)?;
    if flags & !(NEW_ACTOR | EXPIRES | RETRY | MISSED_READ_QUORUM | MILESTONE) != 0 {
        return None;
    }
    let mut dot = if flags & NEW_ACTOR != 0 {
        let actor = ActorId(u64::from_be_bytes(take_array(bytes)?));
        if last.is_some_and(|last| last.actor >= actor) {
            return None;
        }
        Dot { actor, counter: 0 }
    } else {
        last?
    };
    let (step, span) = (take_varint(bytes)?, take_varint(bytes)?);
    if step == 0 || span == 0 {
        return None;
    }
    dot.counter = dot.counter.checked_add(step)?;
    Some(StoredAttempt {
        dot,
        previous: dot.counter.checked_sub(span)?,
        request: u64::from_be_bytes(take_array(bytes)?),
        expires_at: if flags & EXPIRES != 0 { Some(Millis(take_varint(bytes)?)) } else { None },
        is_retry: flags & RETRY != 0,
        missed_read_quorum: flags & MISSED_READ_QUORUM != 0,
        milestone: match flags & MILESTONE {
            0 => None,
            _ => Some(Milestone { number: take_varint(bytes)?, at: Millis(take_varint(bytes)?) }),
        },
    })
}
