//! The node's path from boot to serving, which keeps an outdated disk from serving data.
//!
//! ```text
//!   joining ── a member knows this node, finds nothing wrong, and has the same metadata ─┐
//!      │    └─ or no reachable member knows it, ─────────────────────────────────────────┴▶ and one stores this boot ─▶ serving
//!      ├────── or no member has answered in time ──────────────────────────────────────────▶ serving
//!      ├────── the disk has lost its catalog ─▶ waits for a member's
//!      └────── this disk is given up (`own_disk`), and the others are intact (`last_copies`) ─▶ leaving ─▶ RejoinEmpty
//! ```
//!
//! A joining node answers no data message and coordinates nothing. A leaving node sends nothing at all; the
//! server then sets its data directory aside and restarts with an empty one.
//!
//! A lost member that is being removed also waits until the metadata lists its new disk. Until then, the change does not
//! wait for it, so it could leave with writes that it has acknowledged.

use super::last_copies::Outdated;
use super::own_disk::{DiskReports, DiskVerdict};
use super::records::ScanProgress;
use super::rivals::Rivals;
use super::{Action, Membership};
use crate::base::id::NodeId;
use crate::base::mutant::mutant;
use crate::model::boot_info::MemberRecord;
use crate::model::catalog::CatalogDigest;
use crate::model::config::Config;
use crate::model::layout::Layout;
use crate::model::presence::RejoinReason;
use crate::model::request::{Outcome, Problem};
use crate::model::storage_key;
use crate::protocol::admin::{AdminProblem, AdminReply};
use crate::protocol::event::{Effect, Effects, Event, Notice};
use crate::protocol::message::Message;
use crate::runtime::step::StepContext;
use std::collections::BTreeSet;

/// The retry delay that a joining node suggests to clients.
const RETRY_AFTER_MS: u32 = 50;

/// The node's progress in joining the cluster since it booted.
pub(super) struct JoinState {
    service: Service,
    /// Whether the change in progress removes this member as lost.
    is_lost_leaver: bool,
    /// The progress of reading the stored member records.
    read: ReadProgress,
    /// The tick at boot. If this disk is current, no member knows a higher tick from an earlier boot.
    pub(super) booted_tick: u64,
    answered: BTreeSet<NodeId>,
    /// The members among `answered` that knew this node.
    recognised: BTreeSet<NodeId>,
    /// Whether a member has durably stored this boot.
    is_boot_stored: bool,
    /// Whether a member's process has been running since this node's previous boot (see `witness`).
    pub(super) has_witness: bool,
    catalog: CatalogCheck,
    /// The members' reports about this node's disk.
    pub(super) disk_reports: DiskReports,
    /// Set once the disk is found outdated and cannot be set aside yet.
    pub(super) outdated: Option<Outdated>,
    /// The members' reports of another process with this name.
    pub(super) rivals: Rivals,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Service {
    Joining,
    /// The node takes part in the metadata log, but serves no keys until its new disk is listed.
    AwaitingListing,
    Serving,
    Leaving,
}

/// Whether this node's catalog is known to be current. Only the others' metadata may record that its disk was
/// lost.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CatalogCheck {
    /// The catalog is as read from disk, and has not matched a member's yet.
    Unchecked,
    /// The catalog could not be read from disk, and no member has supplied one yet.
    Missing,
    /// The catalog has matched a member's.
    Equal,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadProgress {
    Needed,
    InProgress,
    Done,
}

impl JoinState {
    pub(super) fn booted(tick: u64) -> JoinState {
        JoinState {
            service: Service::Joining,
            is_lost_leaver: false,
            read: ReadProgress::Needed,
            booted_tick: tick,
            answered: BTreeSet::new(),
            recognised: BTreeSet::new(),
            is_boot_stored: false,
            has_witness: false,
            catalog: CatalogCheck::Unchecked,
            disk_reports: DiskReports::default(),
            outdated: None,
            rivals: Rivals::default(),
        }
    }

    pub(super) fn is_joining(&self) -> bool {
        self.service == Service::Joining
    }

    /// Returns the node to the joining state, until nothing speaks against this process.
    pub(super) fn stop_serving(&mut self) {
        debug_assert!(self.service != Service::Leaving, "R16: a leaving process never returns to joining");
        self.service = Service::Joining;
    }

    /// Discards the reports of a member that has left.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.answered.remove(&node);
        self.recognised.remove(&node);
        self.disk_reports.forget(node);
        self.rivals.clear_report(node);
    }

    /// Returns whether a member has answered this boot's gossip.
    pub(super) fn has_answered(&self, node: NodeId) -> bool {
        self.answered.contains(&node)
    }

    pub(super) fn has_read_records(&self) -> bool {
        self.read == ReadProgress::Done
    }
}

impl Membership {
    pub(crate) fn is_leaving(&self) -> bool {
        self.join_state.service == Service::Leaving
    }

    /// Returns whether the stored member records have been read.
    pub(crate) fn has_read_records(&self) -> bool {
        self.join_state.has_read_records()
    }

    /// Returns whether this node serves keys.
    pub(crate) fn is_serving(&self) -> bool {
        self.join_state.service == Service::Serving
    }

    /// Returns whether this node serves keys, or only waits for its disk to be listed.
    pub(crate) fn has_joined(&self) -> bool {
        matches!(self.join_state.service, Service::AwaitingListing | Service::Serving)
    }

    /// Returns whether a member has verified and stored this boot, or there is no other member.
    ///
    /// Only such a boot advances its tick. Otherwise an outdated disk that serves in isolation would catch up
    /// with the tick by which the members recognize it as outdated.
    pub(crate) fn is_boot_stored(&self) -> bool {
        self.join_state.is_boot_stored || self.is_alone()
    }

    /// Returns whether all members have confirmed that they know of no other boot from a copy of this disk,
    /// which might have used the same actor. All are needed, because only one may have stored such a boot.
    /// One of them must be a witness, because otherwise all may have been restored from copies too.
    pub(super) fn is_vouched_for(&self) -> bool {
        let state = &self.join_state;
        state.has_witness
            && state.is_boot_stored
            && self.peers.keys().all(|peer| state.recognised.contains(peer))
    }

    /// Returns whether the wait for members that have not answered since the boot is over.
    pub(super) fn has_timed_out(&self, timeout_ms: u64) -> bool {
        self.time.local_ms() >= timeout_ms
    }

    pub(super) fn read_members(&mut self, ctx: &mut StepContext) {
        debug_assert!(
            self.join_state.read == ReadProgress::Needed,
            "the records of the members are read once"
        );
        self.join_state.read = ReadProgress::InProgress;
        self.scan_records(ctx, storage_key::members(), ScanProgress::default());
    }

    pub(super) fn read_members_again(&mut self, ctx: &mut StepContext) {
        if self.join_state.read == ReadProgress::Needed {
            self.read_members(ctx);
        }
    }

    /// Notes that the member records could not be read. The next period retries.
    pub(super) fn on_members_read_failed(&mut self) {
        self.join_state.read = ReadProgress::Needed;
    }

    /// Loads the member records that were stored before this boot.
    pub(super) fn on_members_read(&mut self, ctx: &mut StepContext, remembered: MemberRecord) {
        debug_assert!(
            self.join_state.read == ReadProgress::InProgress,
            "the records of the members were asked for"
        );
        self.join_state.read = ReadProgress::Done;
        for (node, known) in remembered.members {
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.entry = Some(known.entry);
                (peer.down_ms, peer.unfilled_ms) = (known.down_ms, known.unfilled_ms);
            }
        }
        self.index_dead_actors();
        self.stamp_bound_read(remembered.stamped_ms);
        let peers: Vec<NodeId> = self.linked().collect();
        peers.into_iter().for_each(|peer| self.gossip_with(ctx, peer));
        self.try_to_join(ctx);
    }

    /// Notes that the catalog could not be read from disk. The node does not serve until it has a member's,
    /// however long that takes, because it would ignore hints and damage in keyspaces that it does not know.
    pub(crate) fn lacks_catalog(&mut self) {
        self.join_state.catalog = CatalogCheck::Missing;
    }

    /// Handles the first keyspaces that this disk learns of. Unless this boot has seen the cluster without
    /// any, they are older than the disk. A member that has not answered may then know an earlier disk of
    /// this node, so a rebuild starts (R17).
    pub(crate) fn learns_first_keyspaces(&mut self, ctx: &mut StepContext) {
        if self.join_state.catalog == CatalogCheck::Unchecked
            && !self.all_have_answered()
            && !self.is_rebuilding()
        {
            self.begin_rebuild(ctx);
            self.actions.push(Action::Rebuild);
        }
    }

    /// Compares a member's metadata digest with this node's.
    pub(super) fn compared_catalogs(&mut self, theirs: CatalogDigest) {
        if theirs == self.own.catalog {
            self.join_state.catalog = CatalogCheck::Equal;
        }
    }

    /// Checks whether this node's new metadata matches that of a member that has already answered.
    pub(super) fn compare_with_answers(&mut self, ctx: &mut StepContext) {
        if self.join_state.answered.iter().any(|node| self.catalog_of(*node) == Some(self.own.catalog)) {
            self.join_state.catalog = CatalogCheck::Equal;
            self.try_to_join(ctx);
        }
    }

    /// Returns whether every member has had time to report this disk as outdated, and none has. Only such a
    /// disk votes (R18).
    pub(crate) fn is_verified(&self, config: &Config) -> bool {
        let is_gone =
            |node: &NodeId| self.lost.get(node).is_some_and(|disk| !self.has_replaced(*node, *disk));
        self.has_joined()
            && self.disk_verdict() == DiskVerdict::Undisputed
            && (self.is_boot_stored()
                || self.peers.iter().all(|(node, peer)| peer.is_candidate || is_gone(node)))
            && (self.all_have_answered() || self.has_timed_out(config.join_timeout_ms))
    }

    fn all_have_answered(&self) -> bool {
        self.peers.iter().all(|(node, peer)| peer.is_invited || self.join_state.answered.contains(node))
    }

    /// Records a member's answer: whether it knew this node, and whether it has stored this boot.
    pub(super) fn on_answered(
        &mut self,
        ctx: &mut StepContext,
        from: NodeId,
        knows_me: bool,
        keeps_me: bool,
    ) {
        let arrival = &mut self.join_state;
        arrival.answered.insert(from);
        arrival.recognised.extend(knows_me.then_some(from));
        let is_news = keeps_me && !std::mem::replace(&mut arrival.is_boot_stored, true);
        if is_news && self.is_serving() {
            self.bump_tick(ctx);
        }
    }

    pub(crate) fn try_to_join(&mut self, ctx: &mut StepContext) {
        match self.disk_verdict() {
            DiskVerdict::GivenUp(reason) => return self.rejoin_empty(ctx, reason),
            DiskVerdict::Disputed => return,
            DiskVerdict::Undisputed => {}
        }
        if self.join_state.service == Service::AwaitingListing {
            return self.serve_unless_removed(ctx);
        }
        if !self.join_state.is_joining() || !self.join_state.has_read_records() || !self.identity.is_durable()
        {
            return;
        }
        if !self.is_member || self.join_state.catalog == CatalogCheck::Missing || self.gives_way_to_rival() {
            return;
        }
        let is_alone = self.present().next().is_none();
        let all_answered = !self.join_state.answered.is_empty()
            && self.linked().all(|peer| self.join_state.answered.contains(&peer));
        let timeout_is_over = self.has_timed_out(ctx.config.join_timeout_ms);
        let is_known = self.join_state.is_boot_stored
            && self.join_state.catalog == CatalogCheck::Equal
            && (!self.join_state.recognised.is_empty() || all_answered);
        if is_alone || is_known || timeout_is_over {
            self.serve_unless_removed(ctx);
        }
    }

    /// Stops serving while this member is being removed as lost.
    pub(super) fn follow_own_removal(&mut self, ctx: &mut StepContext, layout: &Layout) {
        self.join_state.is_lost_leaver = layout.is_lost_leaver(self.own.node);
        if self.join_state.is_lost_leaver && self.is_serving() {
            self.join_state.service = Service::AwaitingListing;
            // The lost disk itself is never listed. It is given up, which has its own notice.
            if layout.lost.get(&self.own.node) != Some(&self.identity.now().disk) {
                ctx.effects.push(Effect::Notice(Notice::AwaitingListing));
            }
        }
    }

    fn serve_unless_removed(&mut self, ctx: &mut StepContext) {
        if self.join_state.is_lost_leaver {
            if self.join_state.is_joining() {
                ctx.effects.push(Effect::Notice(Notice::AwaitingListing));
            }
            self.join_state.service = Service::AwaitingListing;
            return;
        }
        let recognised = !self.join_state.recognised.is_empty();
        self.join_state.service = Service::Serving;
        // Raise the tick, so that an image from before this boot stays outdated however often it boots in
        // isolation.
        if self.is_boot_stored() {
            self.bump_tick(ctx);
        }
        ctx.effects.push(Effect::Notice(Notice::Joined { recognised }));
        if self.identity.now().rebuilding {
            self.actions.push(Action::Rebuild);
        }
        self.actions.extend(self.links.iter().copied().map(Action::Reachable));
    }

    /// Has this disk set aside, once no other process of this name is alive and the other replicas are
    /// intact.
    pub(super) fn rejoin_empty(&mut self, ctx: &mut StepContext, reason: RejoinReason) {
        if self.is_leaving() || mutant!(ctx, OldDiskServes) || self.waits_for_rival() {
            return;
        }
        if self.keeps_outdated_disk(ctx, reason) {
            return;
        }
        self.fall_silent(ctx);
        ctx.effects.push(Effect::RejoinEmpty { reason });
    }

    /// Stops this process from sending anything further.
    pub(super) fn fall_silent(&mut self, ctx: &mut StepContext) {
        debug_assert!(!self.is_leaving(), "R16: a process ends for one reason");
        self.join_state.service = Service::Leaving;
        // Also drop what this step has already decided to send or write.
        ctx.effects.retain(|effect| !matches!(effect, Effect::Send { .. } | Effect::Write { .. }));
    }

    /// Returns whether this event may be handled. While the node does not serve, clients are asked to retry.
    pub(crate) fn admits(&mut self, ctx: &mut StepContext, event: &Event) -> bool {
        if self.is_serving() || mutant!(ctx, ServesWhileJoining) {
            return true;
        }
        match event {
            Event::Client { ticket, .. } => {
                self.counters.refused_joining += 1;
                let problem = Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS };
                ctx.effects.push(Effect::Reply { ticket: *ticket, outcome: Outcome::Failed(problem) });
                false
            }
            Event::Admin { ticket, .. } if self.is_leaving() => {
                let problem = AdminProblem::Refused("this process is about to stop; see its log".into());
                ctx.effects.push(Effect::AdminReply { ticket: *ticket, reply: AdminReply::Failed(problem) });
                false
            }
            Event::Message { message, .. } => !self.is_leaving() && is_control_message(message),
            _ => !self.is_leaving(),
        }
    }

    /// Returns whether a message counts. Data messages do not count from a peer that is not verified yet, or
    /// whose disk is outdated or forgotten (R16).
    pub(crate) fn accepts_message(&mut self, from: NodeId, message: &Message) -> bool {
        let counts = is_control_message(message) || self.may_send_data(from);
        self.counters.unverified += u64::from(!counts);
        counts
    }

    /// Removes data messages from the effects from index `first` on, if the node does not serve. This also
    /// silences operations that began earlier.
    pub(crate) fn drop_data_messages(&self, ctx: &mut StepContext, first: usize) {
        if self.is_serving() || mutant!(ctx, ServesWhileJoining) {
            return;
        }
        let is_allowed = |effect: &Effect| match effect {
            Effect::Send { message, .. } => is_control_message(message),
            _ => true,
        };
        if !ctx.effects.iter().skip(first).all(is_allowed) {
            let held: Effects =
                ctx.effects.drain(first.min(ctx.effects.len())..).filter(is_allowed).collect();
            ctx.effects.extend(held);
        }
    }
}

/// Returns whether a message is about the cluster rather than about keys.
fn is_control_message(message: &Message) -> bool {
    matches!(
        message,
        Message::Gossip(_)
            | Message::Consensus(_)
            | Message::PluginFetch { .. }
            | Message::PluginChunk { .. }
    )
}
