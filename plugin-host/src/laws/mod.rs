//! Checks the plugin laws on a compiled plugin, with the same engine and limits that will run it.
//!
//! ```text
//!   samples, the plugin's generators ─┐
//!   near copies and enlarged copies ──┼─► pool ──► case ──► evaluate a law ──► shrink ──► Report
//!   the plugin's own results ─────────┘   (valid by `validate`)       (violated)
//! ```
//!
//! [`check`] runs rounds. Each round adds new values to the pool and tries one case for every law, so the
//! inputs grow with the number of cases, and all laws have been tried equally often if the deadline ends the
//! check. Without a deadline, the same seed gives the same report. This is testing rather than proof.
//!
//! L11 has cases of its own, in `loss`. The [`Settings`] in a module say which edits its clients make.
//!
//! L7 (a new version reads what the old one wrote) needs outputs recorded by a cluster. To check it, add them
//! to the corpus and inspect [`Report::rejected_samples`].

mod advice;
mod case;
mod checker;
#[cfg(test)]
mod corpus_test;
mod difference;
mod document;
mod edit;
mod evaluate;
mod history;
mod lattice;
mod law;
mod loss;
mod merges;
mod mutate;
mod pool;
mod possible;
mod report;
mod resolver;
mod search;
mod settings;
mod shrink;
mod three_way;

use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::call::{KeyInfo, Sibling};
use crate::host::{Host, Staged, Trial};
use crate::plugin::PluginHash;
pub use advice::{Advice, SETTINGS_FILE};
pub use case::{Case, Step, canonical, fold};
use checker::Checker;
pub use difference::{describe, difference};
pub use law::Law;
pub use possible::Edits;
pub use report::{Counterexample, Finding, Report, Results, Verdict};
pub use settings::{Settings, without_settings};

/// Inputs to test in addition to those that the plugin generates.
#[derive(Debug, Clone, Default)]
pub struct Corpus {
    /// The key that most cases use. Its `config` is the plugin's configuration.
    pub key: KeyInfo,
    /// Values or states that should be valid.
    pub values: Vec<Bytes>,
    /// Sets of siblings, for example those recorded by a cluster.
    pub conflicts: Vec<Vec<Sibling>>,
    /// Operations, for replicated types.
    pub operations: Vec<Bytes>,
}

/// How much to test.
#[derive(Clone, Copy)]
pub struct Options<'a> {
    /// The same seed generates the same cases.
    pub seed: u64,
    /// The number of generated cases for each law.
    pub cases: u32,
    /// The check ends after this much time. A call that is running is stopped within a second.
    pub deadline: Option<Duration>,
    /// Called with the number of finished rounds.
    pub progress: &'a dyn Fn(u32),
}

impl Options<'_> {
    /// Returns options without a deadline or progress reports.
    pub fn new(seed: u64, cases: u32) -> Options<'static> {
        Options { seed, cases, deadline: None, progress: &|_| {} }
    }
}

/// Checks a loaded plugin.
pub fn check(host: &Host, plugin: &PluginHash, corpus: &Corpus, options: Options<'_>) -> Report {
    host.trial(plugin)
        .map_or_else(|| Report::empty(*plugin, options.seed), |trial| run(trial, corpus, options))
}

/// Checks an upload that is not loaded yet. A cluster denies no warning but that of lost data.
pub fn check_staged(staged: &Staged, corpus: &Corpus, options: Options<'_>) -> Report {
    let mut report = run(staged.trial(), corpus, options);
    report.settings.deny_warnings = false;
    report
}

fn run(trial: Trial<'_>, corpus: &Corpus, options: Options<'_>) -> Report {
    let deadline = options.deadline.and_then(|deadline| Instant::now().checked_add(deadline));
    let trial = trial.until(deadline);
    let loaded = trial.loaded();
    let (checker, settings) = checker(&trial, &corpus.key, deadline);
    let budget = corpus.key.budget.unwrap_or(loaded.description.budget);
    let settings_error = trial.settings().as_ref().err().cloned();
    Report { plugin: loaded.hash, budget, settings, settings_error, ..search::run(&checker, corpus, options) }
}

/// Settings that cannot be read, such as those of a later release, count as none.
fn checker<'a>(trial: &'a Trial<'a>, key: &KeyInfo, deadline: Option<Instant>) -> (Checker<'a>, Settings) {
    let settings = trial.settings().clone().unwrap_or_default();
    let mut checker = Checker::new(trial, trial.loaded().world, trial.limits(), key, deadline);
    checker.edits = settings.edits.clone();
    (checker, settings)
}

/// Evaluates the `case` of an earlier [`Counterexample`] again, as `check` did under the law `found_under`.
/// Returns the law that it violates, or `None` if it violates none any more.
pub fn replay(
    host: &Host,
    plugin: &PluginHash,
    key: &KeyInfo,
    found_under: Law,
    case: Case,
) -> Option<(Law, Counterexample)> {
    let trial = host.trial(plugin)?;
    search::replay(&checker(&trial, key, None).0, found_under, case)
}
