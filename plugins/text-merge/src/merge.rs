//! Compares each sibling with the base, and applies the edits of both.

use std::collections::BTreeSet;
use std::ops::Range;

use gix_imara_diff::{Algorithm, Diff, InternedInput};
use merganser_plugin_sdk::Report;

use crate::text::{Line, Text};

/// What happens to edits that overlap.
#[derive(Clone, Copy)]
pub(crate) enum Overlap {
    Unresolved,
    Latest,
    Both,
}

/// One sibling's replacement of some lines of the base.
struct Edit<'a> {
    old: Range<usize>,
    new: &'a [Line<'a>],
    /// 0 for the earlier sibling, 1 for the later one.
    side: usize,
}

impl Edit<'_> {
    /// Returns whether this edit cannot be applied independently of `next`, which does not sort before it.
    fn overlaps(&self, next: &Edit<'_>) -> bool {
        // Of adjacent edits, two insertions have no order, and a line that both add would appear twice.
        let add_the_same = || {
            let added: BTreeSet<_> = self.new.iter().map(|line| line.content).collect();
            next.new.iter().any(|line| added.contains(line.content))
        };
        next.old.start < self.old.end
            || next.old.start == self.old.end && (self.old == next.old || add_the_same())
    }
}

/// Merges the lines of the base, the earlier sibling and the later one.
pub(crate) fn lines<'a>(
    texts: &'a [Text<'a>; 3],
    overlap: Overlap,
    report: &mut Report,
) -> Result<Vec<Line<'a>>, String> {
    let base = &texts[0].lines;
    let edits = edits(texts);
    let (mut merged, mut copied) = (Vec::with_capacity(base.len()), 0);
    let mut rest = &edits[..];
    while let Some(first) = rest.first() {
        let group;
        (group, rest) = rest.split_at(overlapping(rest));
        let old = first.old.start..group.iter().fold(0, |end, edit| edit.old.end.max(end));
        merged.extend(&base[copied..old.start]);
        copied = old.end;
        if let [only] = group {
            merged.extend(only.new);
            continue;
        }
        let [earlier, later] = [0, 1].map(|side| applied(base, old.clone(), group, side));
        let same = |(one, other): &(&Line<'_>, &Line<'_>)| one.content == other.content;
        let prefix = earlier.iter().zip(&later).take_while(same).count();
        let is_same_edit = prefix == earlier.len().max(later.len());
        let place = format!("line {}", old.start + 1);
        match overlap {
            _ if is_same_edit => {
                merged.extend(later);
                report.coincided.push(place);
            }
            Overlap::Unresolved => {
                return Err(format!("both sides changed the text at {place} of the base"));
            }
            Overlap::Latest => {
                merged.extend(later);
                report.discarded.push(place);
            }
            Overlap::Both => {
                let ends = earlier[prefix..].iter().rev().zip(later[prefix..].iter().rev());
                let suffix = ends.take_while(same).count();
                merged.extend(&earlier[..earlier.len() - suffix]);
                merged.extend(&later[prefix..]);
                if group.iter().any(|edit| edit.old != old) || earlier.is_empty() || later.is_empty() {
                    // One side's version brings back lines that the other side removed or replaced.
                    report.discarded.push(place);
                } else if !old.is_empty() || prefix + suffix > 0 {
                    // Both removed the same lines, or added some that the result has once.
                    report.coincided.push(place);
                }
            }
        }
    }
    merged.extend(&base[copied..]);
    Ok(merged)
}

/// Returns the edits of both siblings, sorted by their place in the base.
fn edits<'a>([base, siblings @ ..]: &'a [Text<'a>; 3]) -> Vec<Edit<'a>> {
    let contents = |text: &'a Text<'a>| text.lines.iter().map(|line| line.content);
    let mut input = InternedInput::default();
    input.reserve(base.lines.len() as u32, siblings[0].lines.len() as u32);
    input.update_before(contents(base));
    let mut edits = Vec::new();
    for (side, sibling) in siblings.iter().enumerate() {
        input.update_after(contents(sibling));
        // Myers' algorithm with Git's heuristics, which give up a minimal diff before the cost becomes quadratic.
        let mut diff = Diff::compute(Algorithm::Myers, &input);
        // Among repeated lines, this puts the same edit at the same place on both sides.
        diff.postprocess_no_heuristic(&input);
        edits.extend(diff.hunks().map(|hunk| Edit {
            old: hunk.before.start as usize..hunk.before.end as usize,
            new: &sibling.lines[hunk.after.start as usize..hunk.after.end as usize],
            side,
        }));
    }
    edits.sort_by_key(|edit| (edit.old.start, edit.old.end));
    edits
}

/// Returns how many of the first edits are connected by overlaps. Edits of one side never touch each other.
fn overlapping(edits: &[Edit<'_>]) -> usize {
    let mut last: [Option<&Edit<'_>>; 2] = [None, None];
    for (index, edit) in edits.iter().enumerate() {
        if index > 0 && !last[1 - edit.side].is_some_and(|other| other.overlaps(edit)) {
            return index;
        }
        last[edit.side] = Some(edit);
    }
    edits.len()
}

/// Returns what one side has in place of the lines `old` of the base.
fn applied<'a>(base: &[Line<'a>], old: Range<usize>, edits: &[Edit<'a>], side: usize) -> Vec<Line<'a>> {
    let (mut lines, mut copied) = (Vec::new(), old.start);
    for edit in edits.iter().filter(|edit| edit.side == side) {
        lines.extend(base[copied..edit.old.start].iter().chain(edit.new));
        copied = edit.old.end;
    }
    lines.extend(&base[copied..old.end]);
    lines
}
