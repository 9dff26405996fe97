//! The causal history of a document: its changes, each after its dependencies.
//!
//! It finds the change that contains an operation, and how many of an actor's changes another change had
//! seen. That count is cached per actor, which keeps a thousand actors and thousands of changes affordable.

use std::collections::BTreeMap;

use crate::columns::{ACTOR, Cursor, DIFFERENCE, GROUP, RAW, SHAPE, take};
use crate::contents::Document;
use crate::operations::{Actors, Id, Unreadable};

/// The position of a change in the history.
pub(crate) type Index = usize;

pub(crate) struct Made {
    pub(crate) actor: u32,
    pub(crate) sequence: u64,
    /// The number of its last operation.
    pub(crate) last: u64,
    pub(crate) depends_on: Vec<Index>,
}

/// The changes of a document, in order.
pub(crate) struct Rows<'t> {
    actors: Cursor<'t>,
    sequences: Cursor<'t>,
    lasts: Cursor<'t>,
    counts: Cursor<'t>,
    dependencies: Cursor<'t>,
    shapes: Cursor<'t>,
    extras: &'t [u8],
}

impl<'t> Rows<'t> {
    pub(crate) fn of(document: &'t Document<'_>) -> Self {
        let table = &document.changes;
        Rows {
            actors: table.column(0, ACTOR),
            sequences: table.column(0, DIFFERENCE),
            lasts: table.column(1, DIFFERENCE),
            counts: table.column(4, GROUP),
            dependencies: table.column(4, DIFFERENCE),
            shapes: table.column(5, SHAPE),
            extras: table.data(5, RAW),
        }
    }

    /// Reads the next change and its extra bytes. Actors and dependencies are indexes into the document.
    fn read(&mut self) -> Result<(Made, &'t [u8]), Unreadable> {
        let number =
            |number: Option<i64>| number.and_then(|number| u32::try_from(number).ok()).ok_or(Unreadable);
        let (actor, sequence) = (number(self.actors.next())?, number(self.sequences.next())?.into());
        let last = number(self.lasts.next())?.into();
        let dependencies = 0..self.counts.next().unwrap_or_default();
        let depends_on = dependencies.map(|_| Ok(number(self.dependencies.next())? as Index));
        let depends_on = depends_on.collect::<Result<_, _>>()?;
        let length = self.shapes.next().unwrap_or_default() as u64 >> 4;
        let extra = take(&mut self.extras, length).ok_or(Unreadable)?;
        Ok((Made { actor, sequence, last, depends_on }, extra))
    }
}

impl<'t> Iterator for Rows<'t> {
    type Item = Result<(Made, &'t [u8]), Unreadable>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.actors.is_over() { None } else { Some(self.read()) }
    }
}

#[derive(Default)]
pub(crate) struct History {
    changes: Vec<Made>,
    /// The changes of each actor, in order.
    by_actor: BTreeMap<u32, Vec<Index>>,
    /// For each actor queried so far: how many of its changes each change had seen, including itself.
    seen: BTreeMap<u32, Vec<u32>>,
}

impl History {
    pub(crate) fn add(&mut self, change: Made) -> Index {
        let index = self.changes.len();
        self.by_actor.entry(change.actor).or_default().push(index);
        self.changes.push(change);
        index
    }

    /// Adds the changes of a document, except those whose actor and sequence number are already taken.
    pub(crate) fn add_document(
        &mut self,
        document: &Document<'_>,
        all: &mut Actors,
    ) -> Result<(), Unreadable> {
        let actors: Vec<u32> = document.actors.iter().map(|actor| all.number(actor)).collect();
        let mut places: Vec<Index> = Vec::new();
        for change in Rows::of(document) {
            let (mut change, _) = change?;
            change.actor = *actors.get(change.actor as usize).ok_or(Unreadable)?;
            for dependency in &mut change.depends_on {
                *dependency = *places.get(*dependency).ok_or(Unreadable)?;
            }
            let known = self.find(change.actor, change.sequence);
            places.push(known.unwrap_or_else(|| self.add(change)));
        }
        Ok(())
    }

    /// Returns at most how many operations the changes from `first` on have.
    pub(crate) fn operations_from(&self, first: Index) -> u64 {
        let of_change = |change: &Made| change.last.saturating_sub(self.last(&change.depends_on));
        self.changes[first..].iter().map(of_change).sum()
    }

    /// Returns for each change whether it is among `heads` and their direct and indirect dependencies.
    pub(crate) fn ancestors(&self, heads: &[Index]) -> Vec<bool> {
        let mut is_ancestor = vec![false; self.changes.len()];
        for &head in heads {
            is_ancestor[head] = true;
        }
        for (index, change) in self.changes.iter().enumerate().rev() {
            if is_ancestor[index] {
                for &dependency in &change.depends_on {
                    is_ancestor[dependency] = true;
                }
            }
        }
        is_ancestor
    }

    /// Returns for each change the length of its longest chain of dependents.
    pub(crate) fn followers(&self) -> Vec<u32> {
        let mut followers = vec![0; self.changes.len()];
        for (index, change) in self.changes.iter().enumerate().rev() {
            for &dependency in &change.depends_on {
                followers[dependency] = followers[dependency].max(followers[index] + 1);
            }
        }
        followers
    }

    pub(crate) fn length(&self) -> usize {
        self.changes.len()
    }

    /// Returns the highest operation number in these changes and their dependencies.
    pub(crate) fn last(&self, changes: &[Index]) -> u64 {
        changes.iter().map(|&change| self.changes[change].last).max().unwrap_or_default()
    }

    /// Returns the actor's change with this sequence number.
    pub(crate) fn find(&self, actor: u32, sequence: u64) -> Option<Index> {
        let place = usize::try_from(sequence).ok()?.checked_sub(1)?;
        self.by_actor.get(&actor)?.get(place).copied()
    }

    /// Returns the number of the actor's changes.
    pub(crate) fn count(&self, actor: u32) -> u64 {
        self.by_actor.get(&actor).map_or(0, |changes| changes.len() as u64)
    }

    /// Returns how many of the actor's changes are among these changes and their dependencies.
    pub(crate) fn seen(&mut self, changes: &[Index], actor: u32) -> u64 {
        let Some(highest) = changes.iter().copied().max().filter(|_| self.by_actor.contains_key(&actor))
        else {
            return 0;
        };
        let seen = self.seen.entry(actor).or_default();
        for change in &self.changes[seen.len().min(highest + 1)..=highest] {
            let before = change.depends_on.iter().map(|&index| seen[index]).max().unwrap_or_default();
            seen.push(if change.actor == actor { change.sequence as u32 } else { before });
        }
        changes.iter().map(|&change| seen[change]).max().unwrap_or_default().into()
    }

    /// Returns the index and sequence number of the change that contains an operation.
    pub(crate) fn change_of(&self, id: Id) -> Option<(Index, u64)> {
        let of_actor = self.by_actor.get(&id.actor)?;
        let place = of_actor.partition_point(|&index| self.changes[index].last < id.number.into());
        Some((*of_actor.get(place)?, place as u64 + 1))
    }
}
