//! The standard benchmark table: its rows, their performance targets, and their formatting.
//!
//! `write` puts the Markdown between two marker comments in a document and leaves the surrounding prose
//! unchanged.

use crate::{
    disk,
    runner::{Runner, Settings},
};
use anyhow::{Context, Result, bail};
use indicatif::{ProgressBar, ProgressStyle};
use merganser_load::{
    metrics::{Latency, Metrics},
    point::{Keys, Mix, Point, Policy, Target, Transport},
    process,
    text::{quantiles, thousands},
};
use serde::Serialize;
use std::{fmt::Write as _, fs, path::Path, time::Duration};

const BEGIN: &str = "<!-- measured: begin -->";
const END: &str = "<!-- measured: end -->";
const DISK_TIME: Duration = Duration::from_secs(1);

/// A row's performance targets, all optional.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Goal {
    server_us_max: Option<f64>,
    per_second_min: Option<f64>,
    p50_ms_max: Option<f64>,
    p99_ms_max: Option<f64>,
    written_bytes_max: Option<f64>,
}

#[derive(Clone, Debug, Serialize)]
struct Row {
    figures: Metrics,
    goal: Goal,
}

/// The results of one run of the standard table.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    machine: String,
    seconds: u64,
    disk_one_writer: Latency,
    disk_three_writers: Latency,
    rows: Vec<Row>,
}

fn baseline_rows() -> Vec<(Point, Goal)> {
    let baseline = Point { target: Target::Floor, ..Point::default() };
    let row = |mix, client, in_flight, value_bytes| {
        (Point { mix, client, in_flight, value_bytes, ..baseline.clone() }, Goal::default())
    };
    vec![
        row(Mix::Echo, Transport::Unary, 1, 1 << 10),
        row(Mix::Echo, Transport::Unary, 64, 1 << 10),
        row(Mix::Echo, Transport::Pipelined, 64, 1 << 10),
        row(Mix::W, Transport::Unary, 64, 1 << 10),
        row(Mix::C, Transport::Unary, 64, 1 << 10),
        row(Mix::W, Transport::Unary, 64, 10 << 10),
    ]
}

fn cluster_rows() -> Vec<(Point, Goal)> {
    let put = Point::default();
    let get = Point { mix: Mix::C, ..put.clone() };
    let us = |server_us| Goal { server_us_max: Some(server_us), ..Goal::default() };
    let busy = Goal {
        server_us_max: Some(70.0),
        per_second_min: Some(14_000.0),
        p50_ms_max: Some(4.0),
        p99_ms_max: Some(10.0),
        ..Goal::default()
    };
    let large = Goal {
        server_us_max: Some(120.0),
        per_second_min: Some(6_000.0),
        written_bytes_max: Some(35_000.0),
        ..Goal::default()
    };
    let paced = Goal { p99_ms_max: Some(10.0), ..Goal::default() };
    let none = Goal::default();
    vec![
        (Point { in_flight: 1, ..put.clone() }, Goal { p50_ms_max: Some(0.65), ..none }),
        (put.clone(), busy),
        (Point { in_flight: 256, ..put.clone() }, none),
        (Point { keys: Keys::Uniform, ..put.clone() }, none),
        (Point { policy: Policy::Lww, ..put.clone() }, none),
        (Point { value_bytes: 100, ..put.clone() }, none),
        (Point { value_bytes: 10 << 10, ..put.clone() }, large),
        (Point { client: Transport::Pipelined, ..put.clone() }, us(35.0)),
        (Point { client: Transport::Pipelined, in_flight: 256, ..put.clone() }, none),
        (Point { in_flight: 1, ..get.clone() }, none),
        (get.clone(), Goal { server_us_max: Some(40.0), per_second_min: Some(20_000.0), ..none }),
        (Point { read: 1, ..get.clone() }, us(30.0)),
        (Point { value_bytes: 100, ..get.clone() }, none),
        (Point { value_bytes: 10 << 10, ..get.clone() }, none),
        (Point { client: Transport::Pipelined, ..get.clone() }, us(18.0)),
        (Point { mix: Mix::A, ..put.clone() }, none),
        (Point { mix: Mix::A, rate: Some(1_000), ..put.clone() }, none),
        (Point { mix: Mix::A, rate: Some(5_000), ..put.clone() }, paced),
        (Point { tls: true, ..put.clone() }, none),
        (Point { tls: true, ..get.clone() }, none),
    ]
}

/// Measures all rows whose name contains `only`.
pub(crate) async fn measure(settings: Settings, only: &str) -> Result<Report> {
    let seconds = settings.times.seconds;
    let disk_one_writer = disk::sync_latency(&settings.dir, 1, DISK_TIME)?;
    let disk_three_writers = disk::sync_latency(&settings.dir, 3, DISK_TIME)?;
    let mut runner = Runner::new(settings);
    let points: Vec<_> = baseline_rows()
        .into_iter()
        .chain(cluster_rows())
        .filter(|(point, _)| point.to_string().contains(only))
        .collect();
    let progress = ProgressBar::new(points.len() as u64).with_style(
        ProgressStyle::with_template("{pos}/{len} {bar:20} {msg}")
            .context("invalid progress bar template")?,
    );
    let mut rows = Vec::new();
    for (point, goal) in points {
        progress.set_message(point.to_string());
        rows.push(Row { figures: runner.measure(&point).await?, goal });
        progress.inc(1);
    }
    progress.finish_and_clear();
    Ok(Report { machine: process::hardware()?, seconds, disk_one_writer, disk_three_writers, rows })
}

impl Report {
    /// Formats the results as Markdown.
    pub(crate) fn markdown(&self) -> String {
        let mut text = String::new();
        let disk = |latency: &Latency| format!("{:.2} / {:.2} ms", latency.p50_ms, latency.p99_ms);
        let _ = writeln!(
            text,
            "{}. {} s per row after 1 s of warm-up; 5,000 records, zipf 0.99, incompressible values, \
             unless noted.\nA 1 KiB overwrite and its fdatasync, p50 / p99: {} with one writer, {} \
             with three.\n",
            self.machine,
            self.seconds,
            disk(&self.disk_one_writer),
            disk(&self.disk_three_writers),
        );
        let (baseline, cluster): (Vec<&Row>, Vec<&Row>) =
            self.rows.iter().partition(|row| row.figures.point.target == Target::Floor);
        let _ = writeln!(
            text,
            "| gRPC alone (one process, the same messages, nothing stored) | server µs/op | client µs/op | \
             ops/s | p50 / p99 / p99.9 ms | others' CPU |\n|---|--:|--:|--:|--:|--:|"
        );
        for Row { figures: metrics, .. } in baseline {
            let costs = metrics.costs.clone().unwrap_or_default();
            let _ = writeln!(
                text,
                "| {} | {:.1} | {:.1} | {} | {} | {:.0} % |",
                metrics.point,
                costs.server_us,
                costs.client_us,
                thousands(metrics.per_second),
                quantiles(&metrics.latency),
                costs.others_share * 100.0
            );
        }
        let _ = writeln!(
            text,
            "\n| three nodes, N=3, synced | server µs/op | client µs/op | ops/s | p50 / p99 / p99.9 ms | \
             events per iteration | appends per sync | written B/op | others' CPU | target |\n\
             |---|--:|--:|--:|--:|--:|--:|--:|--:|---|"
        );
        for Row { figures: metrics, goal } in cluster {
            let counted = metrics.nodes.unwrap_or_default();
            let costs = metrics.costs.clone().unwrap_or_default();
            let _ = writeln!(
                text,
                "| {} | **{:.1}** | {:.1} | {} | {} | {:.1} | {:.1} | {} | {:.0} % | {} |",
                metrics.point,
                costs.server_us,
                costs.client_us,
                thousands(metrics.per_second),
                quantiles(&metrics.latency),
                counted.events_per_turn,
                counted.appends_per_sync,
                thousands(counted.written_bytes),
                costs.others_share * 100.0,
                goal.evaluate(metrics)
            );
        }
        let failed: Vec<_> = self.rows.iter().filter(|row| row.figures.errors > 0).collect();
        for Row { figures: metrics, .. } in failed {
            let error = metrics.error.as_deref().unwrap_or_default();
            let _ = writeln!(text, "\n{}: {} requests failed, first: {error}", metrics.point, metrics.errors);
        }
        text
    }
}

impl Goal {
    /// Formats each target with a mark that shows whether it was met.
    fn evaluate(&self, metrics: &Metrics) -> String {
        let most = |limit: Option<f64>, found: f64, unit: &str| {
            limit.map(|limit| (format!("≤ {} {unit}", thousands(limit)), found <= limit))
        };
        let least = self
            .per_second_min
            .map(|limit| (format!("≥ {}/s", thousands(limit)), metrics.per_second >= limit));
        let parts = [
            most(self.server_us_max, metrics.costs.as_ref().map_or(0.0, |costs| costs.server_us), "µs"),
            least,
            most(self.p50_ms_max, metrics.latency.p50_ms, "ms p50"),
            most(self.p99_ms_max, metrics.latency.p99_ms, "ms p99"),
            most(self.written_bytes_max, metrics.nodes.map_or(0.0, |counted| counted.written_bytes), "B"),
        ];
        let mark = |(text, reached): (String, bool)| format!("{text} {}", if reached { "✓" } else { "✗" });
        parts.into_iter().flatten().map(mark).collect::<Vec<_>>().join(", ")
    }
}

/// Replaces the text between the markers in `file`.
pub(crate) fn write(file: &Path, measured: &str) -> Result<()> {
    let text = fs::read_to_string(file).with_context(|| format!("failed to read {}", file.display()))?;
    let Some(text) = replaced(&text, measured) else {
        bail!("{} must contain the lines `{BEGIN}` and `{END}`, in this order", file.display());
    };
    fs::write(file, text).with_context(|| format!("failed to write {}", file.display()))
}

fn replaced(text: &str, measured: &str) -> Option<String> {
    let (head, rest) = text.split_once(BEGIN)?;
    let (_, tail) = rest.split_once(END)?;
    Some(format!("{head}{BEGIN}\n\n{measured}\n{END}{tail}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_between_the_marks_is_replaced() {
        let text = format!("a\n{BEGIN}\nold\n{END}\nb\n");
        let new = replaced(&text, "new").expect("both marks are there");
        assert_eq!(new, format!("a\n{BEGIN}\n\nnew\n{END}\nb\n"));
        assert_eq!(replaced(&new, "new"), Some(new), "replacing is idempotent");
        assert_eq!(replaced(&format!("{END} {BEGIN}"), "new"), None);
    }

    #[test]
    fn every_row_of_the_standard_table_can_be_measured_and_has_a_name_of_its_own() {
        let rows: Vec<_> = baseline_rows().into_iter().chain(cluster_rows()).collect();
        for (point, _) in &rows {
            point.check().expect("a point of the table");
        }
        let names = |target| {
            let of_target = rows.iter().filter(move |(point, _)| point.target == target);
            of_target.map(|(point, _)| point.to_string()).collect::<std::collections::BTreeSet<_>>().len()
        };
        assert_eq!(names(Target::Floor) + names(Target::Cluster), rows.len());
    }
}
