//! Records the containers that a merge took from one side alone. Only there can a new object be without its
//! version of the other side, so the rest of the document need not be searched.

use std::collections::BTreeMap;

use merganser_json::{Value, identifier};

use crate::rows::same_text;

/// For each side, its containers with their versions in the base. None is inside another.
#[derive(Default)]
pub(crate) struct Changes<'a>([Vec<(Option<Value<'a>>, Value<'a>)>; 2]);

impl<'a> Changes<'a> {
    #[inline]
    pub(crate) fn record(&mut self, side: usize, old: Option<Value<'a>>, new: Option<Value<'a>>) {
        if let Some(value) = new
            && value.is_container()
            && !same_text(old, new)
        {
            self.0[side].push((old, value));
        }
    }

    /// Returns whether both sides added an object with the same value in one of these fields.
    pub(crate) fn add_same_id(&self, fields: &[Option<&str>]) -> bool {
        if self.0.iter().any(Vec::is_empty) {
            return false;
        }
        let mut gains = BTreeMap::<Vec<u8>, [i32; 2]>::new();
        for (side, changes) in self.0.iter().enumerate() {
            for &(old, new) in changes {
                for (ids, gain) in changed_ids(old, new, fields).into_iter().zip([-1, 1]) {
                    for id in ids {
                        gains.entry(id.meaning()).or_default()[side] += gain;
                    }
                }
            }
            if !gains.values().any(|gains| gains[..=side].iter().all(|&gain| gain > 0)) {
                return false;
            }
        }
        true
    }

    /// Returns a test for whether a value is one of the containers, or inside one.
    pub(super) fn coverage(&self) -> impl Fn(Value<'_>) -> bool {
        let values = self.0.iter().flatten();
        let mut ranges: Vec<_> = values.map(|(_, new)| (new.serial(), new.inner_serials().end)).collect();
        ranges.sort_unstable();
        move |value| {
            let at = ranges.partition_point(|&(_, end)| end <= value.serial());
            ranges.get(at).is_some_and(|&(start, _)| start <= value.serial())
        }
    }
}

/// Returns the ids in two versions of a container, without most of those that both have.
fn changed_ids<'a>(old: Option<Value<'a>>, new: Value<'a>, fields: &[Option<&str>]) -> [Vec<Value<'a>>; 2] {
    let mut ids = [Vec::new(), Vec::new()];
    let mut level = [Vec::from_iter(old), vec![new]];
    while level.iter().any(|values| !values.is_empty()) {
        for (values, ids) in level.iter_mut().zip(&mut ids) {
            for value in std::mem::take(values) {
                ids.extend(fields.iter().filter_map(|&field| identifier::scalar(value, field)));
                values.extend(value.children().filter(|child| child.is_container()));
            }
        }
        trim_equal_ends(&mut level);
    }
    trim_equal_ends(&mut ids);
    ids
}

fn trim_equal_ends([old, new]: &mut [Vec<Value<'_>>; 2]) {
    while !old.is_empty() && same_text(old.last().copied(), new.last().copied()) {
        old.pop();
        new.pop();
    }
    let equal = old.iter().zip(&*new).take_while(|&(&a, &b)| same_text(Some(a), Some(b))).count();
    old.drain(..equal);
    new.drain(..equal);
}
