//! Logging to standard error, as text or JSON.
//!
//! [`start`] installs one subscriber for the process, unless the program already has one. Logging never
//! blocks the node: lines that cannot be written are dropped and counted. Log files and rotation are left to
//! the service manager.

mod flood;
pub(crate) mod keys;
mod lines;

use crate::base::config::{Log, LogFormat};
use flood::Flood;
use lines::Lines;
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _};

/// How long process exit waits for the last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A guard for the process's log. Dropping it waits briefly for the last lines to be written.
pub(crate) struct Telemetry(Option<Lines>);

impl Drop for Telemetry {
    fn drop(&mut self) {
        if let Some(lines) = &self.0 {
            lines.flush(FLUSH_TIMEOUT);
        }
    }
}

/// The target of text that plugins have written. It may quote keys and values, so `log.level` must ask for it.
pub(crate) const PLUGIN_TARGET: &str = "merganser::plugin";

/// Installs the process's subscriber, unless there is one.
pub(crate) fn start(log: &Log) -> io::Result<Telemetry> {
    let filter = filter(&log.level);
    let flood = Arc::new(Flood::default());
    let told = Arc::clone(&flood);
    let lines = Lines::start(io::stderr(), lost(log.format), move || report_suppressed(&told))?;
    let writer = lines.clone();
    let lines_out = tracing_subscriber::fmt::layer().log_internal_errors(false);
    let lines_out = match log.format {
        LogFormat::Text => {
            lines_out.with_ansi(io::stderr().is_terminal()).with_writer(move || writer.clone()).boxed()
        }
        LogFormat::Json => lines_out.json().flatten_event(true).with_writer(move || writer.clone()).boxed(),
    };
    let installed =
        tracing_subscriber::registry().with(filter).with(flood::Layer(flood)).with(lines_out).try_init();
    if installed.is_err() {
        tracing::debug!("a log subscriber is installed already; `log.level` and `log.format` are not used");
        return Ok(Telemetry(None));
    }
    Ok(Telemetry(Some(lines)))
}

fn filter(level: &str) -> EnvFilter {
    // A later directive for the same target replaces the first.
    EnvFilter::new(format!("{PLUGIN_TARGET}=off,{level}"))
}

/// Logs how many lines the rate limiter has suppressed.
fn report_suppressed(flood: &Flood) {
    for kept in flood.take_suppressed(Instant::now()) {
        tracing::warn!(line = kept.line, from = kept.target, count = kept.count, "lines_kept_back");
    }
}

/// Returns the function that formats the notice about dropped lines.
fn lost(format: LogFormat) -> fn(u64) -> String {
    match format {
        LogFormat::Text => {
            |count| format!("{count} log lines were lost here because the log could not be written\n")
        }
        LogFormat::Json => {
            |count| format!("{{\"level\":\"WARN\",\"message\":\"lines_lost\",\"count\":{count}}}\n")
        }
    }
}

/// Prints a line to standard output from a separate thread, so that a blocked pipe cannot stall the node.
pub(crate) fn print_line(line: String) {
    // If no thread can be spawned, the line is skipped. The log has the same information.
    let _ = std::thread::Builder::new().name("say".into()).spawn(move || {
        let mut out = io::stdout().lock();
        let _ = writeln!(out, "{line}").and_then(|()| out.flush());
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_plugins_is_logged_only_on_request() {
        for (level, is_logged) in [("info", false), ("trace", false), ("info,merganser::plugin=warn", true)] {
            tracing::subscriber::with_default(tracing_subscriber::registry().with(filter(level)), || {
                assert_eq!(
                    tracing::enabled!(target: PLUGIN_TARGET, tracing::Level::ERROR),
                    is_logged,
                    "{level}"
                );
            });
        }
    }
}
