//! The complete parameters of a run. They are drawn from a seed, print as one line, and can be parsed from
//! that line.
//!
//! A seed yields different options whenever the way of drawing them changes, but the expanded line stays
//! valid. Failing runs are therefore stored as lines in `tests/seeds.txt`.

use super::bug::Bug;
use super::faults::FaultKind;
use super::rng::SeededRng;
use merganser_core::base::ring::FALLBACKS_MAX;

macro_rules! options {
    ($($(#[$doc:meta])* $field:ident,)*) => {
        /// The parameters of one run.
        #[derive(Clone, Debug, PartialEq, Eq, Default)]
        pub struct Options {
            $($(#[$doc])* pub $field: u64,)*
            /// The mutant to enable.
            pub bug: Option<Bug>,
        }

        impl Options {
            fn fields(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($field), self.$field),)*]
            }

            fn set(&mut self, name: &str, value: u64) -> bool {
                match name {
                    $(stringify!($field) => self.$field = value,)*
                    _ => return false,
                }
                true
            }
        }
    };
}

options! {
    /// The seed of all random choices.
    seed,
    /// The number of client requests, excluding retries.
    ops,
    /// The number of nodes.
    nodes,
    /// N of every keyspace, or its most copies in one datacenter when the run begins.
    replicas,
    /// R of every keyspace.
    read_quorum,
    /// W of every keyspace.
    write_quorum,
    /// The number of clients. Each waits for one request at a time.
    clients,
    /// A bit mask of the kinds of keyspaces; see `workload::KEYSPACES`.
    keyspaces,
    /// A bit mask of the keyspaces with `interval` durability, which sync shortly after acknowledging.
    interval_keyspaces,
    /// A bit mask of the keyspaces with `none` durability, which never force a sync.
    none_keyspaces,
    /// The number of keys per keyspace.
    keys,
    /// A client's longest pause between two requests.
    think_us_max,
    /// The share of requests with an unknown outcome that are retried.
    retry_permille,
    /// The share of writes that ignore their client's context.
    blind_permille,
    /// The share of puts that reuse the value of another write to the same key.
    equal_permille,
    /// The shortest message delay.
    delay_us_min,
    /// The longest message delay.
    delay_us_max,
    /// The share of messages that are lost.
    loss_permille,
    /// The share of messages that arrive twice.
    duplicate_permille,
    /// The share of messages that take twenty times as long.
    straggler_permille,
    /// The longest time from submitting a write to its group commit.
    disk_us_max,
    /// The share of commits that fail for lack of disk space.
    disk_full_permille,
    /// The share of storage reads that complete after a delay.
    slow_read_permille,
    /// The longest duration of a plugin call.
    plugin_us_max,
    /// The share of plugin calls that fail.
    plugin_failure_permille,
    /// A bit mask of the kinds of faults; see `faults::FaultKind`.
    faults,
    /// The mean time between two faults.
    fault_period_us,
    /// The longest duration of a fault.
    fault_us_max,
    /// The share of link failures that are not reported to the node.
    silent_link_permille,
    /// The largest initial offset of a node's clock.
    skew_ms_max,
    /// How often nodes gossip.
    gossip_period_ms,
    /// How often a node compares its Merkle trees with a peer's.
    anti_entropy_period_ms,
    /// How often tombstone GC runs; 0 disables it.
    collect_period_ms,
    /// The share of puts with a time to live.
    ttl_permille,
    /// The longest time to live.
    ttl_ms_max,
    /// The size at which storage freezes a memtable.
    memtable_bytes,
    /// The share of requests that are delayed in the network, possibly until their client has timed out.
    late_request_permille,
    /// One acknowledgement in this many is verified against the disk images of a power loss; 0 disables that.
    image_one_in,
    /// The percentage of requests to a built-in type or an atomic key that are reads; 0 means 35.
    type_reads_percent,
    /// How often hints are replayed; 0 means every 100 ms.
    hint_period_ms,
    /// The rate of rebalancing and of a rebuild's pulls; 0 means the default.
    transfer_bytes_per_s,
    /// The probability that keyspaces use sloppy quorums; 0 means 750.
    sloppy_permille,
    /// The shortest duration of a fault; 0 means 1 ms.
    fault_us_min,
    /// The probability that a client sends another request for the same key without waiting.
    pipeline_permille,
    /// The share of acknowledged writes that are resent later through any node, as if the reply had been
    /// lost.
    repeat_permille,
    /// If 1, every retry has `retry_of_ms_ago`, as with the client libraries. Otherwise only those of documents do.
    marks_retries,
    /// The mean time between two keyspace changes by operators; 0 disables them.
    operator_period_us,
    /// The share of states that are also sent truncated or with the wrong kind, which the receiver must
    /// reject.
    refused_permille,
    /// How long a member may be down before it is forgotten; 0 means that none is forgotten.
    forget_ms,
    /// A cluster-wide change: 1 for a rolling upgrade, 2 for a rotation of the context signing key, 0 for
    /// none.
    upgrade,
    /// The mean time between two scans; 0 disables them.
    list_period_us,
    /// The share of writes that are conditional.
    condition_permille,
    /// The share of reads that must cover their client's last context (read-your-writes).
    session_permille,
    /// If 1, the keys of a keyspace share one partition key and have sort keys.
    sorted,
    /// The maximum number of keys in a storage page, as if they were large; 0 keeps the limit that `core`
    /// requests.
    page_keys_max,
    /// The mean time between two steps of the operator who changes the membership; 0 keeps it fixed.
    move_period_us,
    /// The number of founders, in runs with membership changes.
    founders,
    /// Each node reports enough stored data for a change to have this many arcs; 0 means one.
    arcs,
    /// A bit mask of the machines whose disks are so full that they remove each arc as soon as it has moved.
    crowded,
    /// The share of the operator's steps during a change that queue another change.
    queue_permille,
    /// The number of fallback replicas per key; 0 means the production value, which exceeds the number of
    /// nodes.
    stand_ins,
    /// The number of ring tokens for each unit of weight; 0 means 8.
    vnodes,
    /// If 1, nothing fails in this run, so membership changes must be invisible to clients (C33). Only
    /// `wan_fault_period_us` may partition the datacenters, which must be invisible at local levels (C41).
    calm,
    /// The number of clients that are plain gRPC stubs. They send neither `until` nor a request id, and keep
    /// using a drained node.
    stubs,
    /// How many ancestors the keyspaces with siblings keep.
    ancestors,
    /// The number of clients that watch keys.
    watchers,
    /// If 1, the keyspaces with siblings have conflict logs, and some scans list conflicts.
    conflict_log,
    /// If 1, storage uses value files, tiny tables and both compaction strategies.
    value_files,
    /// The mean pause between two backups of one operator; 0 disables backups and the restore.
    backup_period_us,
    /// The number of datacenters, up to three. With 0 there is one, and clients use only the global levels
    /// and the default.
    datacenters,
    /// The round-trip time between the most distant datacenters.
    wan_ms,
    /// The mean time between two network partitions between datacenters; 0 disables them.
    wan_fault_period_us,
    /// The share of the operator's changes that alter the copies of keyspaces.
    copies_permille,
    /// The probability that a keyspace begins with fewer copies, or none, in a datacenter.
    fewer_copies_permille,
    /// If 1, each change of copies moves all of them to one datacenter, and a disaster destroys a whole one.
    gathers_copies,
    /// If 1, each client uses only the nodes of one datacenter.
    local_clients,
    /// The number of groups of clients, each of which has its own keys; 0 means one.
    client_groups,
    /// The number of clients that read a document once, and then save it again and again.
    editors,
    /// The share of the requests for a document that are patches.
    patch_permille,
    /// The share of the writes of a document or an atomic key that delete it.
    delete_permille,
    /// If 1, the run ends with a stage in which machines are destroyed during a change (C47).
    disaster,
    /// Like `backup_period_us`, but for the stage of the disaster.
    disaster_backup_period_us,
    /// The mean time between two steps of the operator of `administration`; 0 disables it. It also gives the disks
    /// a ballast, and keeps clients and operators at work during a disaster.
    administration_period_us,
    /// How long an atomic key remembers a write; 0 means the production value.
    retry_window_ms,
    /// The share of the messages of Paxos rounds that are lost, in addition to `loss_permille`.
    round_loss_permille,
    /// The share of those messages that are delayed by up to 400 ms.
    round_delay_permille,
    /// The share of the requests for atomic keys whose client stops waiting at once.
    abandon_permille,
    /// The share of the reads of atomic keys that are scans, and of the others that are watches.
    scan_permille,
    /// The usual time to live of operations on built-in types. With 0 they have none, and no queries.
    type_ttl_ms,
    /// The share of those operations that extend the life of an existing value.
    extend_permille,
    /// The probability that a client deletes a lattice key whose value it has just read.
    lattice_delete_permille,
    /// The number of consumers of change feeds.
    consumers,
    /// The retention of the keyspaces' change feeds; 0 means that they have none.
    feed_ms,
    /// If 1, a run with consumers ends by replacing every disk (C56).
    replaces_disks,
    /// The share of writes whose coordinator is isolated as they arrive, unless one is isolated already.
    isolation_permille,
    /// If 1, documents are JSON, and `json-merge` merges them.
    json,
    /// The share of a client's requests that are for the one document that it usually edits.
    usual_key_permille,
    /// If 1, clients do not resolve the siblings of a document, like an `update` without a conflict callback.
    leaves_siblings,
    /// If not 0, the keys of `--profile atomic` are in a `siblings` (1), `lww` (2) or document (3) keyspace instead,
    /// and all their writes are checked.
    checked_policy,
    /// The share of the edits of a document that remove their field instead of setting it.
    removal_permille,
    /// The share of the retries of a document's put that are sent as a new request, without an id or an age.
    resend_permille,
    /// How many patches a client sends at once when their coordinator is isolated.
    burst,
}

impl Options {
    /// Draws options from a seed. Each kind of failure is enabled independently, so that runs differ in kind
    /// and not only in detail.
    pub fn from_seed(seed: u64, ops: u64) -> Options {
        let (mut options, rng) = (Options::of_fixed_members(seed, ops), &mut SeededRng::new(seed).fork(10));
        if rng.chance(400) {
            options.tune_for_moves(rng);
        }
        if rng.chance(500) {
            options.ancestors = rng.between(1, 8);
        }
        options.watchers = if rng.chance(200) { rng.between(1, 3) } else { 0 };
        options.conflict_log = u64::from(rng.chance(200));
        options.value_files = u64::from(rng.chance(500));
        options
    }

    /// Like [`Options::from_seed`], but without membership changes.
    pub fn of_fixed_members(seed: u64, ops: u64) -> Options {
        let rng = &mut SeededRng::new(seed).fork(1);
        let some = |rng: &mut SeededRng, permille: u64, low: u64, high: u64| {
            let value = rng.between(low, high);
            if rng.chance(permille) { value } else { 0 }
        };
        let mut options = Options { seed, ops, ..Options::default() };
        // At these rates, a single key overdraws the budget.
        options.transfer_bytes_per_s = some(&mut SeededRng::new(seed).fork(31), 250, 32 << 10, 128 << 10);
        options.nodes = rng.between(3, 5);
        options.clients = if rng.chance(800) { rng.between(2, 6) } else { rng.between(8, 16) };
        options.keyspaces = loop {
            let mask = rng.next() & rng.next() & 0x7f;
            if mask != 0 {
                break mask;
            }
        };
        if rng.chance(400) {
            // A single kind of keyspace, so that all clients contend for one or two keys.
            options.keyspaces = 1 << rng.below(7);
        }
        options.keys = if options.clients > 6 { 1 } else { rng.between(1, 2) };
        options.think_us_max = [2_000, 10_000, 40_000][rng.below(3) as usize];
        options.retry_permille = some(rng, 800, 200, 900);
        options.blind_permille = some(rng, 800, 20, 400);
        options.equal_permille = some(rng, 600, 20, 300);
        options.delay_us_min = rng.between(50, 1_000);
        options.delay_us_max = options.delay_us_min + [500, 5_000, 30_000][rng.below(3) as usize];
        options.loss_permille = some(rng, 500, 1, 100);
        options.duplicate_permille = some(rng, 600, 10, 300);
        options.straggler_permille = some(rng, 500, 1, 100);
        options.disk_us_max = [200, 2_000, 15_000][rng.below(3) as usize];
        options.slow_read_permille = some(rng, 700, 50, 1_000);
        options.disk_full_permille = some(rng, 450, 50, 300);
        options.plugin_us_max = [10, 3_000, 30_000][rng.below(3) as usize];
        options.plugin_failure_permille = some(rng, 600, 20, 500);
        options.faults = rng.next() & FaultKind::mask_all();
        if rng.chance(80) {
            options.faults = 0;
        }
        options.fault_period_us = rng.between(20_000, 300_000);
        if rng.chance(300) {
            // Only one or two kinds of faults, but frequent ones.
            let kind = |rng: &mut SeededRng| 1 << rng.below(FaultKind::ALL.len() as u64);
            options.faults = kind(rng) | kind(rng);
            options.fault_period_us = rng.between(5_000, 50_000);
        }
        options.fault_us_max = rng.between(20_000, 800_000);
        options.silent_link_permille = some(rng, 500, 100, 1_000);
        options.skew_ms_max = some(rng, 500, 1, 2_000);
        options.memtable_bytes = [4 << 10, 16 << 10, 64 << 10][rng.below(3) as usize];
        options.image_one_in = some(rng, 50, 20, 60);
        options.replicas = if rng.chance(750) { 3 } else { rng.between(2, options.nodes) };
        options.anti_entropy_period_ms = [300, 500, 2_000][rng.below(3) as usize];
        options.gossip_period_ms = [80, 150, 300][rng.below(3) as usize];
        let majority = options.replicas / 2 + 1;
        (options.read_quorum, options.write_quorum) = match rng.below(10) {
            0 => (1, options.replicas),
            1 => (options.replicas, 1),
            2 => (1, majority),
            _ => (majority, majority),
        };
        if rng.chance(250) {
            options.interval_keyspaces = rng.next() & 0x7f;
            options.none_keyspaces = rng.next() & rng.next() & 0x7f;
        }
        options.collect_period_ms = some(rng, 700, 5, 100);
        options.ttl_permille = some(rng, 400, 20, 600);
        options.ttl_ms_max = rng.between(5, 500);
        options.late_request_permille = some(rng, 500, 5, 100);
        // A fifth of the runs add a built-in type, or use nothing else.
        let kind = 1 << (6 + rng.below(5));
        match rng.below(100) {
            0..=9 => options.keyspaces |= kind,
            10..=14 => options.keyspaces = kind,
            15..=19 => options.tune_for_windows(rng),
            _ => {}
        }
        options.pipeline_permille = some(rng, 300, 50, 500);
        options.operator_period_us = some(rng, 250, 20_000, 200_000);
        options.refused_permille = some(rng, 200, 20, 300);
        options.forget_ms = some(rng, 150, 1_000, 2_000);
        options.upgrade = some(rng, 300, 1, 2);
        options.list_period_us = some(rng, 200, 10_000, 200_000);
        options.condition_permille = some(rng, 250, 50, 900);
        options.session_permille = some(rng, 250, 50, 900);
        options.sorted = some(rng, 400, 1, 1);
        options.page_keys_max = some(rng, 200, 1, 3);
        if options.page_keys_max > 0 && options.keyspaces.count_ones() == 1 && options.ops == ops {
            options.keys = rng.between(3, 8);
        }
        // Only `--profile repeats` resends acknowledged requests. A coordinator that never saw the first
        // write cannot distinguish the resend from a new write (docs/decisions/retries.md), which C16 detects
        // in 1 of 2,000 seeds.
        options
    }

    /// Returns the fewest members with keys that survive this run's faults. A lost disk must be neither the
    /// only copy nor the only voter.
    pub(super) fn holders_min(&self) -> u64 {
        if self.loses_disks() { self.replicas.max(3) } else { 1 }
    }

    /// Returns whether a disk may be lost while members change.
    pub(super) fn loses_disks(&self) -> bool {
        self.allows(FaultKind::DiskLoss) || self.allows(FaultKind::BitRot) || self.forget_ms > 0
    }

    /// Parses the line that [`std::fmt::Display`] prints. Missing options are drawn from the seed, unless the
    /// line was complete when it was written, in which case they are off.
    pub fn parse(line: &str) -> anyhow::Result<Options> {
        let mut pairs = Vec::new();
        let mut bug = None;
        for word in line.split_whitespace() {
            let Some((name, value)) = word.split_once('=') else {
                anyhow::bail!("{word:?} is not name=value");
            };
            if name == "bug" {
                bug = Some(Bug::of_name(value)?);
            } else {
                pairs.push((name, value.parse::<u64>()?));
            }
        }
        let find = |wanted: &str| pairs.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value);
        let Some(seed) = find("seed") else { anyhow::bail!("no seed= in {line:?}") };
        // An old complete line runs without the options added since, except for the gossip and anti-entropy
        // periods.
        let complete = find("nodes").is_some() && find("image_one_in").is_some();
        let drawn = Options::from_seed(seed, find("ops").unwrap_or(200));
        let bare = Options {
            seed,
            gossip_period_ms: drawn.gossip_period_ms,
            anti_entropy_period_ms: drawn.anti_entropy_period_ms,
            ..Options::default()
        };
        let mut options = if complete { bare } else { drawn };
        for (name, value) in pairs {
            anyhow::ensure!(options.set(name, value), "unknown option {name:?}");
        }
        options.bug = bug;
        Ok(options)
    }

    /// Returns the maximum number of fallback replicas per key.
    pub(super) fn fallbacks_max(&self) -> usize {
        if self.stand_ins == 0 { FALLBACKS_MAX } else { self.stand_ins as usize }
    }

    /// Returns whether a kind of fault is enabled.
    pub fn allows(&self, kind: FaultKind) -> bool {
        self.faults & kind.bit() != 0
    }
}

impl std::fmt::Display for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (index, (name, value)) in self.fields().into_iter().enumerate() {
            let space = if index == 0 { "" } else { " " };
            write!(f, "{space}{name}={value}")?;
        }
        self.bug.map_or(Ok(()), |bug| write!(f, " bug={bug:?}"))
    }
}
