//! Who this node is, and who else is there: its identity and its clocks; the members, what each says of itself, and whether its heart beats.
//!
//! ```text
//!   period ─▶ own heart beats ─▶ digest to a few members ─▶ they answer ─▶ news, heartbeats
//!                │                                                           │
//!                └─▶ detector: up, suspect, down                entries: life, catalog, plugins
//!   boot   ─▶ joining: nothing is served until a member has told what it knows of this node's disk
//! ```
//!
//! Everything is reckoned in the node's own time (see [`detector`]); no decision reads a clock that
//! may jump. In: gossip, links, the period. Out: states for the coordinator, entries for the
//! catalog and the fence, notices. Absent: who the members are, which the document says.

mod clocks;
mod deadlines;
pub(crate) mod detector;
mod drain;
mod entries;
mod exchange;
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
mod view;

pub use crate::life::{Entry, Life};
pub use crate::message::gossip::{Beat, Gossip};
pub use crate::presence::{MemberState, RejoinReason, Rival, StandDown};
pub use clocks::ClockOffset;
pub(crate) use identity::RunningIdentity;
pub use view::MemberView;

use crate::catalog::{CatalogDigest, Protocol};
use crate::config::Config;
use crate::event::{ScanPage, StorageFailure};
use crate::id::{ActorId, DiskId, Millis, NodeId, PluginHash, Ticket};
use crate::layout::Document;
use crate::life::ADDRESS_BYTES_MAX;
use crate::moment::Told;
use crate::mutant::Mutant;
use crate::turn::{self, Owner, Tasks, Turn};
use crate::version::Clock;
use detector::{Detector, OwnTime, Patience};
use join::Arrival;
use stamps::StampBound;
use std::collections::{BTreeMap, BTreeSet};

/// What the membership asks of other rooms, in the order in which that is to happen.
#[derive(Debug, PartialEq)]
pub(crate) enum Ask {
    /// A member can be reached again, or this node serves from now on: what waited for the member begins.
    Reachable(NodeId),
    /// A member has another disk: what was proven of the former disk counts no more.
    DiskIsNew(NodeId),
    /// This node's disk comes after another disk: nothing is proven of this one.
    OwnDiskIsNew,
    /// This node serves with a disk that may lack keys: repair begins at once (R17).
    Refill,
    /// Members have said something new of themselves, perhaps of their catalogs and plugins.
    Learned,
    /// A member's document differs: the member is told which one this node has.
    TellHead(NodeId),
    /// A write of the identity is durable: what waited for a tick or for a dot goes on.
    IdentityIsDurable,
    /// This comes back by [`Membership::go_on`], once the asks before it are carried out.
    GoOn(exchange::RestOfAnswer),
}

/// What an answer of storage is for.
enum Task {
    /// This node's identity.
    Identity,
    /// What was known of the members before this boot.
    Members(records::Found),
    /// A batch of the members' records, and the boots of members that wait for it.
    Kept { batch: u64, boots: Vec<(NodeId, u64)> },
}

impl turn::Task for Task {
    const OWNER: Owner = Owner::Membership;
}

/// All that a node knows of itself and of the other members.
pub(crate) struct Membership {
    identity: RunningIdentity,
    /// Peers to which a link is up.
    links: BTreeSet<NodeId>,
    /// See [`crate::moment`].
    running_ms: u64,
    /// What the wall clock says, as far as the shell has told it apart from the time of events.
    wall: Option<Millis>,
    time: OwnTime,
    patience: Patience,
    arrival: Arrival,
    /// What this node says of itself; its life only as far as it is durable.
    own: Entry,
    beat: u64,
    /// All other members.
    peers: BTreeMap<NodeId, Peer>,
    /// Processes that have proven themselves, and are no members here.
    strangers: BTreeMap<NodeId, members::Stranger>,
    /// The document names this node.
    is_member: bool,
    /// Of members that have left.
    departed_actors: Vec<ActorId>,
    /// Whose disk may not come back, and which one, as the members have agreed.
    lost: BTreeMap<NodeId, DiskId>,
    /// Some keyspace has one copy of each key, so this node's directory holds keys that no other does.
    has_single_copies: bool,
    /// Of all members, as they say.
    dead_actors: BTreeSet<ActorId>,
    /// How often this node has learned of more of them since its boot.
    deaths: u64,
    /// When the own heart beats next.
    due: Millis,
    /// Something that must outlive a boot is not kept yet.
    unkept: bool,
    records: records::Records,
    down_kept_ms: u64,
    ticked_ms: u64,
    /// A state was stored since the last tick.
    stored: bool,
    clocks: clocks::Clocks,
    /// Issues stamps.
    clock: Clock,
    stamp_bound: StampBound,
    /// The bug of a simulation: questions are answered without a turn.
    planted: Option<Mutant>,
    tasks: Tasks<Task>,
    asks: Vec<Ask>,
    pub(crate) drain: drain::Drain,
    pub(crate) counters: MemberCounts,
}

/// Another member.
#[derive(Default)]
struct Peer {
    entry: Option<Entry>,
    /// It has not come yet, and counts in no majority.
    is_invited: bool,
    /// No change has added it yet.
    is_candidate: bool,
    /// The session of it that is on this node's disk.
    kept_session: Option<u64>,
    /// The same, being written.
    keeping: Option<u64>,
    /// Its own time.
    time: Option<Told>,
    /// Its wall clock.
    clock: Option<clocks::HeardClock>,
    /// The highest stamp of any register that it has stored, in milliseconds.
    stamped_ms: u64,
    /// Its latest heartbeat in the session of its entry.
    beat: u64,
    detector: Detector,
    /// As it was last told.
    told: Option<MemberState>,
    /// How long this node has seen it down.
    down_ms: u64,
    /// It came with another disk than before: for so long yet something may be missing there.
    unfilled_ms: u64,
    /// On the present link it has said that its directory is examined and needs no rebuild (see `last_copies`).
    is_intact: bool,
    /// It has come back with an empty directory, and has not said since that it is intact.
    began_empty: bool,
    /// The boot that speaks on the present link, once it was judged here (R16).
    speaks: Option<u64>,
    /// The boot at the other end of the present link, judged or not.
    linked: Option<u64>,
    /// The boot that was let in, and is linked next.
    let_in: Option<u64>,
    /// The newest that it speaks, as it said when it was let in.
    protocol: Protocol,
    /// When its link last came up or went down, in own time.
    link_changed_ms: u64,
    /// Who had this name before the present process came, which may be a second one (see `rivals`).
    displaced: Option<rivals::Displaced>,
    /// The session of one that was found to be a second one.
    second: Option<u64>,
    /// Sessions that were found to be of an old disk.
    old_session: Option<u64>,
    /// When the catalog was last sent to it, and in answer to which digest.
    pushed: Option<(u64, CatalogDigest)>,
}

/// Counts since the start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemberCounts {
    pub(crate) rounds: u64,
    pub(crate) entries: u64,
    pub(crate) downs: u64,
    pub(crate) old_disks: u64,
    pub(crate) refused_joining: u64,
    pub(crate) unjudged: u64,
    pub(crate) names_in_use: u64,
}

impl Membership {
    pub(crate) fn new(config: &Config, identity: crate::boot::Identity, session: u64) -> Membership {
        let address = match config.address.len() <= ADDRESS_BYTES_MAX {
            true => config.address.clone(),
            false => String::new(),
        };
        let life = Life {
            disk: identity.disk,
            boots: identity.boots,
            session,
            tick: identity.tick,
            actor: identity.incarnation.actor,
            former_actors: identity.former_actors.clone(),
            former_disks: identity.former_disks.clone(),
            address,
        };
        let catalog = CatalogDigest([0; 16]);
        let others = config.members.iter().map(|member| member.ring.id).filter(|id| *id != config.node);
        let mut membership = Membership {
            time: OwnTime::default(),
            patience: Patience {
                period_ms: config.gossip_period_ms,
                phi_suspect: config.phi_suspect,
                phi_down: config.phi_down,
            },
            arrival: Arrival::booted(identity.tick),
            own: Entry { node: config.node, revision: 1, life, catalog, ready: Vec::new() },
            beat: 1,
            peers: others.map(|id| (id, Peer::default())).collect(),
            strangers: BTreeMap::new(),
            is_member: true,
            departed_actors: Vec::new(),
            lost: BTreeMap::new(),
            has_single_copies: false,
            dead_actors: BTreeSet::new(),
            deaths: 0,
            due: Millis(0),
            unkept: false,
            records: records::Records::default(),
            down_kept_ms: 0,
            ticked_ms: 0,
            stored: false,
            clocks: clocks::Clocks::default(),
            stamp_bound: StampBound::default(),
            counters: MemberCounts::default(),
            identity: RunningIdentity::new(identity),
            links: BTreeSet::new(),
            running_ms: 0,
            wall: None,
            clock: Clock::default(),
            planted: config.planted(),
            tasks: Tasks::default(),
            asks: Vec::new(),
            drain: drain::Drain::default(),
        };
        membership.index_dead_actors();
        membership
    }

    /// Begins with what was known of the members before this boot, which is on the disk. `ready`: the plugins that are compiled.
    pub(crate) fn start(&mut self, turn: &mut Turn, document: &Document, ready: Vec<PluginHash>) {
        self.look_at_clock(turn);
        self.follow(turn, document);
        (self.own.catalog, self.own.ready) = (document.head.digest, ready);
        let first = 1 + turn.random() % turn.config.gossip_period_ms.max(1);
        self.beat_at(turn, turn.now.after(first));
        self.read_members(turn);
    }

    /// What was asked of other rooms since the last call.
    pub(crate) fn asks(&mut self) -> Vec<Ask> {
        std::mem::take(&mut self.asks)
    }

    /// Storage has read a page for this room.
    pub(crate) fn scanned(
        &mut self,
        turn: &mut Turn,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        if let Some(Task::Members(found)) = self.tasks.remove(ticket) {
            self.records_scanned(turn, found, result);
        }
    }

    /// A write of this room is done, or has failed.
    pub(crate) fn written(&mut self, turn: &mut Turn, ticket: Ticket, is_ok: bool) {
        match self.tasks.remove(ticket) {
            Some(Task::Identity) => self.identity_written(turn, is_ok),
            Some(Task::Kept { batch, boots }) => {
                self.records_written(batch, is_ok);
                self.boots_kept(turn, boots, is_ok);
            }
            Some(Task::Members(_)) | None => {}
        }
    }

    /// A state has reached the disk: an image of it from before now is an older one.
    pub(crate) fn state_stored(&mut self) {
        self.stored = true;
    }

    /// The link to a peer came up or went down: whoever speaks next is to be judged anew.
    pub(crate) fn link_changed(&mut self, turn: &mut Turn, node: NodeId, up: bool) {
        let lived_ms = self.time.lived_ms();
        let Some(peer) = self.peers.get_mut(&node) else {
            self.strangers.entry(node).or_default().is_linked = up;
            return self.strangers.retain(|other, _| up || *other != node);
        };
        (peer.speaks, peer.is_intact, peer.link_changed_ms) = (None, false, lived_ms);
        peer.linked = if up { peer.let_in.take() } else { None };
        self.arrival.words.known_no_more(node);
        if up {
            self.links.insert(node);
            self.gossip_with(turn, node);
            self.asks.push(Ask::Reachable(node));
        } else {
            self.links.remove(&node);
        }
        self.state_may_differ(turn, node);
    }

    /// Whether to behave as this bug does. Always false outside of simulations.
    fn mutant(&self, mutant: Mutant) -> bool {
        cfg!(feature = "mutants") && self.planted == Some(mutant)
    }

    /// How many members, this one included, are more than half of all.
    fn majority(&self) -> usize {
        self.present().count().div_ceil(2) + 1
    }

    /// The other members, without those that were invited and have not come.
    fn present(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(|peer| !peer.is_invited)
    }

    /// Whether no other member can be expected to be there.
    fn is_alone(&self) -> bool {
        self.peers.values().all(|peer| peer.is_candidate)
    }

    /// How many others must say something of this node before it obeys: a majority, or all that there are.
    pub(super) fn words_needed(&self) -> usize {
        self.majority().min(self.present().count()).max(1)
    }

    /// Whether this node hears so many members that all others are fewer.
    fn hears_majority(&self) -> bool {
        let is_heard = |peer: &&Peer| {
            peer.detector.last_heard_ms().is_some() && peer.detector.state() != MemberState::Down
        };
        self.present().filter(is_heard).count() + 1 >= self.majority()
    }

    /// What a member last said of itself.
    fn entry(&self, node: NodeId) -> Option<&Entry> {
        if node == self.own.node { Some(&self.own) } else { self.peers.get(&node)?.entry.as_ref() }
    }

    fn index_dead_actors(&mut self) {
        let entries = || self.peers.values().filter_map(|peer| peer.entry.as_ref()).chain([&self.own]);
        let mut dead: BTreeSet<ActorId> =
            entries().flat_map(|entry| entry.life.former_actors.iter().copied()).collect();
        dead.extend(&self.departed_actors);
        // Whatever anybody says: who issues dots is alive.
        entries().for_each(|entry| {
            dead.remove(&entry.life.actor);
        });
        self.deaths += u64::from(!dead.is_subset(&self.dead_actors));
        self.dead_actors = dead;
    }
}

#[cfg(test)]
mod door_test;
#[cfg(test)]
mod last_copies_test;
#[cfg(test)]
mod membership_test;
#[cfg(test)]
mod who_speaks_test;
