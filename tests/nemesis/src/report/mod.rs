//! The report of a run: a self-contained HTML file with plots, a JSON file next to it, and a summary on the
//! terminal.

mod impact;
mod page;
mod plots;

pub(crate) use impact::{ClientImpact, client_impact};

use crate::{
    check::{CheckCounts, Violation},
    cluster::{Cluster, network},
    faults::{
        Kind,
        inflict::{Down, Entry},
    },
    history::Micros,
    measure::{Op, Point, Sample, Stale},
    options::Options,
};
use anyhow::Context as _;
use clap::ValueEnum as _;
use serde::Serialize;
use std::collections::BTreeMap;

/// The parameters of a run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Run {
    pub(crate) command: String,
    pub(crate) seed: u64,
    pub(crate) merganser: String,
    pub(crate) nemesis: &'static str,
    pub(crate) began: String,
    pub(crate) duration_s: u64,
    pub(crate) nodes: Vec<String>,
    pub(crate) rate: u32,
    pub(crate) disks: &'static str,
    pub(crate) faults: Vec<&'static str>,
    pub(crate) skipped: Vec<String>,
    pub(crate) load_end_us: Micros,
    pub(crate) slot_us: Micros,
}

impl Run {
    pub(crate) fn new(
        options: &Options,
        seed: u64,
        cluster: &Cluster,
        kinds: &[Kind],
        began: String,
        load_end_us: Micros,
        slot_us: Micros,
    ) -> Run {
        Run {
            command: command(options, seed),
            seed,
            merganser: cluster.version.clone(),
            nemesis: env!("CARGO_PKG_VERSION"),
            began,
            duration_s: options.duration.as_secs().min(load_end_us / 1_000_000),
            nodes: (0..cluster.len()).map(network::name).collect(),
            rate: options.rate,
            disks: cluster.disks.name(),
            faults: kinds.iter().map(|kind| kind.name()).collect(),
            skipped: cluster.capabilities.skipped(),
            load_end_us,
            slot_us,
        }
    }
}

/// Returns the command that repeats the same faults.
fn command(options: &Options, seed: u64) -> String {
    let mut words = vec!["nemesis".to_owned()];
    match options.smoke {
        true => words.push("--smoke".into()),
        false => {
            words.push(format!("--duration {}s", options.duration.as_secs()));
            if let Some(partitions) = options.partitions {
                words.push(format!("--partitions {partitions} --edits {}", options.edits));
            } else if !options.faults.is_empty() {
                let names: Vec<&str> = options.faults.iter().map(|kind| kind.name()).collect();
                words.push(format!("--faults {}", names.join(",")));
            }
        }
    }
    let sizes: Vec<String> = options.sizes.iter().map(u8::to_string).collect();
    words.push(if sizes.is_empty() {
        format!("--nodes {}", options.nodes)
    } else {
        format!("--sizes {}", sizes.join(","))
    });
    if let Some(load) = options.load.to_possible_value() {
        words.push(format!("--load {}", load.get_name()));
    }
    words.push(format!("--rate {} --seed {seed}", options.rate));
    words.extend(options.settings.iter().map(|setting| format!("--set {setting}")));
    if options.no_network {
        words.push("--no-network".into());
    }
    words.join(" ")
}

/// The result of the checks.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Verdict {
    pub(crate) violations: Vec<Violation>,
    pub(crate) looked: CheckCounts,
    /// The acknowledged edits in the ledger, by keyspace.
    pub(crate) edits: BTreeMap<&'static str, usize>,
    /// The time from the end of the last fault until all replicas were equal.
    pub(crate) equal_after_s: Option<f64>,
    pub(crate) hints_drained_after_s: Option<f64>,
}

/// The complete report.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) run: Run,
    pub(crate) verdict: Verdict,
    pub(crate) beside: Vec<ClientImpact>,
    pub(crate) faults: Vec<Entry>,
    pub(crate) down: Vec<Down>,
    pub(crate) points: Vec<Point>,
    pub(crate) stale: Vec<Stale>,
    pub(crate) samples: Vec<Sample>,
}

impl Report {
    /// Writes the HTML and JSON files, and prints the summary or the JSON.
    pub(crate) fn write(&self, options: &Options) -> anyhow::Result<()> {
        let page = page::page(self)?;
        let path = &options.report;
        std::fs::write(path, page).with_context(|| format!("failed to write {}", path.display()))?;
        let json_path = path.with_extension("json");
        let json = serde_json::to_string(self)?;
        std::fs::write(&json_path, &json)
            .with_context(|| format!("failed to write {}", json_path.display()))?;
        match options.json {
            true => println!("{json}"),
            false => println!("{}\nreport: {}", self.summary(), path.display()),
        }
        Ok(())
    }

    /// Returns the summary for the terminal.
    fn summary(&self) -> String {
        let Verdict { violations, looked, .. } = &self.verdict;
        let mut lines = vec![
            format!("{} · seed {} · {} faults", self.run.merganser, self.run.seed, self.faults.len()),
            self.counts(),
            self.convergence(),
        ];
        lines.extend(self.beside.iter().map(ClientImpact::to_string));
        if looked.undecided > 0 {
            lines.push(format!(
                "{} reads or writes undecided: a resolution that no client saw may cover them",
                looked.undecided
            ));
        }
        let shown = violations.iter().take(20);
        lines.extend(shown.map(|v| format!("VIOLATED {} at {}: {}", v.property, v.at, v.what)));
        lines.push(match violations.len() {
            0 => "no violations found".into(),
            count => format!("{count} violations; to reproduce: {}", self.run.command),
        });
        lines.join("\n")
    }

    /// Describes how many requests and keys were checked.
    fn counts(&self) -> String {
        let CheckCounts { keys, acked, uncertain, refused, reads, reads_fresh, .. } = self.verdict.looked;
        if !self.verdict.edits.is_empty() {
            let edits: Vec<String> =
                self.verdict.edits.iter().map(|(name, count)| format!("{count} of {name}")).collect();
            let is_partition = |fault: &&Entry| [Kind::Cut.name(), Kind::Part.name()].contains(&fault.kind);
            return format!(
                "{acked} edits acknowledged ({}), {uncertain} uncertain, {refused} refused; {keys} keys; \
                 {} nodes; {} network partitions",
                edits.join(", "),
                self.run.nodes.len(),
                self.faults.iter().filter(is_partition).count()
            );
        }
        let CheckCounts { resolutions, watchers, watched_keys, .. } = self.verdict.looked;
        format!(
            "{acked} writes acknowledged, {uncertain} uncertain, {refused} refused; {reads} reads, \
             {reads_fresh} of them checked for freshness; {keys} keys; {resolutions} stored resolutions; \
             {watchers} watchers of {watched_keys} keys"
        )
    }

    /// Describes how long convergence took.
    fn convergence(&self) -> String {
        let after =
            |time: Option<f64>| time.map_or("never".into(), |time| format!("{time:.1} s after the end"));
        format!(
            "replicas equal: {}; no hints left: {}",
            after(self.verdict.equal_after_s),
            after(self.verdict.hints_drained_after_s)
        )
    }

    /// Returns the total number of successful requests of each kind.
    fn answered(&self) -> [u64; Op::NAMES.len()] {
        let mut all = [0; Op::NAMES.len()];
        for point in &self.points {
            for (sum, ok) in all.iter_mut().zip(point.ok) {
                *sum += ok;
            }
        }
        all
    }
}
