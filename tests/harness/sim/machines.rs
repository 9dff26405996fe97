//! All machines: that of each member, and a spare one, on which a second process of a member's name may run (`second.rs`).
//!
//! In: names. Out: machines by index; [`Machines::iter`] and [`Machines::len`] are of members alone. Absent: what runs on them.

use super::machine::Machine;
use std::ops::{Index, IndexMut};

/// Those of the members by their index, and after the last of them the spare one.
pub(super) struct Machines {
    members: Vec<Machine>,
    spare: Machine,
}

impl Machines {
    /// For so many members.
    pub(super) fn new(members: u64) -> Machines {
        let mut spare = Machine::new("spare".into());
        // Its disk is never the first one of a cluster, which is given the catalog.
        spare.boots = 1;
        Machines { members: (0..members).map(|index| Machine::new(format!("n{index}"))).collect(), spare }
    }

    /// How many members there are.
    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    /// Those of the members.
    pub(super) fn iter(&self) -> std::slice::Iter<'_, Machine> {
        self.members.iter()
    }

    /// Those that the members know of, or that have not noticed yet that they left.
    pub(super) fn inside(&self) -> impl Iterator<Item = &Machine> {
        self.members.iter().filter(|machine| !machine.is_outside)
    }

    /// Those of the members, and the spare one.
    pub(super) fn all(&self) -> impl Iterator<Item = &Machine> {
        self.members.iter().chain([&self.spare])
    }

    /// The index of the machine that is no member's own.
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
