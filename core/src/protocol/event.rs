//! The inputs ([`Event`]) and outputs ([`Effect`]) of a node.
//!
//! ```text
//!   clients ─┐                              ┌─▶ replies
//!   peers   ─┤   Node::handle(now, Event)   ├─▶ messages
//!   storage ─┼─▶            │              ─┼─▶ reads, writes
//!   plugins ─┤              ▼               ├─▶ plugin calls
//!   timers  ─┘           Effects            └─▶ notices
//! ```
//!
//! The node never blocks. Results from storage and plugins arrive as events, like network messages, so the
//! simulator can delay, reorder, drop or fail any of them.

use crate::base::id::{ClientTicket, DiskId, Dot, KeyspaceId, NodeId, PluginHash, Ticket};
use crate::base::maintenance::Order;
use crate::base::ring::Slot;
use crate::model::chunk::{ChunkFailure, ChunkId, ChunkOrder, ChunkSent, StagedChunk};
use crate::model::plugin::{PluginAnswer, PluginCall, PluginFacts};
use crate::model::presence::{MemberState, RejoinReason, Rival, StandDown};
use crate::model::request::{Outcome, Request};
use crate::model::version::{Deletion, Digest};
use crate::protocol::admin::{AdminReply, AdminRequest};
use crate::protocol::message::Message;
use bytes::Bytes;
use std::collections::BTreeSet;

pub use crate::base::record::{Durability, Record, WriteOp};
pub use crate::base::rows::{Rows, RowsBuilder};

/// An input to the node.
#[derive(Clone, Debug)]
pub enum Event {
    /// A client request arrived.
    Client {
        /// Identifies the request in [`Effect::Reply`].
        ticket: ClientTicket,
        /// The request.
        request: Request,
    },
    /// An admin request arrived.
    Admin {
        /// Identifies the request in [`Effect::AdminReply`].
        ticket: ClientTicket,
        /// The request.
        request: AdminRequest,
    },
    /// An operator issued a command for this node only.
    Order(Order),
    /// A peer message arrived. Messages may be lost, delayed or duplicated.
    Message {
        /// The sender, as authenticated by the link.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// The link to a peer went up or down. This suggests reachability but does not guarantee it.
    Link {
        /// The peer.
        peer: NodeId,
        /// Whether the link is now up.
        up: bool,
    },
    /// An [`Effect::Read`] or [`Effect::ReadHead`] completed.
    ReadDone {
        /// The effect's ticket.
        ticket: Ticket,
        /// The folded record, or `None` if the key does not exist.
        result: Result<Option<Record>, StorageFailure>,
    },
    /// An [`Effect::Scan`] completed.
    ScanDone {
        /// The effect's ticket.
        ticket: Ticket,
        /// The page that was read.
        result: Result<ScanPage, StorageFailure>,
    },
    /// Storage's background verifier found unreadable data.
    Damaged {
        /// Half-open ranges of storage keys.
        ranges: Vec<(Bytes, Bytes)>,
    },
    /// Writes completed. Either all have the requested durability, or none is known to.
    WritesDone {
        /// The effects' tickets.
        tickets: Vec<Ticket>,
        /// The result, which applies to all of the writes.
        result: Result<(), StorageFailure>,
    },
    /// An [`Effect::Export`] ended. Every export produces this event.
    Exported {
        /// The effect's ticket.
        ticket: Ticket,
        /// `Ok` if the chunk is durable at its receiver. After a failure it may or may not be.
        result: Result<ChunkSent, ChunkFailure>,
    },
    /// A peer's chunk is staged and waits for [`Effect::Import`].
    ChunkStaged(Box<StagedChunk>),
    /// An [`Effect::Plugin`] call completed.
    PluginDone {
        /// The effect's ticket.
        ticket: Ticket,
        /// The plugin's result or failure.
        answer: PluginAnswer,
    },
    /// A module was compiled or rejected.
    PluginLoaded {
        /// The module's hash.
        hash: PluginHash,
        /// The module's self-description, or why it was rejected.
        result: Result<PluginFacts, String>,
    },
    /// The time from [`crate::Node::next_deadline`] was reached. Sending this at other times is harmless.
    TimerFired,
}

/// A request for one page of a range of storage keys. The page ends at the first limit reached, but holds at
/// least one record if the range has any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageWanted {
    /// The first storage key, inclusive.
    pub from: Bytes,
    /// The end of the range, exclusive.
    pub to: Bytes,
    /// The maximum number of records in the page.
    pub records_max: usize,
    /// The maximum size of the page.
    pub bytes_max: usize,
    /// Read only each record's head (its causal metadata), without values.
    pub heads_only: bool,
    /// Scan in descending key order.
    pub backwards: bool,
    /// In a damaged range, also return the keys that will survive [`Effect::Excise`], with what was merged
    /// into them after the damage.
    pub above_damage: bool,
    /// Whether a client is waiting for the page. Other pages are read in the background.
    pub is_awaited: bool,
    /// Return the records in [`ScanPage::rows`].
    pub as_rows: bool,
}

/// One page of records, in the requested order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanPage {
    /// Storage keys and their folded records. Bodies are empty in a heads-only scan.
    pub entries: Vec<(Bytes, Record)>,
    /// The records, in place of `entries`, if [`PageWanted::as_rows`] was set.
    pub rows: Rows,
    /// Where the next page starts (or ends, in a backward scan). `None` at the end of the range.
    pub next: Option<Bytes>,
    /// Half-open ranges that are damaged. Their contents are unknown.
    pub damaged: Vec<(Bytes, Bytes)>,
    /// A counter that storage advances whenever it finds damage. Pass it to [`Effect::Excise`].
    pub damage_seen: u64,
}

/// Why a storage operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageFailure {
    /// The record is damaged. This must never be treated as "not found".
    Corrupt(String),
    /// Storage is overloaded; retry later.
    Overloaded,
    /// Any other failure. The node is about to stop.
    Failed(String),
}

/// An output of the node, which the driver must perform.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Reply to a client.
    Reply {
        /// The request's ticket.
        ticket: ClientTicket,
        /// The request's outcome.
        outcome: Outcome,
    },
    /// Reply to an admin request.
    AdminReply {
        /// The request's ticket.
        ticket: ClientTicket,
        /// The reply.
        reply: AdminReply,
    },
    /// Send a message to a peer. It is silently dropped if the link is down or its queue is full.
    Send {
        /// The recipient.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Read a key; answered by [`Event::ReadDone`].
    Read {
        /// Identifies this effect in the resulting event.
        ticket: Ticket,
        /// The storage key.
        key: Bytes,
    },
    /// Like [`Effect::Read`], but the record comes without its body.
    ReadHead {
        /// Identifies this effect in the resulting event.
        ticket: Ticket,
        /// The storage key.
        key: Bytes,
    },
    /// Read a range in key order; answered by [`Event::ScanDone`].
    Scan {
        /// Identifies this effect in the resulting event.
        ticket: Ticket,
        /// The range and limits of the page.
        page: PageWanted,
    },
    /// Discard the damage in a range that was found up to `seen`.
    ///
    /// Before this, every key of the range that another replica holds must have been rewritten with a
    /// completed `Put`, after reading the page that reported `seen`. The discarded part continues to hide
    /// older data. There is no completion event: on failure, the range stays damaged and is found again.
    Excise {
        /// The first storage key, inclusive.
        from: Bytes,
        /// The end of the range, exclusive.
        to: Bytes,
        /// The [`ScanPage::damage_seen`] of the page read before the rewrite. Later damage may hide the
        /// rewritten keys, so it is not discarded.
        seen: u64,
    },
    /// Write a batch atomically, in effect order; answered by [`Event::WritesDone`].
    Write {
        /// Identifies this effect in the resulting event.
        ticket: Ticket,
        /// The operations of the batch.
        ops: Vec<WriteOp>,
        /// The durability required before the write completes.
        durability: Durability,
    },
    /// Remove all keys of some spans, durably; answered by [`Event::WritesDone`]. After a failure or a crash any of the keys may be left.
    RemoveSpans {
        /// Identifies this effect in the resulting event.
        ticket: Ticket,
        /// Half-open ranges of storage keys. Nothing is written to them during the removal.
        spans: Vec<(Bytes, Bytes)>,
    },
    /// Send a chunk; answered by [`Event::Exported`].
    Export {
        /// Identifies this effect in the resulting event.
        ticket: Ticket,
        /// The chunk's range, receiver and rate.
        order: Box<ChunkOrder>,
    },
    /// Ingest or drop a staged chunk, and notify its sender. An ingest is answered by [`Event::WritesDone`].
    Import {
        /// The staged chunk.
        chunk: ChunkId,
        /// The ticket for the ingest, or the reason to drop the chunk.
        verdict: Result<Ticket, ChunkFailure>,
    },
    /// Call a plugin; answered by [`Event::PluginDone`].
    Plugin {
        /// Identifies this effect in the resulting event.
        ticket: Ticket,
        /// The plugin to call.
        plugin: PluginHash,
        /// The function and its arguments.
        call: PluginCall,
    },
    /// Compile and cache a module; answered by [`Event::PluginLoaded`].
    LoadPlugin {
        /// The module's hash.
        hash: PluginHash,
        /// The Wasm module.
        module: Bytes,
    },
    /// Evict the compiled code of all modules, from memory and disk, except the listed and built-in ones.
    KeepPlugins {
        /// The modules to keep. Some may not be loaded yet.
        hashes: BTreeSet<PluginHash>,
    },
    /// Move the data directory aside and restart with an empty one, because this disk must not be used again.
    /// The node emits nothing after this.
    RejoinEmpty {
        /// Why the disk must not be used.
        reason: RejoinReason,
    },
    /// Exit, because another process with this node's name takes precedence. The data directory is left
    /// unchanged. The node emits nothing after this.
    StandDown(StandDown),
    /// This node has left the cluster and holds no data, so the process may exit. The node emits nothing
    /// after this.
    Left,
    /// Report an event in logs or metrics.
    Notice(Notice),
}

/// An event that the node reports to operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A peer holds a dot of this node's actor that this node has no record of issuing, so the local data was
    /// rolled back. The node switched to a new actor.
    Amnesia {
        /// The dot that the peer holds.
        seen: Dot,
        /// The highest counter that this node is known to have issued.
        issued: u64,
    },
    /// Two different values have the same dot. The local value was kept. This is a hard error, and the values
    /// are never merged.
    DotReused {
        /// The reused dot.
        dot: Dot,
        /// The storage key.
        key: Bytes,
    },
    /// A lattice operand was quarantined: it is excluded from all joins. A delete whose context covers it
    /// removes it.
    Quarantined {
        /// The keyspace name.
        keyspace: String,
        /// The key.
        key: Bytes,
        /// Why the operand was quarantined.
        reason: String,
    },
    /// This node has coordinated a delete that left a key without a value, in a keyspace with a conflict log.
    Deleted {
        /// The keyspace name.
        keyspace: String,
        /// The key.
        key: Bytes,
        /// What the delete removed.
        deletion: Box<Deletion>,
    },
    /// A plugin call failed. The stored data is unchanged (R7).
    PluginFailed {
        /// The plugin.
        plugin: PluginHash,
        /// The keyspace name.
        keyspace: String,
        /// Why the call failed.
        reason: String,
    },
    /// Write-backs of this key stopped, after too many without a client write (R11).
    BreakerTripped {
        /// The keyspace name.
        keyspace: String,
        /// The key.
        key: Bytes,
    },
    /// A key's context has grown to many spans.
    LargeContext {
        /// The keyspace name.
        keyspace: String,
        /// The key.
        key: Bytes,
        /// The number of spans in the context.
        spans: usize,
    },
    /// A key's merged siblings would exceed the record size limit. The peer's state is not merged here until
    /// a client replaces some of them.
    KeyTooLarge {
        /// The keyspace name.
        keyspace: String,
        /// The key.
        key: Bytes,
        /// The total size of the siblings.
        size_bytes: u64,
    },
    /// A record on disk does not decode or its block is damaged.
    CorruptRecord {
        /// The storage key.
        key: Bytes,
        /// What is wrong with the record.
        reason: String,
    },
    /// A replica that lagged was sent the newer state.
    ReadRepair {
        /// The repaired replica.
        replica: NodeId,
    },
    /// A resolution was stored by this node as the key's owner (R3).
    WroteBack {
        /// The keyspace name.
        keyspace: String,
        /// The key.
        key: Bytes,
    },
    /// Two replicas hold different contents for a key with equal causal metadata, because of a
    /// nondeterministic plugin or bit rot. The larger digest wins on all replicas. A replica that replaces
    /// its content keeps both as evidence.
    Divergence {
        /// The keyspace name.
        keyspace: String,
        /// The key.
        key: Bytes,
        /// The digest of the local content.
        mine: Digest,
        /// The digest of the peer's content.
        theirs: Digest,
        /// The peer.
        peer: NodeId,
        /// The plugin that joins this keyspace's states. If it compares states by fingerprint, different
        /// bytes alone do not imply that it is faulty.
        suspect: Option<PluginHash>,
    },
    /// A range was partly unreadable both here and on another replica, so data that only those replicas held
    /// is lost. Everything that other replicas hold was copied, and the damaged range was discarded.
    RangeLost {
        /// The keyspace name.
        keyspace: String,
        /// The first storage key; inclusive.
        from: Bytes,
        /// The end; exclusive.
        to: Bytes,
        /// The peers that could not read the whole range either.
        peers: Vec<NodeId>,
    },
    /// A leaf of the local Merkle tree did not match its keys, and was corrected.
    LeafCorrected {
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The leaf's slot.
        slot: Slot,
    },
    /// All hints for a node were replayed.
    HintsReplayed {
        /// The node that received the hints.
        target: NodeId,
    },
    /// The cluster metadata (catalog or membership) changed.
    CatalogChanged,
    /// A member has different metadata for the same version, because a voter's disk was rolled back to before
    /// its vote. Neither side accepts the other's changes until an operator recovers the metadata log.
    Forked {
        /// The member.
        node: NodeId,
        /// A version at which the metadata differs. Earlier versions may differ too.
        version: u64,
    },
    /// This node finished booting and now serves requests.
    Joined {
        /// Whether a member already knew this node and verified its disk.
        recognised: bool,
    },
    /// This node is being removed as lost, and serves no keys until the metadata lists its new disk.
    AwaitingListing,
    /// This node's replacement disk was rebuilt and matches the other replicas.
    Rebuilt,
    /// This node's view of a member's state changed.
    Member {
        /// The member.
        node: NodeId,
        /// The new state.
        state: MemberState,
    },
    /// A member's address changed.
    AddressChanged {
        /// The member.
        node: NodeId,
        /// The new address.
        address: String,
    },
    /// A member has come back with an empty disk.
    EmptyDisk {
        /// The member.
        node: NodeId,
        /// The new disk.
        disk: DiskId,
    },
    /// All replicas of some keys have come back with empty directories, and none of them was rebuilt in between.
    AllReplicasEmpty {
        /// The replicas.
        nodes: BTreeSet<NodeId>,
        /// The keyspaces that may have lost keys, at most 16 of them.
        keyspaces: Vec<String>,
    },
    /// This node's directory is outdated and may hold the last copy of some keys. The node keeps it and does not serve.
    OutdatedDiskKept {
        /// Why the directory is outdated.
        reason: RejoinReason,
        /// The members that are not known to be intact.
        waits_for: Vec<NodeId>,
        /// Some keyspace has only one copy of each key, so waiting does not help.
        has_single_copies: bool,
    },
    /// A member is running on an outdated disk, so its messages are ignored.
    OldDisk {
        /// The member.
        node: NodeId,
        /// The outdated disk.
        disk: DiskId,
    },
    /// A member reports that this node's disk is outdated. The disk is abandoned once enough members agree.
    ReportedOutdated {
        /// The reporting member.
        by: NodeId,
        /// How many members have reported it.
        said: usize,
        /// How many reports are required.
        needed: usize,
    },
    /// Another process used this node's name for a while, and only a few members accepted it. This process
    /// continues, and its disk is rebuilt.
    Outlived {
        /// The other process's disk.
        disk: DiskId,
    },
    /// A member is in contact with another process that has this node's name. A joining process waits, and
    /// exits if the conflict persists.
    NameInUse {
        /// The reporting member.
        by: NodeId,
        /// The other process.
        rival: Rival,
    },
    /// This node's wall clock is skewed from the majority's. The node rejects writes whose order or expiry
    /// depends on the clock.
    ClockOff {
        /// How far the clock is ahead; negative if it is behind.
        ahead_ms: i64,
    },
    /// This node's wall clock is no longer skewed.
    ClockRight,
    /// A member was down for so long that the cluster no longer accepts its disk.
    Forgotten {
        /// The member.
        node: NodeId,
        /// The disk that is no longer accepted.
        disk: DiskId,
    },
}

/// Effects in the order in which the node emitted them.
pub type Effects = Vec<Effect>;
