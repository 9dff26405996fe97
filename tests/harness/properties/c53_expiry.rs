//! C53, expiry of replicated types: an expired value never enters a later one, and nothing expires early.
//!
//! The model follows each state through the plugin calls that produce it. It derives the state's deadline from the
//! timestamps and TTLs of the operations, never from what `core` stored.

use super::{Check, violated};
use crate::history::{END, History, KeyIndex, What};
use bytes::Bytes;
use merganser_core::base::id::{Dot, Millis, RequestId};
use merganser_core::model::plugin::{PluginAnswer, PluginCall, PluginOperation};
use merganser_core::model::version::KeyState;
use std::collections::{BTreeMap, HashMap};

/// What is known of the lifetime of a state. [`END`] means that it never expires.
#[derive(Clone, Copy, Debug)]
struct Lifetime {
    /// The timestamp of its latest operation.
    written_at: Millis,
    /// Its deadline is at least this.
    lasts_until: Millis,
    /// Its deadline is at most this. A TTL counts from the key's timestamp if that is ahead of the operation's.
    ends_by: Millis,
}

impl Lifetime {
    fn joined(self, other: Lifetime) -> Lifetime {
        Lifetime {
            written_at: self.written_at.max(other.written_at),
            lasts_until: self.lasts_until.max(other.lasts_until),
            ends_by: self.ends_by.max(other.ends_by),
        }
    }
}

/// The lifetimes of the states of built-in types.
#[derive(Debug, Default)]
pub struct Lifetimes {
    states: HashMap<Bytes, Lifetime>,
    /// For each application of an operation, the time until which it must last.
    dots: BTreeMap<Dot, Millis>,
    /// The highest timestamp of any operation or lattice so far.
    latest_stamp: Millis,
    /// The latest time that any clock has shown.
    pub latest_clock: Millis,
}

impl Lifetimes {
    /// Returns the latest time by which any node may have judged expiry.
    pub fn horizon(&self) -> Millis {
        self.latest_stamp.max(self.latest_clock)
    }

    /// Returns whether the operation with this dot may have expired.
    pub fn may_have_expired(&self, dot: Dot) -> bool {
        self.dots.get(&dot).is_some_and(|until| *until <= self.horizon())
    }

    /// Different histories can produce equal bytes, which may then have the lifetime of either.
    fn record(&mut self, state: &Bytes, lifetime: Lifetime) {
        let known = self.states.entry(state.clone()).or_insert(lifetime);
        known.written_at = known.written_at.min(lifetime.written_at);
        known.lasts_until = known.lasts_until.min(lifetime.lasts_until);
        known.ends_by = known.ends_by.max(lifetime.ends_by);
    }
}

/// Records a plugin call, and checks that it receives no state that had expired when another input was written.
pub fn on_call(history: &mut History, call: &PluginCall, answer: &PluginAnswer) -> Check {
    let PluginAnswer::Value(after) = answer else { return Ok(()) };
    let inputs = match call {
        PluginCall::Apply { state, operation, .. } => {
            return on_apply(history, state.as_ref(), operation, after);
        }
        PluginCall::Merge { states, .. } => &states[..],
        PluginCall::Retire { state, .. } => std::slice::from_ref(state),
        _ => return Ok(()),
    };
    let known =
        Vec::from_iter(inputs.iter().filter_map(|state| history.lifetimes.states.get(state).copied()));
    let Some(joined) = known.iter().copied().reduce(Lifetime::joined) else { return Ok(()) };
    if let Some(old) = known.iter().find(|input| known.len() > 1 && input.ends_by <= joined.written_at) {
        return violated("C53", format!("{old:?} is merged with an operation of {:?}", joined.written_at));
    }
    history.lifetimes.record(after, joined);
    Ok(())
}

fn on_apply(
    history: &mut History,
    before: Option<&Bytes>,
    operation: &PluginOperation,
    after: &Bytes,
) -> Check {
    let id = operation.op_id[..].try_into().ok().and_then(|id| history.op_of(RequestId(id)));
    let Some(op) = id else { return Ok(()) };
    let (options, lifetimes) = (&history.ops[op].options, &mut history.lifetimes);
    let at = Millis(operation.stamp.millis);
    lifetimes.latest_stamp = lifetimes.latest_stamp.max(at);
    let ttl_from = |start: Millis| options.ttl_ms.map_or(END, |ttl_ms| start.after(ttl_ms));
    let own =
        Lifetime { written_at: at, lasts_until: ttl_from(at), ends_by: ttl_from(lifetimes.latest_stamp) };
    let lifetime = match before.and_then(|state| lifetimes.states.get(state).copied()) {
        None => own,
        Some(old) if old.ends_by <= at => {
            return violated("C53", format!("op {op} of {at:?} is applied to {old:?}"));
        }
        Some(base) if options.extend_ttl => base.joined(own),
        Some(base) => Lifetime { written_at: base.written_at.max(at), ..base },
    };
    lifetimes.dots.insert(operation.dot, lifetime.lasts_until);
    lifetimes.record(after, lifetime);
    Ok(())
}

/// Checks that each fragment has the deadline of its value, and that no acknowledged operation was removed early.
pub(super) fn on_state(history: &mut History, key: KeyIndex, state: &KeyState) -> Check {
    let KeyState::Lattice(fragments) = state else { return Ok(()) };
    let lifetimes = &mut history.lifetimes;
    lifetimes.latest_stamp = lifetimes.latest_stamp.max(Millis(fragments.stamp.millis));
    for fragment in fragments.iter() {
        let deadline = fragment.expires_at.unwrap_or(END);
        if let Some(lifetime) = lifetimes.states.get(&fragment.value)
            && !(lifetime.lasts_until..=lifetime.ends_by).contains(&deadline)
        {
            return violated(
                "C53",
                format!("a fragment expires at {deadline:?}, but its value has {lifetime:?}"),
            );
        }
    }
    for ack in history.acknowledgements.iter().filter(|ack| history.ops[ack.op].key == key) {
        if lifetimes.dots.contains_key(&ack.dot)
            && fragments.removed.contains(ack.dot)
            && !lifetimes.may_have_expired(ack.dot)
            && !history.ops.iter().any(|op| {
                op.what == What::Delete
                    && !op.was_refused()
                    && op.seen.ids.contains(&History::write_id(ack.op))
            })
        {
            return violated("C53", format!("op {} ({}) is removed before it expires", ack.op, ack.dot));
        }
    }
    Ok(())
}
