//! Admission control: limits the number and cost of client requests in flight, and sheds the rest.
//!
//! A request's cost, in bytes, is its payload plus a fixed weight for its kind, which stands for its
//! messages, timers and table entries. Cheap requests can therefore proceed while expensive ones are shed.
//!
//! Only client requests are counted. Replication, repair and write-backs are never rejected for their cost
//! (R12), but background work yields instead: see [`Load::is_busy`]. The server separately bounds the bytes
//! queued for the disk and for peers.

use crate::base::id::Millis;
use crate::model::config::Config;
use crate::model::request::{Operation, Problem, Show};

/// The cost of a get.
const GET_COST: usize = 4 << 10;
/// The base cost of a query, which always calls the plugin.
const QUERY_COST: usize = 8 << 10;
/// The base cost of a put or delete.
const WRITE_COST: usize = 8 << 10;
/// The base cost of an operation, which is a write that always calls the plugin.
const APPLY_COST: usize = 16 << 10;
/// The cost of each key in a scan page.
const SCAN_COST_PER_KEY: usize = 256;
/// The cost of a count, which reads a page of heads from each replica.
const COUNT_COST: usize = 512 << 10;

/// The minimum retry delay for a shed request.
const RETRY_MS_MIN: u64 = 50;
/// The maximum retry delay for a shed request.
const RETRY_MS_MAX: u64 = 5_000;
/// The retry delay added when the recently shed cost equals the in-flight limit.
const RETRY_MS_PER_FILL: u64 = 1_000;
/// The half-life of the recently shed cost.
const SHED_HALF_LIFE_MS: u64 = 500;

/// The client requests in flight, and the cost recently shed.
#[derive(Default)]
pub(crate) struct Load {
    requests: usize,
    cost: u64,
    /// The decaying total cost of recently shed requests.
    shed: u64,
    shed_at: Millis,
}

/// Returns the cost of a request, in bytes.
pub(crate) fn cost(operation: &Operation) -> u32 {
    let cost = match operation {
        Operation::Get { .. }
        | Operation::GetOutcome(_)
        | Operation::Watch(_)
        | Operation::Changes(_)
        | Operation::FeedRead { .. } => GET_COST,
        Operation::Inspect => QUERY_COST,
        Operation::Import { record } => WRITE_COST + record.head.len() + record.body.len(),
        Operation::Query { path, .. } => QUERY_COST + path.len(),
        Operation::Put { value, base, .. } => {
            WRITE_COST + value.len() + base.as_ref().map_or(0, |base| base.len())
        }
        Operation::Delete { .. } => WRITE_COST,
        Operation::Apply { op, options, .. } => {
            APPLY_COST + op.len() + options.query.as_ref().map_or(0, |path| QUERY_COST + path.len())
        }
        Operation::Scan(scan) => match scan.show {
            Show::Keys | Show::Digests => SCAN_COST_PER_KEY * scan.limit as usize,
            Show::Values { bytes_max } | Show::States { bytes_max } => {
                SCAN_COST_PER_KEY * scan.limit as usize + bytes_max as usize
            }
            Show::Counts | Show::KeptCounts | Show::Conflicts => COUNT_COST,
        },
    };
    u32::try_from(cost).unwrap_or(u32::MAX)
}

impl Load {
    /// Admits a request, or rejects it with a retry delay.
    pub(crate) fn admit(&mut self, now: Millis, cost: u32, config: &Config) -> Result<(), Problem> {
        let cost = u64::from(cost);
        // An idle node admits a request of any cost.
        let fits = self.cost == 0 || self.cost.saturating_add(cost) <= config.cost_in_flight_max;
        if fits && self.requests < config.in_flight_max {
            self.requests += 1;
            self.cost += cost;
            return Ok(());
        }
        let halvings = u32::try_from(now.since(self.shed_at) / SHED_HALF_LIFE_MS).unwrap_or(u32::MAX);
        if halvings > 0 {
            self.shed = self.shed.checked_shr(halvings).unwrap_or(0);
            self.shed_at = now;
        }
        self.shed = self.shed.saturating_add(cost);
        // The more was shed recently, the longer clients should wait.
        let over_ms = self.shed.saturating_mul(RETRY_MS_PER_FILL) / config.cost_in_flight_max.max(1);
        let retry_after_ms = (RETRY_MS_MIN + over_ms).min(RETRY_MS_MAX) as u32;
        Err(Problem::Overloaded { retry_after_ms })
    }

    /// Releases the cost of an admitted request that has been answered.
    pub(crate) fn release(&mut self, cost: u32) {
        assert!(self.requests > 0 && self.cost >= u64::from(cost), "released more than was admitted");
        self.requests -= 1;
        self.cost -= u64::from(cost);
    }

    /// Returns whether no request is in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.requests == 0 && self.cost == 0
    }

    /// Returns the total cost of the requests in flight.
    pub(crate) fn cost(&self) -> u64 {
        self.cost
    }

    /// Returns whether client load is high enough that background work should wait. `in_flight` includes the
    /// node's internal requests, which have no cost.
    pub(crate) fn is_busy(&self, in_flight: usize, config: &Config) -> bool {
        in_flight.max(self.requests) > config.in_flight_max / 2 || self.cost > config.cost_in_flight_max / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{NodeId, RequestId};
    use crate::model::request::{Basis, VALUE_BYTES_MAX, Want};
    use bytes::Bytes;

    const MIB: u32 = 1 << 20;

    fn config(requests: usize, cost: u64) -> Config {
        let mut config = Config::new(NodeId(1), Vec::new(), Vec::new());
        (config.in_flight_max, config.cost_in_flight_max) = (requests, cost);
        config
    }

    fn retry_after_ms(result: Result<(), Problem>) -> u32 {
        match result {
            Err(Problem::Overloaded { retry_after_ms }) => retry_after_ms,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_large_put_costs_more_than_a_small_one_and_that_more_than_a_get() {
        let put = |bytes| Operation::Put {
            value: Bytes::from(vec![0; bytes]),
            content_type: None,
            basis: Basis::Blind,
            request_id: RequestId([0; 16]),
            ttl_ms: None,
            base: None,
            merge: Default::default(),
        };
        let get = Operation::Get { want: Want::Resolved, at_least: Vec::new() };
        assert!(cost(&get) < cost(&put(0)));
        assert!(cost(&put(0)) * 100 < cost(&put(VALUE_BYTES_MAX)));
    }

    #[test]
    fn expensive_requests_are_shed_while_cheap_ones_still_pass() {
        let (mut load, config) = (Load::default(), config(100, 4 * u64::from(MIB)));
        for _ in 0..3 {
            load.admit(Millis(0), MIB + 1, &config).unwrap();
        }
        retry_after_ms(load.admit(Millis(0), MIB, &config));
        load.admit(Millis(0), MIB / 2, &config).unwrap();
        load.release(MIB + 1);
        load.admit(Millis(0), MIB, &config).unwrap();
    }

    #[test]
    fn from_half_of_what_may_be_in_flight_other_work_waits() {
        let (mut load, config) = (Load::default(), config(10, 1_000));
        assert!(!load.is_busy(5, &config));
        assert!(load.is_busy(6, &config), "internal requests count too");
        load.admit(Millis(0), 500, &config).unwrap();
        assert!(!load.is_busy(1, &config));
        load.admit(Millis(0), 1, &config).unwrap();
        assert!(load.is_busy(2, &config));
    }

    #[test]
    fn a_request_larger_than_all_there_may_be_passes_alone() {
        let (mut load, config) = (Load::default(), config(100, 1_000));
        load.admit(Millis(0), MIB, &config).unwrap();
        retry_after_ms(load.admit(Millis(0), 1, &config));
        load.release(MIB);
        assert!(load.is_idle());
    }

    #[test]
    fn the_more_is_shed_the_later_clients_are_asked_to_come_back_until_it_calms_down() {
        let (mut load, config) = (Load::default(), config(1, 1_000_000));
        load.admit(Millis(0), 1_000, &config).unwrap();
        let first = retry_after_ms(load.admit(Millis(0), 1_000, &config));
        let mut last = first;
        for _ in 0..1_000 {
            last = retry_after_ms(load.admit(Millis(1), 1_000, &config));
        }
        assert_eq!(first, 51);
        assert_eq!(last, 1_051);
        assert_eq!(retry_after_ms(load.admit(Millis(1_000_000), 1_000, &config)), first);
        for _ in 0..100_000 {
            last = retry_after_ms(load.admit(Millis(1_000_001), 1_000, &config));
        }
        assert_eq!(u64::from(last), RETRY_MS_MAX);
    }
}
