//! A [`Point`] is one benchmark configuration. It is parsed from the command line, validated by
//! `Point::check`, and included in the results.

use anyhow::bail;
use clap::{Args, ValueEnum};
use merganser_proto::v1::quorum::Level;
use serde::Serialize;
use std::fmt;

/// One benchmark configuration.
#[derive(Clone, Debug, PartialEq, Serialize, Args)]
pub struct Point {
    /// The servers to benchmark.
    #[arg(skip)]
    pub target: Target,
    /// Request mix.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Mix::W)]
    pub mix: Mix,
    /// Size of a value, such as 100, 1KiB or 10KiB. Values are random, incompressible bytes.
    #[arg(long = "value", value_name = "SIZE", value_parser = size, default_value = "1KiB")]
    pub value_bytes: usize,
    /// How requests are sent.
    #[arg(long, value_enum, default_value_t = Transport::Unary)]
    pub client: Transport,
    /// Closed loop: requests in flight, over all connections.
    #[arg(long, default_value_t = 64)]
    pub in_flight: u32,
    /// Use an open loop with this many requests per second, each timed from its scheduled start.
    #[arg(long, value_name = "PER_SECOND")]
    pub rate: Option<u32>,
    /// Connections to each node.
    #[arg(long, default_value_t = 1)]
    pub connections: u32,
    /// How keys are chosen.
    #[arg(long, value_enum, default_value_t = Keys::Zipf)]
    pub keys: Keys,
    /// Number of keys; all are written before the measurement.
    #[arg(long, default_value_t = 5_000)]
    pub records: u32,
    /// Read quorum (R).
    #[arg(long, default_value_t = 2)]
    pub read: u32,
    /// Write quorum (W).
    #[arg(long, default_value_t = 2)]
    pub write: u32,
    /// The level of all requests, in place of `read` and `write`.
    #[arg(skip)]
    #[serde(skip)]
    pub level: Option<Level>,
    /// Conflict policy of the keyspace.
    #[arg(long, value_enum, default_value_t = Policy::Siblings)]
    pub policy: Policy,
    /// Use TLS for clients and nodes, with certificates from `merganser cert`.
    #[arg(skip)]
    pub tls: bool,
}

/// The servers to benchmark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Target {
    /// Three nodes, N=3.
    #[default]
    Cluster,
    /// A baseline server that stores nothing, to measure the cost of gRPC alone.
    Floor,
}

/// The request mix, named after the YCSB workloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
pub enum Mix {
    /// Puts.
    W,
    /// Half gets, half puts.
    A,
    /// Two gets for each put.
    TwoToOne,
    /// Gets.
    C,
    /// Send a value and receive it back (only with `--target floor`).
    Echo,
}

/// How requests are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    /// One call per request.
    Unary,
    /// One stream for each connection.
    Pipelined,
}

/// How keys are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Keys {
    /// All keys are equally likely.
    Uniform,
    /// Zipfian distribution with exponent 0.99: a few keys get most requests.
    Zipf,
}

/// Conflict policy of the keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Policy {
    /// Each put carries the context of the key's previous put. Puts to one key never overlap, so siblings do
    /// not pile up.
    Siblings,
    /// Puts are blind; the last writer wins.
    Lww,
}

impl Policy {
    /// Returns the name of the benchmark keyspace with this policy.
    pub fn keyspace(self) -> &'static str {
        match self {
            Policy::Siblings => "bench-siblings",
            Policy::Lww => "bench-lww",
        }
    }

    /// Returns the policy's name in keyspace settings.
    pub fn name(self) -> &'static str {
        match self {
            Policy::Siblings => "siblings",
            Policy::Lww => "lww",
        }
    }
}

impl Default for Point {
    /// Returns the command line's defaults: 1 KiB puts, 64 in flight, W=2.
    fn default() -> Point {
        Point {
            target: Target::Cluster,
            mix: Mix::W,
            value_bytes: 1 << 10,
            client: Transport::Unary,
            in_flight: 64,
            rate: None,
            connections: 1,
            keys: Keys::Zipf,
            records: 5_000,
            read: 2,
            write: 2,
            level: None,
            policy: Policy::Siblings,
            tls: false,
        }
    }
}

impl Point {
    /// Checks that the configuration is valid.
    pub fn check(&self) -> anyhow::Result<()> {
        if self.value_bytes > merganser_client::VALUE_BYTES_MAX {
            bail!("--value must be at most 1MiB");
        }
        if self.in_flight == 0 || self.connections == 0 || self.rate == Some(0) {
            bail!("--in-flight, --connections and --rate must be at least 1");
        }
        if self.records < self.outstanding_max().saturating_mul(2) {
            bail!("--records must be at least twice the requests in flight, or puts wait for one another");
        }
        if self.mix == Mix::Echo && self.target == Target::Cluster {
            bail!("--mix echo requires --target floor");
        }
        if self.tls && self.target == Target::Floor {
            bail!("--target floor does not support TLS");
        }
        for (name, replicas) in [("--read", self.read), ("--write", self.write)] {
            if !(1..=3).contains(&replicas) {
                bail!("{name} must be 1 to 3: there are three nodes");
            }
        }
        Ok(())
    }

    /// Returns the limit on requests in flight. If an open loop exceeds it, the servers are not keeping up
    /// and the measurement fails.
    pub(crate) fn outstanding_max(&self) -> u32 {
        match self.rate {
            Some(_) => self.records / 2,
            None => self.in_flight,
        }
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.mix {
            Mix::W => "put",
            Mix::A => "get and put",
            Mix::TwoToOne => "two gets to one put of",
            Mix::C => "get",
            Mix::Echo => "echo",
        };
        write!(f, "{what} {}, ", size_text(self.value_bytes))?;
        match self.rate {
            Some(rate) => write!(f, "{rate}/s")?,
            None => write!(f, "{} in flight", self.in_flight)?,
        }
        if self.client == Transport::Pipelined {
            f.write_str(", pipelined")?;
        }
        if self.keys == Keys::Uniform {
            f.write_str(", uniform keys")?;
        }
        if self.target == Target::Cluster {
            if matches!(self.mix, Mix::A | Mix::TwoToOne | Mix::C) {
                write!(f, ", R={}", self.read)?;
            }
            if matches!(self.mix, Mix::A | Mix::TwoToOne | Mix::W) {
                write!(f, ", W={}", self.write)?;
            }
            if self.policy == Policy::Lww {
                f.write_str(", lww")?;
            }
            if self.tls {
                f.write_str(", TLS")?;
            }
        }
        if self.connections > 1 {
            write!(f, ", {} connections a node", self.connections)?;
        }
        Ok(())
    }
}

/// Parses a size such as `100`, `1KiB` or `10KB`. Both `KB` and `KiB` mean 1,024 bytes.
pub fn size(text: &str) -> Result<usize, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let unit_bytes = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "kb" | "kib" => 1 << 10,
        "m" | "mb" | "mib" => 1 << 20,
        _ => return Err("expected a size such as 100, 1KiB or 1MiB".into()),
    };
    let bytes = number.parse::<usize>().ok().and_then(|number| number.checked_mul(unit_bytes));
    bytes.filter(|bytes| *bytes > 0).ok_or_else(|| "expected a size such as 100, 1KiB or 1MiB".into())
}

/// Formats a size as `100 B` or `10 KiB`.
pub fn size_text(bytes: usize) -> String {
    if bytes >= 1 << 10 && bytes.is_multiple_of(1 << 10) {
        format!("{} KiB", bytes >> 10)
    } else {
        format!("{bytes} B")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_with_units() {
        for (text, bytes) in [("100", 100), ("1KiB", 1024), ("10kb", 10_240), ("1M", 1 << 20)] {
            assert_eq!(size(text), Ok(bytes));
        }
        for text in ["", "KiB", "0", "1 GiB", "99999999999999999999", "18446744073709551615m"] {
            assert!(size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_point_that_cannot_be_measured_is_refused() {
        assert!(Point::default().check().is_ok());
        let wrong = [
            Point { in_flight: 0, ..Point::default() },
            Point { in_flight: 3_000, ..Point::default() },
            Point { write: 4, ..Point::default() },
            Point { mix: Mix::Echo, ..Point::default() },
            Point { value_bytes: (1 << 20) + 1, ..Point::default() },
        ];
        for point in wrong {
            assert!(point.check().is_err(), "{point}");
        }
    }
}
