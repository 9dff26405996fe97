//! Summarizes a recording: latency, amplification, and the events of the slowest seconds.

use super::{EVENTS, Recording, Second};
use merganser_load::{
    metrics::{Latency, ratio},
    point::Point,
};
use serde::Serialize;
use std::fmt;

const REPLICAS: f64 = 3.0;
const SLOWEST_LISTED: usize = 5;

#[derive(Serialize)]
pub(super) struct Summary {
    point: Point,
    /// Bytes that a replica wrote for each byte of the values that were put, logs included.
    written_per_byte: f64,
    /// Bytes in a replica's tables and value files for each byte of live values.
    stored_per_byte_mean: f64,
    stored_per_byte_max: f64,
    #[serde(flatten)]
    pub(super) recording: Recording,
}

impl Summary {
    pub(super) fn new(point: Point, recording: Recording) -> Summary {
        let (seconds, copies_bytes) = (recording.seconds.iter(), REPLICAS * point.value_bytes as f64);
        let put_bytes = seconds.clone().map(|second| second.puts as f64 * copies_bytes).sum();
        let live_bytes = f64::from(point.records) * copies_bytes;
        let stored = seconds.clone().map(|second| second.stored_bytes as f64 / live_bytes);
        Summary {
            point,
            written_per_byte: ratio(seconds.map(|second| second.written_bytes).sum(), put_bytes),
            stored_per_byte_mean: ratio(stored.clone().sum(), stored.len() as f64),
            stored_per_byte_max: stored.fold(0.0, f64::max),
            recording,
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Recording { latency, halves, error, seconds } = &self.recording;
        let errors: u64 = seconds.iter().map(|second| second.errors).sum();
        writeln!(f, "{}; {} s, {errors} failed", self.point, seconds.len())?;
        let Latency { p50_ms, p99_ms, p999_ms, max_ms } = *latency;
        writeln!(f, "  p50 / p99 / p99.9 ms: {p50_ms:.2} / {p99_ms:.2} / {p999_ms:.2}, max {max_ms:.1}")?;
        writeln!(f, "  p99 is {:.1} times p50", ratio(p99_ms, p50_ms))?;
        let [first, last] = halves.map(|half| half.p99_ms);
        writeln!(f, "  p99 ms of the halves: {first:.2} and {last:.2} ({:.2} times)", ratio(last, first))?;
        writeln!(f, "  written for each byte: {:.2}", self.written_per_byte)?;
        let (mean, max) = (self.stored_per_byte_mean, self.stored_per_byte_max);
        writeln!(f, "  on disk for each live byte, without logs: {mean:.2}, at most {max:.2}")?;
        writeln!(f, "  on all nodes: {}", events(seconds))?;
        let mut slowest: Vec<_> = seconds.iter().map(|second| second.latency.p99_ms).enumerate().collect();
        slowest.sort_by(|a, b| b.1.total_cmp(&a.1));
        for (at, p99_ms) in slowest.into_iter().take(SLOWEST_LISTED) {
            writeln!(f, "  p99 {p99_ms:.1} ms at {at} s: {}", events(&seconds[at..=at]))?;
        }
        error.iter().try_for_each(|error| writeln!(f, "  first failure: {error}"))
    }
}

fn events(seconds: &[Second]) -> String {
    let count = |event| seconds.iter().filter_map(|second| second.events.get(event)).sum::<u64>();
    EVENTS.map(|(event, _)| format!("{event} {}", count(event))).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amplification_is_for_one_replica_and_the_slowest_second_names_its_events() {
        let quiet = Second { puts: 10, written_bytes: 3_000.0, stored_bytes: 30_000, ..Second::default() };
        let stalled = Second {
            latency: Latency { p99_ms: 40.0, ..Latency::default() },
            events: [("flushes", 2)].into(),
            written_bytes: 12_000.0,
            stored_bytes: 60_000,
            ..quiet.clone()
        };
        let point = Point { value_bytes: 100, records: 100, ..Point::default() };
        let summary =
            Summary::new(point, Recording { seconds: vec![quiet, stalled], ..Recording::default() });
        assert_eq!(summary.written_per_byte, 2.5);
        assert_eq!((summary.stored_per_byte_mean, summary.stored_per_byte_max), (1.5, 2.0));
        assert!(summary.to_string().contains("p99 40.0 ms at 1 s: flushes 2, compactions 0"));
    }
}
