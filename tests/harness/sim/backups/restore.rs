//! Restores one keyspace into the cluster that it came from, under faults, and then uses it (C39).
//!
//! That is the hard case, because the actors in the backup are still alive. In some runs one node is cut off
//! for the whole restore, and takes writes as soon as it learns of the keyspace.

use super::store::{Contents, decoded};
use super::{RESTORED, Stage};
use crate::exemptions::Exemption;
use crate::history::History;
use crate::properties::c38_backups::{Writes, on_restored};
use crate::properties::{Check, Violation, violated};
use crate::sim::faults::{FaultKind, Undo};
use crate::sim::plugins::{self, Plugin};
use crate::sim::rng::SeededRng;
use crate::sim::workload::{ATOMIC_NAME, KEYSPACES};
use crate::sim::world::{Due, World};
use bytes::Bytes;
use merganser_backup::{Cause, Cluster as _, CreateOptions, Error, Replicas, Restore};
use merganser_core::model::catalog::{Change, KeyspaceEntry, Policy};
use merganser_core::model::request::{
    Basis, Level, MergeOptions, Operation, Outcome, Request, Sloppiness, Want,
};
use merganser_core::model::version::KeyState;

/// The keyspaces whose values C39 understands: one for each policy, and the counter.
const KEYSPACE_BITS: [usize; 5] = [0, 1, 3, 4, 6];
/// Long enough that nothing expires in the rest of the run.
pub(super) const EXTEND_TTL_MS: u64 = 1 << 40;
/// How often a step is tried under faults, and again without.
const ATTEMPTS_MAX: usize = 25;
/// The faults during a restore, of those that the run allows. No disk is lost, so no loss of data is excused.
const FAULTS: [FaultKind; 7] = [
    FaultKind::Kill,
    FaultKind::PowerLoss,
    FaultKind::Shutdown,
    FaultKind::Pause,
    FaultKind::Partition,
    FaultKind::OneWayPartition,
    FaultKind::Clog,
];

/// Returns a keyspace that C39 understands, as its bit in the option `keyspaces`.
pub(super) fn any_keyspace(rng: &mut SeededRng) -> u64 {
    1 << KEYSPACE_BITS[rng.below(KEYSPACE_BITS.len() as u64) as usize]
}

impl World {
    /// Checks C39. The cluster must be healthy.
    pub(in crate::sim) fn check_restore(&mut self) -> Check {
        self.recover_log_if_stuck()?;
        let faults = self.options.faults;
        self.options.faults &= FAULTS.into_iter().fold(0, |mask, kind| mask | kind.bit());
        let stage = Stage::new(self);
        let check = stage.run(stage.restore_and_use());
        self.options.faults = faults;
        check?
    }

    pub(in crate::sim) fn resume_faults(&mut self) {
        (self.faults_enabled, self.network.faults_enabled, self.healthy) = (true, true, false);
        if self.options.faults != 0 {
            self.schedule(self.options.fault_period_us / 2, Due::Fault);
        }
    }

    /// Cuts a node off, and returns the links to heal.
    fn isolate(&mut self, node: usize) -> Vec<(usize, usize)> {
        let others = (0..self.machines.len()).filter(|other| *other != node);
        let links = Vec::from_iter(others.flat_map(|other| [(node, other), (other, node)]));
        for (from, to) in &links {
            self.network.block(*from, *to);
            self.report_link(*from, *to, false);
        }
        links
    }
}

impl Stage<'_> {
    /// Repeats a step until it succeeds. If faults prevent that for long, they are ended.
    pub(super) async fn insist<T>(
        &self,
        what: &str,
        step: impl AsyncFn() -> Result<T, Cause>,
    ) -> Result<T, Violation> {
        let mut text = String::new();
        for attempt in 0..2 * ATTEMPTS_MAX {
            if attempt == ATTEMPTS_MAX {
                self.world().heal()?;
            }
            match step().await {
                Ok(result) => return Ok(result),
                Err(cause) => text = format!("{what} fails in a healthy cluster: {cause:?}"),
            }
            self.pause(100_000).await;
        }
        Err(Violation { property: "C39", text })
    }

    /// Raises a keyspace's policy epoch, if it can have a plugin, and takes one more backup. Returns any remaining backup of it.
    pub(super) async fn choose_backup(&self, source: &str) -> Result<Contents, Violation> {
        let change = Change { plugin_config: Some("another epoch".into()), ..Change::default() };
        if source != ATOMIC_NAME {
            self.insist("an update", async || self.update(source, change.clone()).await).await?;
        }
        self.insist("a backup", async || {
            let mut created =
                self.repository().create(&self.connect(None), &CreateOptions::default()).await?;
            created.failures.pop().map_or(Ok(()), |error| Err(error.into()))
        })
        .await?;
        let bucket = &self.world().backups.bucket;
        let left = bucket.committed.iter().filter(|(id, _)| !bucket.given_up.contains(id));
        let left = Vec::from_iter(left.filter(|(_, it)| it.keyspace(source).is_some()));
        Ok(left[self.below(left.len() as u64) as usize].1.clone())
    }

    /// Returns any keyspace that C39 understands.
    pub(super) fn choose_source(&self) -> Option<KeyspaceEntry> {
        let sources = Vec::from_iter(KEYSPACE_BITS.iter().filter_map(|bit| self.entry(KEYSPACES[*bit])));
        sources.get(self.below(sources.len() as u64) as usize).cloned()
    }

    pub(super) fn keys_of(&self, keyspace: &KeyspaceEntry) -> Vec<Bytes> {
        let keys = &self.world().history.keys;
        keys.iter().filter(|it| it.keyspace_id == keyspace.id).map(|it| it.key.clone()).collect()
    }

    async fn restore_and_use(&self) -> Check {
        if self.world().options.is_atomic() {
            return self.restore_atomic_keys().await;
        }
        let Some(source) = self.choose_source() else { return Ok(()) };
        let contents @ Contents { manifest, states } = &self.choose_backup(&source.name).await?;
        let saved = contents.keyspace(&source.name).expect("the chosen backup has it");
        let keys = self.keys_of(&source);
        let state_of = |key: &Bytes| states.get(&(source.name.clone(), key.clone()));

        self.world().resume_faults();
        let (writer, is_cut_off) = (self.any_node(), saved.keyspace.n >= 3 && self.below(2) == 0);
        let links = if is_cut_off { self.world().isolate(writer) } else { Vec::new() };
        let replicas = if is_cut_off { Replicas::Majority } else { Replicas::All };
        self.restore(&Restore {
            manifest,
            saved,
            name: RESTORED,
            n: saved.keyspace.n,
            copies: None,
            extend_ttl_ms: EXTEND_TTL_MS,
            replicas,
        })
        .await?;
        self.world().schedule(1, Due::Undo(Undo::HealLinks { links }));
        let policy = &source.settings.policy;
        let writes = futures::future::join_all(keys.iter().map(|key| self.write(policy, key, writer))).await;

        self.world().heal()?;
        self.world().wait_until_converged()?;
        let epoch = self.entry(RESTORED).map(|entry| entry.epoch);
        if epoch < Some(saved.keyspace.epoch) {
            return violated(
                "C39",
                format!("policy epoch {} is restored as {epoch:?}", saved.keyspace.epoch),
            );
        }
        for (key, writes) in keys.iter().zip(&writes) {
            on_restored(policy, state_of(key).map(decoded).as_ref(), writes, self.read(key).await?.as_ref())?;
        }
        let Some((key, state)) = keys.iter().find_map(|key| Some((key, state_of(key)?))) else {
            return Ok(());
        };
        self.check_late_import(key, state).await
    }

    pub(super) async fn restore(&self, restore: &Restore<'_>) -> Check {
        if self.has_parts() {
            return self.restore_in_parts(restore).await;
        }
        let attempt = async || match self
            .unless_killed(self.repository().restore(&self.connect(None), restore, None))
            .await
            .ok_or("killed")?
        {
            Err(error @ Error::Failed(..)) => Err(error.into()),
            result => Ok(result),
        };
        let outcome = match self.insist("a restore", attempt).await? {
            Ok(Some(restored)) if restored.imported_keys < restore.saved.keys() => "restore resumed",
            Ok(_) => "restore finished",
            Err(error) => return violated("C39", error.to_string()),
        };
        self.world().count(outcome);
        Ok(())
    }

    /// Writes up to twice without a context, first through `node`.
    async fn write(&self, policy: &Policy, key: &Bytes, mut node: usize) -> Writes {
        let end_us = self.world().now_us + 2_000_000;
        let is_open = |world: &World| {
            let entry = world.machines[node].process.as_ref()?.node.catalog().keyspaces.get(RESTORED)?;
            Some(entry.settings.restore.as_ref()?.is_complete)
        };
        self.until(|world| is_open(world) == Some(true) || world.now_us > end_us).await;
        let mut writes = Writes::default();
        for _ in 0..self.below(3) {
            let op = self.unused_op();
            let (id, request_id) = (History::write_id(op), History::request_id(op));
            let value = if matches!(policy, Policy::Lattice(_)) {
                plugins::set(&[id].into())
            } else {
                plugins::plain(id)
            };
            let operation = match policy.plugin() == Some(&Plugin::Counter.reference()) {
                true => Operation::Apply {
                    op: "+1".into(),
                    context: None,
                    request_id,
                    options: Default::default(),
                },
                false => Operation::Put {
                    value,
                    content_type: None,
                    basis: Basis::Blind,
                    request_id,
                    ttl_ms: None,
                    base: None,
                    merge: MergeOptions::default(),
                },
            };
            let request = Request {
                sloppiness: Sloppiness::Sloppy,
                ..self.request(RESTORED, key, Level::Quorum, operation)
            };
            writes.sent.insert(id);
            if self.send_to(node, request).await.is_ok() {
                self.world().count("write to a restored key");
                writes.acknowledged.insert(id);
            }
            node = self.any_node();
        }
        writes
    }

    /// Returns a number that no earlier request has.
    fn unused_op(&self) -> usize {
        let world = self.world();
        world.history.ops.len() + world.backups.requests as usize
    }

    pub(super) async fn read(&self, key: &Bytes) -> Result<Option<KeyState>, Violation> {
        let states = self
            .insist("a read", async || {
                self.connect(None).get(RESTORED, std::slice::from_ref(key), Replicas::All).await
            })
            .await?;
        Ok(states[0].as_ref().map(decoded))
    }

    /// Deletes a key, and delivers its import again once the tombstone may have been collected.
    async fn check_late_import(&self, key: &Bytes, state: &Bytes) -> Check {
        let delete = async || {
            let get = Operation::Get { want: Want::Siblings, at_least: Vec::new() };
            let Outcome::Got(reply) =
                self.connect(None).send(self.request(RESTORED, key, Level::All, get)).await?
            else {
                panic!("a get returns siblings")
            };
            let (basis, request_id) = (Basis::Context(reply.context), History::request_id(self.unused_op()));
            self.connect(None)
                .send(self.request(RESTORED, key, Level::All, Operation::Delete { basis, request_id }))
                .await
        };
        let before = decoded(state).seen();
        self.insist("a delete", delete).await?;
        self.world().run_for(1_000_000)?;
        if let Some(state) = self.read(key).await? {
            let is_new_resolution = match &state {
                KeyState::Causal(it) => {
                    let mut values = it.visible().filter(|(_, version)| version.content.value().is_some());
                    values.all(|(dot, version)| {
                        version.receipt.is_some() && !before.contains(*dot) && !version.has_history()
                    })
                }
                _ => false,
            };
            let check = violated("C39", format!("a restored key survives its delete: {state:?}"));
            return Exemption::ResolutionRacedDelete.excuse(check, is_new_resolution);
        }
        // GC markers would hide the import, but do not survive a restart.
        let nodes = self.world().machines.len();
        (0..nodes).for_each(|node| self.world().kill(node, "KI", None));
        self.world().heal()?;
        let _ = self.connect(None).import(RESTORED, vec![(key.clone(), state.clone())], Replicas::All).await;
        self.world().count("late import");
        self.read(key)
            .await?
            .map_or(Ok(()), |state| violated("C39", format!("a deleted key is back: {state:?}")))
    }
}
