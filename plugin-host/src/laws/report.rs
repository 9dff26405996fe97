//! The results of the law checker, as data and as text.

use std::fmt;

use crate::call::{Base, Sibling, Stats};
use crate::laws::advice::{self, Advice};
use crate::laws::case::{Case, Step};
use crate::laws::checker::Violation;
use crate::laws::difference::{SHOWN_MAX, difference, shown};
use crate::laws::law::{Law, has_siblings};
use crate::laws::settings::Settings;
use crate::plugin::{PluginHash, World};

/// With fewer distinct values than this, the report warns that little was tested.
const VALUES_ENOUGH: usize = 4;
/// The most items or steps of a counterexample that are shown as text.
const LINES_MAX: usize = 10;

/// The smallest input found for which a law does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counterexample {
    /// The law that was being evaluated. A trap, for example, violates L8 under any law.
    pub found_under: Law,
    /// The input.
    pub case: Case,
    /// The display label of each of the case's items.
    pub labels: Vec<String>,
    /// What was compared, or what went wrong.
    pub reason: &'static str,
    /// The result of one side of the comparison.
    pub left: String,
    /// The result of the other side.
    pub right: String,
    /// What `left` and `right` are, for display.
    pub captions: [&'static str; 2],
    /// Where the two results differ, if both are values.
    pub difference: Vec<String>,
    /// The consequence of the violation, and its remedy.
    pub advice: Advice,
}

impl Counterexample {
    pub(super) fn new(world: World, found_under: Law, case: Case, violation: Violation) -> Counterexample {
        let noun = if has_siblings(world) { "sibling" } else { "state" };
        let labels = (1..=case.items.len()).map(|number| format!("{noun} {number}")).collect();
        let Violation { law, reason, left, right, captions, difference, advice, .. } = violation;
        let advice = advice.unwrap_or_else(|| advice::of(law.unwrap_or(found_under), world));
        Counterexample { found_under, case, labels, reason, left, right, captions, difference, advice }
    }
}

fn item_line(label: &str, item: &Sibling) -> String {
    let content = item.content.as_deref().map_or("(deleted)".into(), shown);
    if !label.starts_with("sibling") {
        return format!("{label}: {content}");
    }
    let typed = typed(item.content_type.as_deref());
    format!("{label}: {content}{typed}   dots {:?}, at {}.{}", item.dots, item.millis, item.logical)
}

fn base_line(base: &Base) -> String {
    match base {
        Base::Value { value, content_type } => {
            format!("base:      {}{}", shown(value), typed(content_type.as_deref()))
        }
        Base::None => "base:      none".into(),
        Base::Lost => "base:      lost".into(),
    }
}

fn typed(content_type: Option<&str>) -> String {
    content_type.map(|named| format!(" as {}", named.escape_debug())).unwrap_or_default()
}

/// Names the actors 1, 2, 3 in the order of their first step.
fn step_lines(steps: &[Step]) -> Vec<String> {
    let mut actors = Vec::new();
    let mut name = |actor: u64| {
        if !actors.contains(&actor) {
            actors.push(actor);
        }
        format!("replica {}", 1 + actors.iter().take_while(|known| **known != actor).count())
    };
    let lines = steps.iter().map(|step| match step {
        Step::Apply { actor, operation, with_context } => {
            let context = if *with_context { ", with a context" } else { "" };
            format!("{} applies {}{context}", name(*actor), shown(operation))
        }
        Step::Sync { from, to } => format!("{} sends its state to {}", name(*from), name(*to)),
    });
    lines.collect()
}

impl Counterexample {
    /// Lists how the first two items differ from the base, or from each other, if they are too long to be shown whole.
    fn edit_lines(&self) -> Vec<String> {
        let items = self.labels.iter().zip(&self.case.items);
        let mut values =
            items.filter_map(|(label, item)| Some((label.as_str(), item.content.as_ref()?))).take(2);
        let first = match &self.case.base {
            Some(Base::Value { value, .. }) => Some(("the base", value)),
            _ => values.next(),
        };
        let Some((origin, old)) = first else { return Vec::new() };
        let mut lines = Vec::new();
        for (label, new) in values.filter(|(_, new)| *new != old && new.len().max(old.len()) > SHOWN_MAX) {
            lines.push(format!("from {origin} to {label}:"));
            lines.extend(difference(old, new).iter().map(|line| format!("  {line}")));
        }
        lines
    }
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Case { key, items, base, steps, generator_seed } = &self.case;
        let items = self.labels.iter().zip(items).map(|(label, item)| item_line(label, item));
        let seed = generator_seed.iter().map(|seed| format!("seed: {}", shown(seed)));
        let inputs: Vec<String> =
            base.iter().map(base_line).chain(items).chain(step_lines(steps)).chain(seed).collect();
        writeln!(f, "      key: {}", shown(key))?;
        inputs.iter().take(LINES_MAX).try_for_each(|line| writeln!(f, "      {line}"))?;
        if inputs.len() > LINES_MAX {
            writeln!(f, "      … and {} more", inputs.len() - LINES_MAX)?;
        }
        self.edit_lines().iter().try_for_each(|line| writeln!(f, "      {line}"))?;
        writeln!(f, "      {}:", self.reason)?;
        for (caption, text) in self.captions.iter().zip([&self.left, &self.right]) {
            writeln!(f, "        {:11} {text}", format!("{caption}:"))?;
        }
        self.difference.iter().try_for_each(|line| writeln!(f, "        {line}"))?;
        write!(f, "      consequence: {}\n      remedy: {}", self.advice.consequence, self.advice.remedy)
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
    Warned(Box<Counterexample>),
    /// The law is violated, and the plugin must not be used.
    Refused(Box<Counterexample>),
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

/// The number of conflicts without tombstones that ended in each way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Results {
    /// The result was a value or state.
    pub merged: u32,
    /// The resolver deleted the key.
    pub deleted: u32,
    /// The resolver left the siblings.
    pub unresolved: u32,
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
    /// How many values from the plugin's generator `validate` rejects.
    pub rejected_generated: u32,
    /// The number of distinct valid values that cases were drawn from.
    pub values: usize,
    /// How the cases of L9 ended.
    pub results: Results,
    /// The number of finished rounds, each of which tries one case for every law.
    pub rounds: u32,
    /// Whether a call with an ordinary input ran out of time, which ends the check. A busy machine can cause
    /// that, so it does not refuse the plugin.
    pub timed_out: bool,
    /// Whether the deadline ended the check before all cases were tried.
    pub deadline_passed: bool,
    /// The peak resource use of any one call.
    pub most: Stats,
    /// The budget that the calls had: the plugin's own, unless the corpus overrides it.
    pub budget: u32,
    /// The budget that leaves headroom above the most demanding call (L8).
    pub budget_needed: u32,
    /// The settings in the module. A caller may change which warnings they deny.
    pub settings: Settings,
    /// Why the module's settings could not be read, and were ignored.
    pub settings_error: Option<String>,
}

impl Report {
    /// Returns the report on a plugin that was not checked at all.
    pub(super) fn empty(plugin: PluginHash, seed: u64) -> Report {
        Report {
            plugin,
            world: None,
            seed,
            findings: Vec::new(),
            rejected_samples: Vec::new(),
            rejected_generated: 0,
            values: 0,
            results: Results::default(),
            rounds: 0,
            timed_out: false,
            deadline_passed: false,
            most: Stats::default(),
            budget: 1,
            budget_needed: 1,
            settings: Settings::default(),
            settings_error: None,
        }
    }

    /// Returns whether every law was tried. If not, the absence of counterexamples means nothing. L11 does not count,
    /// because it can read only some formats.
    pub fn is_complete(&self) -> bool {
        self.world.is_some()
            && !self.timed_out
            && self
                .findings
                .iter()
                .all(|finding| finding.verdict != Verdict::NotTried || finding.law == Law::Lossless)
    }

    /// Returns the warnings that are not about a law: they say why the check is weaker than it looks, or that
    /// the plugin's budget is too small.
    pub fn notes(&self) -> Vec<String> {
        let rejected = self.rejected_samples.iter();
        let mut notes: Vec<String> =
            rejected.map(|(index, message)| format!("sample {} is rejected: {message}", index + 1)).collect();
        if self.rejected_generated > 0 {
            notes.push(format!("`validate` rejects {} of the generated values", self.rejected_generated));
        }
        if self.values < VALUES_ENOUGH {
            let values = self.values;
            notes.push(format!(
                "too few distinct valid values ({values}): implement `generate`, or pass --sample"
            ));
        }
        if let Some(error) = &self.settings_error {
            notes.push(format!("the settings in the module are ignored: {error}"));
        }
        if self.deadline_passed {
            notes.push("the deadline passed before all cases were tried".into());
        }
        let (has, needs) = (self.budget, self.budget_needed);
        if has < needs {
            notes.push(format!(
                "the budget is {has}, but the tested cases need {needs}: `const BUDGET: u32 = {needs};`"
            ));
        }
        notes
    }

    /// Returns whether the plugin must not be used, which includes a plugin that is not loaded.
    pub fn refused(&self) -> bool {
        self.world.is_none() || self.findings.iter().any(|f| matches!(f.verdict, Verdict::Refused(_)))
    }

    /// Returns the violations that only cause a warning.
    pub fn warnings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| matches!(finding.verdict, Verdict::Warned(_)))
    }

    /// Returns the laws whose warnings fail the check: lost data, and all others if the settings deny them. The author
    /// can allow each law. A timeout never counts, because a busy machine can cause it.
    pub fn denied(&self) -> Vec<Law> {
        let is_denied = |finding: &&Finding| {
            matches!(&finding.verdict, Verdict::Warned(example) if example.advice != advice::timeout())
                && (self.settings.deny_warnings || finding.law == Law::Lossless)
                && !self.settings.allow.contains(&finding.law)
        };
        self.findings.iter().filter(is_denied).map(|finding| finding.law).collect()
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
        let denied = self.denied();
        for Finding { law, cases, verdict } in &self.findings {
            let (number, meaning) = (format!("{:3}", law.number()), law.meaning(world));
            match verdict {
                Verdict::Holds => writeln!(f, "  ok      {number} {meaning}  ({cases} cases)")?,
                Verdict::NotTried => writeln!(f, "  -       {number} {meaning}  (not tried)")?,
                Verdict::Warned(example) if denied.contains(law) => {
                    writeln!(f, "  DENIED  {number} {meaning}\n{example}")?
                }
                Verdict::Warned(example) if self.settings.allow.contains(law) => {
                    writeln!(f, "  allowed {number} {meaning}\n{example}")?
                }
                Verdict::Warned(example) => writeln!(f, "  warn    {number} {meaning}\n{example}")?,
                Verdict::Refused(example) => writeln!(f, "  BROKEN  {number} {meaning}\n{example}")?,
            }
        }
        self.notes().iter().try_for_each(|note| writeln!(f, "  warn    {note}"))?;
        if !self.settings.edits.is_empty() {
            writeln!(f, "  declared edits: {}", self.settings.edits)?;
        }
        let Results { merged, deleted, unresolved } = self.results;
        write!(f, "  inputs: {} distinct values", self.values)?;
        if has_siblings(world) {
            write!(f, "; conflicts: {merged} merged, {deleted} deleted, {unresolved} unresolved")?;
        }
        let Stats { fuel, memory_bytes, micros } = self.most;
        writeln!(f, "\n  peak per call: {fuel} fuel, {} KiB, {micros} µs", memory_bytes >> 10)?;
        writeln!(f, "  budget: {}; the tested cases need {}", self.budget, self.budget_needed)?;
        let (cases, seed) = (self.cases(), self.seed);
        match (self.refused(), self.is_complete(), self.warnings().count()) {
            (true, ..) => write!(f, "  refused after {cases} cases with seed {seed}"),
            _ if !self.rejected_samples.is_empty() => {
                write!(f, "  failed: the plugin rejects {} of the samples", self.rejected_samples.len())
            }
            _ if !denied.is_empty() => {
                let laws: Vec<_> = denied.iter().map(|law| law.number()).collect();
                write!(
                    f,
                    "  failed after {cases} cases with seed {seed}: warnings are denied for {}",
                    laws.join(", ")
                )
            }
            (_, false, _) => {
                write!(f, "  could not be checked: some laws were not tried, for lack of valid input or time")
            }
            (.., 0) => {
                write!(f, "  no counterexample in {cases} cases with seed {seed}; this is testing, not proof")
            }
            _ => write!(
                f,
                "  passed with warnings in {cases} cases with seed {seed}; this is testing, not proof"
            ),
        }
    }
}
