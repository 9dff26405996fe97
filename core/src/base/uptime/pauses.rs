//! A deadline for writes whose sender gave none.
//!
//! A request carries no time of arrival. One that a node reads just after a pause (a stopped process, a frozen virtual machine) may
//! have waited in a socket since the pause began, and its sender may have given up and written something newer elsewhere. The node
//! cannot tell such a request from a fresh one, so it treats all requests as that old until it has had time to read its backlog.
//! `docs/decisions/retries.md` gives the reasons and the limits.
//!
//! This needs nothing from the connection, so it also covers batches, pipelines and connections that were opened during
//! the pause. An HTTP/2 ping after each pause would be more exact. But hyper offers no pings to a service, and does not
//! say whether a message came before or after the answer. A proxy may also answer pings itself.

use super::Uptime;
use std::collections::VecDeque;

/// How often the thread that reads requests must call [`Pauses::observe`].
pub const HEARTBEAT_MS: u64 = 50;
/// A longer gap between two observations is a pause.
const GAP_MS_MAX: u64 = 2 * HEARTBEAT_MS;
/// The backlog of a pause takes as long to read as the pause lasted, and at most this long.
const BACKLOG_MS_MAX: u64 = 1_000;

/// The recent pauses of one process. All times are in milliseconds since it began, by a monotonic clock.
#[derive(Debug, Default)]
pub struct Pauses {
    observed_ms: u64,
    /// Time during which the process was running. A backlog is read only in this time.
    awake_ms: u64,
    /// Oldest first. Each pause adds a heartbeat to `awake_ms`, so there are at most 20.
    recent: VecDeque<Pause>,
}

#[derive(Debug)]
struct Pause {
    began_ms: u64,
    /// The value of `awake_ms` at which its backlog has been read.
    backlog_ends_ms: u64,
}

impl Pauses {
    /// Notes that the process is running. Returns how long a request that it reads now may have waited because of pauses.
    pub fn observe(&mut self, running_ms: u64) -> u64 {
        let gap_ms = running_ms.saturating_sub(self.observed_ms);
        if gap_ms > GAP_MS_MAX {
            // A machine that does nothing but pause still makes progress.
            self.awake_ms += HEARTBEAT_MS;
            let backlog_ends_ms = self.awake_ms + gap_ms.min(BACKLOG_MS_MAX);
            self.recent.push_back(Pause { began_ms: self.observed_ms, backlog_ends_ms });
        } else {
            self.awake_ms += gap_ms;
        }
        self.observed_ms += gap_ms;
        self.recent.retain(|pause| pause.backlog_ends_ms > self.awake_ms);
        self.recent.front().map_or(0, |pause| self.observed_ms - pause.began_ms)
    }
}

impl Uptime {
    /// The `until` of a write that is read at this uptime, may have waited for `waited_ms`, and has a timeout
    /// of `timeout_ms`.
    pub fn implied_until(self, waited_ms: u64, timeout_ms: u64) -> Uptime {
        let running_ms = self.running_ms.saturating_sub(waited_ms).saturating_add(timeout_ms);
        Uptime { running_ms, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes every heartbeat from one time to another, inclusive, and returns the last result.
    fn run(pauses: &mut Pauses, from_ms: u64, to_ms: u64) -> u64 {
        (from_ms..=to_ms).step_by(HEARTBEAT_MS as usize).fold(0, |_, now_ms| pauses.observe(now_ms))
    }

    #[test]
    fn requests_count_from_the_start_of_a_pause_until_its_backlog_is_read() {
        for (pause_ms, backlog_ms) in [(300, 300), (5_000, 1_000)] {
            let (mut pauses, woke_ms) = (Pauses::default(), 1_000 + pause_ms);
            assert_eq!(run(&mut pauses, 0, 1_000), 0);
            assert_eq!(pauses.observe(woke_ms), pause_ms);
            assert_eq!(run(&mut pauses, woke_ms, woke_ms + backlog_ms - 50), pause_ms + backlog_ms - 50);
            assert_eq!(pauses.observe(woke_ms + backlog_ms), 0);
        }
    }

    #[test]
    fn a_second_pause_does_not_count_as_time_to_read_the_backlog_of_the_first() {
        let mut pauses = Pauses::default();
        pauses.observe(5_000);
        assert_eq!(pauses.observe(7_000), 7_000);
    }

    #[test]
    fn short_pauses_without_end_do_not_add_up() {
        let mut pauses = Pauses::default();
        let longest_ms = (1..1_000).map(|nth| pauses.observe(nth * 150)).max();
        assert_eq!(longest_ms, Some(450));
    }
}
