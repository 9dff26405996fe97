//! Follows objects that a side moved to another array. Such a move is a *transfer*.
//!
//! Of an object's places in the two sides, one is its *target*. The merge writes the object there, from all three
//! of its versions, and skips it elsewhere, so it cannot appear twice. If the merge never reaches a target, because
//! that was removed or lies inside the object itself, the transfer is undone and the merge runs again.
//!
//! An object that both sides added to different arrays is a transfer without a base.

mod changes;
mod detection;
mod index;
mod resemblance;

use std::ops::Range;

use merganser_json::Value;

use crate::rows::{EARLIER, LATER, Mark, Row, Versions, same_text};
use crate::rules::{Removals, Scope};
use crate::sequence::{TooMuchWork, Work};
pub(crate) use changes::Changes;

struct Transfer<'a> {
    base: Option<Value<'a>>,
    sides: [Option<Value<'a>>; 2],
    is_moved: [bool; 2],
    /// A side's version may be another object with the same id.
    is_guessed: bool,
    /// The rule at the object's place in the base.
    removals: Removals,
    /// The side that has the target.
    target: usize,
    /// On each side, the closest transferred object around this one.
    parents: [Option<usize>; 2],
    is_undone: bool,
    is_reached: bool,
}

/// All transfers of a merge.
#[derive(Default)]
pub(crate) struct Transfers<'a> {
    all: Vec<Transfer<'a>>,
    /// The sorted serial numbers of all their versions, each with its index in `all`.
    versions: Vec<(u32, usize)>,
    /// The sorted serial numbers of the later side's new objects that are only reported, as `Mark::Namesake`.
    namesakes: Vec<u32>,
}

impl<'a> Transfers<'a> {
    /// Takes the roots of the base, the earlier side and the later one.
    pub(crate) fn find(
        roots: [Value<'a>; 3],
        scope: &Scope<'_>,
        changes: &Changes<'a>,
        work: &mut Work,
    ) -> Result<Self, TooMuchWork> {
        let index = index::Index::of(roots, scope);
        let mut all = detection::transfers(&index, roots, work)?;
        let (added, namesakes) = detection::additions(&index, changes, work)?;
        all.extend(added);
        let mut versions = Vec::new();
        for (index, transfer) in all.iter().enumerate() {
            for value in transfer.sides.into_iter().flatten().chain(transfer.base) {
                versions.push((value.serial(), index));
            }
        }
        versions.sort_unstable();
        for side in [EARLIER, LATER] {
            let mut around: Vec<(Range<u32>, usize)> = Vec::new();
            for &(serial, index) in &versions {
                let Some(value) = all[index].sides[side].filter(|it| it.serial() == serial) else { continue };
                while around.pop_if(|(inner, _)| !inner.contains(&serial)).is_some() {}
                all[index].parents[side] = around.last().map(|&(_, parent)| parent);
                around.push((value.inner_serials(), index));
            }
        }
        Ok(Transfers { all, versions, namesakes })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty() && self.namesakes.is_empty()
    }

    fn index_of(&self, value: Value<'_>) -> Option<usize> {
        look_up(&self.versions, value)
    }

    fn inside(&self, value: Option<Value<'_>>) -> &[(u32, usize)] {
        value.map_or(&[], |value| within(&self.versions, value))
    }

    fn targets_inside(&self, value: Option<Value<'_>>) -> impl Iterator<Item = &Transfer<'a>> {
        let targets = self.inside(value).iter().filter(|&&(serial, index)| self.all[index].is_target(serial));
        targets.map(|&(_, index)| &self.all[index])
    }

    /// Returns whether a side's version contains a transfer or a namesake, so that it cannot be copied as it is.
    #[inline]
    pub(crate) fn affect(&self, Versions { earlier, later, .. }: Versions<'_>) -> bool {
        if self.is_empty() {
            return false;
        }
        !self.inside(earlier).is_empty() || !self.inside(later).is_empty() || self.has_namesake_in(later)
    }

    fn has_namesake_in(&self, value: Option<Value<'_>>) -> bool {
        let Some(inner) = value.map(Value::inner_serials) else { return false };
        let at = self.namesakes.partition_point(|&serial| serial < inner.start);
        self.namesakes.get(at).is_some_and(|serial| inner.contains(serial))
    }

    pub(crate) fn has_target_in(&self, value: Option<Value<'_>>) -> bool {
        self.targets_inside(value).next().is_some()
    }

    /// Returns whether this value contains the only place that is left for some object.
    pub(crate) fn need(&self, value: Option<Value<'_>>) -> bool {
        self.targets_inside(value).any(|transfer| transfer.is_undone)
    }

    /// Returns a value's meaning, for which an object's arrival is a change, but its departure is not.
    pub(crate) fn meaning(&self, value: Value<'_>) -> Vec<u8> {
        if self.is_empty() {
            return value.meaning();
        }
        let mut meaning = value.meaning_without(&|element| self.index_of(element).is_some());
        if self.has_target_in(Some(value)) {
            meaning.extend(value.serial().to_le_bytes());
        }
        meaning
    }

    /// Takes the transferred objects out of a container's rows, and puts all their versions at their targets.
    pub(crate) fn apply(&mut self, rows: Vec<Row<'a>>) -> Vec<Row<'a>> {
        if self.is_empty() {
            return rows;
        }
        let mut applied = Vec::with_capacity(rows.len());
        for mut row in rows {
            if let Versions { earlier: None, later: Some(later), base: None } = row.versions
                && self.namesakes.binary_search(&later.serial()).is_ok()
            {
                row.mark = Mark::Namesake;
            }
            let mut sides = [row.versions.earlier, row.versions.later];
            let indexes = sides.map(|value| self.index_of(value?));
            let base = row.versions.base.filter(|&base| self.index_of(base).is_none());
            if indexes == [None, None] && base.is_some() == row.versions.base.is_some() {
                applied.push(row);
                continue;
            }
            for (side, other) in [(EARLIER, LATER), (LATER, EARLIER)] {
                let Some((index, value)) = indexes[side].zip(sides[side]) else { continue };
                sides[side] = None;
                let transfer = &mut self.all[index];
                if transfer.is_target(value.serial()) {
                    transfer.is_reached = true;
                    // The other side may have put it here too, but changed beyond recognition.
                    let is_unknown = transfer.sides[other].or(base).is_none() && indexes[other].is_none();
                    let is_agreed = indexes[other] == Some(index) && row.mark != Mark::AddedApart;
                    applied.push(transfer.row(is_agreed, sides[other].take_if(|_| is_unknown)));
                } else if row.mark == Mark::MovedAndRemoved {
                    // This side moved it within the array that it has left.
                    applied.push(Row { versions: Versions::default(), mark: Mark::MoveDiscarded });
                }
            }
            // Whatever else the array's matching took for a version of the object is an element of its own.
            applied.push(Versions { base, earlier: sides[EARLIER], later: sides[LATER] }.into());
        }
        applied
    }

    /// Undoes the transfers that kept the last merge from reaching a target. Returns whether it must run again.
    pub(crate) fn undo_unreached(&mut self) -> Result<bool, String> {
        let mut causes = Vec::new();
        let mut is_visited = vec![false; self.all.len()];
        for start in 0..self.all.len() {
            // An object inside another unreached one needs no change, so find the outermost, or a cycle.
            let (mut chain, mut next) = (Vec::new(), Some(start));
            while let Some(index) = next.filter(|&index| !is_visited[index] && self.all[index].is_missing()) {
                is_visited[index] = true;
                chain.push(index);
                next = self.all[index].parents[self.all[index].target];
            }
            if let Some(at) = chain.iter().position(|&index| Some(index) == next) {
                let cycle = chain[at..].iter().copied();
                causes.extend(cycle.min_by_key(|&index| (self.all[index].is_undone, self.all[index].target)));
            } else if next.is_none_or(|index| !self.all[index].is_missing()) {
                causes.extend(chain.last());
            }
        }
        for &index in &causes {
            let transfer = &mut self.all[index];
            if transfer.is_undone {
                return Err("neither side's place for a moved object is in the merged document".into());
            }
            (transfer.is_undone, transfer.target) = (true, 1 - transfer.target);
        }
        for transfer in &mut self.all {
            transfer.is_reached = false;
        }
        Ok(!causes.is_empty())
    }
}

impl<'a> Transfer<'a> {
    fn is_target(&self, serial: u32) -> bool {
        self.sides[self.target].is_some_and(|value| value.serial() == serial)
    }

    /// Returns whether both sides have the object, and the result does not.
    fn is_missing(&self) -> bool {
        !self.is_reached && self.sides.iter().all(Option::is_some)
    }

    /// `is_agreed` says that both sides have it at one place. `guessed` stands in for a side that lacks it.
    fn row(&self, is_agreed: bool, guessed: Option<Value<'a>>) -> Row<'a> {
        let (base, [earlier, later]) = (self.base, self.sides.map(|side| side.or(guessed)));
        let both_moved = self.is_moved == [true, true];
        let both_changed = !same_text(base, earlier) && !same_text(base, later) && !same_text(earlier, later);
        let mark = if earlier.is_none() || later.is_none() {
            Mark::TransferredAndRemoved(self.removals)
        } else if self.is_undone || (both_moved && !is_agreed) {
            Mark::MoveDiscarded
        } else if guessed.is_some() || (self.is_guessed && both_changed) {
            Mark::Guessed
        } else if both_moved && base.is_some() {
            Mark::MovesCoincided
        } else {
            Mark::None
        };
        Row { versions: Versions { base, earlier, later }, mark }
    }
}

/// Returns what a table that is sorted by serial number has for a value.
fn look_up(table: &[(u32, usize)], value: Value<'_>) -> Option<usize> {
    let at = table.binary_search_by_key(&value.serial(), |&(serial, _)| serial).ok()?;
    Some(table[at].1)
}

/// Returns the part of such a table for the values inside this one.
fn within<'a>(table: &'a [(u32, usize)], value: Value<'_>) -> &'a [(u32, usize)] {
    let Range { start, end } = value.inner_serials();
    let rest = &table[table.partition_point(|&(serial, _)| serial < start)..];
    &rest[..rest.partition_point(|&(serial, _)| serial < end)]
}
