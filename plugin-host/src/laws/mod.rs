//! Checks the plugin laws on a compiled plugin, with the same engine and limits that will run it.
//!
//! ```text
//!   recorded conflicts, samples ─┐
//!   the plugin's own generator ──┼─► pool ──► cases ──► property of each law ──► shrink ──► Report
//!   byte mutations, plain text ──┘   (valid by `validate`)         (broken)
//! ```
//!
//! [`check`] takes a loaded plugin, a [`Corpus`], a seed and the number of cases per law, and returns a
//! deterministic [`Report`]. This is testing rather than proof, and the report says how many cases were
//! tried.
//!
//! L7 (a new version reads what the old one wrote) needs outputs recorded by a cluster. To check it, add them
//! to the corpus and inspect [`Report::rejected_samples`].

mod pool;
mod properties;
mod report;
mod shrink;

use bytes::Bytes;

use crate::call::{KeyInfo, Sibling};
use crate::host::Host;
use crate::plugin::{PluginHash, World};
use pool::Pool;
use properties::{Checker, Outcome};
pub use report::{Counterexample, Finding, Law, Report, Verdict};

/// Inputs to test in addition to those that the plugin generates.
#[derive(Debug, Clone, Default)]
pub struct Corpus {
    /// The key to pass with each call. Its `config` is the plugin's configuration.
    pub key: KeyInfo,
    /// Values or states that should be valid.
    pub values: Vec<Bytes>,
    /// Sets of siblings, for example those recorded by a cluster.
    pub conflicts: Vec<Vec<Sibling>>,
    /// Operations, for replicated types.
    pub operations: Vec<Bytes>,
}

/// Checks a loaded plugin, trying `cases` generated cases for each law.
pub fn check(host: &Host, plugin: &PluginHash, corpus: &Corpus, seed: u64, cases: u32) -> Report {
    let Some(loaded) = host.get(plugin) else { return Report::missing(*plugin, seed) };
    let checker = Checker::new(host, &loaded, &corpus.key);
    let mut pool = Pool::fill(&checker, corpus, seed);
    let budget = corpus.key.budget.unwrap_or(loaded.description.budget);
    let mut report = Report::new(&loaded, budget, seed, pool.rejected_samples());
    for law in Law::ALL {
        if !law.applies_to(loaded.world) {
            continue;
        }
        let finding = try_law(&checker, &mut pool, corpus, law, cases);
        report.findings.push(finding);
    }
    report.most = checker.most();
    report.budget_needed = checker.budget();
    report
}

fn try_law(checker: &Checker<'_>, pool: &mut Pool, corpus: &Corpus, law: Law, cases: u32) -> Finding {
    let recorded = corpus.conflicts.iter().filter(|_| checker.world() == World::Resolver).cloned();
    let mut tried = 0;
    let generated = (0..cases).map_while(|_| pool.case(law, checker.world()));
    for case in recorded.chain(generated) {
        if case.len() < law.items_min(checker.world()) {
            continue;
        }
        match checker.outcome(law, &case) {
            Outcome::Holds => tried += 1,
            Outcome::Inapplicable => {}
            Outcome::Broken { .. } => {
                let (items, outcome) = shrink::shrink(checker, law, case);
                let counterexample = Counterexample::new(law, checker.world(), items, outcome);
                let verdict = match law.refuses(checker.world()) {
                    true => Verdict::Refused(counterexample),
                    false => Verdict::Warned(counterexample),
                };
                return Finding { law, cases: tried + 1, verdict };
            }
        }
    }
    let verdict = match tried {
        0 => Verdict::NotTried,
        _ => Verdict::Holds,
    };
    Finding { law, cases: tried, verdict }
}
