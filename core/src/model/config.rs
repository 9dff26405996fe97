//! A node's static configuration: its id, the initial members, timeouts and limits.
//!
//! The server builds it from its own validated configuration.

use crate::base::id::{NodeId, PluginHash};
use crate::base::mutant::{Mutant, MutantSource};
use crate::base::ring::{FALLBACKS_MAX, RingNode};
use crate::model::catalog::{PluginEntry, PluginRef, Protocol};
use crate::model::version::causal::done::RETRY_WINDOW_MS;
use std::collections::BTreeMap;

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    /// The human-readable name, from which the id is derived.
    pub name: String,
    /// The member's description on the ring.
    pub ring: RingNode,
}

/// A node's configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's id. It must be one of the members.
    pub node: NodeId,
    /// All members, including this node. Once the node has cluster metadata, it replaces them with the
    /// members listed there.
    pub members: Vec<Member>,
    /// For an invited node, the metadata version that invited it. `members` then lists only the nodes from
    /// which it fetches the metadata.
    pub invited_at: Option<u64>,
    /// The cluster's name.
    pub cluster: String,
    /// The secret that all nodes share. Contexts are signed with a key derived from it until the catalog has
    /// context keys.
    pub cluster_secret: Vec<u8>,
    /// A secret that is unique to this boot and known to no other node. New context keys are derived from it.
    pub fresh_secret: [u8; 32],
    /// The newest protocol that this node speaks.
    pub protocol: Protocol,
    /// The plugins that ship with every node.
    pub built_in: Vec<PluginEntry>,
    /// The built-in modules of earlier releases, each with the plugin that has replaced it and reads its states.
    pub replaced: BTreeMap<PluginHash, PluginRef>,
    /// The replaced modules that the previous release runs. They stand in for the built-in plugins of their names until
    /// the upgrade is finalized.
    pub interim: Vec<PluginEntry>,
    /// Whether the built-in plugins are already compiled. If not, the server compiles those that a keyspace
    /// refers to, and reports each with [`crate::protocol::event::Event::PluginLoaded`].
    pub built_in_compiled: bool,
    /// The plugins that are known to have a size check before they are loaded.
    pub size_checking: Vec<PluginHash>,
    /// Default request timeout.
    pub timeout_ms: u64,
    /// Maximum timeout that a request may ask for.
    pub timeout_ms_max: u64,
    /// How long a read waits for an answer before it asks one more replica.
    pub hedge_ms: u64,
    /// This node's peer address. It is gossiped, so that peers notice when it changes.
    pub address: String,
    /// The interval of heartbeats and gossip. The failure detector's timeouts are derived from it.
    pub gossip_period_ms: u64,
    /// The number of members to gossip with in each period.
    pub fanout: usize,
    /// The phi value at which a member is suspect, and is asked only after the others.
    pub phi_suspect: f64,
    /// The phi value at which a member counts as down. It is scaled by the local health multiplier.
    pub phi_down: f64,
    /// How long a booting node waits for a member that can verify its disk, before it serves anyway.
    pub join_timeout_ms: u64,
    /// How long a member may be down before it is forgotten, after which its disk is no longer accepted.
    pub forget_ms: u64,
    /// How long a write waits for a primary before it tries a fallback replica. Requests with a short timeout
    /// wait less.
    pub fallback_after_ms: u64,
    /// The number of fallback replicas of a key, which must be the same on every member. Simulations use
    /// fewer, so that slots have different scopes even in a small cluster.
    pub fallbacks_max: usize,
    /// Maximum size of the hints for one node, in bytes. Beyond it, repair takes over.
    pub hint_bytes_max: u64,
    /// Hints older than this are sent to the key's other primaries, and repair takes over.
    pub hint_age_ms_max: u64,
    /// The rate limit of hint replay, for all targets together.
    pub hint_rate_bytes_per_s: u64,
    /// Maximum number of hints in flight to one node.
    pub hint_window: usize,
    /// How often to check whether hints can be replayed.
    pub hint_period_ms: u64,
    /// How often a round of anti-entropy begins.
    pub anti_entropy_period_ms: u64,
    /// The rate limit for data that repair sends.
    pub repair_bytes_per_s: u64,
    /// Anti-entropy compares a slot with more keys than this by the sums of its parts, instead of listing it.
    /// An `lww` write to such a slot reads its key's head.
    pub large_slot_keys: u64,
    /// The rate limit for data that this node sends during rebalancing, or pulls during a rebuild.
    pub transfer_bytes_per_s: u64,
    /// Rebalancing proceeds in arcs of which this node stores at most about this many bytes. Must be at least
    /// 1.
    pub arc_bytes_max: u64,
    /// The percentage of the disk that all change logs together may take.
    pub change_log_percent: u64,
    /// How often to scan for tombstones to collect. 0 disables the scan.
    pub collect_period_ms: u64,
    /// How long a GC marker is kept. Must be longer than any message or request can be in flight.
    pub gc_marker_ms: u64,
    /// The memory for GC markers. While they fill it, this node confirms no further keys.
    pub gc_marker_bytes: usize,
    /// How long an atomic key remembers a write for its retries, and so how long a deleted one is kept.
    pub atomic_retry_window_ms: u64,
    /// Requests in flight beyond which new ones are shed.
    pub in_flight_max: usize,
    /// Maximum total cost of the requests in flight, in bytes. Beyond it, new requests are shed.
    pub cost_in_flight_max: u64,
    /// The per-key read rate at which concurrent reads of the key are coalesced (see `reads`). 0 coalesces
    /// reads of every key.
    pub shared_reads_per_s: u32,
    /// While a key's stored siblings have at most this many bytes, a write logs its whole state and not a part.
    pub rewritten_bytes_max: usize,
    /// Size of the cache of plugin results, in bytes.
    pub view_cache_bytes: usize,
    /// Size of the cache of recent values that serve as bases of three-way merges.
    pub base_cache_bytes: usize,
    /// The budget of a document's edit log in bytes, besides four times the document's size.
    pub edit_log_bytes: usize,
    /// Maximum number of keys that are scheduled for write-back.
    pub write_back_keys_max: usize,
    /// The interval between scrub passes (see `scrub`).
    pub scrub_period_ms: u64,
    /// The lowest rate at which the scrub reads.
    pub scrub_bytes_per_s: u64,
    /// The mutant (deliberate bug) to enable, which the simulation must detect.
    #[cfg(any(test, debug_assertions))]
    pub mutant: Option<Mutant>,
}

impl Config {
    /// Creates a configuration with default timeouts and limits.
    pub fn new(node: NodeId, members: Vec<Member>, cluster_secret: Vec<u8>) -> Config {
        Config {
            node,
            members,
            invited_at: None,
            cluster: String::new(),
            cluster_secret,
            fresh_secret: [0; 32],
            protocol: Protocol::NEWEST,
            built_in: Vec::new(),
            replaced: BTreeMap::new(),
            interim: Vec::new(),
            built_in_compiled: true,
            size_checking: Vec::new(),
            timeout_ms: 2_000,
            timeout_ms_max: 60_000,
            hedge_ms: 20,
            address: String::new(),
            gossip_period_ms: 250,
            fanout: 3,
            phi_suspect: 5.0,
            phi_down: 8.0,
            join_timeout_ms: 2_000,
            forget_ms: 7 * 24 * 3_600 * 1_000,
            fallback_after_ms: 200,
            fallbacks_max: FALLBACKS_MAX,
            hint_bytes_max: 256 << 20,
            hint_age_ms_max: 3 * 3_600_000,
            hint_rate_bytes_per_s: 32 << 20,
            hint_window: 64,
            hint_period_ms: 500,
            anti_entropy_period_ms: 10_000,
            repair_bytes_per_s: 32 << 20,
            large_slot_keys: 256,
            transfer_bytes_per_s: 256 << 20,
            change_log_percent: 5,
            arc_bytes_max: 4 << 30,
            collect_period_ms: 200,
            gc_marker_ms: 300_000,
            gc_marker_bytes: 80 << 20,
            atomic_retry_window_ms: RETRY_WINDOW_MS,
            in_flight_max: 20_000,
            cost_in_flight_max: 256 << 20,
            shared_reads_per_s: 500,
            rewritten_bytes_max: 0,
            view_cache_bytes: 16 << 20,
            base_cache_bytes: 16 << 20,
            edit_log_bytes: 512 << 10,
            write_back_keys_max: 100_000,
            scrub_period_ms: 7 * 24 * 3_600_000,
            scrub_bytes_per_s: 4 << 20,
            #[cfg(any(test, debug_assertions))]
            mutant: None,
        }
    }

    /// Returns this node's name.
    pub(crate) fn own_name(&self) -> String {
        let own = self.members.iter().find(|member| member.ring.id == self.node);
        own.map_or_else(String::new, |member| member.name.clone())
    }
}

impl MutantSource for Config {
    fn active_mutant(&self) -> Option<Mutant> {
        #[cfg(any(test, debug_assertions))]
        return self.mutant;
        #[cfg(not(any(test, debug_assertions)))]
        None
    }
}
