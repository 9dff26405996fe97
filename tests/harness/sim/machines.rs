//! The machines of a run: one per member, and a spare that can run a duplicate process of a member
//! (`second.rs`).
//!
//! Indexing covers all machines, but [`Machines::iter`] and [`Machines::len`] exclude the spare.

use super::machine::Machine;
use std::ops::{Index, IndexMut};

/// The members' machines by index, followed by the spare.
pub(super) struct Machines {
    members: Vec<Machine>,
    spare: Machine,
}

impl Machines {
    /// Creates machines for `members` members, and the spare.
    pub(super) fn new(members: u64) -> Machines {
        let mut spare = Machine::new("spare".into());
        // The spare's disk must not count as a founder's first disk, which starts with the catalog.
        spare.boots = 1;
        Machines { members: (0..members).map(|index| Machine::new(format!("n{index}"))).collect(), spare }
    }

    /// Returns the number of machines, excluding the spare.
    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    /// Iterates over the machines, excluding the spare.
    pub(super) fn iter(&self) -> std::slice::Iter<'_, Machine> {
        self.members.iter()
    }

    /// Iterates over the machines that are members, or have not learned yet that they left.
    pub(super) fn inside(&self) -> impl Iterator<Item = &Machine> {
        self.members.iter().filter(|machine| !machine.is_outside)
    }

    /// Iterates over all machines, including the spare.
    pub(super) fn all(&self) -> impl Iterator<Item = &Machine> {
        self.members.iter().chain([&self.spare])
    }

    /// Returns the index of the spare machine.
    pub(super) fn spare(&self) -> usize {
        self.members.len()
    }
}

impl Index<usize> for Machines {
    type Output = Machine;

    fn index(&self, index: usize) -> &Machine {
        if index == self.members.len() { &self.spare } else { &self.members[index] }
    }
}

impl IndexMut<usize> for Machines {
    fn index_mut(&mut self, index: usize) -> &mut Machine {
        if index == self.members.len() { &mut self.spare } else { &mut self.members[index] }
    }
}
