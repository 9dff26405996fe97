//! Formats results as text.

use crate::metrics::{Costs, Latency, Metrics};
use std::fmt::Write as _;

/// Formats the results of a single point as text.
pub fn format_point(metrics: &Metrics) -> String {
    let mut text = String::new();
    let _ = writeln!(text, "{}", metrics.point);
    let _ = writeln!(
        text,
        "  {} ops/s over {:.1} s, {} failed",
        thousands(metrics.per_second),
        metrics.seconds,
        metrics.errors
    );
    for (name, latency) in [("all", Some(metrics.latency)), ("gets", metrics.gets), ("puts", metrics.puts)] {
        if let Some(latency) = latency {
            let max_ms = latency.max_ms;
            let _ =
                writeln!(text, "  p50 / p99 / p99.9 ms of {name}: {}, max {max_ms:.2}", quantiles(&latency));
        }
    }
    if let Some(Costs { server_us, client_us, threads_us, accounted_bytes, others_share }) = &metrics.costs {
        let _ = writeln!(text, "  CPU µs/op: servers {server_us:.1}, client {client_us:.1}");
        let threads = threads_us.iter().filter(|(_, us)| **us >= 0.05);
        let threads: Vec<String> = threads.map(|(name, us)| format!("{name} {us:.1}")).collect();
        let _ = writeln!(text, "  by thread: {}", threads.join(", "));
        let _ = writeln!(text, "  written B/op, accounted by the kernel: {}", thousands(*accounted_bytes));
        let _ = writeln!(text, "  other processes used {:.0} % of the machine", others_share * 100.0);
    }
    if let Some(counted) = metrics.nodes {
        let _ = writeln!(text, "  written B/op: {}", thousands(counted.written_bytes));
        let _ = writeln!(
            text,
            "  events per iteration {:.1}, appends per sync {:.1}, messages per frame {:.1}; per op: \
             iterations {:.2}, syncs {:.2}, bytes between nodes {}",
            counted.events_per_turn,
            counted.appends_per_sync,
            counted.messages_per_frame,
            counted.turns,
            counted.syncs,
            thousands(counted.peer_bytes)
        );
    }
    if let Some(error) = &metrics.error {
        let _ = writeln!(text, "  first failure: {error}");
    }
    text
}

/// Formats a latency as `p50 / p99 / p99.9`, in milliseconds.
pub fn quantiles(latency: &Latency) -> String {
    format!("{:.2} / {:.2} / {:.2}", latency.p50_ms, latency.p99_ms, latency.p999_ms)
}

/// Formats a number as `12,345`, or with two decimals if it is below 10 and not an integer.
pub fn thousands(number: f64) -> String {
    if number < 10.0 && number.fract() != 0.0 {
        return format!("{number:.2}");
    }
    let digits = format!("{number:.0}");
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_grouped() {
        for (number, text) in
            [(0.0, "0"), (0.65, "0.65"), (70.0, "70"), (999.6, "1,000"), (1_234_567.0, "1,234,567")]
        {
            assert_eq!(thousands(number), text);
        }
    }
}
