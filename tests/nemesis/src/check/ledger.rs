//! Compares a key's final value with the ledger: nothing is lost, returns, reverts, counts twice or stays
//! unresolved.
//!
//! A part must be as one of its *last* edits left it: those that no acknowledged edit of the part has followed.
//! There are several only if edits overlapped in time, or if an outcome stayed uncertain.

use super::{Findings, causal::seconds};
use crate::{
    history::Outcome,
    ledger::{Change, Edit, FinalValue, Part},
};
use std::collections::BTreeMap;

/// The ways in which a final value can be wrong. They take the place of a property's label in the report.
pub(super) const LOST: &str = "lost";
pub(super) const RETURNED: &str = "returned";
pub(super) const REVERTED: &str = "reverted";
pub(super) const TWICE: &str = "twice";
pub(super) const UNRESOLVED: &str = "unresolved";
pub(super) const PHANTOM: &str = "phantom";

/// What is known about one part.
#[derive(Default)]
struct PartHistory<'a> {
    /// The edits that were not refused, each with the value that it left. A removal leaves `None`.
    edits: Vec<(&'a Edit, Option<u64>)>,
    /// Each occurrence in the final value.
    found: Vec<u64>,
}

impl Findings {
    /// Checks one key of the ledger.
    pub(crate) fn check_ledger(&mut self, at: &str, edits: &[Edit], end: &FinalValue) {
        self.counts.keys += 1;
        for edit in edits {
            self.counts.add_write(edit.outcome);
        }
        match end {
            FinalValue::Unresolved(reason) => self.violate(UNRESOLVED, at, reason.clone()),
            FinalValue::Count(count) => self.check_count(at, edits, *count),
            FinalValue::Parts(found) => {
                for (part, history) in by_part(edits, found) {
                    if let Some((property, what)) = history.violation() {
                        self.violate(property, at, format!("{part:?} {what}"));
                    }
                }
            }
        }
    }

    fn check_count(&mut self, at: &str, increments: &[Edit], count: u64) {
        let least = increments.iter().filter(|edit| edit.outcome.acked()).count() as u64;
        let most = increments.iter().filter(|edit| edit.outcome != Outcome::Refused).count() as u64;
        let what = format!("{count} after {least} acknowledged and {} uncertain increments", most - least);
        if count < least {
            self.violate(LOST, at, what);
        } else if count > most {
            self.violate(TWICE, at, what);
        }
    }
}

fn by_part<'a>(edits: &'a [Edit], found: &[(Part, u64)]) -> BTreeMap<Part, PartHistory<'a>> {
    let mut parts: BTreeMap<Part, PartHistory> = BTreeMap::new();
    for edit in edits.iter().filter(|edit| edit.outcome != Outcome::Refused) {
        for change in &edit.changes {
            match *change {
                Change::Set(part, value) => parts.entry(part).or_default().edits.push((edit, Some(value))),
                Change::Remove(part) => parts.entry(part).or_default().edits.push((edit, None)),
                Change::Increment => {}
            }
        }
    }
    for (part, value) in found {
        parts.entry(*part).or_default().found.push(*value);
    }
    parts
}

impl PartHistory<'_> {
    fn violation(&self) -> Option<(&'static str, String)> {
        if self.found.len() > 1 {
            return Some((TWICE, format!("occurs {} times", self.found.len())));
        }
        let found = self.found.first().copied();
        if let Some(value) = found
            && !self.edits.iter().any(|(_, left)| *left == found)
        {
            return Some((PHANTOM, format!("is {value}, which was refused or never written")));
        }
        let acked = self.edits.iter().filter(|(edit, _)| edit.outcome.acked());
        let (last, expected) = acked.max_by_key(|(edit, _)| edit.begin)?;
        if self.edits.iter().any(|(edit, left)| *left == found && edit.end >= last.begin) {
            return None;
        }
        let when = seconds(last.end);
        Some(match (found, expected) {
            (None, _) => (LOST, format!("is missing, but was written at {when}")),
            (Some(_), None) => (RETURNED, format!("is present, but was removed at {when}")),
            (Some(old), Some(new)) => (REVERTED, format!("is {old}, but was set to {new} at {when}")),
        })
    }
}
