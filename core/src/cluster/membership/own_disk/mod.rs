//! Decides from the members' reports whether this node's disk is outdated. Only a majority can have it given
//! up (R16).
//!
//! ```text
//!   the members have agreed that this disk is lost, because it was offline for too long ─▶ RejoinEmpty
//!
//!   a member reports   old     it knows a later boot of this disk, or a disk that succeeded it
//!                      known   it recognizes this very process as this node
//!
//!   a majority reports old ─▶ RejoinEmpty
//!   so many report known that no majority is left ─▶ this process supersedes what the rest knows, and they accept it again
//! ```
//!
//! If links break while a second process has this node's name, a few members may take that process's disk for
//! the newer one, although the first disk is sound. It may lack what the second acknowledged, so it is
//! rebuilt and does not count for reads meanwhile (R17). A disk that really was rolled back is recognized by
//! a majority, because members learn of each boot and store it. Until the question is decided, a node that
//! has just booted does not serve.

use super::Membership;
use crate::base::id::{DiskId, NodeId};
use crate::base::mutant::mutant;
use crate::model::boot_info::{BootInfo, Entry};
use crate::model::presence::RejoinReason;
use crate::protocol::event::{Effect, Notice};
use crate::protocol::message::gossip::Beat;
use crate::runtime::step::StepContext;
use std::collections::{BTreeMap, BTreeSet};

/// The verdict on this node's own disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskVerdict {
    /// No member has reported the disk as outdated.
    Undisputed,
    /// A minority reports the disk as outdated. The disk does not vote, and a joining node waits.
    Disputed,
    /// The disk is to be set aside.
    GivenUp(RejoinReason),
}

/// Each member's latest report about this node's disk.
#[derive(Default)]
pub(super) struct DiskReports {
    /// Members that report the disk as outdated, each with the boot that it considers later.
    old: BTreeMap<NodeId, BootInfo>,
    /// Members that have recognized this process on the current link, since the first report in `old`.
    known: BTreeSet<NodeId>,
}

impl DiskReports {
    /// Withdraws a member's recognition, because it may know another process by now.
    pub(super) fn clear_known(&mut self, from: NodeId) {
        self.known.remove(&from);
    }

    /// Discards the report of a member that has left.
    pub(super) fn forget(&mut self, from: NodeId) {
        self.old.remove(&from);
        self.known.remove(&from);
    }

    /// Records that a member reports the disk as outdated. Returns whether that is new.
    fn report_old(&mut self, from: NodeId, boot_info: &BootInfo) -> bool {
        if self.old.is_empty() {
            self.known.clear();
        }
        self.known.remove(&from);
        self.old.insert(from, boot_info.clone()).is_none()
    }

    fn report_known(&mut self, from: NodeId) {
        self.old.remove(&from);
        self.known.insert(from);
    }
}

impl Membership {
    /// Returns whether a majority recognizes this process as this node.
    pub(super) fn is_known_to_majority(&self) -> bool {
        self.join_state.disk_reports.known.len() >= self.reports_needed()
    }

    /// Handles the entry that a member has for this node.
    pub(super) fn on_own_entry(&mut self, ctx: &mut StepContext, from: NodeId, known: &Entry) {
        let boot_info = &known.boot_info;
        if boot_info.boot_id == self.boot_id() || self.is_leaving() {
            return;
        }
        if self.is_outdated_by(boot_info) {
            return self.on_reported_old(ctx, from, boot_info);
        }
        self.join_state.disk_reports.old.remove(&from);
        let me = self.identity.now();
        if boot_info.disk != me.disk
            && (boot_info.boots >= me.boots || !me.former_disks.contains(&boot_info.disk))
        {
            self.succeed(ctx, boot_info);
        }
    }

    /// Returns whether that boot is later than this process, as far as the reporting member can know.
    fn is_outdated_by(&self, boot_info: &BootInfo) -> bool {
        let me = self.identity.now();
        if boot_info.disk == me.disk {
            // Boots and ticks were durable on this disk before they were announced.
            return boot_info.boots >= me.boots || boot_info.tick > self.join_state.booted_tick;
        }
        // Each of two disks may name the other as its predecessor. The one with more boots did so last.
        let follows = me.former_disks.contains(&boot_info.disk) && me.boots > boot_info.boots;
        boot_info.former_disks.contains(&me.disk) && !follows
    }

    fn on_reported_old(&mut self, ctx: &mut StepContext, from: NodeId, boot_info: &BootInfo) {
        if mutant!(ctx, OldDiskServes) {
            return;
        }
        let is_new = self.join_state.disk_reports.report_old(from, boot_info);
        if !self.is_boot_stored() {
            // This boot only served because no member could be asked.
            self.join_state.stop_serving();
        }
        self.evaluate_reports(ctx);
        let (said, needed) = (self.join_state.disk_reports.old.len(), self.reports_needed());
        if is_new && (1..needed).contains(&said) {
            ctx.effects.push(Effect::Notice(Notice::ReportedOutdated { by: from, said, needed }));
        }
    }

    /// Checks which boot of this node a member's digest names.
    pub(super) fn on_own_heartbeat(&mut self, ctx: &mut StepContext, from: NodeId, beats: &[Beat]) {
        let own = beats.iter().find(|beat| beat.node == self.own.node);
        match own.map(|beat| beat.boot_id == self.boot_id()) {
            Some(true) => self.join_state.disk_reports.report_known(from),
            Some(false) => self.join_state.disk_reports.clear_known(from),
            None => return,
        }
        self.evaluate_reports(ctx);
    }

    /// Updates the disks that the members have agreed are lost. Data messages from those no longer count.
    pub(super) fn follow_lost(&mut self, ctx: &mut StepContext, lost: &BTreeMap<NodeId, DiskId>) {
        let before = std::mem::replace(&mut self.lost, lost.clone());
        for (&node, &disk) in lost {
            if before.get(&node) != Some(&disk) && node != self.own.node && self.is_forgotten(node) {
                ctx.effects.push(Effect::Notice(Notice::Forgotten { node, disk }));
            }
        }
    }

    /// Returns the verdict on this node's disk from all reports.
    pub(super) fn disk_verdict(&self) -> DiskVerdict {
        let by = self.join_state.disk_reports.old.len();
        let is_lost = self.lost.get(&self.own.node) == Some(&self.identity.now().disk);
        if let Some(outdated) = &self.join_state.outdated {
            DiskVerdict::GivenUp(outdated.reason)
        } else if is_lost {
            DiskVerdict::GivenUp(RejoinReason::Forgotten)
        } else if by == 0 {
            DiskVerdict::Undisputed
        } else if by >= self.reports_needed() || mutant!(self, MinorityOutdates) {
            DiskVerdict::GivenUp(RejoinReason::OldDisk)
        } else {
            DiskVerdict::Disputed
        }
    }

    /// Acts on the reports, if they decide the question.
    fn evaluate_reports(&mut self, ctx: &mut StepContext) {
        if let DiskVerdict::GivenUp(reason) = self.disk_verdict() {
            return self.rejoin_empty(ctx, reason);
        }
        let (others, needed) = (self.present().count(), self.reports_needed());
        let words = &mut self.join_state.disk_reports;
        debug_assert!(
            words.old.keys().all(|node| !words.known.contains(node)),
            "R16: a member has only one report"
        );
        if words.known.len() + needed > others {
            for boot_info in std::mem::take(&mut words.old).into_values() {
                let arrival = &mut self.join_state;
                arrival.booted_tick = arrival.booted_tick.max(boot_info.tick);
                self.outlive(ctx, &boot_info);
                ctx.effects.push(Effect::Notice(Notice::Outlived { disk: boot_info.disk }));
            }
        }
    }
}

#[cfg(test)]
mod own_disk_test;
