//! Cases with a structure that near copies rarely have: evenly spaced numbers, or deep nesting.

use bytes::Bytes;

use super::Pool;
use crate::laws::case::Case;
use crate::laws::mutate::{nested, numbers};

/// The number of values in a series.
const SERIES_LENGTH: usize = 12;
/// The numbers of levels that are added to JSON objects. More would refuse the many merges that visit a shared
/// member once for each side, which costs little at the depths of real documents.
const DEPTHS: [usize; 2] = [4, 8];

impl Pool<'_> {
    /// Draws sorted values in which one number, and the timestamp, rise in equal steps. A comparison with a
    /// tolerance is not transitive on them, because neighbors are close and the ends are not.
    pub(super) fn series(&mut self) -> Option<Case> {
        let first = self.any()?;
        let (all, step) = (numbers(&first), 1 << (2 * self.rng.below(9)));
        let at = self.rng.below(all.len());
        let digits =
            all.get(at).map(|digits| String::from_utf8_lossy(&first[digits.clone()])).unwrap_or_default();
        let (start, width) = (digits.parse::<u64>().unwrap_or(0), digits.len());
        let around_number = |value: Bytes| match numbers(&value).get(at) {
            Some(digits) => (value.slice(..digits.start), Some(value.slice(digits.end..))),
            None => (value, None),
        };
        let mut parts: Vec<_> = (0..SERIES_LENGTH).filter_map(|_| self.any()).map(around_number).collect();
        parts.sort_unstable();
        if self.rng.one_in(2) {
            parts.reverse();
        }
        let mut values = Vec::new();
        for (index, (head, tail)) in (0..).zip(parts) {
            let number = format!("{:0width$}", start.saturating_add(index * step));
            let value =
                tail.map_or_else(|| head.clone(), |tail| [&head, number.as_bytes(), &tail].concat().into());
            if !values.contains(&value) && self.validate(&value).is_ok() {
                values.push(value);
            }
        }
        let mut case = self.case_of(values.clone());
        for item in &mut case.items {
            let index = values.iter().position(|value| item.content.as_ref() == Some(value))?;
            item.millis = 1_700_000_000_000 + index as u64 * step;
        }
        (values.len() >= 3).then_some(case)
    }

    /// Moves the values of a case some levels down, if they are JSON objects and stay valid.
    pub(super) fn nest(&mut self, case: &mut Case) {
        let (mut deep, depth) = (case.clone(), self.rng.pick(&DEPTHS).unwrap_or(0));
        let is_valid = deep.contents().into_iter().all(|value| {
            value.starts_with(b"{") && {
                *value = nested(value, depth);
                self.validate(value).is_ok()
            }
        });
        if is_valid {
            *case = deep;
        }
    }
}
