//! Runs short plugin calls on the event loop, because handing one to a worker costs more than the call.
//!
//! Fuel bounds each call, and a time limit bounds all those of one iteration. A call that does not succeed here goes to
//! the workers, so the answer is the same either way. To spare such attempts, only inputs are tried that are no larger
//! than one which was short on a worker.
//!
//! Only built-in modules run here. Fuel is checked in calls and loops, so a hostile module could run for seconds while
//! it returns from a deep recursion.

use super::lanes::Job;
use super::steps::{self, Outcome};
use merganser_plugin_host::{Call, Host, INLINE_MEMORY_BYTES_MAX, PluginHash, find_embedded};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};

/// The fuel of all steps of an inline call, which is about 50 µs.
const FUEL: u64 = 150_000;
/// No inline call starts once those of an iteration have taken this long.
const ITERATION_MICROS_MAX: u64 = 1_000;
/// Fuel does not pay for copying the input.
const INPUT_BYTES_MAX: usize = 32 << 10;

/// What is known about short calls.
#[derive(Default)]
pub(super) struct Inline(Mutex<State>);

#[derive(Default)]
struct State {
    /// For each module and kind of call, the size from which inputs are not tried.
    limits: HashMap<(PluginHash, Discriminant<Call>), usize>,
    /// The time that the calls of this iteration have taken.
    micros: u64,
}

impl Inline {
    /// Returns the outcome of a job, if it is short and succeeds.
    pub(super) fn run(&self, host: &Host, plugin: PluginHash, job: &Job) -> Option<Outcome> {
        let kind = (plugin, discriminant(&job.call));
        let is_short =
            |state: &State| state.micros < ITERATION_MICROS_MAX && state.limits.get(&kind) > Some(&job.bytes);
        if !is_short(&self.0.lock()) {
            return None;
        }
        let mut has_failed = false;
        let step = |call: &Call, used: u64| {
            let result = host.call_inline(&plugin, call, FUEL.saturating_sub(used));
            has_failed |= result.0.is_err();
            result
        };
        let outcome = steps::run(host.world(&plugin), host.limits(), &job.call, job.conflict.as_ref(), step);
        let mut state = self.0.lock();
        state.micros += outcome.stats.micros;
        if has_failed {
            state.limits.insert(kind, job.bytes);
        }
        (!has_failed).then_some(outcome)
    }

    /// Learns from a job that a worker has run.
    pub(super) fn observe(&self, plugin: PluginHash, job: &Job, Outcome { answer, stats, .. }: &Outcome) {
        let is_small = stats.memory_bytes <= INLINE_MEMORY_BYTES_MAX && job.bytes <= INPUT_BYTES_MAX;
        if answer.is_ok() && stats.fuel < FUEL && is_small && find_embedded(plugin).is_some() {
            let mut state = self.0.lock();
            let limit = state.limits.entry((plugin, discriminant(&job.call))).or_default();
            *limit = (*limit).max(job.bytes + 1);
        }
    }

    pub(super) fn end_iteration(&self) {
        self.0.lock().micros = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::super::poison::Subject;
    use super::*;
    use merganser_core::base::id::Ticket;
    use merganser_plugin_host::{Answer, KeyInfo, Limits, built_in};

    fn validation(value: &str) -> Job {
        let call = Call::Validate { key: KeyInfo::default(), value: value.to_owned().into() };
        let (bytes, subject) = (call.input_bytes() as usize, Subject::of(&call));
        Job { ticket: Ticket(1), call, conflict: None, bytes, subject, is_probe: false }
    }

    #[test]
    fn only_short_calls_run_inline() {
        let (host, inline) = (Host::new(Limits::default()).unwrap(), Inline::default());
        let plugin =
            host.load(built_in().iter().find(|it| it.name == "json-merge").unwrap().wasm).unwrap().hash;
        let run = |value: &str| inline.run(&host, plugin, &validation(value)).map(|it| it.answer);
        let on_worker = |value: &str| {
            let job = validation(value);
            let (answer, stats) = host.call(&plugin, job.call.clone());
            inline.observe(plugin, &job, &Outcome { answer, stats, report: None });
        };
        let (text, numbers) = (format!("\"{}\"", "a".repeat(6_000)), format!("[{}1]", "[1],".repeat(1_490)));

        assert_eq!(run("{}"), None);
        on_worker(&text);
        // One instance gives all these answers.
        for _ in 0..500 {
            inline.end_iteration();
            assert!(matches!(run("{"), Some(Ok(Answer::Rejected { .. }))));
            inline.end_iteration();
            assert_eq!(run(&text), Some(Ok(Answer::Valid)));
        }
        inline.end_iteration();

        assert_eq!(run(&numbers), None, "it runs out of fuel");
        on_worker(&numbers);
        assert_eq!(run(&text), None);
        assert!(host.logs(&plugin).is_empty());

        inline.0.lock().micros = ITERATION_MICROS_MAX;
        assert_eq!(run("{}"), None);
        inline.end_iteration();
        assert_eq!(run("{}"), Some(Ok(Answer::Valid)));

        inline.end_iteration();
        let (upload, job) = (PluginHash([1; 32]), validation("{}"));
        inline.observe(upload, &job, &inline.run(&host, plugin, &job).unwrap());
        assert!(inline.0.lock().limits.keys().all(|(module, _)| *module == plugin));
    }
}
