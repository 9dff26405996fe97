//! A simulated machine: a disk that outlives processes, and at most one running process.
//!
//! `Machine::boot` mirrors the server's startup: it reads the identity, renews it and syncs it before the
//! node serves. The other methods let the checkers read what the disk holds now, or would hold after a power
//! loss.

use super::bug::Bug;
use super::chunks::Staged;
use super::front::Heartbeat;
use super::full_disks::BALLAST_BYTES;
use super::options::Options;
use super::rot::Rot;
use crate::properties::c12_disk::DurableWrites;
use crate::properties::{Check, violated};
use bytes::Bytes;
use merganser_core::Node;
use merganser_core::base::id::{ActorId, DiskId, Millis, NodeId};
use merganser_core::base::mutant::Mutant;
use merganser_core::base::ring::Datacenter;
use merganser_core::model::boot::{self, Incarnation};
use merganser_core::model::catalog::Protocol;
use merganser_core::model::chunk::ChunkId;
use merganser_core::model::config::Config;
use merganser_core::model::layout::{Ledger, Metadata};
use merganser_core::model::storage_key;
use merganser_core::model::version::{KeyState, codec};
use merganser_core::protocol::event::{Durability, Record, StorageFailure, WriteOp};
use merganser_core::services::fold;
use merganser_core::services::handoff;
use merganser_storage::fs::sim::SimFs;
use merganser_storage::{CommitSink, Db, Error, Expiry, Fold, FoldError, KeySpan, Op, Priority, Winner};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

/// The wall time at which every run starts. It is far from zero, so that clocks can be wrong in both
/// directions.
pub(super) const EPOCH_MS: u64 = 1_800_000_000_000;
const DIR: &str = "/merganser";

/// A machine.
pub(super) struct Machine {
    /// The name in traces and reports.
    pub(super) name: String,
    /// The member name under which the machine's processes run.
    pub(super) member: String,
    pub(super) id: NodeId,
    pub(super) datacenter: Datacenter,
    pub(super) fs: SimFs,
    pub(super) process: Option<Process>,
    pub(super) boots: u64,
    /// Until when the process is paused. Its events are held back meanwhile.
    pub(super) paused_until_us: Option<u64>,
    /// Whether the disk is full.
    pub(super) disk_full: bool,
    /// The offset of the machine's clock from the true time.
    pub(super) skew_ms: i64,
    /// An additional, temporary and arbitrarily large offset of the wall clock. The driver's clock does not
    /// follow it.
    pub(super) wall_off_ms: i64,
    /// The factor by which commits are slowed down.
    pub(super) disk_slowness: u64,
    /// A fault to trigger after this many more states have been sent.
    pub(super) tripwire: Option<(u64, Trip)>,
    /// An old copy of the disk, which may be restored.
    pub(super) old_disk: Option<SimFs>,
    /// Whether the disk is an old copy. The node must detect that or do no harm.
    pub(super) is_rolled_back: bool,
    /// Whether the disk is a copy of another machine's, so that the node must refuse to start.
    pub(super) is_anothers_disk: bool,
    /// Whether a member has accepted a duplicate process with this name during this disk's lifetime, and so
    /// may consider the duplicate's disk newer.
    pub(super) displaced: bool,
    /// Set if the disk has, or may have, flipped bits.
    pub(super) rot: Option<Rot>,
    /// The writes that storage reported as synced.
    pub(super) durable_writes: DurableWrites,
    /// The actor of the last boot.
    last_actor: Option<ActorId>,
    /// Whether the machine runs the previous release.
    pub(super) is_older: bool,
    /// Whether the machine is not a member. It runs nothing until it is invited.
    pub(super) is_outside: bool,
    /// The metadata version of the last invitation.
    pub(super) invited_at: Option<u64>,
    /// Whether an operator has declared the member permanently lost.
    pub(super) was_declared_lost: bool,
}

/// The fault that a tripwire triggers, after a state was sent but before its local write is synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trip {
    /// A power loss, which leaks dots that were never synced.
    PowerLoss,
    /// The write fails for lack of space, while later writes build on the state that is lost.
    NoSpace,
}

/// A running node.
pub(super) struct Process {
    pub(super) node: Node,
    pub(super) db: Db,
    pub(super) done: Arc<Done>,
    pub(super) boot: u64,
    /// When the process was started.
    pub(super) begun_us: u64,
    pub(super) heartbeat: Heartbeat,
    /// Whether the node has joined the cluster and serves requests.
    pub(super) joined: bool,
    /// The deadline for which a timer is set.
    pub(super) armed: Option<Millis>,
    /// The number of the timer that was set last.
    pub(super) timer: u64,
    /// Whether a disk step is scheduled.
    pub(super) disk_due: bool,
    pub(super) staged: BTreeMap<ChunkId, Staged>,
}

/// Storage completions that have not been passed to the node yet.
#[derive(Default)]
pub(super) struct Done(Mutex<Vec<Completed>>);

/// The tickets of a commit, and its result.
type Completed = (Vec<u64>, Result<(), Error>);

impl Done {
    pub(super) fn take(&self) -> Vec<Completed> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl CommitSink for Done {
    fn committed(&self, tickets: &[u64], result: Result<(), Error>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((tickets.to_vec(), result));
    }
}

/// Adapts the fold of `core` to storage, as the server does.
struct CoreFold;

impl Fold for CoreFold {
    fn fold(
        &self,
        key: &[u8],
        newest_first: &[merganser_storage::Record],
    ) -> Result<merganser_storage::Record, FoldError> {
        let records: Vec<Record> = newest_first.iter().map(to_core).collect();
        fold::fold(key, &records).map(to_storage).map_err(|error| FoldError(error.to_string()))
    }

    fn fold_eagerly(&self, key: &[u8], newer_head: &Bytes, older_head: &Bytes) -> Option<Bytes> {
        fold::fold_at_once(key, newer_head, older_head)
    }

    fn wins(&self, key: &[u8], newer_head: &Bytes, older_head: &Bytes) -> Option<Winner> {
        let newer_wins = fold::newer_wins(key, newer_head, older_head)?;
        Some(if newer_wins { Winner::Newer } else { Winner::Older })
    }

    fn priority(&self, key: &[u8], head: &Bytes) -> Priority {
        if storage_key::is_bookkeeping(key) {
            Priority::Essential
        } else if fold::holds_delete(key, head) {
            Priority::Delete
        } else {
            Priority::Value
        }
    }

    fn expiry(&self, key: &[u8], head: &Bytes) -> Option<Expiry> {
        let (at, head) = fold::expiry(key, head)?;
        Some(Expiry { at_ms: at.0, head })
    }
}

/// The random values that a starting process would get from the operating system.
#[derive(Clone, Copy)]
pub(super) struct BootEntropy {
    pub(super) actor: u64,
    pub(super) disk: u64,
    pub(super) seed: u64,
}

/// Why a machine failed to boot.
#[derive(Debug)]
pub(super) enum BootFailure {
    /// A transient disk error.
    Disk(String),
    /// The disk's contents are invalid.
    Damaged(String),
}

impl Machine {
    pub(super) fn new(name: String) -> Machine {
        Machine {
            id: NodeId::from_name(&name),
            datacenter: Datacenter::DEFAULT,
            member: name.clone(),
            name,
            fs: SimFs::new(),
            process: None,
            boots: 0,
            paused_until_us: None,
            disk_full: false,
            skew_ms: 0,
            wall_off_ms: 0,
            disk_slowness: 1,
            tripwire: None,
            old_disk: None,
            is_rolled_back: false,
            is_anothers_disk: false,
            displaced: false,
            rot: None,
            durable_writes: DurableWrites::default(),
            last_actor: None,
            is_older: false,
            is_outside: false,
            invited_at: None,
            was_declared_lost: false,
        }
    }

    /// Returns the protocol version of the machine's release.
    pub(super) fn protocol(&self) -> Protocol {
        if self.is_older { Protocol::OLDEST } else { Protocol::NEWEST }
    }

    /// Returns the disk that its process has announced.
    pub(super) fn running_disk(&self) -> Option<DiskId> {
        Some(self.process.as_ref()?.node.boot_info_of(self.id)?.disk)
    }

    /// Returns how far the wall clock is ahead of the true time.
    pub(super) fn ahead_ms(&self) -> i64 {
        self.skew_ms.saturating_add(self.wall_off_ms)
    }

    /// Returns the time on the wall clock.
    pub(super) fn wall(&self, now_us: u64) -> Millis {
        Millis((EPOCH_MS + now_us / 1000).saturating_add_signed(self.ahead_ms()))
    }

    /// Returns the time on the driver's clock.
    pub(super) fn now(&self, now_us: u64) -> Millis {
        Millis((EPOCH_MS + now_us / 1000).saturating_add_signed(self.skew_ms))
    }

    /// Returns the virtual time at which the driver's clock will read `at`.
    pub(super) fn when_us(&self, at: Millis) -> u64 {
        at.0.saturating_add_signed(-self.skew_ms).saturating_sub(EPOCH_MS).saturating_mul(1000)
    }

    /// The storage settings of a simulated node.
    fn storage_options(options: &Options) -> merganser_storage::Options {
        let memtable_bytes = usize::try_from(options.memtable_bytes).unwrap_or(64 << 10);
        let ballast_bytes = if options.administration_period_us == 0 { 0 } else { BALLAST_BYTES };
        let usual = merganser_storage::Options {
            memtable_bytes,
            ballast_bytes,
            ..merganser_storage::Options::stepped()
        };
        if options.value_files == 0 {
            return usual;
        }
        // Sizes at which the few small values of a run fill several tables and value files.
        merganser_storage::Options {
            large_value_bytes: 8,
            block_bytes: 256,
            partition_blocks: 2,
            table_bytes_max: 2_048,
            compaction_bytes_max: 4_096,
            table_value_files_max: 16,
            open_files_max: 4,
            garbage_percent: 30,
            ..usual
        }
    }

    /// Starts a process.
    pub(super) fn boot(
        &mut self,
        options: &Options,
        config: Config,
        initial: &Metadata,
        fresh: BootEntropy,
        now_us: u64,
    ) -> Result<(), BootFailure> {
        assert!(self.process.is_none(), "a machine runs at most one process");
        let damaged =
            |what: &str, error: &dyn std::fmt::Display| BootFailure::Damaged(format!("{what}: {error}"));
        let done = Arc::new(Done::default());
        let opened = Db::open(
            Arc::new(self.fs.clone()),
            Path::new(DIR),
            Machine::storage_options(options),
            Arc::new(CoreFold),
            done.clone(),
        );
        let (db, _) = opened.map_err(|error| match error {
            Error::Io { .. } | Error::NoSpace { .. } | Error::Poisoned { .. } => {
                BootFailure::Disk(error.to_string())
            }
            other => BootFailure::Damaged(format!("open: {other}")),
        })?;
        // The strategy changes with each boot.
        if options.value_files != 0 && self.boots.is_multiple_of(2) {
            let (from, to) = storage_key::objects_all();
            db.set_leveled(vec![KeySpan { from, to }]);
        }
        let read = |key: Bytes| db.get(&key).map_err(|error| damaged("read", &error));
        let identity = read(storage_key::identity())?.map(|record| to_core(&record));
        let mut owner = boot::DiskOwner { cluster: "sim".into(), node: self.member.clone() };
        if let (Some(Bug::AnothersDiskStarts), Some(record)) = (options.bug, &identity)
            && let Err(boot::UnusableDisk::Owner(whose)) =
                boot::begin(Some(record), &owner, fresh.actor, fresh.disk)
        {
            owner = whose;
        }
        let (mut identity, renewed) = boot::begin(identity.as_ref(), &owner, fresh.actor, fresh.disk)
            .map_err(|error| damaged("identity", &error))?;
        if options.bug == Some(Bug::Core(Mutant::StableActor))
            && identity.incarnation.actor.0 == fresh.actor
            && let Some(actor) = self.last_actor
        {
            identity.incarnation = Incarnation { actor, issued: highest_counter(&db, actor) };
        }
        let body = |key| read(key).map(|record| record.map(|record| record.body));
        let (metadata, journal) = (body(storage_key::metadata())?, body(storage_key::journal())?);
        let mut ops = vec![to_op(renewed)];
        // As in production, only a founder's first disk starts with the catalog. Later disks learn it from
        // the members.
        let ledger = if metadata.is_none() && self.boots == 0 {
            let mut ledger = Ledger::new(initial.clone(), identity.disk);
            ledger.require_full_write();
            ops.extend(ledger.take_write().into_iter().flatten().map(to_op));
            ledger
        } else {
            Ledger::open(metadata, journal, &config.members, identity.disk)
                .map_err(|error| damaged("ledger", &error))?
        };
        let protocol = ledger.metadata().catalog.protocol();
        if protocol > self.protocol() {
            return Err(damaged("catalog", &format!("is of protocol {protocol}")));
        }
        db.write(ops, merganser_storage::Durability::Sync)
            .map_err(|error| BootFailure::Disk(error.to_string()))?;
        self.boots += 1;
        self.last_actor = Some(identity.incarnation.actor);
        let node = Node::new(config, identity, ledger, fresh.seed);
        self.process = Some(Process {
            node,
            db,
            done,
            boot: self.boots,
            begun_us: now_us,
            heartbeat: Heartbeat::default(),
            joined: false,
            armed: None,
            timer: 0,
            disk_due: false,
            staged: BTreeMap::new(),
        });
        Ok(())
    }

    /// Replaces the machine's disk.
    pub(super) fn replace_disk(&mut self, disk: SimFs, is_rolled_back: bool) {
        assert!(self.process.is_none(), "the disk must not be in use");
        self.fs = disk;
        self.durable_writes = DurableWrites::default();
        (self.is_rolled_back, self.is_anothers_disk, self.rot) = (is_rolled_back, false, None);
        self.displaced = false;
    }

    /// Checks C12 against the running process's storage.
    pub(super) fn check_durable_writes(&self) -> Check {
        let Some(process) = &self.process else { return Ok(()) };
        self.durable_writes.verify(&self.name, self.rot.is_some(), |key| {
            let found = process.db.get(key).map_err(|error| error.to_string())?;
            Ok(found.as_ref().map(to_core))
        })
    }

    /// Accepts the disk's current contents of a discarded range as the new baseline for C12.
    pub(super) fn on_range_discarded(&mut self, keys: &KeySpan) {
        let Some(process) = &self.process else { return };
        let read = |key: &Bytes| process.db.get(key).ok().flatten().map(|record| to_core(&record));
        self.durable_writes.range_discarded(|key| keys.from <= *key && *key < keys.to, read);
    }

    /// Returns all keys on the disk of a running process.
    pub(super) fn keys_on_disk(&self) -> Vec<Bytes> {
        let all = (std::ops::Bound::Unbounded, std::ops::Bound::Unbounded);
        let keys = self.process.iter().flat_map(|process| process.db.scan_heads(all.clone()));
        keys.filter_map(|entry| Some(entry.ok()?.0)).collect()
    }

    /// Returns whether a storage key is an object of a keyspace that is not in the node's catalog.
    pub(super) fn must_purge(&self, key: &Bytes) -> bool {
        let (Some(process), Some((keyspace, _))) = (&self.process, storage_key::parse_object(key)) else {
            return false;
        };
        process.node.catalog().stored().all(|entry| entry.id != keyspace)
    }

    /// Returns the durable state of a key. A running process is read directly, because storage shows only
    /// durable writes. Otherwise a copy of the disk is read.
    pub(super) fn durable_state(&self, options: &Options, storage_key: &Bytes) -> Option<KeyState> {
        match &self.process {
            Some(process) => match process.db.get(storage_key) {
                Ok(found) => decoded(found?),
                Err(Error::Corruption { .. } | Error::Fold { .. }) => None,
                // Storage is poisoned, and the process is about to exit.
                Err(_) => self.state_after_power_loss(options, storage_key, 0),
            },
            None => self.state_after_power_loss(options, storage_key, 0),
        }
    }

    /// Returns the join of a machine's durable copy of a key and its hints for `targets`.
    pub(super) fn kept_state(
        &self,
        options: &Options,
        storage_key: &Bytes,
        targets: &[NodeId],
    ) -> Option<KeyState> {
        match &self.process {
            Some(process) => match kept(&process.db, storage_key, targets) {
                Ok(found) => found,
                Err(Error::Corruption { .. } | Error::Fold { .. }) => None,
                Err(_) => self.kept_after_power_loss(options, storage_key, targets, 0),
            },
            None => self.kept_after_power_loss(options, storage_key, targets, 0),
        }
    }

    /// Returns what `kept_state` would be after a power loss now.
    pub(super) fn kept_after_power_loss(
        &self,
        options: &Options,
        storage_key: &Bytes,
        targets: &[NodeId],
        seed: u64,
    ) -> Option<KeyState> {
        kept(&self.open_after_power_loss(options, seed)?, storage_key, targets).ok()?
    }

    /// Returns what a key's state would be after a power loss now.
    pub(super) fn state_after_power_loss(
        &self,
        options: &Options,
        storage_key: &Bytes,
        seed: u64,
    ) -> Option<KeyState> {
        decoded(self.open_after_power_loss(options, seed)?.get(storage_key).ok()??)
    }

    /// Checks C12 against the disk image that a power loss would leave.
    pub(super) fn check_durable_after_power_loss(&self, options: &Options, seed: u64) -> Check {
        let Some(db) = self.open_after_power_loss(options, seed) else {
            return violated("C12", format!("the disk of {} does not open after a power loss", self.name));
        };
        self.durable_writes.verify(&self.name, self.rot.is_some(), |key| {
            Ok(db.get(key).map_err(|error| error.to_string())?.as_ref().map(to_core))
        })
    }

    fn open_after_power_loss(&self, options: &Options, seed: u64) -> Option<Db> {
        let image = self.fs.crash_image(seed);
        // Clear injected faults, such as a full disk, so that the image can be opened.
        image.heal();
        let settings = Machine::storage_options(options);
        let sink = Arc::new(merganser_storage::NoSink);
        let opened = Db::open(Arc::new(image), Path::new(DIR), settings, Arc::new(CoreFold), sink);
        Some(opened.ok()?.0)
    }
}

fn kept(db: &Db, storage_key: &Bytes, targets: &[NodeId]) -> Result<Option<KeyState>, Error> {
    let mut kept = db.get(storage_key)?.and_then(decoded);
    for target in targets {
        let hint = db.get(&storage_key::hint(*target, storage_key))?;
        let state = hint.and_then(|record| handoff::hint(&to_core(&record)).ok()?.state);
        let Some(state) = state.and_then(|record| codec::state(&record).ok()) else { continue };
        match &mut kept {
            // A reused dot is reported when the state is written or sent.
            Some(kept) => drop(kept.sync(&state)),
            None => kept = Some(state),
        }
    }
    Ok(kept)
}

fn decoded(record: merganser_storage::Record) -> Option<KeyState> {
    codec::state(&to_core(&record)).ok()
}

/// Returns an actor's highest counter on its own disk, from which the `StableActor` mutant continues.
fn highest_counter(db: &Db, actor: ActorId) -> u64 {
    let all = (std::ops::Bound::Included(vec![0, 0, 0, 1]), std::ops::Bound::Unbounded);
    let states = db.scan(all).filter_map(|entry| decoded(entry.ok()?.1));
    states.map(|state| state.seen().last(actor)).max().unwrap_or(0)
}

pub(super) fn to_core(record: &merganser_storage::Record) -> Record {
    Record { head: record.head.clone(), body: record.body.clone() }
}

fn to_storage(record: Record) -> merganser_storage::Record {
    merganser_storage::Record { head: record.head, body: record.body }
}

pub(super) fn to_op(op: WriteOp) -> Op {
    match op {
        WriteOp::Put { key, record } => Op::Put { key, record: to_storage(record) },
        WriteOp::Merge { key, record } => Op::Merge { key, record: to_storage(record) },
        WriteOp::Remove { key } => Op::Remove { key },
    }
}

pub(super) fn to_durability(durability: Durability) -> merganser_storage::Durability {
    match durability {
        Durability::Sync => merganser_storage::Durability::Sync,
        Durability::Interval => merganser_storage::Durability::Interval,
        Durability::None => merganser_storage::Durability::None,
    }
}

/// Converts a storage error for `core`, as the server does.
pub(super) fn to_failure(error: &Error) -> StorageFailure {
    match error {
        Error::Corruption { .. } | Error::Fold { .. } => StorageFailure::Corrupt(error.to_string()),
        Error::Overloaded | Error::NoSpace { .. } => StorageFailure::Overloaded,
        other => StorageFailure::Failed(other.to_string()),
    }
}
