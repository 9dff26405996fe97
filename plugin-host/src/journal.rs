//! The most recent log lines and failed calls of one plugin, for `merganser plugin logs`.
//!
//! Lines and failures are bounded separately, so that a plugin that logs much cannot push out its traps.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;

use crate::call::{Call, Failure};

/// The memory for a plugin's log lines, and again for its failures.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// A line that a plugin logged, or a call that failed. All text is printable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// The Unix time at which the call ended, in milliseconds.
    pub at_ms: u64,
    /// `debug`, `info`, `warn` or `error` for a log line, and `failure` for a call that gave no answer.
    pub level: &'static str,
    /// The keyspace that the call was for.
    pub keyspace: String,
    /// The key that the call was for.
    pub key: Bytes,
    /// The function of the plugin interface that was called.
    pub function: &'static str,
    /// The line, or why the call failed.
    pub message: String,
    /// The plugin's own functions that were running when it failed, innermost first.
    pub backtrace: Vec<String>,
    /// For a failure whose input was kept: its id for [`crate::Host::failed_input`].
    pub input_id: Option<String>,
}

impl LogEntry {
    fn size(&self) -> usize {
        let names: usize = self.backtrace.iter().map(|name| size_of::<String>() + name.len()).sum();
        size_of::<LogEntry>() + self.keyspace.len() + self.key.len() + self.message.len() + names
    }
}

#[derive(Default)]
pub(crate) struct Journal(Mutex<State>);

#[derive(Default)]
struct State {
    lines: Ring,
    failures: Ring,
    /// The number of entries so far, which orders those of both rings.
    count: u64,
}

#[derive(Default)]
struct Ring {
    entries: VecDeque<(u64, LogEntry)>,
    bytes: usize,
}

impl Ring {
    fn push(&mut self, number: u64, entry: LogEntry) {
        self.bytes += entry.size();
        self.entries.push_back((number, entry));
        while self.bytes > KEPT_BYTES_MAX
            && let Some((_, oldest)) = self.entries.pop_front()
        {
            self.bytes -= oldest.size();
        }
    }
}

impl Journal {
    /// Records the lines of a call, each with its level, and then its failure with the backtrace and the id of
    /// its input.
    pub(crate) fn record(
        &self,
        call: &Call,
        lines: Vec<(&'static str, String)>,
        failure: Option<(&Failure, Vec<String>, Option<String>)>,
    ) {
        let at_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64);
        // The key is copied, because it may be a slice of a large request.
        let (keyspace, key) = (&call.key().keyspace, Bytes::copy_from_slice(&call.key().key));
        let entry = |level, message, backtrace| LogEntry {
            at_ms,
            level,
            keyspace: keyspace.clone(),
            key: key.clone(),
            function: call.function(),
            message,
            backtrace,
            input_id: None,
        };
        let state = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (level, line) in lines {
            state.count += 1;
            state.lines.push(state.count, entry(level, line, Vec::new()));
        }
        if let Some((failure, backtrace, input_id)) = failure {
            let mut message = failure.to_string();
            // The text of a trap ends with the first names of the backtrace.
            if let Some(at) = backtrace.first().and_then(|name| message.rfind(&format!("; in {name}"))) {
                message.truncate(at);
            }
            state.count += 1;
            state.failures.push(state.count, LogEntry { input_id, ..entry("failure", message, backtrace) });
        }
    }

    pub(crate) fn forget(&self, keyspace: &str) {
        let state = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for ring in [&mut state.lines, &mut state.failures] {
            ring.entries.retain(|(_, entry)| entry.keyspace != keyspace);
            ring.bytes = ring.entries.iter().map(|(_, entry)| entry.size()).sum();
        }
    }

    /// Returns all entries, oldest first.
    pub(crate) fn entries(&self) -> Vec<LogEntry> {
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all: Vec<_> = state.lines.entries.iter().chain(&state.failures.entries).collect();
        all.sort_by_key(|(number, _)| *number);
        all.into_iter().map(|(_, entry)| entry.clone()).collect()
    }
}
