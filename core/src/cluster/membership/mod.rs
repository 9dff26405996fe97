//! Gossip and failure detection, and this node's identity and clocks.
//!
//! ```text
//!   period ─▶ own heartbeat ─▶ digest to a few members ─▶ they answer ─▶ entries, heartbeats
//!                │                                                         │
//!                └─▶ detector: up, suspect, down              entries: boot info, metadata digest, plugins
//!   boot   ─▶ joining: nothing is served until a member has reported what it knows of this node's disk
//! ```
//!
//! Other components ask [`Membership`] who is reachable and what each member has announced. The list of
//! members itself comes from the cluster metadata. All intervals are measured in local time (see
//! [`detector`]), so no decision depends on a clock that may jump.

mod clocks;
mod datacenters;
mod deadlines;
pub(crate) mod detector;
mod drain;
mod entries;
mod exchange;
mod hangs;
mod identity;
mod join;
mod last_copies;
mod members;
mod own_disk;
mod period;
mod questions;
mod records;
mod rivals;
mod stamps;
mod tick_record;
mod view;
mod witness;

pub use crate::model::boot_info::{BootInfo, Entry};
pub use crate::model::presence::{MemberState, RejoinReason, Rival, StandDown};
pub use crate::protocol::message::gossip::{Beat, Gossip};
pub use clocks::ClockOffset;
pub use hangs::HUNG_AFTER_MS;
pub(crate) use identity::RunningIdentity;
pub use view::MemberView;

use crate::base::id::{ActorId, DiskId, Millis, NodeId, PluginHash, Ticket};
use crate::base::mutant::{Mutant, MutantSource};
use crate::base::ring::Datacenter;
use crate::base::uptime::{OtherBoots, UptimeEstimate};
use crate::model::boot_info::ADDRESS_BYTES_MAX;
use crate::model::catalog::{CatalogDigest, Protocol};
use crate::model::config::Config;
use crate::model::layout::Metadata;
use crate::model::rebuilt::RebuiltRanges;
use crate::model::version::Clock;
use crate::protocol::event::{ScanPage, StorageFailure};
use crate::runtime::step::{self, Component, StepContext, Tasks};
use detector::{Detector, LocalTime, Thresholds};
use join::JoinState;
use stamps::StampBound;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A follow-up action for other components. Actions must be carried out in order.
#[derive(Debug, PartialEq)]
pub(crate) enum Action {
    /// A member became reachable, or this node started serving. Work that waited for the member can start.
    Reachable(NodeId),
    /// A member has a new disk, so what was proven about its former disk no longer counts.
    DiskIsNew(NodeId),
    /// This node's disk replaces another one, so nothing is proven about it.
    OwnDiskIsNew,
    /// This node serves from a disk that may lack keys, so repair starts immediately (R17).
    Rebuild,
    /// Members have announced new entries, possibly with other metadata or plugins.
    EntriesChanged,
    /// A member's metadata differs, so it is sent this node's head.
    SendHead(NodeId),
    /// An identity write is durable, so work that waited for a tick or a dot can continue.
    IdentityIsDurable,
    /// Pass this to [`Membership::finish_answer`] once the earlier actions have been carried out.
    FinishAnswer(exchange::RestOfAnswer),
}

/// The purpose of a pending storage operation.
enum Task {
    /// Writes this node's identity.
    Identity,
    /// Reads the member records at startup.
    Members(records::ScanProgress),
    /// Writes a batch of member records. `boots` are the members' boots that it makes durable.
    StoreMembers { batch: u64, boots: Vec<(NodeId, u64)> },
}

impl step::Task for Task {
    const COMPONENT: Component = Component::Membership;
}

/// A node's view of itself and of the other members.
pub(crate) struct Membership {
    identity: RunningIdentity,
    /// Peers to which a link is up.
    links: BTreeSet<NodeId>,
    /// This process's uptime on a monotonic clock. See [`Uptime`](crate::moment::Uptime).
    running_ms: u64,
    other_boots: OtherBoots,
    /// The wall clock, if the server reports it separately from the time of events.
    wall: Option<Millis>,
    time: LocalTime,
    timeout: Thresholds,
    join_state: JoinState,
    /// This node's own entry. Its boot info contains only what is durable.
    own: Entry,
    beat: u64,
    /// All other members.
    peers: BTreeMap<NodeId, Peer>,
    /// Authenticated peers that are not members according to this node's metadata.
    peer: BTreeMap<NodeId, members::NonMember>,
    /// This node's datacenter.
    datacenter: Datacenter,
    /// The ranges that already count, while the disk is being rebuilt.
    pub(crate) rebuilt_ranges: Option<Arc<RebuiltRanges>>,
    /// Whether the metadata names this node.
    is_member: bool,
    /// The actors of members that have left.
    departed_actors: Vec<ActorId>,
    /// The last disks of members that had this node's name and have left. Empty unless the metadata lists this disk.
    namesake_disks: Vec<DiskId>,
    /// The disks that the members have agreed may not return, by member.
    lost: BTreeMap<NodeId, DiskId>,
    /// Some keyspace has one copy of each key, so this node's directory holds keys that no other does.
    has_single_copies: bool,
    /// The former actors that any member has announced.
    dead_actors: BTreeSet<ActorId>,
    /// How often this node has learned of new dead actors since it booted.
    deaths: u64,
    /// When this node's next heartbeat is due.
    due: Millis,
    /// Whether the member records have changes that must be written.
    records_dirty: bool,
    records: records::Records,
    downtime_stored_ms: u64,
    ticked_ms: u64,
    /// Whether a key's state was stored since the last tick.
    stored: bool,
    clocks: clocks::Clocks,
    /// Issues hybrid logical timestamps.
    clock: Clock,
    stamp_bound: StampBound,
    /// The enabled mutant, for queries that run without a `StepContext`.
    mutant: Option<Mutant>,
    tasks: Tasks<Task>,
    actions: Vec<Action>,
    /// The members whose disks refuse values, possibly including this node.
    pub(crate) full_disks: BTreeSet<NodeId>,
    /// The members whose disks finish nothing, possibly including this node.
    pub(crate) stalled_disks: BTreeSet<NodeId>,
    pub(crate) drain: drain::Drain,
    pub(crate) counters: MemberCounts,
}

/// Another member.
#[derive(Default)]
struct Peer {
    entry: Option<Entry>,
    datacenter: Datacenter,
    /// The latest round-trip time of gossip with the member.
    round_trip_ms: Option<u64>,
    /// Whether the member is invited and has not joined yet. It then counts in no majority.
    is_invited: bool,
    /// Whether the member has yet to be added by a membership change.
    is_candidate: bool,
    /// Whether the member is being removed as lost, and therefore serves no keys.
    is_lost_leaver: bool,
    /// The member's boot id that is stored on this node's disk.
    stored_boot_id: Option<u64>,
    /// The member's boot id that is being written.
    storing_boot_id: Option<u64>,
    /// The estimate of the member's uptime.
    time: Option<UptimeEstimate>,
    /// The estimate of the member's wall clock.
    clock: Option<clocks::ClockEstimate>,
    /// The highest timestamp of any register that the member has stored, in milliseconds.
    stamped_ms: u64,
    /// When a message from the member itself last arrived.
    last_message: Option<Millis>,
    /// This node's uptime when it sent the first digest since that message.
    unanswered_since_ms: Option<u64>,
    /// When messages resumed after the last long silence.
    heard_since: Millis,
    /// The latest heartbeat of the boot in `entry`.
    beat: u64,
    detector: Detector,
    /// The state that was last reported in a notice.
    reported_state: Option<MemberState>,
    /// How long this node has seen the member down.
    down_ms: u64,
    /// How long the member has been up and linked without interruption.
    up_ms: u64,
    /// If the member has a new disk, how much longer that may still lack data.
    unfilled_ms: u64,
    /// Whether the member has announced on the current link that its disk is verified and needs no rebuild
    /// (see `last_copies`).
    is_intact: bool,
    /// Whether the member returned with an empty directory and has not announced since that it is intact.
    began_empty: bool,
    /// The boot id on the current link, once this node has verified it (R16).
    verified_boot_id: Option<u64>,
    /// The member's last boot that this process itself has verified on a link.
    witnessed: Option<witness::WitnessedBoot>,
    /// The boot id at the other end of the current link, verified or not.
    linked_boot_id: Option<u64>,
    /// The boot id that passed the handshake, and whose link comes up next.
    admitted_boot_id: Option<u64>,
    /// The newest protocol that the member announced in its handshake.
    protocol: Protocol,
    /// When the link last came up or went down, in local time.
    link_changed_ms: u64,
    /// The process that had this name before the current one, which may be a duplicate (see `rivals`).
    displaced: Option<rivals::Displaced>,
    /// The boot id of a process that was found to be a duplicate.
    duplicate_boot_id: Option<u64>,
    /// The last boot id that was found to come from an outdated disk.
    outdated_boot_id: Option<u64>,
    /// When the member was last sent this node's metadata head, and the XOR of both digests at that time.
    pushed: Option<(u64, CatalogDigest)>,
}

impl Peer {
    /// Returns whether a heartbeat of the member has arrived in this boot, and it is not down.
    fn is_heard(&self) -> bool {
        self.detector.last_heard_ms().is_some() && self.detector.state() != MemberState::Down
    }
}

/// Counters since startup.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemberCounts {
    pub(crate) rounds: u64,
    pub(crate) entries: u64,
    pub(crate) downs: u64,
    pub(crate) old_disks: u64,
    pub(crate) refused_joining: u64,
    pub(crate) unverified: u64,
    pub(crate) names_in_use: u64,
}

impl MutantSource for Membership {
    fn active_mutant(&self) -> Option<Mutant> {
        self.mutant
    }
}

impl Membership {
    pub(crate) fn new(config: &Config, identity: crate::model::boot::Identity, boot_id: u64) -> Membership {
        let address = match config.address.len() <= ADDRESS_BYTES_MAX {
            true => config.address.clone(),
            false => String::new(),
        };
        let boot_info = BootInfo {
            disk: identity.disk,
            boots: identity.boots,
            boot_id,
            tick: identity.tick,
            actor: identity.incarnation.actor,
            former_actors: identity.former_actors.clone(),
            former_disks: identity.former_disks.clone(),
            address,
        };
        let catalog = CatalogDigest([0; 16]);
        let others = config.members.iter().map(|member| member.ring.id).filter(|id| *id != config.node);
        let mut membership = Membership {
            time: LocalTime::default(),
            timeout: Thresholds {
                period_ms: config.gossip_period_ms,
                phi_suspect: config.phi_suspect,
                phi_down: config.phi_down,
            },
            join_state: JoinState::booted(identity.tick),
            own: Entry { node: config.node, revision: 1, boot_info, catalog, ready: Vec::new() },
            beat: 1,
            peers: others.map(|id| (id, Peer::default())).collect(),
            peer: BTreeMap::new(),
            datacenter: Datacenter::DEFAULT,
            rebuilt_ranges: None,
            is_member: true,
            departed_actors: Vec::new(),
            namesake_disks: Vec::new(),
            lost: BTreeMap::new(),
            has_single_copies: false,
            dead_actors: BTreeSet::new(),
            deaths: 0,
            due: Millis(0),
            records_dirty: true,
            records: records::Records::default(),
            downtime_stored_ms: 0,
            ticked_ms: 0,
            stored: false,
            clocks: clocks::Clocks::default(),
            stamp_bound: StampBound::default(),
            counters: MemberCounts::default(),
            identity: RunningIdentity::new(identity),
            links: BTreeSet::new(),
            running_ms: 0,
            other_boots: OtherBoots::default(),
            wall: None,
            clock: Clock::default(),
            mutant: config.active_mutant(),
            tasks: Tasks::default(),
            actions: Vec::new(),
            full_disks: BTreeSet::new(),
            stalled_disks: BTreeSet::new(),
            drain: drain::Drain::default(),
        };
        membership.index_dead_actors();
        membership
    }

    /// Starts gossip, and reads the stored member records. `ready` lists the compiled plugins.
    pub(crate) fn start(&mut self, ctx: &mut StepContext, metadata: &Metadata, ready: Vec<PluginHash>) {
        self.observe_clock(ctx);
        self.follow(ctx, metadata);
        (self.own.catalog, self.own.ready) = (metadata.head.digest, ready);
        let first = 1 + ctx.random() % ctx.config.gossip_period_ms.max(1);
        self.schedule_heartbeat(ctx, ctx.now.after(first));
        self.read_members(ctx);
    }

    /// Returns the actions that have accumulated since the last call.
    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// Handles a completed storage scan.
    pub(crate) fn on_scanned(
        &mut self,
        ctx: &mut StepContext,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        if let Some(Task::Members(found)) = self.tasks.remove(ticket) {
            self.records_scanned(ctx, found, result);
        }
    }

    /// Handles a storage write that completed or failed.
    pub(crate) fn on_written(&mut self, ctx: &mut StepContext, ticket: Ticket, is_ok: bool) {
        match self.tasks.remove(ticket) {
            Some(Task::Identity) => self.identity_written(ctx, is_ok),
            Some(Task::StoreMembers { batch, boots }) => {
                self.records_written(batch, is_ok);
                self.on_boots_stored(ctx, boots, is_ok);
            }
            Some(Task::Members(_)) | None => {}
        }
    }

    /// Notes that a key's state was stored, so that a tick will mark earlier images of the disk as outdated.
    pub(crate) fn state_stored(&mut self) {
        self.stored = true;
    }

    /// Handles a link that came up or went down. The peer must then be verified again.
    pub(crate) fn link_changed(&mut self, ctx: &mut StepContext, node: NodeId, up: bool) {
        let local_ms = self.time.local_ms();
        let Some(peer) = self.peers.get_mut(&node) else {
            self.peer.entry(node).or_default().is_linked = up;
            return self.peer.retain(|other, _| up || *other != node);
        };
        (peer.verified_boot_id, peer.is_intact, peer.link_changed_ms) = (None, false, local_ms);
        peer.linked_boot_id = if up { peer.admitted_boot_id.take() } else { None };
        self.join_state.disk_reports.clear_known(node);
        if up {
            self.links.insert(node);
            self.gossip_with(ctx, node);
            self.actions.push(Action::Reachable(node));
        } else {
            self.links.remove(&node);
        }
        self.report_state_change(ctx, node);
    }

    /// Returns the size of a majority of all members, including this one.
    fn majority(&self) -> usize {
        self.present().count().div_ceil(2) + 1
    }

    /// Returns the other members, except invited ones that have not joined.
    fn present(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(|peer| !peer.is_invited)
    }

    /// Returns whether no other member can be expected to be up.
    fn is_alone(&self) -> bool {
        self.peers.values().all(|peer| peer.is_candidate)
    }

    /// Returns how many other members must agree on a claim about this node before it acts: a majority of the
    /// cluster, or all others if there are fewer.
    pub(crate) fn reports_needed(&self) -> usize {
        self.majority().min(self.present().count()).max(1)
    }

    /// Returns whether this node and the members that it hears from form a majority.
    fn hears_majority(&self) -> bool {
        self.present().filter(|peer| peer.is_heard()).count() + 1 >= self.majority()
    }

    /// Returns a member's latest entry.
    fn entry(&self, node: NodeId) -> Option<&Entry> {
        if node == self.own.node { Some(&self.own) } else { self.peers.get(&node)?.entry.as_ref() }
    }

    fn index_dead_actors(&mut self) {
        let entries = || self.peers.values().filter_map(|peer| peer.entry.as_ref()).chain([&self.own]);
        let mut dead: BTreeSet<ActorId> =
            entries().flat_map(|entry| entry.boot_info.former_actors.iter().copied()).collect();
        dead.extend(&self.departed_actors);
        // A member's current actor is alive, whatever any list says.
        entries().for_each(|entry| {
            dead.remove(&entry.boot_info.actor);
        });
        self.deaths += u64::from(!dead.is_subset(&self.dead_actors));
        self.dead_actors = dead;
    }
}

#[cfg(test)]
mod component_test;
#[cfg(test)]
mod last_copies_test;
#[cfg(test)]
mod membership_test;
#[cfg(test)]
mod verification_test;
