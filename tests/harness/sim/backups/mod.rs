//! Runs the production backup code against the simulated cluster and a simulated object store.
//!
//! While the clients work, two operators create backups and two prune them, all at once and sometimes killed.
//! After the run's other checks, `restore` brings a backup back under new faults.
//!
//! That code is asynchronous. A [`Stage`] polls it once in each simulated millisecond.

mod cluster;
#[path = "../../../../cli/src/backup/codec.rs"]
mod codec;
mod disaster;
mod parts;
mod restore;
mod restore_atomic;
mod store;

pub(super) use disaster::Timeline;

use super::bug::Bug;
use super::faults::FaultKind;
use super::options::Options;
use super::rng::SeededRng;
use super::world::World;
use crate::properties::{Check, Violation, c14_progress};
use futures::future::{Either, join4, select};
use merganser_backup::{CreateOptions, Error, Repository, Retention, Sizes};
use merganser_core::base::id::{ClientTicket, KeyspaceId};
use merganser_core::base::mutant::Mutant;
use merganser_core::model::catalog::{Catalog, KeyspaceEntry, Settings};
use merganser_core::model::plugin::PluginCall;
use merganser_core::model::request::Outcome;
use merganser_core::protocol::admin::AdminReply;
use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// The name of the restored keyspace. It repeats dots under other keys, which the history cannot express, so
/// C39 takes the place of the checks of its single states.
const RESTORED: &str = "restored";
/// The first ticket of this module's requests.
const TICKETS: u64 = 1 << 50;

/// The part of the world that concerns backups.
#[derive(Default)]
pub(super) struct Backups {
    pub(super) outcomes: BTreeMap<ClientTicket, Outcome>,
    pub(super) admin_replies: BTreeMap<ClientTicket, AdminReply>,
    requests: u64,
    bucket: store::Bucket,
    /// The settings that manifests refer to, by index.
    settings: Vec<Settings>,
    /// The ids of the restored keyspace and of its conflict log.
    restored: BTreeSet<KeyspaceId>,
    violation: Option<Violation>,
}

impl Backups {
    /// Notes the restored ids. After a recovery of the metadata log, a name does not determine its id.
    pub(super) fn follow_catalog(&mut self, catalog: &Catalog) {
        let names = [RESTORED, &KeyspaceEntry::log_name(RESTORED)];
        self.restored.extend(names.into_iter().filter_map(|name| Some(catalog.keyspaces.get(name)?.id)));
    }

    pub(super) fn is_restored(&self, keyspace: KeyspaceId) -> bool {
        self.restored.contains(&keyspace)
    }

    pub(super) fn has_issued(&self, ticket: ClientTicket) -> bool {
        (TICKETS..TICKETS + self.requests).contains(&ticket.0)
    }
}

pub(super) fn is_for_restored_key(call: &PluginCall) -> bool {
    use PluginCall::{Apply, Merge, Query, Resolve, Retire};
    matches!(call, Apply { key, .. } | Merge { key, .. } | Query { key, .. } | Resolve { key, .. } | Retire { key, .. } if key.keyspace == RESTORED)
}

impl Options {
    /// Enables backups, of several keys in at least one keyspace that `restore` can check.
    pub(super) fn tune_for_backups(&mut self, rng: &mut SeededRng) {
        self.backup_period_us = rng.between(20_000, 200_000);
        self.keyspaces &= rng.next();
        self.keyspaces |= restore::any_keyspace(rng);
        (self.keys, self.think_us_max) = (rng.between(2, 6), self.clients * 20_000);
        (self.upgrade, self.forget_ms, self.interval_keyspaces, self.none_keyspaces) = (0, 0, 0, 0);
        self.delay_us_max = self.delay_us_max.min(5_000);
        // These can fork the metadata log, which a restore needs.
        self.faults &= !(FaultKind::SecondProcess.bit() | FaultKind::RolledBackDisk.bit());
    }

    /// Gives half of the runs change logs for their increments. Some logs are trimmed during the run.
    pub(super) fn tune_for_logged_backups(&mut self) {
        if self.seed % 2 == 1 {
            self.feed_ms = if self.seed % 5 == 1 { 1_000 } else { 86_400_000 };
            (self.upgrade, self.interval_keyspaces, self.none_keyspaces) = (0, 0, 0);
        }
    }

    /// Spreads a run with backups over datacenters. Backups take longer there, so they are smaller and rarer.
    pub(super) fn tune_for_backups_of_datacenters(&mut self, rng: &mut SeededRng) {
        self.tune_for_datacenters(rng);
        // No run is calm, because the restore cuts off and kills nodes.
        (self.calm, self.forget_ms) = (0, 0);
        self.keyspaces = restore::any_keyspace(rng) | restore::any_keyspace(rng);
        self.backup_period_us += 10_000 * self.wan_ms;
    }

    /// If the mutant concerns backups, enables them among siblings whose replicas miss writes.
    pub(super) fn tune_for_backup_mutant(&mut self) {
        use Mutant::{ImportAfterOpen, RestoreKeepsActor};
        let Some(Bug::Backup(_) | Bug::Core(ImportAfterOpen | RestoreKeepsActor)) = self.bug else {
            return;
        };
        self.tune_for_backups(&mut SeededRng::new(self.seed).fork(9));
        (self.nodes, self.replicas, self.read_quorum, self.write_quorum) = (3, 3, 2, 2);
        (self.keyspaces, self.faults, self.collect_period_ms) = (1, FaultKind::Partition.bit(), 20);
        (self.ttl_permille, self.disk_full_permille) = (0, 0);
    }
}

impl World {
    fn backup_mutant(&self) -> Option<merganser_backup::Mutant> {
        if let Some(Bug::Backup(mutant)) = self.options.bug { Some(mutant) } else { None }
    }

    /// Runs until the clients are done, with backups and prunes beside them.
    pub(super) fn run_with_backups(&mut self) -> Check {
        let period_us = self.options.backup_period_us;
        let stage = Stage::new(self);
        let operators = stage.keep_operating(period_us);
        let clients =
            stage.until(|world| world.clients_are_done() || c14_progress::on_clients(world.now_us).is_err());
        stage.run(select(pin!(operators), pin!(clients))).map(drop)
    }
}

/// Shares the world among concurrent tasks. It is their store, and connects them to the cluster.
struct Stage<'w> {
    world: RefCell<&'w mut World>,
    rng: RefCell<SeededRng>,
}

impl<'w> Stage<'w> {
    fn new(world: &'w mut World) -> Stage<'w> {
        Stage { rng: RefCell::new(world.rng.fork(16)), world: RefCell::new(world) }
    }

    fn world(&self) -> RefMut<'_, World> {
        RefMut::map(self.world.borrow_mut(), |world| &mut **world)
    }

    fn below(&self, bound: u64) -> u64 {
        self.rng.borrow_mut().below(bound)
    }

    /// Returns true once in `times`, while there are faults.
    fn is_unlucky(&self, times: u64) -> bool {
        self.world().faults_enabled && self.below(times) == 0
    }

    fn report(&self, check: Check) {
        if let Err(violation) = check {
            self.world().backups.violation.get_or_insert(violation);
        }
    }

    /// Advances the world until a task ends.
    fn run<T>(&self, task: impl Future<Output = T>) -> Result<T, Violation> {
        let mut task = pin!(task);
        loop {
            let polled = task.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            let mut world = self.world();
            match (world.backups.violation.take(), polled) {
                (Some(violation), _) => return Err(violation),
                (None, Poll::Ready(result)) => return Ok(result),
                (None, Poll::Pending) => world.run_for(1_000)?,
            }
        }
    }

    async fn until(&self, condition: impl Fn(&World) -> bool) {
        let poll = |context: &mut Context<'_>| {
            context.waker().wake_by_ref();
            if condition(&self.world()) { Poll::Ready(()) } else { Poll::Pending }
        };
        std::future::poll_fn(poll).await;
    }

    /// Waits for a random time.
    async fn pause(&self, us_max: u64) {
        let end_us = self.world().now_us + self.below(us_max);
        self.until(|world| world.now_us >= end_us).await;
    }

    /// Runs a command whose process is sometimes killed.
    async fn unless_killed<T>(&self, command: impl Future<Output = T>) -> Option<T> {
        if !self.is_unlucky(4) {
            return Some(command.await);
        }
        if let Either::Left((result, _)) = select(pin!(command), pin!(self.pause(200_000))).await {
            return Some(result);
        }
        self.world().count("backup command killed");
        None
    }

    fn repository(&self) -> Repository<&Stage<'w>> {
        let (mut repository, world) = (Repository::new(self, codec::CODEC), self.world());
        repository.sizes =
            Sizes { segments: 1 + world.options.seed as u32 % 3, block_bytes: 300, runs_max: 3 };
        repository.mutant = world.backup_mutant();
        repository
    }

    async fn keep_operating(&self, period_us: u64) {
        let (create, prune) = (|| self.keep_creating(period_us), || self.keep_pruning(period_us));
        join4(create(), create(), prune(), prune()).await;
    }

    async fn keep_creating(&self, period_us: u64) {
        let has_datacenters = self.world().options.datacenters > 1;
        loop {
            self.pause(2 * period_us).await;
            let node = (has_datacenters && self.below(3) == 0).then(|| self.any_node());
            let local = node.map(|node| self.world().machines[node].datacenter);
            let datacenter = local.map(|it| it.to_string());
            let options =
                CreateOptions { is_full: self.below(8) == 0, datacenter, ..CreateOptions::default() };
            let cluster = self.connect(local);
            let outcome = match self.unless_killed(self.create(&cluster, &options)).await {
                Some(Ok(it)) if !it.failures.is_empty() => "backup without some keyspaces",
                Some(Ok(_)) if local.is_some() => "backup of one datacenter",
                Some(Ok(_)) if has_datacenters => "backup of all datacenters",
                Some(Ok(it)) if it.manifest.keyspaces.iter().any(|it| it.replicas_read < it.keyspace.n) => {
                    "backup of fewer replicas"
                }
                Some(Ok(_)) => "backup of all replicas",
                Some(Err(Error::Overtaken(_))) => "backup overtaken",
                Some(Err(_)) | None => "backup failed",
            };
            self.world().count(outcome);
        }
    }

    async fn keep_pruning(&self, period_us: u64) {
        let repository = self.repository();
        loop {
            self.pause(4 * period_us).await;
            let retention = Retention { count: 1 + self.below(3) as usize, ..Retention::default() };
            let Ok(plan) = repository.plan_prune(retention).await else { continue };
            self.world().backups.bucket.given_up.extend(&plan.removed);
            if matches!(self.unless_killed(repository.prune(&plan)).await, Some(Ok(())))
                && plan.freed_bytes > 0
            {
                self.world().count("backup objects pruned");
            }
        }
    }
}
