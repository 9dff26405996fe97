//! Finds the objects that a side has in another array than the base, or than the other side if they are new.
//!
//! Paths cannot show that, because they change when a column is moved or another is inserted. So the base and the
//! side are compared from the root down, and an object has moved if that does not pair its two versions.

use merganser_json::{Kind, Value};

use super::index::Index;
use super::resemblance::{self, Resemblance};
use super::{Changes, Transfer};
use crate::items::{self, Identity};
use crate::rows::{EARLIER, LATER, Versions, same_text};
use crate::sequence::{self, Layout, TooMuchWork, Work};

pub(super) fn transfers<'a>(
    index: &Index<'a>,
    roots: [Value<'a>; 3],
    work: &mut Work,
) -> Result<Vec<Transfer<'a>>, TooMuchWork> {
    let [base, earlier, later] = roots;
    let moves = [moves(index, EARLIER, [base, earlier], work)?, moves(index, LATER, [base, later], work)?];
    let mut transfers = Vec::new();
    for (at, object) in index.objects.iter().enumerate() {
        let found = [moves[EARLIER][at], moves[LATER][at]];
        let is_moved = found.map(|it| matches!(it, Some(Resemblance::Same | Resemblance::Guessed)));
        if is_moved.contains(&true) {
            let entry =
                |side: usize| object.sides[side].filter(|_| found[side] != Some(Resemblance::Different));
            transfers.push(Transfer {
                base: Some(object.base.value),
                sides: [EARLIER, LATER].map(|side| Some(entry(side)?.value)),
                is_moved,
                is_guessed: found.contains(&Some(Resemblance::Guessed)),
                removals: object.base.removals,
                target: if is_moved[LATER] { LATER } else { EARLIER },
                parents: [None; 2],
                is_undone: false,
                is_reached: false,
            });
        }
    }
    Ok(transfers)
}

/// Returns the objects that both sides added, and the sorted serial numbers of those that may instead be two.
pub(super) fn additions<'a>(
    index: &Index<'a>,
    changes: &Changes<'a>,
    work: &mut Work,
) -> Result<(Vec<Transfer<'a>>, Vec<u32>), TooMuchWork> {
    let (mut transfers, mut namesakes) = (Vec::new(), Vec::new());
    let is_unpaired = changes.coverage();
    for [earlier, later] in &index.added {
        if !is_unpaired(earlier.value) && !is_unpaired(later.value) {
            continue;
        }
        work.read(earlier.value)?;
        work.read(later.value)?;
        match resemblance::judge_added(earlier, later, index) {
            Resemblance::Same => transfers.push(Transfer {
                base: None,
                sides: [Some(earlier.value), Some(later.value)],
                is_moved: [true; 2],
                is_guessed: false,
                removals: later.removals,
                target: LATER,
                parents: [None; 2],
                is_undone: false,
                is_reached: false,
            }),
            Resemblance::Guessed => namesakes.push(later.value.serial()),
            Resemblance::Different => {}
        }
    }
    namesakes.sort_unstable();
    Ok((transfers, namesakes))
}

/// Returns for each object whose id the side has in another array, whether that is the same object.
fn moves(
    index: &Index<'_>,
    side: usize,
    roots: [Value<'_>; 2],
    work: &mut Work,
) -> Result<Vec<Option<Resemblance>>, TooMuchWork> {
    let mut objects = Vec::new();
    for (at, object) in index.objects.iter().enumerate() {
        objects.extend(object.sides[side].map(|entry| (entry.value.serial(), at)));
    }
    // This puts each object before those inside it.
    objects.sort_unstable();
    let mut walk = Walk { index, objects: &objects, is_paired: vec![false; index.objects.len()] };
    walk.pair(roots, work)?;
    let mut moves = vec![None; index.objects.len()];
    for &(_, at) in &objects {
        let object = &index.objects[at];
        let Some(entry) = object.sides[side].filter(|_| !walk.is_paired[at]) else { continue };
        work.read(object.base.value)?;
        work.read(entry.value)?;
        moves[at] = Some(resemblance::judge(&object.base, &entry, index));
        if moves[at] != Some(Resemblance::Different) {
            walk.pair([object.base.value, entry.value], work)?;
        }
    }
    Ok(moves)
}

struct Walk<'a> {
    index: &'a Index<'a>,
    /// The sorted serial numbers of the side's objects, each with its position in the index.
    objects: &'a [(u32, usize)],
    is_paired: Vec<bool>,
}

impl<'a> Walk<'a> {
    /// Takes a value of the base and its version in the side, and pairs what has stayed inside it.
    fn pair(&mut self, values: [Value<'a>; 2], work: &mut Work) -> Result<(), TooMuchWork> {
        let mut pending = vec![values];
        while let Some([old, new]) = pending.pop() {
            if old.kind() != new.kind() || self.objects_in(new).is_empty() {
                continue;
            }
            if same_text(Some(old), Some(new)) {
                for &(_, at) in self.objects_in(new) {
                    self.is_paired[at] = true;
                }
                continue;
            }
            let versions = Versions { base: Some(old), earlier: Some(old), later: Some(new) };
            let aligned = if new.kind() == Kind::Object {
                items::align(versions, Identity::Name)
            } else if self.pair_by_id(old, new, &mut pending) {
                continue;
            } else {
                Some(sequence::align(versions, Layout::List(None), work)?)
            };
            for row in aligned.into_iter().flat_map(|aligned| aligned.rows) {
                if let Some((old, new)) = row.versions.base.zip(row.versions.later)
                    && self.object(new).is_none()
                {
                    pending.push([old, new]);
                }
            }
        }
        Ok(())
    }

    /// Pairs the indexed elements of two arrays. Returns whether the others need no pairing.
    fn pair_by_id(&mut self, old: Value<'a>, new: Value<'a>, pending: &mut Vec<[Value<'a>; 2]>) -> bool {
        let mut is_complete = true;
        for element in new.children() {
            let Some(at) = self.object(element) else {
                is_complete &= self.objects_in(element).is_empty();
                continue;
            };
            let base = &self.index.objects[at].base;
            if base.array.serial() == old.serial() {
                self.is_paired[at] = true;
                pending.push([base.value, element]);
            }
        }
        is_complete
    }

    fn object(&self, value: Value<'_>) -> Option<usize> {
        super::look_up(self.objects, value)
    }

    fn objects_in(&self, value: Value<'_>) -> &'a [(u32, usize)] {
        super::within(self.objects, value)
    }
}
