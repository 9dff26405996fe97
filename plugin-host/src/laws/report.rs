//! The results of the law checker, as data and as text.

use std::fmt;

use crate::call::{Sibling, Stats};
use crate::laws::properties::Outcome;
use crate::plugin::{Loaded, PluginHash, World};

/// A law that plugins must satisfy. [`Law::meaning`] states it for each world.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Law {
    /// L0: the same input gives the same output.
    Deterministic,
    /// L1: the order of the inputs does not matter.
    Order,
    /// L2: resolving a single value, or merging a state with itself, does not change it.
    Idempotent,
    /// L3: merging is associative.
    Associative,
    /// L4: resolving partial results equals resolving all siblings at once.
    Settling,
    /// L5: an operation only grows the state, and a retry changes nothing.
    Inflation,
    /// L6: results are valid and canonical.
    Canonical,
    /// L8: valid input is handled within the resource limits.
    Resources,
}

impl Law {
    /// All laws that can be checked on a single version of a plugin.
    pub const ALL: [Law; 8] = [
        Law::Deterministic,
        Law::Order,
        Law::Idempotent,
        Law::Associative,
        Law::Settling,
        Law::Inflation,
        Law::Canonical,
        Law::Resources,
    ];

    /// Returns the law's number in the documentation.
    pub fn number(self) -> &'static str {
        match self {
            Law::Deterministic => "L0",
            Law::Order => "L1",
            Law::Idempotent => "L2",
            Law::Associative => "L3",
            Law::Settling => "L4",
            Law::Inflation => "L5",
            Law::Canonical => "L6",
            Law::Resources => "L8",
        }
    }

    /// Returns what the law requires of a plugin of `world`.
    pub fn meaning(self, world: World) -> &'static str {
        match (self, world) {
            (Law::Deterministic, _) => "the same input gives the same bytes twice",
            (Law::Order, World::Resolver) => "the order in which siblings are shown does not matter",
            (Law::Order, _) => "merge(a, b) = merge(b, a)",
            (Law::Idempotent, World::Resolver) => "resolve([a]) = a",
            (Law::Idempotent, _) => "merge(a, a) = a",
            (Law::Associative, _) => "merge(merge(a, b), c) = merge(a, merge(b, c)) = merge(a, b, c)",
            (Law::Settling, _) => "resolve([resolve(S), resolve(T)]) = resolve(S ∪ T)",
            (Law::Inflation, _) => "merge(s, apply(s, op)) = apply(s, op), and a retry changes nothing",
            (Law::Canonical, World::Resolver) => "answers are valid values",
            (Law::Canonical, _) => {
                "joins are valid states, and equal meanings have equal bytes or fingerprints"
            }
            (Law::Resources, _) => "valid input is answered within the limits, and nothing traps",
        }
    }

    /// Returns whether plugins of `world` must satisfy the law.
    pub fn applies_to(self, world: World) -> bool {
        match self {
            Law::Associative => world != World::Resolver,
            Law::Settling => world == World::Resolver,
            Law::Inflation => world == World::ReplicatedType,
            _ => true,
        }
    }

    /// Returns whether a violation rejects the plugin. Otherwise it only causes a warning.
    pub fn refuses(self, world: World) -> bool {
        !matches!((self, world), (Law::Order | Law::Settling, World::Resolver))
    }

    /// Returns the minimum number of items in a case: siblings, states, or a state and an operation.
    pub(super) fn items_min(self, world: World) -> usize {
        match (self, world) {
            (Law::Idempotent | Law::Canonical, _) => 1,
            (Law::Deterministic | Law::Resources, _) => 1,
            (Law::Associative, _) => 3,
            _ => 2,
        }
    }
}

/// The smallest input found for which a law does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counterexample {
    /// The siblings. For a lattice, their contents are the states; for L5, the second is the operation.
    pub items: Vec<Sibling>,
    /// The display label of each item.
    pub labels: Vec<String>,
    /// The result of one side of the law's equation.
    pub left: String,
    /// The result of the other side.
    pub right: String,
}

impl Counterexample {
    pub(super) fn new(law: Law, world: World, items: Vec<Sibling>, outcome: Outcome) -> Counterexample {
        let label = |index: usize| match (law, world, index) {
            (Law::Inflation, _, 0) => "state".to_owned(),
            (Law::Inflation, ..) => "operation".to_owned(),
            (_, World::Resolver, _) => format!("sibling {}", index + 1),
            _ => format!("state {}", index + 1),
        };
        let labels = (0..items.len()).map(label).collect();
        let (left, right) = match outcome {
            Outcome::Broken { left, right } => (left, right),
            Outcome::Holds | Outcome::Inapplicable => Default::default(),
        };
        Counterexample { items, labels, left, right }
    }
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (label, item) in self.labels.iter().zip(&self.items) {
            match &item.content {
                Some(bytes) => write!(f, "      {label}: {}", shown(bytes))?,
                None => write!(f, "      {label}: (deleted)")?,
            }
            match label.starts_with("sibling") {
                true => writeln!(f, "   dots {:?}, at {}.{}", item.dots, item.millis, item.logical)?,
                false => writeln!(f)?,
            }
        }
        writeln!(f, "      one side: {}", self.left)?;
        write!(f, "      other side: {}", self.right)
    }
}

/// Formats bytes as an escaped string, truncated to about one line.
pub(super) fn shown(bytes: &[u8]) -> String {
    const SHOWN_MAX: usize = 160;
    let head = &bytes[..bytes.len().min(SHOWN_MAX)];
    match bytes.len() > SHOWN_MAX {
        true => format!("\"{}\" … {} bytes", head.escape_ascii(), bytes.len()),
        false => format!("\"{}\"", head.escape_ascii()),
    }
}

/// The result of checking one law.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// No counterexample was found.
    Holds,
    /// No valid input was available. Provide samples or a generator.
    NotTried,
    /// The law is violated, but the plugin may still be used with care.
    Warned(Counterexample),
    /// The law is violated, and the plugin must not be used.
    Refused(Counterexample),
}

/// A law and the result of checking it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The law.
    pub law: Law,
    /// The number of cases tried, up to and including any violation.
    pub cases: u32,
    /// The result.
    pub verdict: Verdict,
}

/// The results of checking one plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The plugin.
    pub plugin: PluginHash,
    /// The plugin's world, or `None` if it is not loaded and nothing was checked.
    pub world: Option<World>,
    /// The seed. The same seed generates the same cases.
    pub seed: u64,
    /// One finding for each law that applies.
    pub findings: Vec<Finding>,
    /// The index and error message of each corpus value that `validate` rejects. For recorded outputs, these
    /// violate L7.
    pub rejected_samples: Vec<(usize, String)>,
    /// The peak resource use of any one call.
    pub most: Stats,
    /// The budget that the calls had: the plugin's own, unless the corpus overrides it.
    pub budget: u32,
    /// The budget that leaves headroom above the most demanding call (L8).
    pub budget_needed: u32,
}

impl Report {
    pub(super) fn new(
        loaded: &Loaded,
        budget: u32,
        seed: u64,
        rejected_samples: Vec<(usize, String)>,
    ) -> Report {
        let world = Some(loaded.world);
        Report { world, rejected_samples, budget, ..Report::missing(loaded.hash, seed) }
    }

    pub(super) fn missing(plugin: PluginHash, seed: u64) -> Report {
        let (findings, rejected_samples, most) = Default::default();
        Report { plugin, world: None, seed, findings, rejected_samples, most, budget: 1, budget_needed: 1 }
    }

    /// Returns whether the plugin must not be used, which includes a plugin that is not loaded.
    pub fn refused(&self) -> bool {
        self.world.is_none() || self.findings.iter().any(|f| matches!(f.verdict, Verdict::Refused(_)))
    }

    /// Returns the violations that only cause a warning.
    pub fn warnings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| matches!(finding.verdict, Verdict::Warned(_)))
    }

    /// Returns the finding for `law`, if the law applies.
    pub fn finding(&self, law: Law) -> Option<&Finding> {
        self.findings.iter().find(|finding| finding.law == law)
    }

    /// Returns the total number of cases tried.
    pub fn cases(&self) -> u64 {
        self.findings.iter().map(|finding| u64::from(finding.cases)).sum()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(world) = self.world else { return write!(f, "plugin {} is not loaded", self.plugin) };
        for Finding { law, cases, verdict } in &self.findings {
            let (number, meaning) = (law.number(), law.meaning(world));
            match verdict {
                Verdict::Holds => writeln!(f, "  ok      {number}  {meaning}  ({cases} cases)")?,
                Verdict::NotTried => {
                    writeln!(f, "  -       {number}  {meaning}  (no valid input available)")?
                }
                Verdict::Warned(example) => writeln!(f, "  warn    {number}  {meaning}\n{example}")?,
                Verdict::Refused(example) => writeln!(f, "  BROKEN  {number}  {meaning}\n{example}")?,
            }
        }
        for (index, message) in &self.rejected_samples {
            writeln!(f, "  warn    sample {} is rejected: {message}", index + 1)?;
        }
        let Stats { fuel, memory_bytes, micros } = self.most;
        writeln!(f, "  peak per call: {fuel} fuel, {} KiB, {micros} µs", memory_bytes >> 10)?;
        let (has, needs) = (self.budget, self.budget_needed);
        match has < needs {
            true => {
                writeln!(
                    f,
                    "  warn    the budget is {has}, but the tested cases need {needs}: `const \
                     BUDGET: u32 = {needs};`"
                )?;
            }
            false => writeln!(f, "  budget: {has}; the tested cases need {needs}")?,
        }
        let outcome = if self.refused() { "refused" } else { "no counterexample" };
        write!(f, "  {outcome} in {} cases with seed {}; this is testing, not proof", self.cases(), self.seed)
    }
}
