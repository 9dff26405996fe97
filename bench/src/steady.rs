//! Clients that send requests at a steady rate and record latency and errors per phase. The `outage` and
//! `beside` benchmarks disturb the cluster while they run.

use anyhow::Result;
use hdrhistogram::Histogram;
use merganser_client::{Client, Keyspace};
use merganser_load::{load::drive, metrics::Latency};
use serde_json::{Value, json};
use std::{
    cell::{Cell, RefCell},
    fmt,
    rc::Rc,
    time::{Duration, Instant},
};

/// Number of keys that the clients use.
const KEYS: u64 = 10_000;

/// The latency and errors that the clients saw in one phase.
pub(crate) struct PhaseStats {
    gets: Histogram<u64>,
    puts: Histogram<u64>,
    pub(crate) errors: u64,
    error: Option<String>,
}

impl PhaseStats {
    pub(crate) fn new() -> PhaseStats {
        PhaseStats { gets: Latency::histogram(), puts: Latency::histogram(), errors: 0, error: None }
    }

    /// Adds the statistics of another phase.
    pub(crate) fn add(&mut self, other: PhaseStats) {
        self.gets += other.gets;
        self.puts += other.puts;
        self.errors += other.errors;
        self.error = self.error.take().or(other.error);
    }

    /// Returns how many times as high the p99 of gets and of puts is as in another phase.
    pub(crate) fn p99_against(&self, other: &PhaseStats) -> Value {
        let ratio = |own, other| ms(own, 0.99) / ms(other, 0.99);
        json!({ "gets": ratio(&self.gets, &other.gets), "puts": ratio(&self.puts, &other.puts) })
    }

    pub(crate) fn json(&self) -> Value {
        let of = |histogram: &Histogram<u64>| json!({ "count": histogram.len(), "p50_ms": ms(histogram, 0.5), "p99_ms": ms(histogram, 0.99) });
        json!({ "gets": of(&self.gets), "puts": of(&self.puts), "errors": self.errors, "error": self.error })
    }
}

impl fmt::Display for PhaseStats {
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
    stats: RefCell<PhaseStats>,
    stopped: Cell<bool>,
}

impl Clients {
    /// Starts clients that send `rate` requests per second until they are stopped.
    pub(crate) fn start(keys: Keyspace, rate: u32) -> Rc<Clients> {
        let clients = Rc::new(Clients::new(keys));
        tokio::task::spawn_local(Rc::clone(&clients).run(rate));
        clients
    }

    fn new(keys: Keyspace) -> Clients {
        Clients { keys, stats: RefCell::new(PhaseStats::new()), stopped: Cell::new(false) }
    }

    /// Returns the most requests per second that the cluster answers for such clients.
    pub(crate) async fn saturation(keys: Keyspace, window: Duration) -> f64 {
        let (clients, began) = (Clients::new(keys), Instant::now());
        drive(0, window, |number, due| clients.send_request(number, due)).await;
        let PhaseStats { gets, puts, .. } = clients.phase();
        (gets.len() + puts.len()) as f64 / began.elapsed().as_secs_f64()
    }

    pub(crate) fn stop(&self) {
        self.stopped.set(true);
    }

    /// Sends requests at a steady rate, each timed from its scheduled start.
    async fn run(self: Rc<Clients>, rate: u32) {
        let began = Instant::now();
        for number in 0_u64.. {
            if self.stopped.get() {
                return;
            }
            let intended = began + Duration::from_nanos(number * 1_000_000_000 / u64::from(rate));
            tokio::time::sleep_until(intended.into()).await;
            let clients = Rc::clone(&self);
            tokio::task::spawn_local(async move { clients.send_request(number, intended).await });
        }
    }

    async fn send_request(&self, number: u64, intended: Instant) {
        let (puts, key) = (number.is_multiple_of(2), key_of(number));
        let outcome = match puts {
            true => self.keys.put_blind(&key, number.to_string()).await.map(drop),
            false => self.keys.get(&key).await.map(drop),
        };
        let elapsed_ns = u64::try_from(intended.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let mut stats = self.stats.borrow_mut();
        match outcome {
            Ok(()) if puts => stats.puts.saturating_record(elapsed_ns),
            Ok(()) => stats.gets.saturating_record(elapsed_ns),
            Err(error) => {
                stats.errors += 1;
                stats.error.get_or_insert(error.to_string());
            }
        }
    }

    pub(crate) fn phase(&self) -> PhaseStats {
        self.stats.replace(PhaseStats::new())
    }
}

/// Returns the key of a request. Even requests are puts, and odd ones get a key that an earlier put wrote.
fn key_of(number: u64) -> String {
    let put = if number.is_multiple_of(2) { number / 2 } else { number / 4 };
    format!("steady-{}", put.wrapping_mul(0x9e37_79b9_7f4a_7c15) % KEYS)
}

pub(crate) async fn connect(addresses: &[String]) -> Result<Client> {
    let builder =
        Client::builder().in_flight_max(usize::MAX).pipelined(true).timeout(Duration::from_secs(10));
    Ok(builder.connect(addresses.iter()).await?)
}

#[cfg(test)]
mod tests {
    use super::key_of;
    use std::collections::HashSet;

    #[test]
    fn every_get_reads_a_key_that_was_put() {
        let mut written = HashSet::new();
        for number in (0..1_000).step_by(2) {
            written.insert(key_of(number));
            assert!(written.contains(&key_of(number + 1)), "request {}", number + 1);
        }
        assert!(written.len() > 450, "{}", written.len());
    }
}
