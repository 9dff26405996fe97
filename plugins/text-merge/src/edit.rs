//! Describes what each sibling did to the base, and which of these edits are independent.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::align::{Difference, differences};
use crate::text::{Line, Text};

/// One sibling's replacement of some lines of the base. It spans every place where a reading may put it, so
/// `replaced` and `new` may have lines in common.
pub(crate) struct Edit<'a> {
    pub(crate) old: Range<usize>,
    replaced: &'a [Line<'a>],
    pub(crate) new: &'a [Line<'a>],
    /// 0 for the earlier sibling, 1 for the later one.
    pub(crate) side: usize,
    /// The lines that have moved from or to here.
    pub(crate) moved: Vec<usize>,
    /// If the edit begins with a block, where its earliest reading begins in the base.
    block: Option<usize>,
}

/// Returns the edits of both siblings, sorted by their place in the base. Those of one side never touch.
pub(crate) fn edits<'a>([base, siblings @ ..]: &'a [Text<'a>; 3]) -> Vec<Edit<'a>> {
    let mut edits = Vec::new();
    for (side, sibling) in siblings.iter().enumerate() {
        for Difference { old, new, moved, block } in differences(&base.lines, &sibling.lines) {
            let (replaced, new) = (&base.lines[old.clone()], &sibling.lines[new]);
            edits.push(Edit { old, replaced, new, side, moved, block });
        }
    }
    edits.sort_by_key(|edit| (edit.old.start, edit.old.end, edit.block.is_some()));
    edits
}

impl<'a> Edit<'a> {
    /// Returns whether this edit cannot be applied independently of `next`, which does not sort before it.
    pub(crate) fn overlaps(&self, next: &Edit<'a>) -> bool {
        if next.old.start < self.old.end {
            return true;
        }
        if next.block.is_none_or(|start| start > self.old.end) {
            return self.touches(next);
        }
        // A block belongs to nothing above its blank line. But both sides may have added it, with other spacing.
        let is_parted =
            self.new.last().is_none_or(Line::is_blank) || next.new.first().is_some_and(Line::is_blank);
        self.touches(next) && !is_parted || !openings(self.new).is_disjoint(&openings(next.new))
    }

    /// Returns whether a new line of one edit is next to the other, to which it may belong.
    pub(crate) fn touches(&self, next: &Edit<'a>) -> bool {
        next.old.start == self.old.end && !(self.only_removes() && next.only_removes())
    }

    pub(crate) fn only_removes(&self) -> bool {
        self.moved.is_empty() && is_among(self.new, self.replaced)
    }

    /// Splits this edit into the smallest removals and changes whose places are certain. Returns `None` if it
    /// moves a line here, or has more new lines than it replaces.
    pub(crate) fn steps(&self) -> Option<Vec<Edit<'a>>> {
        if !self.moved.is_empty() && !self.new.is_empty() {
            return None;
        }
        // The lines that both versions have form the middle of three parts.
        let [old, new] = [(self.replaced, self.new), (self.new, self.replaced)].map(|(lines, others)| {
            let others = set(others);
            let is_shared = |line: &Line<'_>| others.contains(line.compared);
            let start = lines.iter().position(is_shared).unwrap_or(lines.len());
            let end = lines.iter().rposition(is_shared).map_or(start, |last| last + 1);
            [&lines[..start], &lines[start..end], &lines[end..]]
        });
        if !is_among(new[1], old[1]) || new[0].len() > old[0].len() || new[2].len() > old[2].len() {
            return None;
        }
        let (mut steps, mut start) = (Vec::new(), self.old.start);
        for (old, new) in old.into_iter().zip(new) {
            let is_certain = new.is_empty() || new.len() == old.len();
            let size = if is_certain { 1 } else { old.len() };
            let mut new = new.chunks(size);
            for replaced in old.chunks(size) {
                let new = new.next().unwrap_or_default();
                if replaced != new {
                    steps.push(Edit { old: start..start + size, replaced, new, moved: Vec::new(), ..*self });
                }
                start += size;
            }
        }
        Some(steps)
    }
}

/// Returns whether `all` has these lines in their order.
fn is_among(lines: &[Line<'_>], all: &[Line<'_>]) -> bool {
    let mut remaining = all.iter();
    lines.iter().all(|line| remaining.any(|other| other == line))
}

fn set<'a>(lines: &[Line<'a>]) -> BTreeSet<&'a [u8]> {
    lines.iter().map(|line| line.compared).collect()
}

/// Returns the first line of each paragraph.
fn openings<'a>(lines: &[Line<'a>]) -> BTreeSet<&'a [u8]> {
    lines.split(Line::is_blank).filter_map(|lines| Some(lines.first()?.compared)).collect()
}
