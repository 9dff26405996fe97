//! The sandbox of one call: the guest's memory limit, its bounded log, and the classification of failures.
//!
//! Each instance has its own [`Guest`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use wasmtime::component::{Linker, WasmStr};
use wasmtime::{ResourceLimiter, StoreContextMut, Trap};

use crate::backtrace;
use crate::bindings::merganser::plugin::log::Level;
use crate::call::Failure;
use crate::limits::Limits;
use crate::log_rate::LogRate;
use crate::plugin::PluginHash;
use crate::text::printable;

/// The maximum number of elements in a guest's table, which matches what the pool reserves.
const TABLE_ELEMENTS_MAX: usize = 32 << 10;
/// The fuel charged per log line, which reflects the host's cost of writing it.
const LOG_CALL_FUEL: u64 = 2_000;
/// The fuel charged per byte of a log line, including truncated bytes.
const LOG_BYTE_FUEL: u64 = 10;
/// The maximum number of guest functions named in a trap's message.
const FRAMES_NAMED_MAX: usize = 4;

/// The host-side state of one call.
pub(crate) struct Guest {
    plugin: PluginHash,
    memory_bytes_max: u64,
    /// The peak size of the linear memory.
    pub(crate) memory_bytes: u64,
    /// The guest tried to grow a memory or table beyond its limit.
    growth_denied: bool,
    /// Why the node could not provide memory that was within the guest's limit.
    host_failed: Option<String>,
    /// The total guest memory of all calls on the node. This call's share is released when it ends.
    all_bytes: Arc<AtomicU64>,
    all_bytes_max: u64,
    /// The total size of this call's memories.
    own_bytes: u64,
    /// `None` if the call's lines are discarded.
    log_rate: Option<Arc<LogRate>>,
    /// The lines that were logged, each with its level.
    lines: Vec<(&'static str, String)>,
    /// The guest's functions that were running when the call failed.
    backtrace: Vec<String>,
    log_lines_left: usize,
    log_line_bytes_max: usize,
    log_lines_hidden: u64,
    /// The latest line beyond the limit, written at the end so that the tail is never hidden.
    log_tail: Option<(Level, String)>,
    /// The latest error line, which is usually the panic message behind a trap.
    last_error: Option<String>,
}

impl Guest {
    pub(crate) fn new(
        plugin: PluginHash,
        memory_bytes_max: u64,
        limits: &Limits,
        all_bytes: Arc<AtomicU64>,
        log_rate: Option<Arc<LogRate>>,
    ) -> Guest {
        Guest {
            plugin,
            memory_bytes_max,
            memory_bytes: 0,
            growth_denied: false,
            host_failed: None,
            all_bytes,
            all_bytes_max: limits.guest_bytes_max(),
            own_bytes: 0,
            log_rate,
            lines: Vec::new(),
            backtrace: Vec::new(),
            log_lines_left: limits.log_lines_max,
            log_line_bytes_max: limits.log_line_bytes_max,
            log_lines_hidden: 0,
            log_tail: None,
            last_error: None,
        }
    }

    /// Writes the last line that the log limit suppressed, if any. Returns the call's lines and its backtrace.
    pub(crate) fn finish_log(&mut self) -> (Vec<(&'static str, String)>, Vec<String>) {
        if let Some((level, line)) = self.log_tail.take() {
            let hidden = self.log_lines_hidden - 1;
            self.forward(level, format!("[{hidden} lines left out] {line}"));
        }
        (std::mem::take(&mut self.lines), std::mem::take(&mut self.backtrace))
    }

    /// Classifies a wasmtime error as a [`Failure`].
    pub(crate) fn failure(&mut self, error: &wasmtime::Error) -> Failure {
        if let Some(reason) = &self.host_failed {
            return Failure::Host(reason.clone());
        }
        self.backtrace = backtrace::names(error);
        match error.downcast_ref::<Trap>() {
            Some(Trap::OutOfFuel) => Failure::OutOfFuel,
            Some(Trap::Interrupt) => Failure::Timeout,
            _ if self.growth_denied => Failure::OutOfMemory,
            Some(trap) if *trap != Trap::HostcallFuelExhausted => Failure::Trap(self.trap_text(*trap)),
            // The root cause describes the problem; the outer layers only add a guest backtrace.
            _ => Failure::BadAnswer(printable(&error.root_cause().to_string(), self.log_line_bytes_max)),
        }
    }

    /// Like [`Guest::failure`], for a failed instantiation. Anything other than a trap or an exceeded limit
    /// is a host failure.
    pub(crate) fn failure_to_start(&mut self, error: &wasmtime::Error) -> Failure {
        match self.failure(error) {
            Failure::BadAnswer(reason) => Failure::Host(reason),
            failure => failure,
        }
    }

    /// Aborts the call. The guest must never observe a denied allocation: its answer would then depend on the
    /// limits and the machine, and two nodes could resolve one conflict differently (P8).
    fn deny(&mut self) -> wasmtime::Result<bool> {
        self.growth_denied = true;
        Err(wasmtime::Error::msg("the guest exceeded its memory limit"))
    }

    fn host_error(&mut self, reason: String) -> wasmtime::Error {
        let error = wasmtime::Error::msg(reason.clone());
        self.host_failed = Some(reason);
        error
    }

    fn trap_text(&self, trap: Trap) -> String {
        let mut text = trap.to_string();
        if let Some(line) = &self.last_error {
            text += &format!("; last error logged: {line}");
        }
        let names = &self.backtrace[..self.backtrace.len().min(FRAMES_NAMED_MAX)];
        if !names.is_empty() {
            text += &format!("; in {}", names.join(", called by "));
        }
        printable(&text, 4 * self.log_line_bytes_max)
    }
}

impl ResourceLimiter for Guest {
    fn memory_growing(&mut self, current: usize, desired: usize, _: Option<usize>) -> wasmtime::Result<bool> {
        let more = (desired as u64).saturating_sub(current as u64);
        let own = self.own_bytes.saturating_add(more);
        if own > self.memory_bytes_max {
            return self.deny();
        }
        if self.all_bytes.fetch_add(more, Ordering::Relaxed).saturating_add(more) > self.all_bytes_max {
            self.all_bytes.fetch_sub(more, Ordering::Relaxed);
            return Err(
                self.host_error("the memory for plugin calls is exhausted by other running calls".into())
            );
        }
        self.own_bytes = own;
        self.memory_bytes = self.memory_bytes.max(own);
        Ok(true)
    }

    fn memory_grow_failed(&mut self, error: wasmtime::Error) -> wasmtime::Result<()> {
        // The guest exceeded the maximum that it declared itself, or the allocation failed.
        match self.host_failed.is_some() || self.growth_denied {
            true => Err(error),
            false => self.deny().map(|_| ()),
        }
    }

    fn table_growing(&mut self, _: usize, desired: usize, _: Option<usize>) -> wasmtime::Result<bool> {
        match desired <= TABLE_ELEMENTS_MAX {
            true => Ok(true),
            false => self.deny(),
        }
    }

    fn table_grow_failed(&mut self, _: wasmtime::Error) -> wasmtime::Result<()> {
        self.deny().map(|_| ())
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        self.all_bytes.fetch_sub(self.own_bytes, Ordering::Relaxed);
    }
}

/// Defines the log, which is the only function that a guest can call. The text costs fuel per byte and is
/// read in place, so that a guest cannot make the host copy data for free.
pub(crate) fn add_log(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut log = linker.instance("merganser:plugin/log@1.0.0")?;
    log.func_wrap("write", |mut store: StoreContextMut<'_, Guest>, (level, message): (Level, WasmStr)| {
        let (bytes, line) = {
            let text = message.to_str(&store)?;
            (text.len() as u64, printable(&text, store.data().log_line_bytes_max))
        };
        let left = store.get_fuel()?;
        store.set_fuel(left.saturating_sub(LOG_CALL_FUEL + bytes * LOG_BYTE_FUEL))?;
        if left <= LOG_CALL_FUEL + bytes * LOG_BYTE_FUEL {
            return Err(Trap::OutOfFuel.into());
        }
        store.data_mut().log(level, line);
        Ok(())
    })
}

impl Guest {
    fn log(&mut self, level: Level, line: String) {
        if level == Level::Error {
            self.last_error = Some(line.clone());
        }
        if self.log_lines_left > 0 {
            self.log_lines_left -= 1;
            self.forward(level, line);
        } else {
            self.log_lines_hidden += 1;
            self.log_tail = Some((level, line));
        }
    }

    /// Keeps a line for the journal, and writes it to the node's log, subject to the plugin's rate limit.
    fn forward(&mut self, level: Level, line: String) {
        let Some(log_rate) = &self.log_rate else { return };
        if let Some(dropped) = log_rate.take(Instant::now()) {
            self.trace(level, &line, dropped);
        }
        let level = match level {
            Level::Debug => "debug",
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
        };
        self.lines.push((level, line));
    }

    fn trace(&self, level: Level, line: &str, dropped: u64) {
        let plugin = &self.plugin;
        if dropped > 0 {
            tracing::warn!(target: "merganser::plugin", %plugin, dropped, "plugin_log_dropped");
        }
        match level {
            Level::Debug => tracing::debug!(target: "merganser::plugin", %plugin, "{line}"),
            Level::Info => tracing::info!(target: "merganser::plugin", %plugin, "{line}"),
            Level::Warn => tracing::warn!(target: "merganser::plugin", %plugin, "{line}"),
            Level::Error => tracing::error!(target: "merganser::plugin", %plugin, "{line}"),
        }
    }
}
