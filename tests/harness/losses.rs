//! Records power and disk losses, and decides which data loss they permit.
//!
//! With `sync` durability, an acknowledged write is on W disks. Any number of machines may lose power, and
//! one disk at a time may be lost permanently; the next may be lost only after all replicas were seen to be
//! equal again. With `interval` and `none`, the write is in W page caches: it survives a power loss on one
//! machine, but not on W of them.
//!
//! The losses are injected in `sim/faults.rs`.

use crate::exemptions::Exemption;
use crate::history::Key;
use merganser_core::protocol::event::Durability;
use std::collections::BTreeSet;

/// All losses of a run.
#[derive(Debug, Default)]
pub struct Losses {
    /// Time and machine of each power loss, which discards unsynced data.
    power: Vec<(u64, usize)>,
    /// Time and machine of each disk that was wiped or restored from an old copy.
    disks: Vec<(u64, usize)>,
    /// Time and machine of each stop of a process, with or without data loss.
    stops: Vec<(u64, usize)>,
    /// Time and machine of each disk that a decree declared lost.
    declared: Vec<(u64, usize)>,
    /// When all replicas were seen to be equal after the last disk loss.
    repaired_at_us: Option<u64>,
    /// Whether the cluster may forget an offline disk, which its node would then abandon.
    any_at_risk: bool,
    /// The disks that came back stale or corrupted. Their nodes cannot detect that before they read.
    aged: Vec<Aged>,
    /// When more machines were destroyed than N and W tolerate.
    pub(crate) disaster_us: Option<u64>,
}

/// A stale or corrupted disk.
#[derive(Debug)]
struct Aged {
    node: usize,
    repaired_at_us: Option<u64>,
}

impl Aged {
    fn is_unrepaired_at(&self, at_us: u64) -> bool {
        self.repaired_at_us.is_none_or(|repaired_us| at_us <= repaired_us)
    }
}

impl Losses {
    /// Records that a process stopped.
    pub fn stopped(&mut self, at_us: u64, node: usize) {
        self.stops.push((at_us, node));
    }

    /// Records that a decree declared a disk lost.
    pub fn declared_lost(&mut self, at_us: u64, node: usize) {
        self.declared.push((at_us, node));
    }

    /// Records that a machine lost power.
    pub fn power_lost(&mut self, at_us: u64, node: usize) {
        self.power.push((at_us, node));
    }

    /// Records that a disk was lost or restored from an old copy.
    pub fn disk_lost(&mut self, at_us: u64, node: usize) {
        self.disks.push((at_us, node));
        self.repaired_at_us = None;
    }

    /// Records that a disk is stale or corrupted, but not empty.
    pub fn disk_aged(&mut self, at_us: u64, node: usize) {
        self.disk_lost(at_us, node);
        self.aged.push(Aged { node, repaired_at_us: None });
    }

    /// Records that the machine `spare` serves as a duplicate of `original`. Each lacks what the other stores.
    pub fn duplicate_serves(&mut self, at_us: u64, spare: usize, original: usize) {
        self.disk_aged(at_us, spare);
        self.aged.push(Aged { node: original, repaired_at_us: None });
    }

    /// Records that more machines were destroyed than N and W tolerate.
    pub fn disaster(&mut self, at_us: u64) {
        self.disaster_us = Some(at_us);
    }

    /// Returns whether a write that began at `begun_us` may have reached only machines that a disaster destroyed.
    ///
    /// C47 checks that what survived is kept.
    pub fn precedes_disaster(&self, begun_us: u64) -> bool {
        self.disaster_us.is_some_and(|at_us| begun_us <= at_us)
    }

    /// Records that a disk may be abandoned when its machine returns. No other disk may be lost until all
    /// replicas are equal.
    pub fn disk_at_risk(&mut self) {
        self.any_at_risk = true;
    }

    /// Records that all replicas of all keys are equal.
    pub fn repaired(&mut self, at_us: u64) {
        (self.repaired_at_us, self.any_at_risk) = (Some(at_us), false);
        for aged in &mut self.aged {
            aged.repaired_at_us.get_or_insert(at_us);
        }
    }

    /// Returns how many disks were lost.
    pub fn disks(&self) -> usize {
        self.disks.len()
    }

    /// Returns whether a disk was lost and its data is not repaired yet.
    pub fn is_short_of_a_copy(&self) -> bool {
        !self.disks.is_empty() && self.repaired_at_us.is_none()
    }

    /// Returns whether it is unsafe to lose another disk now.
    pub fn is_at_risk(&self) -> bool {
        self.any_at_risk || self.is_short_of_a_copy()
    }

    /// Returns whether a write may be lost that began at `begun_us`, and that `needed` of the machines `holders`
    /// acknowledged.
    pub fn may_lose_write(&self, key: &Key, begun_us: u64, needed: u32, holders: &[usize]) -> bool {
        if Exemption::Disaster.applies_if(self.precedes_disaster(begun_us)) {
            return true;
        }
        let since = |losses: &[(u64, usize)]| -> BTreeSet<usize> {
            let later = losses.iter().filter(|(at, node)| *at >= begun_us && holders.contains(node));
            later.map(|(_, node)| *node).collect()
        };
        let mut gone = since(&self.disks);
        if key.durability == Durability::Sync {
            return Exemption::AllCopiesLost.applies_if(needed < 2 && !gone.is_empty());
        }
        gone.extend(since(&self.power));
        Exemption::AllCopiesLost.applies_if(gone.len() >= needed as usize)
    }

    /// Returns whether a read at `read_us` may find that the machine `node` lacks a write which it has
    /// acknowledged, and which began at `written_us`: the write was not synced, or the disk is stale and not
    /// repaired yet.
    pub fn may_have_forgotten(&self, node: usize, key: &Key, written_us: u64, read_us: u64) -> bool {
        let mut losses = self.power.iter().chain(&self.disks);
        self.aged.iter().any(|aged| aged.node == node && aged.is_unrepaired_at(read_us))
            || self.precedes_disaster(written_us)
            || key.durability != Durability::Sync && losses.any(|(at, it)| *it == node && *at >= written_us)
    }

    /// Returns whether any machine may have forgotten a write of `key` so far.
    pub fn may_any_have_forgotten(&self, key: &Key) -> bool {
        !self.aged.is_empty()
            || self.disaster_us.is_some()
            || key.durability != Durability::Sync && self.any_power_loss_since(0)
    }

    /// Returns how many machines may lack a copy of `key` that they have acknowledged since `at_us`.
    pub fn copies_lost_since(&self, key: &Key, at_us: u64) -> u32 {
        let stops = self.stops.iter().filter(|_| key.durability != Durability::Sync);
        let lost = self.disks.iter().chain(stops).filter(|(at, _)| *at >= at_us).map(|(_, node)| *node);
        let aged = self.aged.iter().filter(|aged| aged.is_unrepaired_at(at_us)).map(|aged| aged.node);
        BTreeSet::from_iter(lost.chain(aged)).len() as u32
    }

    /// Returns the time and machine of each disk that was lost, damaged, rolled back or declared lost.
    pub fn disk_losses(&self) -> impl Iterator<Item = (u64, usize)> {
        self.disks.iter().chain(&self.declared).copied()
    }

    /// Returns whether a machine has had a stale or corrupted disk.
    pub fn has_aged(&self, node: usize) -> bool {
        self.aged.iter().any(|aged| aged.node == node)
    }

    /// Returns whether a machine has lost power or its disk since `at_us`.
    pub fn any_power_loss_since(&self, at_us: u64) -> bool {
        self.power.iter().chain(&self.disks).any(|(at, _)| *at >= at_us)
    }

    /// Returns whether a process has stopped since `at_us`.
    pub fn any_stop_since(&self, at_us: u64) -> bool {
        self.stops.iter().any(|(at, _)| *at >= at_us)
    }
}
