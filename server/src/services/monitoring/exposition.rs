//! Renders the metrics for Prometheus, in OpenMetrics text format.
//!
//! ```text
//!   Snapshot, Metrics, Machine ─▶ families: name, help, labelled samples ─▶ text
//! ```
//!
//! Every name starts with `merganser_`, and every series has the labels `cluster` and `node`. Label
//! cardinality is bounded by the number of members and by limits on keyspaces and plugin modules.

use crate::cluster::directory::Directory;
use crate::node::inbox::Snapshot;
use crate::observability::metrics::histogram::Buckets;
use crate::observability::metrics::machine::Machine;
use crate::observability::metrics::requests::{KINDS, OUTCOMES};
use crate::observability::metrics::{GAUGES, Metrics, plugins};
use merganser_core::DatacenterView;
use merganser_core::cluster::membership::{MemberState, MemberView};
use merganser_core::protocol::admin::KeyspaceView;
use merganser_core::services::anti_entropy::RepairView;
use merganser_core::services::handoff::HintView;
use merganser_storage::SYNC_BOUNDS_MICROS;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, text};
use prometheus_client::metrics::{MetricType, exemplar::Exemplar};
use prometheus_client::registry::Registry;
use std::fmt;

/// The HTTP content type of the rendered metrics.
pub(crate) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Families of samples, in the order in which they are written.
#[derive(Debug, Default)]
struct Families(Vec<Family>);

#[derive(Debug)]
struct Family {
    name: String,
    help: String,
    kind: MetricType,
    samples: Vec<Sample>,
}

#[derive(Debug)]
struct Sample {
    labels: Vec<(&'static str, String)>,
    value: Value,
}

#[derive(Debug)]
enum Value {
    Number(f64),
    Buckets(Buckets),
}

/// Renders all of the node's metrics.
pub(crate) fn render(
    snapshot: &Snapshot,
    keyspaces: &[KeyspaceView],
    metrics: &Metrics,
    directory: &Directory,
    machine: &Machine,
    ready: bool,
) -> Result<String, fmt::Error> {
    let mut families = Families::default();
    let version = vec![("version", env!("CARGO_PKG_VERSION").to_owned())];
    families.gauge(
        "build",
        "Always 1. The label `version` is the release that the node runs.",
        [(version, 1.0)],
    );
    families.one(
        "ready",
        "1 while the node is ready for client requests, as reported by `/readyz`.",
        ready.into(),
    );
    families.one("uptime_seconds", "Time since the node started.", directory.started.elapsed().as_secs_f64());
    let expiry = directory.tls.iter().map(|tls| tls.expiry());
    let certificate =
        expiry.map(|expiry| (of("certificate", &expiry.certificate), expiry.remaining_s() as f64));
    families.gauge(
        "certificate_remaining_seconds",
        "Time until the first certificate in the node's chain expires, including the CA's. The label \
         `certificate` names it.",
        certificate,
    );
    families.metrics(snapshot);
    families.requests(metrics);
    families.backups(metrics, keyspaces);
    families.plugins(metrics, snapshot);
    families.storage(metrics, snapshot);
    families.members(snapshot, directory);
    families.datacenters(snapshot, directory);
    families.repair(snapshot, directory);
    families.machine(machine);

    let labels = [("cluster", directory.cluster.clone()), ("node", directory.name(directory.this))];
    let labels = labels.map(|(name, value)| (name.into(), escaped(&value).into()));
    let mut registry = Registry::with_prefix_and_labels("merganser", labels.into_iter());
    registry.register_collector(Box::new(families));
    let mut text = String::with_capacity(64 << 10);
    text::encode(&mut text, &registry)?;
    Ok(text)
}

impl Families {
    /// Adds the metrics of `Cluster.Status`. Times are converted to seconds, as is usual for Prometheus.
    fn metrics(&mut self, snapshot: &Snapshot) {
        for metric in &snapshot.metrics {
            let (name, unit) = match metric.name.strip_suffix("_ms") {
                Some(name) => (format!("{name}_seconds"), 1e3),
                None => match metric.name.strip_suffix("_micros") {
                    Some(name) => (format!("{name}_seconds"), 1e6),
                    None => (metric.name.clone(), 1.0),
                },
            };
            let is_gauge = GAUGES.contains(&&*metric.name);
            let kind = if is_gauge { MetricType::Gauge } else { MetricType::Counter };
            let help = sentence(&metric.help.replace("Microseconds", "Seconds"));
            let sample = Sample { labels: Vec::new(), value: Value::Number(metric.value / unit) };
            self.0.push(Family { name, help, kind, samples: vec![sample] });
        }
    }

    fn requests(&mut self, metrics: &Metrics) {
        let all = metrics.requests_by_keyspace.lock().clone();
        let times = all.iter().flat_map(|(keyspace, series)| {
            let cells =
                (0..KINDS.len()).flat_map(|kind| (0..OUTCOMES.len()).map(move |outcome| (kind, outcome)));
            cells.map(move |(kind, outcome)| {
                let labels = vec![
                    ("keyspace", keyspace.clone()),
                    ("kind", KINDS[kind].to_owned()),
                    ("outcome", OUTCOMES[outcome].to_owned()),
                ];
                (labels, series.times[kind][outcome].read(1e-6))
            })
        });
        self.histogram(
            "request_duration_seconds",
            "Latency of client requests, by keyspace, kind and outcome.",
            times.filter(|(_, ranges)| ranges.count() > 0),
        );
        let siblings =
            all.iter().map(|(keyspace, series)| (of("keyspace", keyspace), series.siblings.read(1.0)));
        self.histogram(
            "siblings",
            "Number of siblings of a key after a write, by keyspace.",
            siblings.filter(|(_, ranges)| ranges.count() > 0),
        );
    }

    fn backups(&mut self, metrics: &Metrics, keyspaces: &[KeyspaceView]) {
        let times = metrics.last_backup_ms_by_keyspace.lock();
        let seconds = |name: &String| times.get(name).map_or(0.0, |ms| *ms as f64 / 1e3);
        self.gauge(
            "keyspace_last_backup_timestamp_seconds",
            "Unix time at which a backup of a keyspace was last reported to this node, or 0 if none was since it \
             started, by keyspace.",
            keyspaces.iter().map(|view| (of("keyspace", &view.entry.name), seconds(&view.entry.name))),
        );
    }

    fn plugins(&mut self, metrics: &Metrics, snapshot: &Snapshot) {
        let all = metrics.plugin_calls_by_module.all();
        let labels = |keyspace: &String, module: &String| {
            vec![("keyspace", keyspace.clone()), ("plugin", module.clone())]
        };
        let of_all = |read: fn(&plugins::Series) -> Buckets| {
            all.iter().map(move |((keyspace, module), series)| (labels(keyspace, module), read(series)))
        };
        self.histogram(
            "plugin_call_duration_seconds",
            "Duration of plugin calls, by keyspace and plugin.",
            of_all(|series| series.micros.read(1e-6)),
        );
        self.histogram(
            "plugin_call_fuel",
            "Fuel (Wasm instructions) used per plugin call, by keyspace and plugin.",
            of_all(|s| s.fuel.read(1.0)),
        );
        self.histogram(
            "plugin_call_memory_bytes",
            "Memory used per plugin call, by keyspace and plugin.",
            of_all(|series| series.memory_bytes.read(1.0)),
        );
        let failed = all
            .iter()
            .map(|((keyspace, module), series)| (labels(keyspace, module), series.failed.get() as f64));
        self.counter(
            "plugin_call_failures",
            "Plugin calls that failed without a result, by keyspace and plugin.",
            failed,
        );
        let breakers = snapshot.breakers.iter().map(|((keyspace, module), open)| {
            (labels(keyspace, &format!("{module:?}")), f64::from(u8::from(*open)))
        });
        self.gauge(
            "plugin_breaker_open",
            "1 while a plugin is suspended for a keyspace because it failed too often, by keyspace \
             and plugin.",
            breakers,
        );
    }

    fn storage(&mut self, metrics: &Metrics, snapshot: &Snapshot) {
        let syncs = &snapshot.syncs;
        let ranges = Buckets::of(&SYNC_BOUNDS_MICROS, syncs.counts.iter().copied(), syncs.micros, 1e-6);
        self.histogram(
            "storage_sync_duration_seconds",
            "Duration of write-ahead log syncs, including the preceding write.",
            [(vec![], ranges)],
        );
        self.histogram(
            "storage_scan_duration_seconds",
            "Time to read one page of a key range, for repair, tombstone GC and verification.",
            [(vec![], metrics.scans.read(1e-6))],
        );
    }

    fn members(&mut self, snapshot: &Snapshot, directory: &Directory) {
        let others = || snapshot.members.iter().filter(|member| member.node != directory.this);
        let of_others = |value: fn(&MemberView) -> Option<f64>| {
            others().filter_map(move |member| Some((of("member", &member.name), value(member)?)))
        };
        self.gauge(
            "member_up",
            "0 while this node considers a member down, otherwise 1, by member.",
            of_others(|member| Some(f64::from(u8::from(member.state != MemberState::Down)))),
        );
        self.gauge(
            "member_linked",
            "1 while this node has a connection to a member, by member.",
            of_others(|member| Some(f64::from(u8::from(member.linked)))),
        );
        self.gauge(
            "member_clock_ahead_seconds",
            "Offset of a member's clock from this node's clock, by member. Positive if the member is \
             ahead.",
            of_others(|member| Some(member.clock?.ahead_ms as f64 / 1e3)),
        );
        let hints = |value: fn(&HintView) -> f64| {
            snapshot.hints.iter().map(move |view| (of("member", &directory.name(view.target)), value(view)))
        };
        self.gauge(
            "member_hints",
            "Hints (writes awaiting delivery) that this node stores for a member, by member.",
            hints(|view| view.count as f64),
        );
        self.gauge(
            "member_hint_age_seconds",
            "Age of the oldest hint that this node stores for a member, by member.",
            hints(|view| view.oldest_ms.unwrap_or(0) as f64 / 1e3),
        );
    }

    /// Adds the other datacenters. Their label is not `datacenter`, which scrape configurations often set.
    fn datacenters(&mut self, snapshot: &Snapshot, directory: &Directory) {
        const LABEL: &str = "remote_datacenter";
        let (roster, local) = (directory.roster(), directory.datacenter());
        let remote = roster.entries().map(|(_, entry)| &entry.member).filter(|it| it.datacenter() != local);
        self.gauge(
            "member_datacenter",
            "Always 1, for each member in another datacenter. The label `remote_datacenter` names it.",
            remote.map(|it| (vec![("member", it.name.clone()), (LABEL, it.datacenter().to_string())], 1.0)),
        );
        let of_others = |value: &dyn Fn(&DatacenterView) -> Option<f64>| -> Vec<_> {
            let views = snapshot.datacenters.iter();
            views.filter_map(|view| Some((of(LABEL, view.datacenter.as_str()), value(view)?))).collect()
        };
        self.gauge(
            "datacenter_reachable_members",
            "Members of another datacenter that this node can reach, by remote datacenter.",
            of_others(&|view| Some(view.reachable as f64)),
        );
        self.gauge(
            "datacenter_round_trip_seconds",
            "Round-trip time to the nearest member of another datacenter, by remote datacenter.",
            of_others(&|view| Some(view.round_trip_ms? as f64 / 1e3)),
        );
        let up_ms = directory.started.elapsed().as_millis() as u64;
        let lag_ms =
            |view: &DatacenterView| view.lag_ms.unwrap_or(up_ms.max(view.oldest_hint_ms.unwrap_or(0)));
        self.gauge(
            "datacenter_lag_seconds",
            "Upper bound on the replication lag from this node, by remote datacenter. Until the first \
             comparison after a start or a membership change, it is the node's uptime or the age of its \
             oldest hint, whichever is greater.",
            of_others(&|view| view.replicates.then(|| lag_ms(view) as f64 / 1e3)),
        );
        self.gauge(
            "datacenter_hint_age_seconds",
            "Age of the oldest hint that this node stores for another datacenter, by remote datacenter.",
            of_others(&|view| view.replicates.then(|| view.oldest_hint_ms.unwrap_or(0) as f64 / 1e3)),
        );
    }

    fn repair(&mut self, snapshot: &Snapshot, directory: &Directory) {
        let up_ms = directory.started.elapsed().as_millis() as u64;
        let roster = directory.roster();
        let of_member = |value: &dyn Fn(&RepairView) -> f64| -> Vec<_> {
            let peers = roster.entries().filter(|(id, _)| *id != directory.this);
            let worst = peers.filter_map(|(id, entry)| {
                let views = snapshot.repair.iter().filter(|view| view.peer == id && view.branches > 0);
                Some((of("member", &entry.member.name), views.map(value).reduce(f64::max)?))
            });
            worst.collect()
        };
        self.gauge(
            "repair_behind_seconds",
            "Time since anti-entropy last proved this node and a member equal, for the keyspace that \
             is furthest behind, by member.",
            of_member(&|view| view.proven_equal_ms_ago.unwrap_or(up_ms) as f64 / 1e3),
        );
        self.gauge(
            "repair_ranges_differing",
            "Ranges, out of 256 shared with a member, that differed in the last comparison, for the \
             keyspace with the most, by member.",
            of_member(&|view| view.branches_differing as f64),
        );
        let scrub = &snapshot.scrub;
        for (name, help, value) in [
            ("scrub_walks", "Completed scrub passes over all values.", scrub.passes),
            ("scrub_records", "Records read by the scrub.", scrub.records),
            ("scrub_read_bytes", "Bytes read by the scrub.", scrub.bytes),
            ("scrub_rot_found", "Corrupt records and ranges found by the scrub.", scrub.rot_found),
            (
                "scrub_divergences",
                "Keys for which two replicas have the same causal context but different content.",
                scrub.divergences,
            ),
            ("scrub_repaired", "Records and ranges repaired by the scrub.", scrub.repaired),
        ] {
            self.counter(name, help, [(vec![], value as f64)]);
        }
        self.one("scrub_damaged", "Damaged ranges that are waiting for repair.", scrub.damaged as f64);
    }

    fn machine(&mut self, machine: &Machine) {
        for (name, help, value) in machine.metrics() {
            self.one(name, help, value);
        }
        self.counter("cpu_seconds", "CPU time used by the node's process.", [(vec![], machine.cpu_s)]);
    }

    fn one(&mut self, name: &str, help: &str, value: f64) {
        self.gauge(name, help, [(vec![], value)]);
    }

    fn gauge(&mut self, name: &str, help: &str, of: impl IntoIterator<Item = (Labels, f64)>) {
        self.add(name, help, MetricType::Gauge, of.into_iter().map(|(l, value)| (l, Value::Number(value))));
    }

    fn counter(&mut self, name: &str, help: &str, of: impl IntoIterator<Item = (Labels, f64)>) {
        self.add(name, help, MetricType::Counter, of.into_iter().map(|(l, value)| (l, Value::Number(value))));
    }

    fn histogram(&mut self, name: &str, help: &str, of: impl IntoIterator<Item = (Labels, Buckets)>) {
        self.add(
            name,
            help,
            MetricType::Histogram,
            of.into_iter().map(|(l, value)| (l, Value::Buckets(value))),
        );
    }

    fn add(&mut self, name: &str, help: &str, kind: MetricType, of: impl Iterator<Item = (Labels, Value)>) {
        let samples = of.map(|(labels, value)| Sample { labels, value }).collect();
        self.0.push(Family { name: name.to_owned(), help: help.to_owned(), kind, samples });
    }
}

type Labels = Vec<(&'static str, String)>;

fn of(label: &'static str, value: &str) -> Labels {
    vec![(label, value.to_owned())]
}

/// Capitalizes a help text and ends it with a period.
fn sentence(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().map(|letter| letter.to_uppercase().to_string()).unwrap_or_default();
    let stop = if text.ends_with('.') { "" } else { "." };
    format!("{first}{}{stop}", letters.as_str())
}

/// Escapes a label value, which the library does not do.
fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

impl Collector for Families {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for family in &self.0 {
            let mut described = encoder.encode_descriptor(&family.name, &family.help, None, family.kind)?;
            for sample in &family.samples {
                if sample.labels.is_empty() {
                    write(&mut described, family.kind, &sample.value)?;
                } else {
                    let labels: Vec<_> =
                        sample.labels.iter().map(|(name, value)| (*name, escaped(value))).collect();
                    write(&mut described.encode_family(&labels)?, family.kind, &sample.value)?;
                }
            }
        }
        Ok(())
    }
}

fn write(encoder: &mut MetricEncoder, kind: MetricType, value: &Value) -> fmt::Result {
    type None<'a> = Option<&'a Exemplar<Vec<(String, String)>, f64>>;
    match (value, kind) {
        (Value::Number(value), MetricType::Counter) => encoder.encode_counter(value, None as None),
        (Value::Number(value), _) => encoder.encode_gauge(value),
        (Value::Buckets(ranges), _) => encoder.encode_histogram::<Vec<(String, String)>>(
            ranges.sum,
            ranges.count(),
            &ranges.counts,
            None,
        ),
    }
}
