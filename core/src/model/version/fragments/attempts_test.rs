//! Tests of what a delete does to the other attempts of a request.

use super::*;
use crate::base::id::ActorId;
use crate::base::record::Record;
use crate::model::version::{KeyState, codec};

const REQUEST: u64 = 7;

/// Returns an actor's next write. Its span has several counters, as if the actor also wrote other keys.
fn next(state: &Fragments, actor: u64, request: u64) -> StoredAttempt {
    let previous = state.seen().last(ActorId(actor));
    let dot = Dot { actor: ActorId(actor), counter: previous + 3 };
    StoredAttempt {
        dot,
        previous,
        request,
        expires_at: None,
        is_retry: false,
        missed_read_quorum: false,
        milestone: None,
    }
}

/// Returns the state after an operation.
fn after(mut state: Fragments, attempt: StoredAttempt) -> Fragments {
    let base = state.iter().next().map(|fragment| fragment.claim.clone());
    let mut value = FragmentValue::new(Bytes::from_static(b"x"), ValidationStatus::valid(1));
    value.expires_at = attempt.expires_at;
    state.applied(base.as_ref(), attempt.dot, attempt.previous, Stamp::default(), value);
    state.remember(attempt);
    state
}

fn written(state: Fragments, actor: u64, request: u64, is_retry: bool) -> Fragments {
    let attempt = StoredAttempt { is_retry, ..next(&state, actor, request) };
    after(state, attempt)
}

fn first() -> Fragments {
    written(Fragments::default(), 1, REQUEST, false)
}

fn retry() -> Fragments {
    written(Fragments::default(), 2, REQUEST, true)
}

fn deleted(mut state: Fragments, context: &DotSet, reset: bool) -> Fragments {
    let unreceived = context.minus(&state.seen());
    state.delete(context, Dot { actor: ActorId(9), counter: 1 }, 0, Stamp::default(), reset);
    state.remember_unreceived(&unreceived, Millis(0));
    state
}

/// Merges two states, and checks that neither their order nor a repetition matters.
fn merged(one: &Fragments, other: &Fragments) -> Fragments {
    let (mut forward, mut backward) = (one.clone(), other.clone());
    forward.sync(other);
    backward.sync(one);
    backward.sync(other);
    assert_eq!(forward, backward);
    forward
}

#[test]
fn a_delete_removes_both_attempts() {
    for context in [first().seen(), retry().seen()] {
        assert!(deleted(merged(&first(), &retry()), &context, false).is_empty());
        // The delete's coordinator may have neither attempt.
        let mut states = [first(), retry(), deleted(Fragments::default(), &context, false)];
        for _ in 0..states.len() {
            assert!(merged(&merged(&states[0], &states[1]), &states[2]).is_empty());
            states.rotate_left(1);
        }
    }
}

#[test]
fn an_unseen_write_keeps_its_fragment() {
    let cut_off = written(first(), 1, REQUEST + 1, false);
    assert_eq!(merged(&cut_off, &deleted(retry(), &retry().seen(), false)).len(), 1);
}

#[test]
fn a_retry_after_a_reset_survives() {
    let reset = deleted(Fragments::default(), &DotSet::new(), true);
    let later = written(reset, 2, REQUEST, true);
    assert!(merged(&first(), &later).iter().eq(later.iter()));
}

#[test]
fn a_reset_removes_the_retry_of_what_it_saw() {
    let reset = deleted(Fragments::default(), &first().seen(), true);
    assert!(merged(&first(), &written(reset, 2, REQUEST, true)).is_empty());
}

#[test]
fn expiry_spares_the_other_attempt() {
    let expiring = |actor, at| {
        let attempt = next(&Fragments::default(), actor, REQUEST);
        after(Fragments::default(), StoredAttempt { expires_at: Some(Millis(at)), ..attempt })
    };
    let (mut early, late) = (expiring(1, 100), expiring(2, 200));
    let mut gone = deleted(early.clone(), &early.seen(), false);
    gone.advance_to(Stamp { millis: 150, logical: 0 });
    assert!(merged(&merged(&gone, &early), &late).is_empty());
    assert_eq!(merged(&early.all_expired(), &late).len(), 1);
    early.advance_to(Stamp { millis: 100, logical: 0 });
    assert!(merged(&early, &late).iter().eq(late.iter()));
    // A delete saw the attempt in time, but meets it only after its expiry.
    assert!(merged(&early, &deleted(late, &early.seen(), false)).is_empty());
}

#[test]
fn a_retry_outlasts_other_writes() {
    let mut busy = retry();
    for request in 100..300 {
        busy = written(busy, 2, request, false);
    }
    assert_eq!(busy.attempts().len(), LATEST_WRITES_MAX + 1);
    assert!(merged(&first(), &deleted(busy.clone(), &busy.seen(), false)).is_empty());
    for request in 0..RETRIES_MAX as u64 {
        busy = written(busy, 2, 1_000 + request, true);
    }
    assert_eq!(busy.attempts().len(), RETRIES_MAX);
    assert_eq!(merged(&busy, &retry()), busy, "an old copy brings no attempt back");
}

#[test]
fn retired_attempts_are_forgotten() {
    let both = merged(&first(), &retry());
    let state = deleted(both, &first().seen(), false).forgetting(&first().seen());
    assert_eq!(state.attempts(), retry().attempts());
}

#[test]
fn attempts_are_encoded_canonically() {
    let both = merged(&first(), &retry());
    let milestone = Some(super::Milestone { number: 3, at: Millis(4) });
    let flagged = StoredAttempt {
        expires_at: Some(Millis(5)),
        missed_read_quorum: true,
        milestone,
        ..next(&both, 2, 8)
    };
    let state = KeyState::Lattice(after(both, flagged));
    let record = codec::record(&state);
    assert_eq!(codec::state(&record).as_ref(), Ok(&state));
    for (index, bit) in (0..record.head.len()).flat_map(|index| (0..8).map(move |bit| (index, bit))) {
        let mut head = record.head.to_vec();
        head[index] ^= 1 << bit;
        if let Ok(damaged) = codec::state(&Record { head: head.into(), body: record.body.clone() }) {
            assert_eq!(codec::state(&codec::record(&damaged)), Ok(damaged));
        }
    }
    let backed_up = state.clone().for_backup();
    assert_eq!(backed_up.digest(), state.digest());
    assert_eq!((record.head[1], codec::record(&backed_up).head[1]), (7, 6));
}
