//! The settings of a client, and their defaults.

use crate::{link::Connect, retry::RetryPolicy};
use std::time::Duration;

/// The settings of one client. The methods of [`Builder`](crate::Builder) describe each of them.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) timeout: Duration,
    pub(crate) is_timeout_explicit: bool,
    pub(crate) attempt_timeout: Duration,
    pub(crate) is_attempt_timeout_explicit: bool,
    pub(crate) connect_timeout: Duration,
    pub(crate) connect: Connect,
    pub(crate) hedge_after: Duration,
    pub(crate) seed: Option<u64>,
    pub(crate) retry_policy: RetryPolicy,
    pub(crate) in_flight_max: usize,
    pub(crate) pipelined: Option<bool>,
    pub(crate) follow_topology: bool,
    pub(crate) local_datacenter: Option<String>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            timeout: Duration::from_secs(10),
            is_timeout_explicit: false,
            attempt_timeout: Duration::from_secs(3),
            is_attempt_timeout_explicit: false,
            connect_timeout: Duration::from_secs(2),
            connect: Connect::new(|endpoint| endpoint.connect_lazy()),
            hedge_after: Duration::from_millis(250),
            seed: None,
            retry_policy: RetryPolicy::default(),
            in_flight_max: 256,
            pipelined: None,
            follow_topology: true,
            local_datacenter: None,
        }
    }
}
