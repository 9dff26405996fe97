//! Clients that ask at a steady rate while something else happens to the cluster, and what they feel of it.
//!
//! In: a keyspace, a rate. Out: latency and errors, phase by phase. Absent: what happens meanwhile (`outage`, `beside`).

use crate::figures::Latency;
use anyhow::Result;
use hdrhistogram::Histogram;
use merganser_client::{Client, Keyspace};
use serde_json::{Value, json};
use std::{
    cell::{Cell, RefCell},
    fmt,
    rc::Rc,
    time::{Duration, Instant},
};

/// Keys that the clients use.
const KEYS: u64 = 10_000;

/// What the measured clients saw in a phase.
pub(crate) struct Felt {
    gets: Histogram<u64>,
    puts: Histogram<u64>,
    pub(crate) errors: u64,
    error: Option<String>,
}

impl Felt {
    pub(crate) fn new() -> Felt {
        Felt { gets: Latency::histogram(), puts: Latency::histogram(), errors: 0, error: None }
    }

    /// Also what was seen in another phase.
    pub(crate) fn add(&mut self, other: Felt) {
        self.gets += other.gets;
        self.puts += other.puts;
        self.errors += other.errors;
        self.error = self.error.take().or(other.error);
    }

    pub(crate) fn json(&self) -> Value {
        let of = |histogram: &Histogram<u64>| json!({ "count": histogram.len(), "p50_ms": ms(histogram, 0.5), "p99_ms": ms(histogram, 0.99) });
        json!({ "gets": of(&self.gets), "puts": of(&self.puts), "errors": self.errors, "error": self.error })
    }
}

impl fmt::Display for Felt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (what, times) in [("gets", &self.gets), ("puts", &self.puts)] {
            write!(f, "{what} p50 {:.2} ms, p99 {:.2} ms; ", ms(times, 0.5), ms(times, 0.99))?;
        }
        write!(f, "{} errors", self.errors)
    }
}

fn ms(histogram: &Histogram<u64>, quantile: f64) -> f64 {
    histogram.value_at_quantile(quantile) as f64 / 1e6
}

/// The measured clients.
pub(crate) struct Clients {
    keys: Keyspace,
    felt: RefCell<Felt>,
    stopped: Cell<bool>,
}

impl Clients {
    /// They ask `rate` times a second until they are stopped.
    pub(crate) fn start(keys: Keyspace, rate: u32) -> Rc<Clients> {
        let clients = Rc::new(Clients { keys, felt: RefCell::new(Felt::new()), stopped: Cell::new(false) });
        tokio::task::spawn_local(Rc::clone(&clients).run(rate));
        clients
    }

    pub(crate) fn stop(&self) {
        self.stopped.set(true);
    }

    /// Requests at a steady rate, timed from when each should have begun.
    async fn run(self: Rc<Clients>, rate: u32) {
        let began = Instant::now();
        for number in 0_u64.. {
            if self.stopped.get() {
                return;
            }
            let intended = began + Duration::from_nanos(number * 1_000_000_000 / u64::from(rate));
            tokio::time::sleep_until(intended.into()).await;
            let clients = Rc::clone(&self);
            tokio::task::spawn_local(async move { clients.one(number, intended).await });
        }
    }

    async fn one(&self, number: u64, intended: Instant) {
        let key = format!("steady-{}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15) % KEYS);
        let puts = number.is_multiple_of(2);
        let outcome = match puts {
            true => self.keys.put_blind(&key, number.to_string()).await.map(drop),
            false => self.keys.get(&key).await.map(drop),
        };
        let elapsed_ns = u64::try_from(intended.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let mut felt = self.felt.borrow_mut();
        match outcome {
            Ok(()) if puts => felt.puts.saturating_record(elapsed_ns),
            Ok(()) => felt.gets.saturating_record(elapsed_ns),
            Err(error) => {
                felt.errors += 1;
                felt.error.get_or_insert(error.to_string());
            }
        }
    }

    pub(crate) fn phase(&self) -> Felt {
        self.felt.replace(Felt::new())
    }
}

pub(crate) async fn connect(addresses: &[String]) -> Result<Client> {
    let builder = Client::builder().pipelined(true).timeout(Duration::from_secs(10));
    Ok(builder.connect(addresses.iter()).await?)
}
