//! The answers of the latest slow plugin calls.
//!
//! A call may outlast the request that caused it. A put is then stored as unvalidated and validated again, and a
//! client repeats its query. Plugins are deterministic, so the second call can take the answer of the first,
//! instead of starting over and being late again. Until there is an answer, it at least need not try to overtake.

use super::BRIEF_FUEL;
use merganser_core::base::id::PluginHash;
use merganser_plugin_host::{Answer, Call};
use std::collections::VecDeque;

const ANSWERS_MAX: usize = 16;
/// The limit for inputs and answers together.
const BYTES_MAX: u64 = 32 << 20;

struct Kept {
    plugin: PluginHash,
    call: Call,
    /// `None` while the call is only known to be long.
    answer: Option<Answer>,
}

impl Kept {
    fn bytes(&self) -> u64 {
        self.call.input_bytes()
            + if let Some(Answer::Value(value)) = &self.answer { value.len() as u64 } else { 0 }
    }
}

/// The oldest answer is first.
#[derive(Default)]
pub(super) struct SlowAnswers(VecDeque<Kept>);

impl SlowAnswers {
    /// Keeps a call that used `fuel`, if it was long and may be repeated. An operation never is, because each
    /// attempt has a new dot, and a resolution that will be stored must be computed anew (R3).
    pub(super) fn offer(&mut self, plugin: PluginHash, call: &Call, answer: Option<&Answer>, fuel: u64) {
        if fuel < BRIEF_FUEL
            || !matches!(
                call,
                Call::Validate { .. } | Call::Merge { .. } | Call::Fits { .. } | Call::Query { .. }
            )
        {
            return;
        }
        let earlier = self.position(plugin, call).and_then(|at| self.0.remove(at));
        let answer = answer.cloned().or(earlier.and_then(|earlier| earlier.answer));
        self.0.push_back(Kept { plugin, call: call.clone(), answer });
        while self.0.len() > ANSWERS_MAX || self.0.iter().map(Kept::bytes).sum::<u64>() > BYTES_MAX {
            self.0.pop_front();
        }
    }

    pub(super) fn get(&self, plugin: PluginHash, call: &Call) -> Option<Answer> {
        self.0[self.position(plugin, call)?].answer.clone()
    }

    pub(super) fn is_long(&self, plugin: PluginHash, call: &Call) -> bool {
        self.position(plugin, call).is_some()
    }

    fn position(&self, plugin: PluginHash, call: &Call) -> Option<usize> {
        self.0.iter().position(|kept| kept.plugin == plugin && kept.call == *call)
    }

    pub(super) fn forget(&mut self, keyspace: &str) {
        self.0.retain(|kept| kept.call.key().keyspace != keyspace);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use merganser_plugin_host::KeyInfo;

    const PLUGIN: PluginHash = PluginHash([1; 32]);

    fn validate(length: usize) -> Call {
        Call::Validate { key: KeyInfo::default(), value: vec![0; length].into() }
    }

    #[test]
    fn only_the_same_slow_call_is_answered_again() {
        let mut answers = SlowAnswers::default();
        answers.offer(PLUGIN, &validate(1), Some(&Answer::Valid), BRIEF_FUEL);
        answers.offer(PLUGIN, &validate(2), Some(&Answer::Valid), BRIEF_FUEL - 1);
        assert_eq!(answers.get(PLUGIN, &validate(1)), Some(Answer::Valid));
        assert_eq!(answers.get(PLUGIN, &validate(2)), None);
        assert_eq!(answers.get(PluginHash([2; 32]), &validate(1)), None);
        for length in [1, 3] {
            answers.offer(PLUGIN, &validate(length), None, BRIEF_FUEL);
        }
        assert_eq!([1, 3].map(|length| answers.get(PLUGIN, &validate(length))), [Some(Answer::Valid), None]);
        assert!(answers.is_long(PLUGIN, &validate(3)) && !answers.is_long(PLUGIN, &validate(2)));
        answers.forget("");
        assert_eq!(answers.get(PLUGIN, &validate(1)), None);
    }

    #[test]
    fn answers_are_bounded_in_number_and_bytes() {
        let mut answers = SlowAnswers::default();
        for length in 0..=ANSWERS_MAX {
            answers.offer(PLUGIN, &validate(length), Some(&Answer::Valid), BRIEF_FUEL);
        }
        assert_eq!((answers.0.len(), answers.get(PLUGIN, &validate(0))), (ANSWERS_MAX, None));
        answers.offer(PLUGIN, &validate(BYTES_MAX as usize), Some(&Answer::Valid), BRIEF_FUEL);
        assert_eq!(answers.0.len(), 1);
    }
}
