//! The command-line options of the nemesis.

use crate::faults::Kind;
use clap::{Parser, ValueEnum};
use std::{path::PathBuf, time::Duration};

/// Runs a real cluster under load, injects faults, heals it, and checks what the clients observed.
#[derive(Clone, Debug, Parser)]
#[command(name = "nemesis", version, after_help = EXIT_CODES)]
pub(crate) struct Options {
    /// How long faults are injected, such as 90s, 60m or 8h.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "5m")]
    pub(crate) duration: Duration,
    /// Initial number of nodes, 3 to 9. Keys have 3 replicas.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=9))]
    pub(crate) nodes: u8,
    /// Number of members at the start and after each membership change, such as 1,3,5,4,2; the list repeats
    /// [default: random].
    #[arg(long, value_name = "N,N…", value_delimiter = ',', conflicts_with = "nodes", value_parser = clap::value_parser!(u8).range(1..=9))]
    pub(crate) sizes: Vec<u8>,
    /// Seed for the order, targets and durations of the faults [default: random].
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Target number of client requests per second.
    #[arg(long, value_name = "PER_SECOND", default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) rate: u32,
    /// Inject only these faults [default: all that are possible on this machine].
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(crate) faults: Vec<Kind>,
    /// Inject only isolations, splits and one-way partitions, in turn, and stop after this many. The run fails if
    /// --duration ends first.
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["faults", "sizes", "smoke", "no_network"])]
    #[arg(required_if_eq("load", "application"))]
    pub(crate) partitions: Option<usize>,
    /// With --load application, continue the partitions until this many edits are acknowledged.
    #[arg(long, value_name = "COUNT", default_value_t = 0, requires = "partitions")]
    pub(crate) edits: u64,
    /// Path of the HTML report. A JSON copy is written next to it.
    #[arg(long, value_name = "FILE", default_value = "nemesis.html")]
    pub(crate) report: PathBuf,
    /// Print the report as one JSON document on stdout.
    #[arg(long)]
    pub(crate) json: bool,
    /// The client workload.
    #[arg(long, value_enum, default_value = "mixed")]
    pub(crate) load: Load,
    /// The `merganser` binary to run [default: next to this program, else on PATH].
    #[arg(long, value_name = "FILE")]
    pub(crate) merganser: Option<PathBuf>,
    /// Where the nodes store their data: an ext4 image each, a tmpfs each, or plain directories, which cannot
    /// be filled [default: the first that is possible on this machine].
    #[arg(long, value_enum)]
    pub(crate) disks: Option<Disks>,
    /// Size of each node's disk.
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = clap::value_parser!(u64).range(64..=1 << 20))]
    pub(crate) disk_mib: u64,
    /// Run all nodes on 127.0.0.1 without network namespaces, which disables network partitions.
    #[arg(long)]
    pub(crate) no_network: bool,
    /// How long all replicas may take to become equal after the last fault.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "5m")]
    pub(crate) settle: Duration,
    /// How long the rebuild of a lost or rolled-back disk may take, once its node is reachable.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "5m")]
    pub(crate) refill: Duration,
    /// Directory for the nodes' files during the run [default: the system's temporary directory].
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Keep the nodes' logs even if there is no violation.
    #[arg(long)]
    pub(crate) keep_logs: bool,
    /// A configuration setting for all nodes, such as log.level=debug.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) settings: Vec<String>,
    /// Run a smoke test: 20 s with a kill, a pause, a network partition and a membership change. Takes under
    /// a minute in total.
    #[arg(long, conflicts_with_all = ["duration", "faults", "sizes"])]
    pub(crate) smoke: bool,
}

/// The number of spare machines: two for additional members, and one for a replacement.
const SPARES: u8 = 3;

const EXIT_CODES: &str =
    "Exit codes: 0 no violations · 1 a property is violated · 2 invalid arguments · 3 could not run";

/// The client workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Load {
    /// All keyspaces, many keys.
    Mixed,
    /// A few counters and sets throughout the run, so that one node coordinates hundreds of operations on a
    /// key during a network partition.
    Exact,
    /// Users who edit documents, sets and counters. The final values must match a ledger of their edits. Needs
    /// --partitions.
    Application,
}

/// The kind of file system that holds a node's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Disks {
    /// A mounted ext4 image file, on which syncs are real.
    Ext4,
    /// A file system in memory.
    Tmpfs,
    /// A plain directory.
    Plain,
}

impl Disks {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Disks::Ext4 => "an ext4 image for each node",
            Disks::Tmpfs => "a tmpfs for each node",
            Disks::Plain => "plain directories",
        }
    }
}

impl Options {
    /// Returns the initial number of members.
    pub(crate) fn founders(&self) -> usize {
        usize::from(*self.sizes.first().unwrap_or(&self.nodes))
    }

    /// Returns the number of machines: the founders, and the spares that membership changes need.
    pub(crate) fn machines(&self) -> usize {
        let changes = self.faults.is_empty() || self.faults.iter().any(|kind| kind.changes_members());
        usize::from(self.sizes.iter().copied().max().unwrap_or(self.nodes + u8::from(changes) * SPARES))
    }

    /// Applies the settings that `--smoke` and `--partitions` imply.
    pub(crate) fn expanded(mut self) -> Options {
        if self.partitions.is_some() {
            self.faults = vec![Kind::Cut, Kind::Part];
        }
        if self.smoke {
            self.duration = Duration::from_secs(20);
            self.faults = vec![Kind::Kill, Kind::Pause, Kind::Cut, Kind::Members];
            self.rate = self.rate.min(150);
            self.settle = self.settle.min(Duration::from_secs(20));
        }
        self
    }
}

/// Parses a duration such as `90s`, `60m` or `8h`.
fn duration(text: &str) -> Result<Duration, String> {
    const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);
    let duration = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if !(Duration::from_secs(1)..=WEEK).contains(&duration) {
        return Err("the duration must be between one second and one week".into());
    }
    Ok(duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_unit_and_an_end() {
        assert_eq!(duration("90s"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("60m"), Ok(Duration::from_secs(3600)));
        assert_eq!(duration("1d 30m"), Ok(Duration::from_secs(88_200)));
        for wrong in ["", "5", "0s", "8d", "10ms", "s", "-1s", "999999h", "99999999999999999999h"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_smoke_is_short_and_has_no_disk_faults() {
        let options = Options::parse_from(["nemesis", "--smoke"]).expanded();
        assert_eq!(options.duration, Duration::from_secs(20));
        assert_eq!(options.faults, [Kind::Kill, Kind::Pause, Kind::Cut, Kind::Members]);
        assert!(Options::try_parse_from(["nemesis", "--smoke", "--duration", "5m"]).is_err());
        assert!(Options::try_parse_from(["nemesis", "--nodes", "2"]).is_err());
    }
}
