//! The [`Host`], which holds compiled plugins and runs their calls in fresh instances.
//!
//! It can be used from any thread. A [`Call`] returns an [`Answer`], or a [`Failure`] that delays a merge but
//! never loses data. Calls are synchronous and may take seconds of CPU, so run them on a bounded thread pool.
//! Only [`Host::call_inline`] suits an event loop, and only there can an instance outlive a call. Tracking failures
//! ([`crate::Breaker`]) and mapping keyspaces to plugins are up to the caller.

mod inline;
mod loading;
mod precompile;
mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Instant;

use bytes::Bytes;
use wasmtime::component::Linker;
use wasmtime::{Engine, Store};

use crate::built_in::{embedded, find_embedded};
use crate::call::{Answer, Call, Failure, Stats};
use crate::compile::{Cache, Compiler, Priority};
use crate::engine::{self, Size, Slots, Watchdog};
use crate::error::Error;
use crate::exports::Running;
use crate::failed_inputs::{FailedInput, FailedInputs};
use crate::journal::{Journal, LogEntry};
use crate::laws::Settings;
use crate::limits::{BUDGET_MAX, Limits, UNPACKING_BUDGET_MAX};
use crate::load::{self, Compiled};
use crate::log_rate::LogRate;
use crate::plugin::{Description, Loaded, PluginHash, World};
use crate::report::Report;
use crate::sandbox::Guest;
use crate::text::printable;
pub use inline::INLINE_MEMORY_BYTES_MAX;
use inline::Validator;
use loading::Loading;
pub(crate) use trial::Trial;
pub use trial::{DryRun, Staged};

/// Runs plugins. `Send` and `Sync`; share it in an `Arc`.
pub struct Host {
    limits: Limits,
    /// The engine of small modules. It also stands for the settings that both engines share.
    engine: Engine,
    linker: Linker<Guest>,
    /// The linker of the engine of large modules.
    large_linker: Linker<Guest>,
    _watchdog: Watchdog,
    slots: Slots,
    /// The instances that inline calls keep, most recently used first. Its lock is the one slot of those calls.
    validators: Mutex<Vec<Validator>>,
    /// The one slot of all law checks.
    trial_slot: Slots,
    /// The slots of all dry runs.
    dry_run_slots: Slots,
    failed_inputs: FailedInputs,
    /// Kept separately, so that a dry run cannot push out the inputs of real calls.
    dry_run_inputs: FailedInputs,
    plugins: Plugins,
    /// The uploads that are [`Staged`].
    staged: Plugins,
    compiler: Compiler,
    cache: Option<Cache>,
    /// Where loads share the native code of built-in plugins with other processes.
    shared_dir: Option<PathBuf>,
    /// Prevents compiling the same plugin twice at once, since compiling takes a core and much memory.
    loading: Loading,
    /// The total guest memory of all running calls.
    guest_bytes: Arc<AtomicU64>,
}

type Plugins = RwLock<BTreeMap<PluginHash, Arc<Plugin>>>;

struct Plugin {
    loaded: Loaded,
    compiled: Compiled,
    journal: Journal,
    /// What the module tells the law checker.
    settings: Result<Settings, String>,
}

/// What an instance is for, which decides its slot and where its log lines go.
#[derive(Clone, Copy)]
enum Purpose<'a> {
    /// A call for a key. Its lines and its failure are also recorded in the journal.
    Key(&'a Call, &'a Journal),
    /// The same with less fuel than the call is entitled to. Running out of it is no failure of the plugin.
    Brief(&'a Call, &'a Journal, u64),
    /// A call with this little fuel, little memory and no log, which leaves no trace if it fails.
    Inline(u64),
    /// A description or a generated value.
    Other,
    /// A call of a law check, with the check's deadline.
    Trial(Option<Instant>),
    /// A call whose answer is only reported.
    DryRun,
}

impl Host {
    /// Creates an empty host that compiles on the calling thread and has no disk cache.
    pub fn new(limits: Limits) -> Result<Host, Error> {
        Host::with(limits, Compiler::ThisProcess, None)
    }

    /// Creates an empty host. Reserves address space (not memory) and starts the watchdog thread.
    pub fn with(limits: Limits, compiler: Compiler, cache: Option<Cache>) -> Result<Host, Error> {
        let (engine, large) = (engine::engine(&limits, Size::Small)?, engine::engine(&limits, Size::Large)?);
        Ok(Host {
            linker: load::linker(&engine)?,
            large_linker: load::linker(&large)?,
            _watchdog: Watchdog::start([&engine, &large], limits.cpu_time)?,
            slots: Slots::new(limits.concurrent_calls),
            validators: Mutex::default(),
            trial_slot: Slots::new(1),
            dry_run_slots: Slots::new(engine::DRY_RUN_SLOTS),
            failed_inputs: FailedInputs::default(),
            dry_run_inputs: FailedInputs::default(),
            plugins: RwLock::default(),
            staged: RwLock::default(),
            compiler,
            cache,
            shared_dir: None,
            loading: Loading::default(),
            guest_bytes: Arc::default(),
            engine,
            limits,
        })
    }

    /// Makes loads share the native code of built-in plugins through `shared_dir`, as [`Host::precompile`] does.
    /// Whoever can write there can run code in this process.
    pub fn sharing(mut self, shared_dir: Option<PathBuf>) -> Host {
        self.shared_dir = shared_dir;
        self
    }

    /// Returns this host's limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Admits and compiles a plugin: a component, or a core module with embedded metadata. Loading the same
    /// bytes again is only a lookup. Compiling takes about 1.5 s of CPU per megabyte.
    pub fn load(&self, wasm: &[u8]) -> Result<Loaded, Error> {
        self.load_with(wasm, Priority::Background)
    }

    /// Admits a plugin like [`Host::load`], and compiles it at the given priority.
    pub fn load_with(&self, wasm: &[u8], priority: Priority) -> Result<Loaded, Error> {
        self.admit(wasm, priority, &self.plugins).map(|plugin| plugin.loaded.clone())
    }

    /// Records that the process is about to exit, so that the loads in progress do not count as crashes.
    pub fn abandon_loads(&self) {
        if let Some(cache) = &self.cache {
            cache.close();
        }
    }

    /// Returns a loaded plugin. Otherwise adds it to `into`, and compiles it unless it is staged.
    fn admit(&self, wasm: &[u8], priority: Priority, into: &Plugins) -> Result<Arc<Plugin>, Error> {
        if wasm.len() > self.limits.module_bytes_max {
            return Err(Error::TooLarge { bytes: wasm.len(), limit: self.limits.module_bytes_max });
        }
        let hash = PluginHash::of(wasm);
        let _guard = match self.find(&hash) {
            Some(known) => return Ok(known),
            None => self.loading.lock(hash),
        };
        // Another thread may have loaded it in the meantime.
        if let Some(known) = self.find(&hash) {
            return Ok(known);
        }
        let staged = self.staged.read().unwrap_or_else(PoisonError::into_inner).get(&hash).cloned();
        let plugin = staged.map_or_else(|| self.described(hash, wasm, priority).map(Arc::new), Ok)?;
        into.write().unwrap_or_else(PoisonError::into_inner).insert(hash, Arc::clone(&plugin));
        Ok(plugin)
    }

    /// Compiles a plugin and has it describe itself.
    fn described(&self, hash: PluginHash, wasm: &[u8], priority: Priority) -> Result<Plugin, Error> {
        let started = Instant::now();
        // Keep the marker until `describe` returns: loading native code and the first call can also crash the
        // process. A built-in module is trusted, and must not take the blame for a kill or for a concurrent load.
        let is_uploaded = find_embedded(hash).is_none();
        let _mark = self.cache.as_ref().filter(|_| is_uploaded).map(|cache| cache.mark(&hash)).transpose()?;
        let compiled = self.compiled(&hash, wasm, priority)?;
        let compile_ms = started.elapsed().as_millis() as u64;

        let (description, _) = self.run(&hash, &compiled, Purpose::Other, 1, 0, |running| running.describe());
        let description = description.map_err(Error::Describe)?;
        let checks_size = compiled.exports.checks_size();
        let loaded = Loaded {
            hash,
            world: compiled.exports.world,
            revision: compiled.exports.revision,
            description: Description {
                name: printable(&description.name, 64),
                version: printable(&description.version, 64),
                summary: printable(&description.summary, 1 << 10),
                budget: description
                    .budget
                    .clamp(1, if checks_size { UNPACKING_BUDGET_MAX } else { BUDGET_MAX }),
            },
            checks_size,
            size_bytes: wasm.len(),
            wrapped: compiled.wrapped,
            compile_ms,
        };
        tracing::info!(plugin = %hash, name = loaded.description.name, world = %loaded.world, compile_ms, "plugin_loaded");
        Ok(Plugin { loaded, compiled, journal: Journal::default(), settings: Settings::of(wasm) })
    }

    /// Loads the plugin's native code from the cache, or compiles it.
    fn compiled(&self, hash: &PluginHash, wasm: &[u8], priority: Priority) -> Result<Compiled, Error> {
        let wrapped = load::is_core_module(wasm)?;
        let linker = match Size::of(wasm) {
            Size::Small => &self.linker,
            Size::Large => &self.large_linker,
        };
        if let Some(native) = self.cache.as_ref().and_then(|cache| cache.get(&self.engine, hash)) {
            // SAFETY: the MAC, under a key that only this node has, proves that this node's compiler produced
            // the file from this module for an engine with these settings.
            match unsafe { load::load(linker, &native, wrapped) } {
                Ok(compiled) => return Ok(compiled),
                Err(error) => tracing::warn!(plugin = %hash, %error, "cached_plugin_compiled_anew"),
            }
        }
        let native = self.shared_native_code(hash, wasm, priority)?;
        // SAFETY: the bytes come from this program's compiler, either in this process or as a complete frame
        // from our own child over a private pipe. The shared directory is trusted too, and in a debug build so is
        // the cache that a test run names.
        let compiled = unsafe { load::load(linker, &native, wrapped) }?;
        if let Some(cache) = &self.cache {
            cache.put(&self.engine, hash, &native);
        }
        Ok(compiled)
    }

    /// Takes a built-in module's code from the shared directory, or compiles it and adds it there. It does not wait
    /// for a process that is precompiling the module, because a busy machine starves that.
    fn shared_native_code(
        &self,
        hash: &PluginHash,
        wasm: &[u8],
        priority: Priority,
    ) -> Result<Vec<u8>, Error> {
        let built_ins: BTreeSet<PluginHash> = embedded().map(|plugin| plugin.hash).collect();
        let dir = self.shared_dir.as_deref().filter(|_| built_ins.contains(hash));
        // A directory that cannot be opened only costs a compilation.
        let Some(Ok(common)) = dir.map(crate::compile::shared::open) else {
            return self.native_code(wasm, priority);
        };
        if let Some(native) = common.get(&self.engine, hash) {
            return Ok(native);
        }
        let native = self.native_code(wasm, priority)?;
        common.keep(&self.engine, &built_ins);
        common.put(&self.engine, hash, &native);
        Ok(native)
    }

    /// Compiles a module, unless another process of the same test run has done so.
    fn native_code(&self, wasm: &[u8], priority: Priority) -> Result<Vec<u8>, Error> {
        // The tests of the child process's limits have no cache, and must really compile.
        if (self.cache.is_some() || self.compiler == Compiler::ThisProcess)
            && let Some(dir) = crate::compile::shared::dir_for(wasm)
        {
            let compile = || self.compiler.compile(&self.engine, wasm, priority);
            return crate::compile::shared::get_or_compile(
                &dir,
                &self.engine,
                &PluginHash::of(wasm),
                compile,
            );
        }
        self.compiler.compile(&self.engine, wasm, priority)
    }

    /// Returns whether the plugin is loaded.
    pub fn contains(&self, plugin: &PluginHash) -> bool {
        self.find(plugin).is_some()
    }

    /// Returns the metadata of a loaded plugin.
    pub fn get(&self, plugin: &PluginHash) -> Option<Loaded> {
        self.find(plugin).map(|plugin| plugin.loaded.clone())
    }

    /// Returns the world of a loaded plugin.
    pub fn world(&self, plugin: &PluginHash) -> Option<World> {
        self.find(plugin).map(|plugin| plugin.loaded.world)
    }

    /// Returns whether a plugin takes operations but lacks the `attempts` interface, or `None` if it is neither
    /// built in nor loaded.
    pub fn ignores_attempts(&self, plugin: &PluginHash) -> Option<bool> {
        let (world, has_attempts) = match find_embedded(*plugin) {
            Some(known) => (known.world, known.has_attempts),
            None => self.find(plugin).map(|it| (it.loaded.world, it.compiled.exports.has_attempts()))?,
        };
        Some(world == World::ReplicatedType && !has_attempts)
    }

    /// Removes a plugin from memory and from the cache, and returns whether it was loaded. Running calls
    /// finish normally.
    pub fn unload(&self, plugin: &PluginHash) -> bool {
        if let Some(cache) = &self.cache {
            cache.remove(&self.engine, plugin);
        }
        self.plugins.write().unwrap_or_else(PoisonError::into_inner).remove(plugin).is_some()
    }

    /// Unloads all plugins except `plugins`, and removes the cache files of all others, including those from
    /// earlier runs.
    pub fn keep(&self, plugins: &BTreeSet<PluginHash>) {
        for loaded in self.list().iter().filter(|loaded| !plugins.contains(&loaded.hash)) {
            self.unload(&loaded.hash);
            tracing::info!(plugin = %loaded.hash, name = loaded.description.name, "plugin_unloaded");
        }
        if let Some(cache) = &self.cache {
            let mut kept = plugins.clone();
            kept.extend(self.staged.read().unwrap_or_else(PoisonError::into_inner).keys());
            cache.keep(&self.engine, &kept);
        }
    }

    /// Returns all loaded plugins, sorted by hash.
    pub fn list(&self) -> Vec<Loaded> {
        let plugins = self.plugins.read().unwrap_or_else(PoisonError::into_inner);
        plugins.values().map(|plugin| plugin.loaded.clone()).collect()
    }

    /// Runs one call in a fresh instance, and blocks until it returns or hits a limit. If
    /// [`Limits::concurrent_calls`] calls are already running, waits for one of them to finish first.
    pub fn call(&self, plugin: &PluginHash, call: Call) -> (Result<Answer, Failure>, Stats) {
        let (answer, stats, _) = self.call_with_report(plugin, call);
        (answer, stats)
    }

    /// Like [`Host::call`], and also returns the report of a three-way merge that gave a value or a delete.
    /// Without one, it is unknown whether the merge discarded a change.
    pub fn call_with_report(
        &self,
        plugin: &PluginHash,
        call: Call,
    ) -> (Result<Answer, Failure>, Stats, Option<Report>) {
        match self.find(plugin) {
            Some(plugin) => self.invoke(&plugin, &call, Purpose::Key(&call, &plugin.journal)),
            None => (Err(Failure::Missing), Stats::default(), None),
        }
    }

    /// Like [`Host::call_with_report`] with at most this much fuel. Returns `None` if the call needs more and is entitled to
    /// it. Calls have no side effects, so it can then be made again.
    pub fn call_briefly(
        &self,
        plugin: &PluginHash,
        call: &Call,
        fuel: u64,
    ) -> Option<(Result<Answer, Failure>, Stats, Option<Report>)> {
        let Some(plugin) = self.find(plugin) else {
            return Some((Err(Failure::Missing), Stats::default(), None));
        };
        let budget = call.key().budget.unwrap_or(plugin.loaded.description.budget);
        let is_cut = fuel < self.limits.fuel(budget, call.input_bytes());
        let journal = &plugin.journal;
        let purpose = if is_cut { Purpose::Brief(call, journal, fuel) } else { Purpose::Key(call, journal) };
        match self.invoke(&plugin, call, purpose) {
            (Err(Failure::OutOfFuel), ..) if is_cut => None,
            called => Some(called),
        }
    }

    /// Has the plugin generate a valid value or state from `seed`. Returns `None` if it has no generator.
    pub fn generate(&self, plugin: &PluginHash, seed: &[u8]) -> (Result<Option<Bytes>, Failure>, Stats) {
        self.with_plugin(plugin, |plugin| self.value_from(plugin, seed, Purpose::Other))
    }

    /// Has the plugin generate an operation from `seed`. Returns `None` if it has no generator or no
    /// operations.
    pub fn generate_operation(
        &self,
        plugin: &PluginHash,
        seed: &[u8],
    ) -> (Result<Option<Bytes>, Failure>, Stats) {
        self.with_plugin(plugin, |plugin| self.operation_from(plugin, seed, Purpose::Other))
    }

    /// Returns the most recent log lines and failures of [`Host::call`] for a plugin, oldest first.
    pub fn logs(&self, plugin: &PluginHash) -> Vec<LogEntry> {
        self.find(plugin).map(|plugin| plugin.journal.entries()).unwrap_or_default()
    }

    /// Removes the entries of a keyspace from the logs of all plugins.
    pub fn forget_logs(&self, keyspace: &str) {
        let plugins = self.plugins.read().unwrap_or_else(PoisonError::into_inner);
        plugins.values().for_each(|plugin| plugin.journal.forget(keyspace));
    }

    /// Returns the input of a recent call that failed.
    pub fn failed_input(&self, id: &str) -> Option<FailedInput> {
        self.failed_inputs.get(id).or_else(|| self.dry_run_inputs.get(id))
    }

    /// Removes the inputs of a keyspace's failed calls.
    pub fn forget_inputs(&self, keyspace: &str) {
        self.failed_inputs.forget(keyspace);
        self.dry_run_inputs.forget(keyspace);
    }

    fn with_plugin<T>(
        &self,
        plugin: &PluginHash,
        call: impl FnOnce(&Plugin) -> (Result<T, Failure>, Stats),
    ) -> (Result<T, Failure>, Stats) {
        self.find(plugin).map_or((Err(Failure::Missing), Stats::default()), |plugin| call(&plugin))
    }

    fn invoke(
        &self,
        plugin: &Plugin,
        call: &Call,
        purpose: Purpose<'_>,
    ) -> (Result<Answer, Failure>, Stats, Option<Report>) {
        let Plugin { loaded, compiled, .. } = plugin;
        if !call.is_supported_by(loaded.world) {
            return (Err(Failure::WrongWorld), Stats::default(), None);
        }
        let budget = call.key().budget.unwrap_or(loaded.description.budget);
        let (answer, stats) =
            self.run(&loaded.hash, compiled, purpose, budget, call.input_bytes(), |running| {
                running.invoke(call)
            });
        let answer = answer.and_then(|(answer, report)| Ok((self.within_limits(answer)?, report)));
        if let (
            Err(failure @ Failure::TooLarge { .. }),
            Purpose::Key(_, journal) | Purpose::Brief(_, journal, _),
        ) = (&answer, purpose)
        {
            journal.record(
                call,
                Vec::new(),
                Some((failure, Vec::new(), self.failed_inputs.keep(call, failure))),
            );
        }
        match answer {
            Ok((answer, report)) => (Ok(answer), stats, report),
            Err(failure) => (Err(failure), stats, None),
        }
    }

    fn value_from(
        &self,
        plugin: &Plugin,
        seed: &[u8],
        purpose: Purpose<'_>,
    ) -> (Result<Option<Bytes>, Failure>, Stats) {
        let Plugin { loaded, compiled, .. } = plugin;
        self.run(&loaded.hash, compiled, purpose, loaded.description.budget, seed.len() as u64, |running| {
            Ok(running.generate(seed)?.map(Bytes::from))
        })
    }

    fn operation_from(
        &self,
        plugin: &Plugin,
        seed: &[u8],
        purpose: Purpose<'_>,
    ) -> (Result<Option<Bytes>, Failure>, Stats) {
        let Plugin { loaded, compiled, .. } = plugin;
        if loaded.world != World::ReplicatedType {
            return (Ok(None), Stats::default());
        }
        self.run(&loaded.hash, compiled, purpose, loaded.description.budget, seed.len() as u64, |running| {
            Ok(running.generate_operation(seed)?.map(Bytes::from))
        })
    }

    fn find(&self, plugin: &PluginHash) -> Option<Arc<Plugin>> {
        self.plugins.read().unwrap_or_else(PoisonError::into_inner).get(plugin).cloned()
    }

    /// Runs `body` in a fresh instance within the limits for this budget and an input of this size.
    fn run<T>(
        &self,
        hash: &PluginHash,
        compiled: &Compiled,
        purpose: Purpose<'_>,
        budget: u32,
        input_bytes: u64,
        body: impl FnOnce(Running<'_>) -> wasmtime::Result<T>,
    ) -> (Result<T, Failure>, Stats) {
        let (slots, log_rate, deadline) = match purpose {
            Purpose::Trial(deadline) => (Some(&self.trial_slot), None, deadline),
            Purpose::DryRun => (Some(&self.dry_run_slots), None, None),
            Purpose::Inline(_) => (None, None, None),
            Purpose::Key(..) | Purpose::Brief(..) | Purpose::Other => {
                (Some(&self.slots), Some(Arc::clone(&compiled.log_rate)), None)
            }
        };
        let _slot = slots.map(Slots::acquire);
        let started = Instant::now();
        let (fuel, memory_bytes) =
            (self.limits.fuel(budget, input_bytes), self.limits.memory_bytes(budget, input_bytes));
        let (fuel, memory_bytes) = match purpose {
            Purpose::Brief(.., less) => (less, memory_bytes),
            Purpose::Inline(less) => (fuel.min(less), memory_bytes.min(INLINE_MEMORY_BYTES_MAX)),
            _ => (fuel, memory_bytes),
        };
        let mut store = self.new_store(hash, compiled, memory_bytes, log_rate);
        store.set_fuel(fuel).expect("fuel is switched on in the engine");
        engine::limit_time(&mut store, self.limits.cpu_time(budget), deadline);

        // A panic in the engine is a host failure. It fails this call without killing the worker thread.
        let outcome = catch_unwind(AssertUnwindSafe(|| match compiled.pre.instantiate(&mut store) {
            Ok(instance) => body(Running { exports: &compiled.exports, store: &mut store, instance })
                .map_err(|error| store.data_mut().failure(&error)),
            Err(error) => Err(store.data_mut().failure_to_start(&error)),
        }));
        let outcome = outcome.unwrap_or_else(|_| Err(Failure::Host("the engine panicked".into())));
        let (lines, backtrace) = store.data_mut().finish_log();
        if let Purpose::Key(call, journal) | Purpose::Brief(call, journal, _) = purpose
            && !matches!((purpose, &outcome), (Purpose::Brief(..), Err(Failure::OutOfFuel)))
            && (!lines.is_empty() || outcome.is_err())
        {
            let failed = |failure| (failure, backtrace, self.failed_inputs.keep(call, failure));
            journal.record(call, lines, outcome.as_ref().err().map(failed));
        }
        let stats = Stats {
            fuel: fuel - store.get_fuel().expect("fuel is switched on in the engine").min(fuel),
            memory_bytes: store.data().memory_bytes,
            micros: started.elapsed().as_micros() as u64,
        };
        (outcome, stats)
    }

    fn new_store(
        &self,
        hash: &PluginHash,
        compiled: &Compiled,
        memory_bytes: u64,
        log_rate: Option<Arc<LogRate>>,
    ) -> Store<Guest> {
        let guest = Guest::new(*hash, memory_bytes, &self.limits, Arc::clone(&self.guest_bytes), log_rate);
        let mut store = Store::new(compiled.pre.engine(), guest);
        store.limiter(|guest| guest);
        // Limit what a guest can make the host allocate. A slightly oversized answer must still be readable,
        // so that its size can be reported.
        store.set_hostcall_fuel(self.limits.answer_bytes_max.saturating_mul(2).saturating_add(64 << 10));
        store
    }

    fn within_limits(&self, answer: Answer) -> Result<Answer, Failure> {
        let limit = self.limits.answer_bytes_max;
        let truncate = |text: String| printable(&text, self.limits.message_bytes_max);
        match answer {
            Answer::Value(bytes) | Answer::Keep { value: bytes, .. } | Answer::Fingerprint(Some(bytes))
                if bytes.len() > limit =>
            {
                Err(Failure::TooLarge { bytes: bytes.len(), limit })
            }
            Answer::Unresolved(reason) => Ok(Answer::Unresolved(truncate(reason))),
            Answer::Rejected { kind, message } => Ok(Answer::Rejected { kind, message: truncate(message) }),
            answer => Ok(answer),
        }
    }
}
