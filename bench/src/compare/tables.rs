//! Formats the results of a comparison as Markdown.

use crate::{
    metrics::{Latency, Metrics, NodeCounters, ratio},
    point::{Mix, Point, size_text},
};

/// The result of one workload on one system.
pub(super) struct Row {
    pub(super) system: String,
    pub(super) point: Point,
    pub(super) per_second: f64,
    pub(super) latency: Latency,
    pub(super) server_us: f64,
}

impl Row {
    pub(super) fn of(result: &Metrics) -> Row {
        Row {
            system: format!("Merganser, `{}`", result.point.policy.name()),
            point: result.point.clone(),
            per_second: result.per_second,
            latency: result.latency,
            server_us: result.costs.as_ref().map_or(0.0, |costs| costs.server_us),
        }
    }
}

pub(super) fn request(point: &Point) -> String {
    format!("{} {}", if point.mix == Mix::W { "Put" } else { "Get" }, size_text(point.value_bytes))
}

/// Lists all systems by request, each with its CPU time relative to that of the system named `reference`.
pub(super) fn systems(mut rows: Vec<Row>, reference: &str) -> String {
    let workload = |point: &Point| (point.mix != Mix::W, point.value_bytes);
    rows.sort_by_key(|row| workload(&row.point));
    let mut table = format!(
        "| Request | System | Per second | p50 / p99, ms | Server µs | CPU against {reference} |\n\
         |---|---|--:|--:|--:|--:|\n"
    );
    for Row { system, point, per_second, latency: Latency { p50_ms, p99_ms, .. }, server_us } in &rows {
        let other =
            rows.iter().find(|row| row.system == reference && workload(&row.point) == workload(point));
        let (request, share) =
            (request(point), other.map_or(0.0, |other| ratio(*server_us, other.server_us)));
        table += &format!(
            "| {request} | {system} | {per_second:.0} | {p50_ms:.1} / {p99_ms:.1} | {server_us:.0} | {share:.2} |\n"
        );
    }
    table
}

/// Lists what each request costs all nodes together.
pub(super) fn costs(results: &[Metrics], network_threads: u32) -> String {
    let mut table = format!(
        "| With TLS and {network_threads} network threads | Server µs | On main threads, µs | Share \
         | Written to disk, B | Between nodes, B |\n|---|--:|--:|--:|--:|--:|\n"
    );
    for result in results {
        let (request, costs) = (request(&result.point), result.costs.clone().unwrap_or_default());
        let (server_us, main_us) = (costs.server_us, costs.main_thread_us());
        let percent = 100.0 * ratio(main_us, server_us);
        let NodeCounters { written_bytes, peer_bytes, .. } = result.nodes.unwrap_or_default();
        table += &format!(
            "| {request} | {server_us:.0} | {main_us:.0} | {percent:.0} % | {written_bytes:.0} | {peer_bytes:.0} |\n"
        );
    }
    table
}
