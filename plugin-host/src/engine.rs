//! Configures the wasmtime engine to be deterministic, interruptible and pooled.
//!
//! The same component must produce the same bytes on every architecture. NaNs are therefore canonicalized,
//! relaxed SIMD and threads are disabled, and the log is the only import. Cranelift is the only compiler
//! used.

use std::sync::{Arc, Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use wasmtime::{
    Config, Enabled, Engine, InstanceAllocationStrategy, PoolingAllocationConfig, Store, Strategy, Trap,
    UpdateDeadline, WasmFeatures,
};

use crate::admission::{CORE_INSTANCES_MAX, MEMORIES_MAX, TABLES_MAX, for_engine};
use crate::error::Error;
use crate::limits::Limits;

/// The number of watchdog ticks per CPU time limit, which determines how precisely the limit is enforced.
const TICKS_PER_LIMIT: u32 = 20;

/// How much of an instance's memory stays mapped between calls. With a 64 KiB guest stack (the linker flag in
/// `plugins/.cargo/config.toml`), a small guest then causes no page faults, which cuts a call from 74 µs to
/// 20 µs. The size also covers the input and result of an operation on a set of 10,000 elements. A call clears only
/// the memory that it has grown to, so small guests pay nothing for that.
const KEEP_RESIDENT_BYTES: usize = 2 << 20;
/// The same for a large module, of which only pages that a call wrote count.
const LARGE_KEEP_RESIDENT_BYTES: usize = 1 << 20;

/// The size from which a module counts as large.
pub const LARGE_MODULE_BYTES: usize = 1 << 20;

/// The two kinds of module, each of which has its own engine and pool of instances. Their native code is the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Size {
    /// After a call, its whole memory is overwritten, which needs no system call.
    Small,
    /// It contains a language's runtime, and writes few pages of a large memory. Linux 6.7 and later can say which,
    /// and restoring only those cuts a call of a Go plugin from 650 µs to 180 µs. A small module would lose 2 µs.
    Large,
}

impl Size {
    pub(crate) fn of(wasm: &[u8]) -> Size {
        if wasm.len() < LARGE_MODULE_BYTES { Size::Small } else { Size::Large }
    }
}

/// Returns the settings that affect native code. They must be the same in the compiling and the executing
/// process.
fn settings() -> Config {
    let mut config = Config::new();
    config
        .strategy(Strategy::Cranelift)
        .consume_fuel(true)
        .epoch_interruption(true)
        .max_wasm_stack(512 << 10)
        .cranelift_nan_canonicalization(true)
        .wasm_features(WasmFeatures::all(), false)
        .wasm_features(for_engine(), true);
    config
}

/// Creates an engine that only compiles, and reserves no address space.
pub(crate) fn for_compiling() -> Result<Engine, Error> {
    let mut config = settings();
    config.allocation_strategy(InstanceAllocationStrategy::OnDemand);
    Engine::new(&config).map_err(|e| Error::Engine(format!("{e:#}")))
}

/// The server tries candidate plugins one at a time, so the second slot keeps `explain` from waiting for them.
pub(crate) const DRY_RUN_SLOTS: u32 = 2;

/// How many instances inline calls keep. They are of built-in modules, which have one memory.
pub(crate) const KEPT_INSTANCES_MAX: u32 = 4;

/// Creates the engine that runs plugins of this size.
pub(crate) fn engine(limits: &Limits, size: Size) -> Result<Engine, Error> {
    // Inline calls, law checks and dry runs have instances of their own.
    let calls = limits.concurrent_calls.max(1) + 2 + DRY_RUN_SLOTS;
    let instances = calls + KEPT_INSTANCES_MAX;
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(instances)
        // The pool must fit anything that admission accepts, so that every admitted plugin can be called.
        .total_core_instances(instances * CORE_INSTANCES_MAX)
        .max_core_instances_per_component(CORE_INSTANCES_MAX)
        .total_memories(calls * MEMORIES_MAX + KEPT_INSTANCES_MAX)
        .max_memories_per_component(MEMORIES_MAX)
        .max_memory_size(usize::try_from(limits.memory_max_bytes).unwrap_or(usize::MAX))
        .total_tables(instances * TABLES_MAX)
        .max_tables_per_component(TABLES_MAX)
        .table_elements(32 << 10)
        .table_keep_resident(64 << 10);
    match size {
        Size::Small => pool.linear_memory_keep_resident(KEEP_RESIDENT_BYTES),
        Size::Large => {
            pool.linear_memory_keep_resident(LARGE_KEEP_RESIDENT_BYTES).pagemap_scan(Enabled::Auto)
        }
    };

    let mut config = settings();
    config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool));
    Engine::new(&config).map_err(|e| Error::Engine(format!("{e:#}")))
}

/// A thread that advances the engines' epochs, at which running calls check their time limits. It stops when
/// dropped.
pub(crate) struct Watchdog {
    stopped: Arc<(Mutex<bool>, Condvar)>,
    thread: Option<JoinHandle<()>>,
}

impl Watchdog {
    pub(crate) fn start(engines: [&Engine; 2], cpu_time: Duration) -> Result<Watchdog, Error> {
        let tick = (cpu_time / TICKS_PER_LIMIT).clamp(Duration::from_millis(1), Duration::from_millis(500));
        let stopped = Arc::new((Mutex::new(false), Condvar::new()));
        let thread = std::thread::Builder::new()
            .name("plugin-watchdog".into())
            .spawn({
                let (engines, stopped) = (engines.map(Engine::clone), stopped.clone());
                move || {
                    let (flag, condition) = &*stopped;
                    let mut stop = flag.lock().unwrap_or_else(|e| e.into_inner());
                    while !*stop {
                        let waited = condition.wait_timeout(stop, tick).unwrap_or_else(|e| e.into_inner());
                        stop = waited.0;
                        engines.iter().for_each(Engine::increment_epoch);
                    }
                }
            })
            .map_err(|e| Error::Engine(format!("watchdog thread: {e}")))?;
        Ok(Watchdog { stopped, thread: Some(thread) })
    }
}

/// Interrupts the call that this thread makes in `store` soon after it has used `cpu_time`, or after `deadline`.
pub(crate) fn limit_time<T>(store: &mut Store<T>, cpu_time: Duration, deadline: Option<Instant>) {
    // Reading the thread's clock is a system call. Counting from the first tick spares it to most calls.
    let mut at_first_tick = None;
    store.set_epoch_deadline(1);
    store.epoch_deadline_callback(move |_| {
        let now = thread_cpu_time()?;
        let used = now.saturating_sub(*at_first_tick.get_or_insert(now));
        if used >= cpu_time || deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(Trap::Interrupt.into());
        }
        Ok(UpdateDeadline::Continue(1))
    });
}

fn thread_cpu_time() -> std::io::Result<Duration> {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is valid for writing one `timespec`.
    if unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) } != 0 {
        return Err(std::io::Error::last_os_error());
    }
    Ok(Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        let (flag, condition) = &*self.stopped;
        *flag.lock().unwrap_or_else(|e| e.into_inner()) = true;
        condition.notify_all();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// A semaphore that limits concurrent calls to the number of instances in the pool.
pub(crate) struct Slots {
    counts: Mutex<SlotCounts>,
    freed: Condvar,
}

struct SlotCounts {
    free: u32,
    waiting: u32,
}

impl Slots {
    pub(crate) fn new(count: u32) -> Slots {
        Slots { counts: Mutex::new(SlotCounts { free: count.max(1), waiting: 0 }), freed: Condvar::new() }
    }

    /// Waits for a slot. Calls are bounded by fuel and watchdog, so the wait is bounded too.
    pub(crate) fn acquire(&self) -> Slot<'_> {
        let mut counts = self.counts.lock().unwrap_or_else(|e| e.into_inner());
        counts.waiting += 1;
        counts = self.freed.wait_while(counts, |counts| counts.free == 0).unwrap_or_else(|e| e.into_inner());
        counts.waiting -= 1;
        counts.free -= 1;
        Slot(self)
    }
}

/// A permit to run one call.
pub(crate) struct Slot<'a>(&'a Slots);

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut counts = self.0.counts.lock().unwrap_or_else(|e| e.into_inner());
        counts.free += 1;
        // A notification is a system call even if nobody waits.
        if counts.waiting > 0 {
            self.0.freed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_freed_slot_reaches_each_waiter() {
        let slots = Slots::new(1);
        std::thread::scope(|scope| {
            let _held = slots.acquire();
            for _ in 0..2 {
                scope.spawn(|| drop(slots.acquire()));
            }
            while slots.counts.lock().unwrap().waiting < 2 {
                std::thread::yield_now();
            }
        });
        let counts = slots.counts.lock().unwrap();
        assert_eq!((counts.free, counts.waiting), (1, 0));
    }

    #[test]
    fn waiting_does_not_count_as_cpu_time() {
        let engine = for_compiling().unwrap();
        let guest = r#"(module (import "" "" (func $wait)) (func (export "run") (local $n i32)
            (loop $again (call $wait)
              (br_if $again (i32.lt_u (local.tee $n (i32.add (local.get $n) (i32.const 1))) (i32.const 4))))))"#;
        let module = wasmtime::Module::new(&engine, wat::parse_str(guest).unwrap()).unwrap();
        let (limit, mut store) = (Duration::from_millis(100), Store::new(&engine, ()));
        store.set_fuel(u64::MAX).unwrap();
        limit_time(&mut store, limit, None);
        let wait = wasmtime::Func::wrap(&mut store, move || {
            std::thread::sleep(limit);
            engine.increment_epoch();
        });
        let instance = wasmtime::Instance::new(&mut store, &module, &[wait.into()]).unwrap();
        instance.get_typed_func::<(), ()>(&mut store, "run").unwrap().call(&mut store, ()).unwrap();
    }
}
