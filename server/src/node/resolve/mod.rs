//! Runs plugin calls on dedicated threads, with a bounded queue and fair scheduling between keyspaces.
//!
//! ```text
//!   Effect::Plugin ─▶ poison, breaker ─▶ lane of (keyspace, plugin) ─▶ worker ─▶ Host::call ─▶ PluginDone
//!   Effect::LoadPlugin ─────────────────────────────────────▶ loader ─▶ Host::load ─▶ PluginLoaded
//!   Effect::KeepPlugins ────────────────────────────────────▶ loader ─▶ Host::keep
//! ```
//!
//! A short call of a built-in module runs `inline` instead, on the event loop.
//!
//! Lanes are served round-robin. Neither one lane nor all slow lanes together can occupy all workers, and one
//! lane cannot fill the queue, so a plugin that loops delays only its own keyspace (P7). One more thread runs
//! short calls that wait behind long ones, and the answers of long calls are kept for retries. A failed call is
//! reported to core as a failure, never as a value (R7).

mod claims;
mod convert;
pub(crate) mod dry_run;
mod inline;
mod lanes;
mod loader;
mod loads;
pub(crate) mod patch;
mod poison;
pub(crate) mod precompile;
mod priority;
mod slow_answers;
mod steps;
mod three_way;
pub(crate) mod unreadable;
mod worker;

use crate::base::error::Error;
use crate::node::inbox::{DriverHandle, Input};
use crate::observability::metrics::Metrics;
use bytes::Bytes;
use claims::Claims;
use inline::Inline;
use lanes::{Job, Lanes, Taken};
use loads::{Load, Message};
use merganser_core::base::id::{KeyspaceId, PluginHash, Ticket};
use merganser_core::model::catalog::{Catalog, PluginRef, Policy};
use merganser_core::model::plugin::{PluginAnswer, PluginCall, World};
use merganser_core::protocol::event::Event;
use merganser_plugin_host::{
    self as host, Answer, Breaker, BreakerOptions, Cache, Call, Change, Compiler, Failure, Host, Limits,
    Permit, Stats,
};
use parking_lot::Mutex;
use poison::{Poison, Subject};
use priority::Priorities;
use slow_answers::SlowAnswers;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Instant;
use steps::{Outcome, Step};
use three_way::Conflict;
use worker::Next;

/// The size limit for modules, whether uploaded, received from peers or compiled.
pub(crate) const MODULE_BYTES_MAX: usize = merganser_core::model::plugin::MODULE_BYTES_MAX as usize;
/// The hidden command of the program that runs [`host::child_main`].
pub const COMPILE_COMMAND: &str = "compile-plugin";
/// The subdirectory of the data directory that caches compiled plugins.
const NATIVE_DIR: &str = "plugins-native";
/// The fuel of a call that overtakes: a few tenths of a second. That is enough to sync the largest Automerge
/// document, or to refuse one for its size.
const BRIEF_FUEL: u64 = 1_000_000_000;

/// A keyspace and the plugin that it uses.
pub(crate) type Lane = (String, PluginHash);

/// The node's handle on its plugins.
pub(crate) struct Plugins {
    shared: Arc<Shared>,
    loader: mpsc::Sender<Message>,
    patches: patch::Workers,
}

struct Shared {
    host: Arc<Host>,
    inline: Inline,
    lanes: Lanes,
    breakers: Mutex<BTreeMap<Lane, Breaker>>,
    poison: Mutex<Poison>,
    slow_answers: Mutex<SlowAnswers>,
    /// The keyspaces that have a plugin, by name.
    attached: Mutex<BTreeMap<String, (KeyspaceId, PluginHash)>>,
    /// The ids of all keyspaces, by name. Truncating a keyspace changes its id.
    ids: Mutex<BTreeMap<String, KeyspaceId>>,
    claims: Claims,
    priorities: Priorities,
    started: Instant,
    driver: DriverHandle,
    metrics: Arc<Metrics>,
}

impl Plugins {
    /// Starts `threads` workers, a thread for short calls and a loader thread. They end when the handle is dropped.
    pub(crate) fn start(
        threads: u32,
        queue_bytes_max: usize,
        driver: &DriverHandle,
        metrics: &Arc<Metrics>,
    ) -> Result<Plugins, Error> {
        let shared = Arc::new(Shared {
            host: shared_host(threads)?,
            inline: Inline::default(),
            lanes: Lanes::new(threads as usize, queue_bytes_max),
            breakers: Mutex::default(),
            poison: Mutex::default(),
            slow_answers: Mutex::default(),
            attached: Mutex::default(),
            ids: Mutex::default(),
            claims: Claims::new(),
            priorities: Priorities::default(),
            started: Instant::now(),
            driver: driver.clone(),
            metrics: Arc::clone(metrics),
        });
        for number in 0..threads {
            let shared = Arc::clone(&shared);
            worker::start(format!("plugin-{number}"), move || shared.work())?;
        }
        let of_overtaker = Arc::clone(&shared);
        worker::start("plugin-brief".into(), move || of_overtaker.overtake())?;
        let patches = patch::Workers::start(threads, queue_bytes_max, driver)?;
        let (loader, messages) = mpsc::channel();
        let (of_loader, ends) = (Arc::clone(&shared), loader.clone());
        std::thread::Builder::new().name("plugin-load".into()).spawn(move || {
            let start = |load| of_loader.start_load(load, &ends);
            loads::run(&messages, loads::RETRY_PERIOD, start, |hashes| of_loader.keep(hashes));
        })?;
        Ok(Plugins { shared, loader, patches })
    }

    /// Queues a call, whose result arrives later as an input to the driver. If the call is short or refused,
    /// returns its event at once.
    pub(crate) fn call(&self, ticket: Ticket, plugin: PluginHash, call: PluginCall) -> Option<Event> {
        let refused = |reason: &str| {
            self.shared.metrics.plugin_calls_refused.add(1);
            Some(Event::PluginDone { ticket, answer: PluginAnswer::Failed(reason.into()) })
        };
        if let PluginCall::Patch { key, format, document, current, patch } = call {
            if self
                .patches
                .try_push((key.keyspace, plugin), patch::Job { ticket, format, document, current, patch })
            {
                return None;
            }
            return refused("too many patches are queued on this node");
        }
        let conflict = Conflict::of(&call);
        let call = convert::call(call);
        let lane = (call.key().keyspace.clone(), plugin);
        let subject = Subject::of(&call);
        if let Some(reason) = self.shared.poison.lock().reason(&lane, subject, self.shared.now_ms()) {
            return refused(&reason);
        }
        // Check the queue first, because a probe that the breaker grants must be run.
        let bytes = call.input_bytes() as usize + conflict.as_ref().map_or(0, Conflict::base_bytes);
        if !self.shared.lanes.has_capacity(&lane, bytes) {
            return refused("too many plugin calls are queued on this node");
        }
        let permit = self.shared.breaker(&lane, |breaker, now| breaker.permit(&call.key().key, now));
        if let Permit::No { .. } = permit {
            return refused("plugin suspended: it failed for too many keys and will be retried soon");
        }
        if !self.shared.host.contains(&convert::hash(plugin))
            && find_built_in(plugin).is_some()
            && self.shared.lanes.hold(plugin)
        {
            self.prepare(plugin);
        }
        let job = Job { ticket, call, conflict, bytes, subject, is_probe: permit == Permit::Probe };
        if let Some(outcome) = self.shared.inline.run(&self.shared.host, convert::hash(plugin), &job) {
            return Some(Event::PluginDone { ticket, answer: self.shared.finish(&lane, &job, outcome) });
        }
        self.shared.lanes.push(lane, job);
        None
    }

    /// Renews the time that calls may take on the event loop.
    pub(crate) fn end_iteration(&self) {
        self.shared.inline.end_iteration();
    }

    /// Compiles an uploaded module.
    pub(crate) fn load(&self, hash: PluginHash, module: Bytes) {
        // The loader lives as long as this handle.
        let _ = self.loader.send(Message::Load(Load { hash, module, is_built_in: false }));
    }

    /// Unloads all modules except these and the built-in ones.
    pub(crate) fn keep(&self, hashes: BTreeSet<PluginHash>) {
        let _ = self.loader.send(Message::Keep(hashes));
    }

    /// Forgets what is known about the calls of keyspaces that were dropped, truncated or given another plugin. That state is
    /// kept by name, so a later keyspace of the name would inherit it.
    pub(crate) fn follow(&self, catalog: &Catalog) {
        let mut ids = self.shared.ids.lock();
        let current = catalog.keyspaces.iter().map(|(name, entry)| (name.clone(), entry.id));
        let former = std::mem::replace(&mut *ids, current.collect());
        for (name, _) in former.iter().filter(|(name, id)| ids.get(*name) != Some(id)) {
            self.shared.host.forget_inputs(name);
        }
        let with_plugin = catalog.keyspaces.iter().filter_map(|(name, entry)| {
            Some((name.clone(), (entry.id, entry.settings.policy.plugin()?.hash)))
        });
        let mut attached = self.shared.attached.lock();
        let former = std::mem::replace(&mut *attached, with_plugin.collect());
        for (name, _) in former.iter().filter(|(name, was)| attached.get(*name) != Some(was)) {
            self.shared.forget(name);
            if !catalog.keyspaces.contains_key(name) {
                self.shared.host.forget_logs(name);
            }
        }
    }

    /// Records that a keyspace refers to a module. A built-in module is compiled ahead of its first call, and so is the
    /// one that takes its place when an upgrade is finalized.
    pub(crate) fn prepare(&self, hash: PluginHash) {
        self.shared.priorities.note_awaited(hash);
        let Some(plugin) = find_built_in(hash) else { return };
        let successor = host::built_in().iter().find(|it| it.name == plugin.name && it.hash != plugin.hash);
        for plugin in std::iter::once(plugin).chain(successor) {
            let _ = self.loader.send(Message::Load(Load::built_in(plugin)));
        }
    }

    /// Returns whether every keyspace's module that takes operations is known to have the `attempts` interface.
    pub(crate) fn cancels_duplicate_operations(&self, catalog: &Catalog) -> bool {
        catalog.keyspaces.values().all(|entry| {
            let Policy::Lattice(plugin) = &entry.settings.policy else { return true };
            self.shared.host.ignores_attempts(&convert::hash(plugin.hash)) == Some(false)
        })
    }

    pub(crate) fn host(&self) -> Arc<Host> {
        Arc::clone(&self.shared.host)
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.shared.lanes.waiting_bytes()
    }

    /// Returns whether the breaker is open, for each keyspace and plugin that has been called.
    pub(crate) fn breakers(&self) -> Vec<(Lane, bool)> {
        let breakers = self.shared.breakers.lock();
        breakers.iter().map(|(lane, breaker)| (lane.clone(), breaker.is_open())).collect()
    }
}

impl Plugins {
    /// Re-enables a keyspace's plugin, including for keys on which it failed. Returns the number of breakers
    /// that were open.
    pub(crate) fn rearm(&self, keyspace: &str) -> u64 {
        self.shared.poison.lock().forget(keyspace);
        let mut breakers = self.shared.breakers.lock();
        let of_keyspace = breakers.iter_mut().filter(|((name, _), _)| name == keyspace);
        of_keyspace.map(|(_, breaker)| (u64::from(breaker.is_open()), breaker.rearm()).0).sum()
    }
}

impl Drop for Plugins {
    fn drop(&mut self) {
        self.shared.lanes.close();
        let _ = self.loader.send(Message::Stop);
    }
}

impl Shared {
    /// Waits for one call and runs it.
    fn work(&self) -> Next {
        let Some(Taken { lane, job, slow }) = self.lanes.take() else { return Next::End };
        if self.answer_again(&lane, &job) {
            self.lanes.done(&lane, slow, 0);
            return Next::Continue;
        }
        let plugin = convert::hash(lane.1);
        let outcome =
            self.run_steps(plugin, &job, |call, _| self.host.call_with_report(&plugin, call.clone()));
        if let Ok(answer) = &outcome.answer {
            self.slow_answers.lock().offer(lane.1, &job.call, Some(answer), outcome.stats.fuel);
        }
        self.inline.observe(plugin, &job, &outcome);
        self.lanes.done(&lane, slow, outcome.stats.micros);
        self.send(&lane, &job, outcome)
    }

    /// Waits for a call that is held up by others, and runs it if it is short.
    fn overtake(&self) -> Next {
        let Some((lane, job)) = self.lanes.overtake() else { return Next::End };
        if self.answer_again(&lane, &job) {
            return Next::Continue;
        }
        let plugin = convert::hash(lane.1);
        let mut is_long = self.slow_answers.lock().is_long(lane.1, &job.call);
        if !is_long && self.host.contains(&plugin) {
            let outcome = self.run_steps(plugin, &job, |call, used| {
                let step = self.host.call_briefly(&plugin, call, BRIEF_FUEL.saturating_sub(used));
                is_long |= step.is_none();
                step.unwrap_or((Err(Failure::OutOfFuel), Stats::default(), None))
            });
            if !is_long {
                return self.send(&lane, &job, outcome);
            }
            self.slow_answers.lock().offer(lane.1, &job.call, None, BRIEF_FUEL);
        }
        let subject = job.subject;
        self.lanes.put_back(lane, job, |other| other.subject == subject);
        Next::Continue
    }

    fn run_steps(
        &self,
        plugin: host::PluginHash,
        job: &Job,
        step: impl FnMut(&Call, u64) -> Step,
    ) -> Outcome {
        steps::run(self.host.world(&plugin), self.host.limits(), &job.call, job.conflict.as_ref(), step)
    }

    /// Answers a call that repeats a slow one, and returns whether it did. A breaker's probe must really run.
    fn answer_again(&self, lane: &Lane, job: &Job) -> bool {
        let known = self.slow_answers.lock().get(lane.1, &job.call);
        let Some(answer) = known.filter(|_| !job.is_probe) else { return false };
        self.driver.send(Input::PluginDone { ticket: job.ticket, answer: convert::answer(Ok(answer), None) });
        true
    }

    /// Sends the outcome of a thread's call to the driver.
    fn send(&self, lane: &Lane, job: &Job, outcome: Outcome) -> Next {
        let of_host = matches!(outcome.answer, Err(Failure::Host(_)));
        self.driver.send(Input::PluginDone { ticket: job.ticket, answer: self.finish(lane, job, outcome) });
        if of_host { Next::Replace } else { Next::Continue }
    }

    /// Records how a call ended, and returns its answer.
    fn finish(
        &self,
        lane: &Lane,
        job: &Job,
        Outcome { answer: outcome, stats, report }: Outcome,
    ) -> PluginAnswer {
        self.metrics.plugin_calls.add(1);
        let plugin = convert::hash(lane.1);
        tracing::debug!(%plugin, keyspace = lane.0, fuel = stats.fuel, micros = stats.micros, "plugin_called");
        let change = match self.record_outcome(lane, job.subject, &outcome, stats.micros) || job.is_probe {
            true => self.breaker(lane, |breaker, now| breaker.record(&outcome, stats.micros, now)),
            false => Change::None,
        };
        if outcome.is_err() {
            self.metrics.plugin_calls_failed.add(1);
        }
        let module = format!("{:?}", lane.1);
        self.metrics.plugin_calls_by_module.record(&lane.0, &module, &stats, outcome.is_err());
        if matches!(outcome, Err(Failure::Host(_))) {
            self.metrics.plugin_host_failures.add(1);
        }
        if change == Change::Tripped {
            self.metrics.plugin_breakers_tripped.add(1);
            tracing::warn!(%plugin, keyspace = lane.0, "plugin_breaker_tripped");
        }
        // The keyspace may have been dropped while this call waited or ran.
        if !self.attached.lock().contains_key(&lane.0) {
            self.forget(&lane.0);
        }
        convert::answer(outcome, report)
    }

    fn forget(&self, keyspace: &str) {
        self.breakers.lock().retain(|(name, _), _| name != keyspace);
        self.poison.lock().forget(keyspace);
        self.slow_answers.lock().forget(keyspace);
        self.lanes.forget_pace(keyspace);
        self.metrics.plugin_calls_by_module.forget(keyspace);
    }

    /// Records the outcome of a key's call, and returns whether to report it to the breaker. Repeated
    /// failures of one key count once, so that polling a poison key cannot suspend the plugin for other keys.
    fn record_outcome(
        &self,
        lane: &Lane,
        subject: Subject,
        outcome: &Result<Answer, Failure>,
        micros: u64,
    ) -> bool {
        let mut poison = self.poison.lock();
        match outcome {
            Ok(_) => {
                poison.answered(lane, subject);
                true
            }
            Err(Failure::Missing | Failure::Host(_)) => false,
            Err(failure) => poison.failed(lane, subject, micros, &failure.to_string(), self.now_ms()),
        }
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    fn breaker<T>(&self, lane: &Lane, of: impl FnOnce(&mut Breaker, u64) -> T) -> T {
        let now = self.now_ms();
        let mut breakers = self.breakers.lock();
        let fresh = || Breaker::new(BreakerOptions::default());
        of(breakers.entry(lane.clone()).or_insert_with(fresh), now)
    }
}

/// The process's Wasm engine. In tests, several nodes in one process share its compiled modules. They share
/// nothing else, because no state is kept between calls.
static HOST: OnceLock<Result<Arc<Host>, String>> = OnceLock::new();

/// Makes this process compile plugins in child processes and cache native code under `dir`. Call it before
/// the node starts, in a process that runs one node. Otherwise plugins are compiled in-process, and only on demand.
pub(crate) fn compile_in_children(dir: &Path, threads: u32) -> Result<(), Error> {
    let compiler = Compiler::this_program(COMPILE_COMMAND)?;
    let made = || {
        let cache = Cache::open(&dir.join(NATIVE_DIR))?;
        Host::with(limits(threads), compiler, Some(cache)).map(|host| host.sharing(precompile::shared_dir()))
    };
    if let Ok(host) = HOST.get_or_init(|| made().map(Arc::new).map_err(|error| error.to_string())) {
        precompile::start(Arc::clone(host))?;
    }
    Ok(())
}

/// Calls [`Host::abandon_loads`] on the process's host, which is never dropped.
pub(crate) fn abandon_loads() {
    if let Some(Ok(host)) = HOST.get() {
        host.abandon_loads();
    }
}

fn shared_host(threads: u32) -> Result<Arc<Host>, Error> {
    let made = || Host::new(limits(threads)).map(Arc::new).map_err(|error| error.to_string());
    HOST.get_or_init(made).clone().map_err(Error::Plugins)
}

/// Returns the host's limits, with one call slot per worker, one for short calls and one for the loader.
fn limits(threads: u32) -> Limits {
    Limits { module_bytes_max: MODULE_BYTES_MAX, concurrent_calls: threads + 2, ..Limits::default() }
}

fn find_built_in(hash: PluginHash) -> Option<&'static host::BuiltIn> {
    host::find_embedded(convert::hash(hash))
}

/// Returns the catalog entries of the built-in plugins.
pub(crate) fn built_in() -> Vec<merganser_core::model::catalog::PluginEntry> {
    host::built_in().iter().map(convert::built_in).collect()
}

/// Returns the catalog entries of the modules that stand in for built-in plugins until an upgrade is finalized.
pub(crate) fn interim() -> Vec<merganser_core::model::catalog::PluginEntry> {
    host::interim().iter().map(convert::built_in).collect()
}

/// Returns the replaced modules of the built-in plugins, each with the current one.
pub(crate) fn replaced() -> BTreeMap<PluginHash, PluginRef> {
    let of = |plugin: &'static host::BuiltIn| {
        let current = PluginRef { name: plugin.name.into(), hash: PluginHash(plugin.hash.0) };
        plugin.replaces().map(move |hash| (PluginHash(hash.0), current.clone()))
    };
    host::built_in().iter().flat_map(of).collect()
}

/// Returns the built-in plugins whose puts must be merged before they are stored.
pub(crate) fn size_checking() -> Vec<PluginHash> {
    let limited = host::built_in().iter().filter(|plugin| plugin.checks_size());
    limited.map(|plugin| PluginHash(plugin.hash.0)).collect()
}

/// Converts a plugin's world to core's type.
pub(crate) fn world(world: host::World) -> World {
    match world {
        host::World::Resolver => World::Resolver,
        host::World::Lattice => World::Lattice,
        host::World::ReplicatedType => World::ReplicatedType,
        host::World::ThreeWay => World::ThreeWay,
    }
}
