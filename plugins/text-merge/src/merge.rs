//! Applies the edits of both siblings, and settles those that overlap.

use std::collections::BTreeSet;
use std::ops::Range;

use merganser_plugin_sdk::Report;

use crate::edit::{Edit, edits};
use crate::outline;
use crate::text::{Line, Text};

/// What happens to edits that overlap.
#[derive(Clone, Copy)]
pub(crate) enum Overlap {
    Unresolved,
    Latest,
    Both,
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
    // Where each group of edits begins in the result and in the base.
    let mut starts = Vec::new();
    // Places in the base. A guess counts as discarded too.
    let mut discarded = BTreeSet::new();
    let mut rest = &edits[..];
    while let Some(first) = rest.first() {
        let group;
        (group, rest) = rest.split_at(overlapping(rest));
        let old = first.old.start..group.iter().fold(0, |end, edit| edit.old.end.max(end));
        merged.extend(&base[copied..old.start]);
        copied = old.end;
        // A block stays although it touches another edit, but its writer might have put it elsewhere.
        if rest.first().is_some_and(|next| group.iter().any(|edit| edit.touches(next))) {
            discarded.insert(old.end);
        }
        if let [only] = group {
            starts.push((merged.len(), old.start));
            merged.extend(only.new);
            continue;
        }
        let [earlier, later] = [0, 1].map(|side| applied(base, &old, of_side(group, side)));
        let agreed = agreed(base, &old, group, [&earlier, &later]);
        let (prefix, suffix) = shared_ends(&[&earlier, &later]);
        // Among repeated lines, edits span lines that both sides still have. The report leaves those out.
        let unchanged = shared_ends(&[&base[old.clone()], &earlier, &later]);
        let old = old.start + unchanged.0..old.end - unchanged.1;
        let place = place(old.start);
        starts.push((merged.len(), old.start));
        match (agreed, overlap) {
            (Some(lines), _) => {
                merged.extend(lines);
                report.coincided.push(place);
            }
            (None, Overlap::Unresolved) => {
                return Err(format!("both sides changed the text at {place} of the base"));
            }
            (None, Overlap::Latest) => {
                merged.extend(later);
                discarded.insert(old.start);
            }
            (None, Overlap::Both) => {
                merged.extend(&earlier[..earlier.len() - suffix]);
                merged.extend(&later[prefix..]);
                let is_partial = |edit: &Edit<'_>| old.start < edit.old.start || edit.old.end < old.end;
                let is_removal = earlier.len().min(later.len()) == unchanged.0 + unchanged.1;
                if !old.is_empty() && (is_removal || group.iter().any(is_partial)) {
                    // One side's version brings back lines that the other side removed or replaced.
                    discarded.insert(old.start);
                } else if !old.is_empty() || (prefix, suffix) != unchanged {
                    // Both removed the same lines, or added some that the result has once.
                    report.coincided.push(place);
                }
            }
        }
    }
    merged.extend(&base[copied..]);
    discarded.extend(displaced(&merged, &starts));
    report.discarded.extend(discarded.into_iter().map(place));
    Ok(merged)
}

fn place(at: usize) -> String {
    format!("line {}", at + 1)
}

/// Returns where the edits begin in the base whose lines stand under other lines than their writer saw.
fn displaced(merged: &[Line<'_>], starts: &[(usize, usize)]) -> BTreeSet<usize> {
    let sections = outline::sections(merged);
    let is_displaced = |&at: &usize| merged[at].section.is_some_and(|own| Some(own) != sections[at]);
    let edit = |at: usize| starts[starts.partition_point(|start| start.0 <= at) - 1].1;
    (0..merged.len()).filter(is_displaced).map(edit).collect()
}

/// Returns how many of the first edits are connected by overlaps.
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

/// Returns the lines that take the place of `old`, if these edits overlap only where both sides did the same.
fn agreed<'a>(
    base: &[Line<'a>],
    old: &Range<usize>,
    edits: &[Edit<'a>],
    [earlier, later]: [&[Line<'a>]; 2],
) -> Option<Vec<Line<'a>>> {
    // A line that one side moved away and the other removed is missing from both versions.
    let moved = |side| BTreeSet::from_iter(of_side(edits, side).flat_map(|edit| &edit.moved));
    if moved(0) != moved(1) {
        return None;
    }
    if earlier == later {
        return Some(later.to_vec());
    }
    let mut steps = Vec::new();
    for edit in edits {
        steps.extend(edit.steps()?);
    }
    steps.sort_by_key(|step| step.old.start);
    let alike = Vec::from_iter(steps.chunk_by(|one, other| one.old == other.old && one.new == other.new));
    // Like whole edits, the steps that only one side took need a line between them, unless all are removals.
    let may_touch = edits.iter().all(Edit::only_removes);
    let (mut end, mut author) = (old.start, None);
    for steps in &alike {
        let (step, is_shared) = (&steps[0], steps.len() > 1);
        if step.old.start < end {
            return None;
        }
        if may_touch || step.old.start > end || is_shared && !step.new.is_empty() {
            author = None;
        }
        if !is_shared && author.replace(step.side).is_some_and(|side| side != step.side) {
            return None;
        }
        end = step.old.end;
    }
    (alike.len() < steps.len()).then(|| applied(base, old, alike.iter().map(|steps| &steps[0])))
}

fn of_side<'a, 'e>(edits: &'e [Edit<'a>], side: usize) -> impl Iterator<Item = &'e Edit<'a>> {
    edits.iter().filter(move |edit| edit.side == side)
}

/// Returns what these edits make of the lines `old` of the base.
fn applied<'a: 'e, 'e>(
    base: &[Line<'a>],
    old: &Range<usize>,
    edits: impl IntoIterator<Item = &'e Edit<'a>>,
) -> Vec<Line<'a>> {
    let (mut lines, mut copied) = (Vec::new(), old.start);
    for edit in edits {
        lines.extend(base[copied..edit.old.start].iter().chain(edit.new));
        copied = edit.old.end;
    }
    lines.extend(&base[copied..old.end]);
    lines
}

/// Returns with how many equal lines all versions begin, and with how many more they end.
fn shared_ends(versions: &[&[Line<'_>]]) -> (usize, usize) {
    let shortest = versions.iter().map(|lines| lines.len()).min().unwrap_or(0);
    let begin_alike = |&at: &usize| versions.windows(2).all(|two| two[0][at] == two[1][at]);
    let end_alike =
        |&at: &usize| versions.windows(2).all(|two| two[0].iter().nth_back(at) == two[1].iter().nth_back(at));
    let prefix = (0..shortest).take_while(begin_alike).count();
    (prefix, (0..shortest - prefix).take_while(end_alike).count())
}
