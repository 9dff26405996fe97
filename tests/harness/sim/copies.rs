//! Chooses the copies of keyspaces: those with which a run begins, and the operator's changes to them.
//!
//! `moves` commits the changes.

use super::faults::FaultKind;
use super::options::Options;
use super::rng::SeededRng;
use super::workload::ATOMIC_NAME;
use super::world::World;
use crate::properties::{Check, c42_level_pairs};
use crate::quorums::Replication;
use merganser_core::base::ring::{Datacenter, ReplicationFactor};
use merganser_core::model::catalog::KeyspaceEntry;
use merganser_core::model::layout::{Admission, Edit, Layout, Metadata};
use std::collections::BTreeMap;

/// A number for each datacenter, such as its copies of a keyspace or its members with keys.
type Counts = BTreeMap<Datacenter, u32>;

/// How an operator changes the copies of one keyspace.
enum CopiesEdit {
    /// The same random number in each of its datacenters.
    SameInEach,
    /// A random number, possibly zero, in one datacenter.
    AnyInOne,
    /// A copy on every node.
    AllInEach,
    /// A random number, possibly zero, for each datacenter.
    AnyInEach,
    /// A copy on every node of one datacenter, and a single copy in each other.
    AllInOne,
    /// A copy on every node of one datacenter, and none elsewhere.
    OnlyInOne,
    Unchanged,
}

impl CopiesEdit {
    fn random(rng: &mut SeededRng) -> CopiesEdit {
        match rng.below(12) {
            0 | 1 => CopiesEdit::SameInEach,
            2..=4 => CopiesEdit::AnyInOne,
            5 | 6 => CopiesEdit::AllInEach,
            7 | 8 => CopiesEdit::AnyInEach,
            9 | 10 => CopiesEdit::AllInOne,
            _ => CopiesEdit::Unchanged,
        }
    }
}

fn factor(copies: Counts) -> Option<ReplicationFactor> {
    ReplicationFactor::new(copies.into_iter().filter(|(_, n)| *n > 0).collect()).ok()
}

/// Returns the copies with which a keyspace begins, in some or all of the founders' datacenters.
pub(super) fn at_first(options: &Options, rng: &mut SeededRng) -> ReplicationFactor {
    let founders = if options.move_period_us > 0 { options.founders } else { options.nodes };
    let mut copies = Counts::new();
    for node in 0..founders as usize {
        let n = copies.entry(options.datacenter_of(node)).or_default();
        *n = (*n + 1).min(options.replicas as u32);
    }
    let mut fewer = copies.clone();
    fewer.values_mut().for_each(|n| {
        *n = if rng.chance(options.fewer_copies_permille) { rng.below((*n).into()) as u32 } else { *n }
    });
    let fewer = factor(fewer).filter(|factor| factor.total() >= 2);
    fewer.or(factor(copies)).expect("there is a founder")
}

/// Returns the number of members with keys in each datacenter after these edits.
fn holders_after(layout: &Layout, edits: &[Edit]) -> Counts {
    let mut holds: BTreeMap<&str, bool> =
        layout.members.iter().map(|member| (member.name.as_str(), member.ring.weight > 0.0)).collect();
    for edit in edits {
        match edit {
            Edit::Add(name) => holds.extend([(name.as_str(), true)]),
            Edit::Leave(name) => holds.extend([(name.as_str(), false)]),
            Edit::Weight(name, weight) => holds.extend([(name.as_str(), *weight > 0.0)]),
            Edit::Replace(old, new) => holds.extend([(new.as_str(), holds[old.as_str()]), (old, false)]),
            _ => {}
        }
    }
    let mut holders = Counts::new();
    for member in layout.members.iter().filter(|member| holds[member.name.as_str()]) {
        *holders.entry(member.ring.datacenter).or_default() += 1;
    }
    holders
}

impl World {
    /// Returns random edits that change N, or add or remove a datacenter. Candidates may join in the same
    /// change.
    pub(super) fn copies_edits(&mut self, layout: &Layout) -> Vec<Edit> {
        let (rng, factors) = (&mut self.moves.rng, &self.moves.factors);
        let mut edits = if rng.chance(500) { layout.default_edits() } else { Vec::new() };
        let holders: Vec<(Datacenter, u32)> = holders_after(layout, &edits).into_iter().collect();
        let Some(&(datacenter, most)) = rng.pick(&holders) else { return Vec::new() };
        let is_random = self.options.gathers_copies == 0;
        let leaves = is_random && holders.len() > 1 && rng.chance(150);
        if leaves {
            let members = layout.members.iter().filter(|it| it.ring.datacenter == datacenter);
            let members = members.filter(|it| layout.admission(it.ring.id) == Admission::Member);
            edits = members.map(|member| Edit::Leave(member.name.clone())).collect();
        }
        let holders = holders_after(layout, &edits);
        for (keyspace, present) in factors {
            let mut copies: Counts = present.iter().collect();
            let edit = if is_random { CopiesEdit::random(rng) } else { CopiesEdit::OnlyInOne };
            match edit {
                _ if leaves => {
                    copies.remove(&datacenter);
                    if copies.is_empty() {
                        copies.clone_from(&holders);
                    }
                }
                CopiesEdit::SameInEach => {
                    let fewest = present.iter().map(|(it, _)| holders.get(&it).copied().unwrap_or(1)).min();
                    let n = rng.between(1, fewest.unwrap_or(1).into()) as u32;
                    copies.values_mut().for_each(|copies| *copies = n);
                }
                CopiesEdit::AnyInOne => copies.extend([(datacenter, rng.between(0, most.into()) as u32)]),
                CopiesEdit::OnlyInOne => copies = Counts::from([(datacenter, most)]),
                CopiesEdit::AllInEach => copies.clone_from(&holders),
                CopiesEdit::AnyInEach => {
                    copies = holders.iter().map(|(it, n)| (*it, rng.between(0, (*n).into()) as u32)).collect()
                }
                CopiesEdit::AllInOne => {
                    copies =
                        holders.iter().map(|(it, n)| (*it, if *it == datacenter { *n } else { 1 })).collect()
                }
                CopiesEdit::Unchanged => {}
            }
            let changed = factor(copies).filter(|factor| factor != present);
            edits.extend(changed.map(|factor| Edit::Copies(keyspace.clone(), factor)));
        }
        edits
    }

    /// Returns whether these edits leave enough members, and enough copies of every key, to survive this run's
    /// faults.
    pub(super) fn keeps_enough_copies(&self, layout: &Layout, edits: &[Edit]) -> bool {
        let holders = holders_after(layout, edits);
        let is_enough = |(keyspace, present): (&String, &ReplicationFactor)| {
            let edited = edits.iter().find_map(|edit| match edit {
                Edit::Copies(name, factor) if name == keyspace => Some(factor.iter().collect()),
                _ => None,
            });
            let copies: Counts = edited.unwrap_or_else(|| present.iter().collect());
            copies.iter().map(|(it, n)| holders.get(it).map_or(0, |there| *there.min(n))).sum::<u32>() >= 2
        };
        // Damage to a keyspace with one copy would stall a change (limitations.md, "Operations"). That includes an empty
        // keyspace, because a node cannot know which keys were in a damaged block.
        let may_lose_keys = |name: &str| {
            self.options.allows(FaultKind::BitRot)
                || self.options.administration_period_us != 0
                || self.first.catalog.keyspaces.contains_key(name)
        };
        let mut at_risk = self.moves.factors.iter().filter(|(name, _)| may_lose_keys(name));
        u64::from(holders.values().sum::<u32>()) >= self.options.holders_min()
            && (!self.options.loses_disks() || at_risk.all(is_enough))
    }

    /// Records the copies of all keyspaces in the newest metadata.
    pub(super) fn follow_copies(&mut self, metadata: &Metadata) -> Check {
        let keyspaces =
            metadata.catalog.keyspaces.iter().filter(|(name, _)| !KeyspaceEntry::is_log_name(name));
        let factors = keyspaces.map(|(name, entry)| (name.clone(), entry.settings.replication_factor()));
        let before = std::mem::replace(&mut self.moves.factors, factors.collect());
        for key in 0..self.history.keys.len() {
            let (name, replicas) = (&self.history.keys[key].keyspace, &self.moves.replicas[key]);
            let first = &self.first.catalog.keyspaces[name];
            let settings = &metadata.catalog.keyspaces.get(name).unwrap_or(first).settings;
            let next = replicas.next_factor().map(|next| settings.clone().with_copies(next.clone()));
            let in_force: Vec<_> = [settings].into_iter().chain(&next).map(Replication::of).collect();
            let was = Replication::of(&first.settings);
            in_force.iter().try_for_each(|now| c42_level_pairs::on_replication(name, &was, now))?;
            self.history.replications.record(first.id, self.now_us, in_force);
        }
        // The atomic keyspace has no keys in the history, but C55 depends on its copies too.
        if let Some(entry) = metadata.catalog.keyspaces.get(ATOMIC_NAME) {
            self.history.replications.record(entry.id, self.now_us, vec![Replication::of(&entry.settings)]);
        }
        for (keyspace, was) in before {
            let Some(now) = self.moves.factors.get(&keyspace).cloned() else { continue };
            for (datacenter, _) in was.iter().chain(now.iter().filter(|(it, _)| was.copies_in(*it) == 0)) {
                match (was.copies_in(datacenter), now.copies_in(datacenter)) {
                    (0, _) => self.count("keyspace gained a datacenter"),
                    (_, 0) => self.count("keyspace lost a datacenter"),
                    (was, now) if was < now => self.count("copies raised"),
                    (was, now) if was > now => self.count("copies lowered"),
                    _ => {}
                }
            }
        }
        Ok(())
    }
}
