//! Finds which element of an array has become which: by equal text, then by label, and then by position.

use super::decoding::Decoding;
use super::objects::{label, may_become};
use merganser_json::Value;
use xxhash_rust::xxh3::xxh3_64;

struct Alignment<'a> {
    before: Vec<Value<'a>>,
    after: Vec<Value<'a>>,
    /// For each element before the edit, its index afterwards, and the reverse.
    successors: Vec<Option<usize>>,
    origins: Vec<Option<usize>>,
}

/// Returns pairs of an element before and after the edit. Returns `None` if elements that look alike differ in their
/// loss, and the edit leaves open which is which.
pub(super) fn pairs<'a>(
    decoding: &Decoding<'a>,
    before: Value<'a>,
    after: Value<'a>,
) -> Option<Vec<(Value<'a>, Value<'a>)>> {
    let (before, after) = (Vec::from_iter(before.children()), Vec::from_iter(after.children()));
    let mut it =
        Alignment { successors: vec![None; before.len()], origins: vec![None; after.len()], before, after };
    // Such elements are told apart by their order, and only by their indexes if their number has changed.
    let (mut needs_order, mut needs_indexes) = (false, false);
    it.for_each_group(
        |element| Some(element.text()),
        |it, old, new| {
            it.link_equal(old, new);
            let first = decoding.loss(it.before[old[0]]);
            if (new.len() > old.len() && first != 0)
                || old.iter().any(|&at| decoding.loss(it.before[at]) != first)
            {
                needs_order = true;
                needs_indexes |= old.len() != new.len();
            }
        },
    );
    it.for_each_group(label, |it, old, new| {
        if let (&[old], &[new]) = (old, new)
            && may_become(it.before[old], it.after[new])
        {
            it.link(old, new);
        }
    });
    it.link_by_position();
    let is_uncertain = (needs_order && !it.successors.iter().flatten().is_sorted())
        || (needs_indexes && it.successors.iter().enumerate().any(|(old, new)| *new != Some(old)));
    let pairs = it.origins.iter().zip(&it.after).filter_map(|(old, new)| Some((it.before[(*old)?], *new)));
    (!is_uncertain).then(|| pairs.collect())
}

impl<'a> Alignment<'a> {
    fn link(&mut self, old: usize, new: usize) {
        (self.successors[old], self.origins[new]) = (Some(new), Some(old));
    }

    /// Passes the ascending indexes of the unlinked elements with each key that both arrays have.
    fn for_each_group(
        &mut self,
        key: impl Fn(Value<'a>) -> Option<&'a [u8]>,
        mut visit: impl FnMut(&mut Self, &[usize], &[usize]),
    ) {
        let mut keyed = Vec::new();
        for (is_new, elements, links) in
            [(false, &self.before, &self.successors), (true, &self.after, &self.origins)]
        {
            let unlinked = (0..elements.len()).filter(|&at| links[at].is_none());
            keyed.extend(unlinked.filter_map(|at| Some((xxh3_64(key(elements[at])?), is_new, at))));
        }
        keyed.sort_unstable();
        let mut indexes = Vec::new();
        for group in keyed.chunk_by(|one, other| one.0 == other.0) {
            indexes.clear();
            indexes.extend(group.iter().map(|&(_, _, at)| at));
            let (old, new) = indexes.split_at(group.partition_point(|&(_, is_new, _)| !is_new));
            if !old.is_empty() && !new.is_empty() {
                visit(self, old, new);
            }
        }
    }

    /// Links equal elements in their order. If their number has changed, those that are in place go first.
    fn link_equal(&mut self, old: &[usize], new: &[usize]) {
        if old.len() != new.len() {
            old.iter().filter(|at| new.binary_search(at).is_ok()).for_each(|&at| self.link(at, at));
        }
        let mut old = old.iter();
        for &new in new {
            if self.origins[new].is_none()
                && let Some(&old) = old.find(|&&at| self.successors[at].is_none())
            {
                self.link(old, new);
            }
        }
    }

    /// Links each run of unlinked elements that has kept its length and both its neighbors.
    fn link_by_position(&mut self) {
        let (mut old_start, mut new_start) = (0, 0);
        for new_end in 0..=self.after.len() {
            let Some(old_end) = self.origins.get(new_end).copied().unwrap_or(Some(self.before.len())) else {
                continue;
            };
            let run = || (old_start..old_end).zip(new_start..new_end);
            let fits = |(old, new): (usize, usize)| {
                self.successors[old].is_none() && may_become(self.before[old], self.after[new])
            };
            if old_end + new_start == new_end + old_start && run().all(fits) {
                run().for_each(|(old, new)| self.link(old, new));
            }
            (old_start, new_start) = (old_end + 1, new_end + 1);
        }
    }
}
