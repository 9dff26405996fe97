//! What a node tells operators of itself: counts since the start, and what is under way.
//!
//! In: the rooms' counts. Out: metrics with their meaning and unit. Absent: how they are shown.

use crate::boot::Incarnation;
use crate::hot_keys::HotKeyView;
use crate::id::Millis;
use crate::node::Node;

/// A snapshot for operators.
#[derive(Clone, Debug)]
pub struct Status {
    /// Who this node is now.
    pub incarnation: Incarnation,
    /// Requests it coordinates or forwards at this moment.
    pub in_flight: usize,
    /// Name, meaning with unit, value.
    pub metrics: Vec<(&'static str, &'static str, f64)>,
}

impl Node {
    /// Requests that this node coordinates or forwards at this moment.
    pub(crate) fn in_flight(&self) -> usize {
        self.writes.under_way()
            + self.reads.under_way()
            + self.coordinator.under_way()
            + self.scans.len()
            + self.census.len()
    }

    /// The keys that are asked for most at this node, the hottest first.
    pub fn hot_keys(&self, now: Millis) -> Vec<HotKeyView> {
        self.coordinator.hot_keys(now)
    }

    /// A snapshot for operators.
    pub fn status(&self) -> Status {
        let (c, m) = (&self.desk.counters, &self.membership.counters);
        let (multiplier, suspect, down) = self.membership.presence();
        let (hints, hint_bytes) = self.hints.totals();
        // Ages are left to the view.
        let collection = self.collection(Millis(0));
        let (chain, layout) = (self.chain(), self.keyspaces.layout());
        let metrics = vec![
            ("writes", "client writes coordinated", c.writes),
            ("reads", "client reads coordinated", c.reads),
            ("forwards", "requests forwarded to a replica", c.forwards),
            ("writes_uncertain", "writes whose patience ended after a dot was issued", c.uncertain),
            ("requests_refused", "requests answered with an error before anything was stored", c.refused),
            ("requests_shed_by_cost", "requests refused because too much was in flight", c.shed),
            ("requests_late", "writes refused because whoever asked had given them up", c.late),
            (
                "requests_clock_refused",
                "writes refused because this node's clock is off and would have ordered or ended them",
                c.clock_refused,
            ),
            ("cost_in_flight_bytes", "what requests in flight weigh", self.desk.load.cost()),
            ("read_repairs", "states sent to replicas that lagged", c.read_repairs),
            ("hedged_reads", "reads that asked one more replica", c.hedges),
            (
                "hedges_refused",
                "reads that waited on, since the budget of extra messages was spent",
                c.hedges_refused,
            ),
            ("probes", "reads that asked a replica to learn how fast it is", c.probes),
            ("requests_too_hot", "requests refused because their key was asked for too much", c.too_hot),
            ("reads_shared", "reads of hot keys answered by another's flight", c.reads_shared),
            ("views", "conflicts shown to a plugin for a read", c.views),
            ("view_cache_hits", "conflicts shown to a reader as the plugin answered before", c.view_hits),
            (
                "view_cache_bytes",
                "plugins' answers kept for further reads",
                self.reads.view_cache_bytes() as u64,
            ),
            ("joins", "lattice states joined by a plugin", c.joins),
            ("plugin_failures", "plugin calls without an answer; the siblings stayed", c.plugin_failures),
            ("unvalidated", "puts kept though the plugin did not look at their value in time", c.unvalidated),
            ("set_aside", "operands of lattices that are joined with nothing from then on", c.set_aside),
            ("write_backs", "resolutions stored by this node as owner", c.write_backs),
            ("breakers_tripped", "keys whose automatic resolution stopped", c.breakers),
            ("amnesias", "times this node found its own data older than what left it", c.amnesias),
            ("dots_reused", "dots seen with two values", c.dots_reused),
            (
                "keys_too_large",
                "times a state was not taken in or sent because a record cannot hold it",
                c.keys_too_large,
            ),
            (
                "messages_too_large",
                "messages to peers that no frame holds, and that were not sent",
                c.messages_too_large,
            ),
            ("large_contexts", "writes to keys whose context has 32 spans or more", c.large_contexts),
            ("corrupt_records", "records that did not decode", c.corrupt_records),
            ("leaves_rescanned", "leaves of the trees worked out anew from their keys", c.leaves_rescanned),
            ("exchanges", "rounds of anti-entropy that came to their end", c.exchanges),
            ("exchanges_idle", "of them, those that found no difference", c.exchanges_idle),
            ("exchange_bytes", "bytes sent by anti-entropy, states included", c.exchange_bytes),
            ("exchange_differences", "keys found to differ from a peer's", c.exchange_differences),
            ("exchange_keys_sent", "states sent to peers that lacked them", c.exchange_keys_sent),
            ("exchange_keys_taken", "states taken in from peers' exchanges", c.exchange_keys_taken),
            (
                "leaves_stale",
                "leaves of the trees whose sum is not known now",
                self.anti_entropy.stale_leaves() as u64,
            ),
            (
                "health_multiplier",
                "by how much this node is more patient for doubt in its own health",
                multiplier,
            ),
            ("members_suspect", "members that are late, or whose link is down", suspect),
            ("members_down_now", "members that are down", down),
            ("gossip_rounds", "members told how far this node knows all of them", m.rounds),
            ("member_entries", "entries of members taken in", m.entries),
            ("members_down", "times a member was taken to be down", m.downs),
            ("old_disks", "boots of members on a disk older than what left it", m.old_disks),
            (
                "messages_unjudged",
                "messages about keys of peers that were not judged yet, or may not speak",
                m.unjudged,
            ),
            ("names_in_use", "times a second process of a member's name was refused", m.names_in_use),
            ("refused_joining", "requests refused because this node had just booted", m.refused_joining),
            (
                "tombstones",
                "keys of which nothing is live, in slots that this node collects, about",
                collection.tombstones_known,
            ),
            ("collection_rounds", "rounds of collection begun here", collection.rounds),
            (
                "collection_blocked",
                "rounds of collection given up, and periods in which none could begin",
                collection.blocked,
            ),
            ("keys_collected", "keys of this disk that were collected", collection.reaped),
            (
                "keyspaces_purged",
                "removals of all that this disk held of a dropped keyspace",
                c.keyspaces_purged,
            ),
            ("contexts_retired", "contexts of this disk that lost their dead actors", collection.retired),
            ("collected_refused", "states refused because they had been collected", collection.refused),
            ("graves", "collected keys that are remembered now", collection.graves),
            ("hints_stored", "hints kept, markers included", c.hints_stored),
            ("hints_home", "hints that went home", c.hints_home),
            ("hints_dropped", "hints not kept for want of room; repair takes over", c.hints_dropped),
            ("hints_given_up", "hints too old to be kept; repair takes over", c.hints_given_up),
            ("hints_malformed", "hints that did not decode or are of no keyspace", c.hints_malformed),
            ("hints", "hints kept now", hints),
            ("hint_bytes", "what they take", hint_bytes),
            ("chain_version", "version of the latest document that this node knows", chain.head.version),
            (
                "chain_voters_unlisted",
                "voters on a new disk, whose votes do not count yet",
                chain.unlisted.len() as u64,
            ),
            (
                "chain_forked",
                "members that have another document of one version than this node",
                chain.forked.len() as u64,
            ),
            (
                "plan_version",
                "version that last changed the members, or the phase of a change",
                layout.plan.0,
            ),
            (
                "move_phase",
                "of a change of members: 0 none, 1 copy, 2 join, 3 switch, 4 back, 5 settled",
                layout.phase().map_or(0, |phase| phase as u64),
            ),
            ("transfer_keys", "states given to members that gain their keys", c.transfer_keys),
            ("transfer_bytes", "bytes given to members that gain their keys", c.transfer_bytes),
            ("chunks_imported", "sorted runs of other members that became tables here", c.chunks_imported),
            ("chunks_failed", "sorted runs that their receivers did not take", c.chunks_failed),
            ("keys_swept", "keys removed from this disk because other members hold them now", c.keys_swept),
            (
                "messages_other_plan",
                "messages about keys of peers that lacked a document, and asked again",
                c.other_plan,
            ),
            ("keys_active", "keys with work under way", self.replica.under_way() as u64),
            ("timers", "timers pending", self.desk.timers.len() as u64),
        ];
        // The shell has told what the wall clock says.
        let clock_ms = self.membership.own_offset(Millis(0)).map_or(0.0, |offset| offset.ahead_ms as f64);
        let clock = (
            "clock_offset_ms",
            "by how much this node's clock is ahead of the majority's; negative: behind",
            clock_ms,
        );
        Status {
            incarnation: self.membership.identity().now().incarnation,
            in_flight: self.in_flight(),
            metrics: metrics
                .into_iter()
                .map(|(name, help, value)| (name, help, value as f64))
                .chain([clock])
                .collect(),
        }
    }
}
