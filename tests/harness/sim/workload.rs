//! The client workload: keyspaces of every policy, with few keys and high contention.
//!
//! This module chooses the keys of a run and each client's next request. `clients.rs` sends the requests.

use super::copies;
use super::options::Options;
use super::plugins::{self, Plugin};
use super::rng::SeededRng;
use crate::document::Document;
use crate::history::{History, Key, KeyIndex, Seen, What};
use crate::models::TypeOp;
use bytes::Bytes;
use merganser_core::base::id::NodeId;
use merganser_core::base::key;
use merganser_core::model::catalog::{Catalog, DeleteSemantics, KeyspaceEntry, Policy, Revision, Settings};
use merganser_core::model::plugin::World;
use merganser_core::model::request::{ApplyOptions, Basis, Level, MergeOptions, Sloppiness};
use merganser_core::model::storage_key;
use merganser_core::model::version::{Kind, Stamp};
use merganser_core::protocol::event::Durability;

/// The kinds of keyspaces, by their bit in `Options::keyspaces`.
pub(super) const KEYSPACES: [&str; 13] = [
    "siblings",
    "resolver",
    "views",
    "lww",
    "set",
    "resets",
    "counter",
    "tags",
    "fields",
    "latest",
    "values",
    "documents",
    ATOMIC_NAME,
];
/// The bit of the keyspace that merges at write.
pub(super) const DOCUMENTS: u64 = 1 << 11;
/// The bit and the name of the atomic keyspace, whose keys are in `atomic`.
pub(super) const ATOMIC: u64 = 1 << 12;
pub(super) const ATOMIC_NAME: &str = "atomic";
/// The retention of conflict logs, which outlasts every run.
pub(super) const CONFLICT_LOG_MS: u64 = 86_400_000;
/// The number of distinct elements of a set, or fields of a map.
pub(crate) const PLACES: u8 = 5;

fn settings(bit: usize, name: &str, options: &Options) -> Settings {
    let mut settings = Settings::new(match name {
        "resolver" | "views" => Policy::Resolver(Plugin::Union.reference()),
        "latest" => Policy::Resolver(Plugin::Latest.reference()),
        "values" => Policy::Resolver(Plugin::Values.reference()),
        "documents" => Policy::Resolver(options.document_plugin().reference()),
        "lww" => Policy::Lww,
        ATOMIC_NAME => match options.checked_policy {
            0 => Policy::Atomic,
            1 => Policy::Siblings,
            2 => Policy::Lww,
            _ => Policy::Resolver(Plugin::Documents.reference()),
        },
        "set" | "resets" => Policy::Lattice(Plugin::Set.reference()),
        "counter" => Policy::Lattice(Plugin::Counter.reference()),
        "tags" => Policy::Lattice(Plugin::OrSet.reference()),
        "fields" => Policy::Lattice(Plugin::Map.reference()),
        _ => Policy::Siblings,
    });
    (settings.n, settings.r, settings.w) =
        (options.replicas as u32, options.read_quorum as u32, options.write_quorum as u32);
    let rng = &mut SeededRng::new(options.seed).fork(7);
    let delay_ms = rng.between(20, 300) as u32;
    settings.sloppy = rng.chance(if options.sloppy_permille == 0 { 750 } else { options.sloppy_permille });
    settings.write_back_delay_ms = (name != "views" || rng.chance(500)).then_some(delay_ms);
    settings.durability = match bit {
        _ if options.interval_keyspaces >> bit & 1 == 1 => Durability::Interval,
        _ if options.none_keyspaces >> bit & 1 == 1 => Durability::None,
        _ => Durability::Sync,
    };
    if settings.policy.kind() == Kind::Causal {
        settings.ancestors = options.ancestors as u32;
        settings.conflict_log_ms = (options.conflict_log != 0).then_some(CONFLICT_LOG_MS);
    }
    if options.feed_ms > 0 {
        (settings.change_feed_ms, settings.feed_history.epoch) = (Some(options.feed_ms), 1);
    }
    match name {
        "views" => settings.delete_semantics = DeleteSemantics::PluginDecides,
        "documents" => settings.merge_at_write = true,
        ATOMIC_NAME => (settings.sloppy, settings.merge_at_write) = (false, options.checks_documents()),
        "resets" => settings.delete_semantics = DeleteSemantics::DeleteWins,
        _ => {}
    }
    match options.datacenters {
        0 => settings,
        _ => settings.with_copies(copies::at_first(options, &mut rng.fork(bit as u64))),
    }
}

/// The partition key of all keys that have sort keys.
pub(super) const PARTITION: &[u8] = b"p";

/// Returns a key that all clients share.
pub(super) fn key_of(options: &Options, index: u64) -> Bytes {
    match (format!("k{index}"), options.sorted) {
        (name, 0) => Bytes::from(name),
        (name, _) => key::joined(PARTITION, name.as_bytes()).expect("a partition key and a sort key"),
    }
}

/// Returns the catalog that every node begins with, and the keys of the run.
pub(super) fn keyspaces(options: &Options) -> (Catalog, Vec<Key>) {
    let mut catalog = Catalog::default();
    let mut keys = Vec::new();
    for (bit, name) in KEYSPACES.iter().enumerate() {
        if options.keyspaces & (1 << bit) == 0 {
            continue;
        }
        let settings = settings(bit, name, options);
        let id = KeyspaceEntry::id_of(name);
        let solo = (*name == "siblings").then_some((Bytes::from_static(b"solo"), Some(0)));
        let count = if *name == ATOMIC_NAME { 0 } else { options.keys };
        let shared = (0..count).map(|index| (key_of(options, index), None));
        for (key, solo) in shared.chain(solo) {
            keys.push(Key {
                keyspace: (*name).to_string(),
                keyspace_id: id,
                policy: settings.policy.clone(),
                deletes: settings.delete_semantics,
                storage_key: storage_key::object(id, &key),
                key,
                durability: settings.durability,
                solo,
            });
        }
        let revision = Revision { counter: 1, stamp: Stamp { millis: 1, logical: 0 }, node: NodeId(0) };
        let entry = KeyspaceEntry {
            id,
            name: (*name).to_string(),
            settings,
            epoch: 1,
            former: Vec::new(),
            previous: None,
            revision,
        };
        if let Some(settings) = entry.settings.of_conflict_log() {
            let name = KeyspaceEntry::log_name(name);
            catalog.keyspaces.insert(
                name.clone(),
                KeyspaceEntry { id: KeyspaceEntry::id_of(&name), name, settings, ..entry.clone() },
            );
        }
        catalog.keyspaces.insert((*name).to_string(), entry);
    }
    (catalog, keys)
}

/// A context token that a client holds, and what was returned with it.
#[derive(Clone, Debug)]
pub(super) struct Memory {
    pub(super) token: Bytes,
    pub(super) seen: Seen,
    /// The value that a put may send as its base.
    pub(super) base: Option<Bytes>,
    /// The documents that the client read, or the one that it put.
    pub(super) documents: Vec<Document>,
}

/// A planned request.
pub(super) struct Plan {
    pub(super) key: KeyIndex,
    pub(super) what: What,
    /// The time to live of a put.
    pub(super) ttl_ms: Option<u64>,
    pub(super) basis: Basis,
    pub(super) base: Option<Bytes>,
    pub(super) merge: MergeOptions,
    pub(super) seen: Seen,
    /// The context tokens that a read must cover.
    pub(super) at_least: Vec<Bytes>,
    pub(super) level: Level,
    pub(super) sloppiness: Sloppiness,
    pub(super) siblings: bool,
}

/// Plans a client's next request, for the key `only` or a random one. `remembers` has the client's last
/// context for each key.
pub(super) fn plan(
    options: &Options,
    rng: &mut SeededRng,
    history: &History,
    (client, only): (usize, Option<KeyIndex>),
    remembers: &[Option<Memory>],
) -> Plan {
    let groups = options.client_groups.max(1) as usize;
    let mine: Vec<KeyIndex> = (0..history.keys.len())
        .filter(|key| history.keys[*key].solo.is_some() || key % groups == client % groups)
        .filter(|key| history.keys[*key].solo.is_none_or(|owner| owner == client))
        .filter(|key| only.is_none_or(|only| only == *key))
        .collect();
    let index = mine[rng.below(mine.len() as u64) as usize];
    let key = &history.keys[index];
    let memory = remembers[index].as_ref();
    // Only the reply to a get of a lattice names writes but no dots.
    let has_read_lattice =
        memory.is_some_and(|memory| memory.seen.dots.is_empty() && !memory.seen.ids.is_empty());
    let deletes = has_read_lattice
        && options.lattice_delete_permille > 0
        && rng.chance(options.lattice_delete_permille);
    let what = if deletes { What::Delete } else { what(options, rng, history, index, memory.is_some()) };
    let level = match rng.below(100) {
        _ if key.solo.is_some() => Level::Quorum,
        0..=29 if options.datacenters > 0 => Level::LocalQuorum,
        30..=44 if options.datacenters > 0 => Level::EachQuorum,
        65..=69 if options.datacenters > 0 => Level::LocalOne,
        0..=64 => Level::Keyspace,
        65..=74 => Level::One,
        75..=86 => Level::Quorum,
        87..=94 => Level::All,
        _ => Level::Count(rng.between(1, options.replicas) as u32),
    };
    let reads = matches!(what, What::Get | What::Query | What::Apply(_));
    // A put with no basis at all is rejected in keyspaces that require a context.
    let forgets = what != What::Delete && key.solo.is_none() && rng.chance(options.blind_permille);
    let (basis, seen) = match memory {
        _ if reads => (Basis::Unsaid, Seen::default()),
        Some(memory) if !forgets => (Basis::Context(memory.token.clone()), memory.seen.clone()),
        _ if rng.chance(30) => (Basis::Unsaid, Seen::default()),
        _ => (Basis::Blind, Seen::default()),
    };
    let basis = match on_condition(options, rng, key, &what) {
        true => conditional(basis, &what),
        false => basis,
    };
    let sloppiness = match rng.below(10) {
        // A key's only client must read its own writes: R + W > N, and no fallback replicas.
        _ if key.solo.is_some() => Sloppiness::Strict,
        0..=5 => Sloppiness::Keyspace,
        6 | 7 => Sloppiness::Strict,
        _ => Sloppiness::Sloppy,
    };
    let may_expire = matches!(what, What::Put(..)) && !matches!(key.policy, Policy::Lattice(_));
    let expires = may_expire && rng.chance(options.ttl_permille);
    let ttl_ms = expires.then(|| rng.between(1, options.ttl_ms_max));
    let siblings = rng.chance(500);
    let is_read = matches!(what, What::Get | What::Query);
    let in_session = is_read && options.session_permille > 0 && rng.chance(options.session_permille);
    let at_least = memory.filter(|_| in_session).map(|memory| memory.token.clone()).into_iter().collect();
    let has_context = matches!(basis, Basis::Context(_) | Basis::Unchanged(_));
    let base = memory.and_then(|memory| memory.base.clone()).filter(|_| has_context && rng.chance(300));
    let merge = MergeOptions::default();
    Plan { key: index, what, ttl_ms, basis, base, merge, seen, at_least, level, sloppiness, siblings }
}

/// Decides whether a write is conditional. Only writes to shared keys are, because a key's only client knows
/// its state.
fn on_condition(options: &Options, rng: &mut SeededRng, key: &Key, what: &What) -> bool {
    matches!(what, What::Put(..) | What::Delete)
        && !matches!(key.policy, Policy::Lattice(_))
        && key.solo.is_none()
        && options.condition_permille > 0
        && rng.chance(options.condition_permille)
}

/// Converts a write's basis into the matching condition.
fn conditional(basis: Basis, what: &What) -> Basis {
    match basis {
        Basis::Context(token) => Basis::Unchanged(token),
        _ if matches!(what, What::Put(..)) => Basis::Absent,
        basis => basis,
    }
}

fn what(options: &Options, rng: &mut SeededRng, history: &History, key: KeyIndex, remembers: bool) -> What {
    let facts = &history.keys[key];
    let plugin = Plugin::of_key(history, key);
    let roll = rng.below(100);
    if let Some(plugin) = plugin.filter(|plugin| plugin.world() == World::ReplicatedType) {
        let reads = if options.type_reads_percent == 0 { 35 } else { options.type_reads_percent };
        return match roll {
            _ if roll < reads / 2 => What::Get,
            _ if roll < reads => What::Query,
            _ => What::Apply(operation(plugin, rng, History::write_id(history.ops.len()))),
        };
    }
    // The only client of a key needs a context before it writes.
    if roll < 40 || (facts.solo.is_some() && !remembers) {
        return What::Get;
    }
    if roll >= 88 && remembers {
        return What::Delete;
    }
    let own = History::write_id(history.ops.len());
    let others: Vec<u64> =
        history.writers.keys().copied().filter(|id| written_to(history, *id, key)).collect();
    let id = match rng.pick(&others) {
        Some(id) if facts.solo.is_none() && rng.chance(options.equal_permille) => *id,
        _ => own,
    };
    let value = match facts.policy {
        Policy::Lattice(_) => plugins::set(&[id].into()),
        _ => plugins::plain(id),
    };
    What::Put(value, vec![id])
}

/// Returns a random operation on a built-in type. Counter amounts are far apart, so that a few of them do not
/// add up to another.
fn operation(plugin: Plugin, rng: &mut SeededRng, id: u64) -> TypeOp {
    let throw = rng.next();
    let (place, rare) = ((throw % u64::from(PLACES)) as u8, throw >> 32 & 3 == 0);
    match plugin {
        Plugin::OrSet if rare => TypeOp::Remove(place),
        Plugin::OrSet => TypeOp::Add(place),
        Plugin::Map if rare => TypeOp::Unset(place),
        Plugin::Map => TypeOp::Set(place, id),
        _ => {
            let amount = (throw >> 24) as i64 + 1;
            TypeOp::Count(if rare { -amount } else { amount })
        }
    }
}

/// Returns the options of an operation. A few values outlast the run, so that C1 has something to find.
pub(super) fn apply_options(options: &Options, rng: &mut SeededRng) -> ApplyOptions {
    const LONG_TTL_MS: u64 = 1 << 34;
    if options.type_ttl_ms == 0 {
        return ApplyOptions::default();
    }
    ApplyOptions {
        ttl_ms: Some(if rng.chance(15) { LONG_TTL_MS } else { options.type_ttl_ms }),
        extend_ttl: rng.chance(options.extend_permille),
        query: rng.chance(500).then(Bytes::new),
        ..ApplyOptions::default()
    }
}

fn written_to(history: &History, id: u64, key: KeyIndex) -> bool {
    history.writers.get(&id).is_some_and(|ops| ops.iter().any(|op| history.ops[*op].key == key))
}
