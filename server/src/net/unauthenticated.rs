//! Limits the number and the lifetime of connections that have not authenticated yet.
//!
//! Each new connection gets an [`UnauthenticatedConnection`], which signals when it must be closed. When
//! there are too many, the oldest is evicted. A legitimate client authenticates within milliseconds, so it
//! gets through even among thousands of silent connections from its own address.
//!
//! A burst of legitimate connections must not evict its own. So each free slot of the port makes room for one more,
//! and beyond that the port stops accepting until one of them has moved on. Those pauses are rationed, because
//! silent connections never move on.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::net::{IpAddr, Ipv6Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// The time within which a connection must authenticate.
pub(crate) const AUTH_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of unauthenticated connections from one address, beyond the port's free slots.
const PER_ADDRESS_MAX: usize = 128;
/// Maximum total number of unauthenticated connections, beyond the port's free slots.
const UNAUTHENTICATED_MAX: usize = 512;
/// Maximum number of free slots that count. It bounds the search for a connection to evict.
const FREE_SLOTS_MAX: usize = 4_096;
/// A port pauses only for this long after it has become crowded, once in each [`PAUSE_PERIOD`].
const PAUSE_MAX: Duration = Duration::from_secs(2);
const PAUSE_PERIOD: Duration = Duration::from_secs(10);
/// IPv6 addresses are grouped by this prefix length, because one party controls a whole network.
const IPV6_NETWORK_BITS: u32 = 64;

/// All unauthenticated connections of a port.
#[derive(Debug, Default)]
pub(crate) struct UnauthenticatedConnections {
    waiting: Mutex<Waiting>,
    /// Notified when a connection authenticates or ends.
    moved_on: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    next: u64,
    /// The connections, oldest first.
    entries: VecDeque<Entry>,
    /// When the latest [`PAUSE_PERIOD`] began.
    crowded_at: Option<Instant>,
}

impl Waiting {
    /// Returns the index of the connection that a new one from this network would evict.
    fn victim(&self, from: Option<IpAddr>, free_slots: usize) -> Option<usize> {
        let free_slots = free_slots.min(FREE_SLOTS_MAX);
        let of_address = || self.entries.iter().enumerate().filter(|(_, entry)| entry.from == from);
        if of_address().count() >= PER_ADDRESS_MAX + free_slots {
            of_address().next().map(|(index, _)| index)
        } else {
            (self.entries.len() >= UNAUTHENTICATED_MAX + free_slots).then_some(0)
        }
    }

    /// Returns until when a crowded port may pause.
    fn pause_end(&mut self, now: Instant) -> Instant {
        self.crowded_at.take_if(|at| now >= *at + PAUSE_PERIOD);
        *self.crowded_at.get_or_insert(now) + PAUSE_MAX
    }
}

#[derive(Debug)]
struct Entry {
    number: u64,
    from: Option<IpAddr>,
    /// Dropped to evict the connection.
    _place: oneshot::Sender<()>,
}

/// The slot of one unauthenticated connection. Drop it once the connection authenticates or ends.
#[derive(Debug)]
pub(crate) struct UnauthenticatedConnection {
    number: u64,
    all: Arc<UnauthenticatedConnections>,
    until: Pin<Box<tokio::time::Sleep>>,
    evicted: oneshot::Receiver<()>,
}

/// Why an unauthenticated connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overdue {
    /// It did not authenticate in time.
    Late,
    /// It was the oldest when the limit was reached.
    Crowded,
}

impl UnauthenticatedConnections {
    /// Waits until a new connection would evict no other, or until the port may pause no longer.
    pub(crate) async fn wait_for_room(&self, from: Option<IpAddr>, free_slots: impl Fn() -> usize) {
        loop {
            let (moved_on, free_slots, now) = (self.moved_on.notified(), free_slots(), Instant::now());
            let pause_end = {
                let mut waiting = self.waiting.lock();
                waiting.victim(from.map(network), free_slots).map(|_| waiting.pause_end(now))
            };
            let Some(pause_end) = pause_end.filter(|end| now < *end) else { return };
            // The next round notices the timeout.
            let _ = tokio::time::timeout_at(pause_end, moved_on).await;
        }
    }

    /// Admits a new connection, and evicts an older one if necessary.
    pub(crate) fn admit(
        self: &Arc<UnauthenticatedConnections>,
        from: Option<IpAddr>,
        free_slots: usize,
    ) -> UnauthenticatedConnection {
        let from = from.map(network);
        let (sender, evicted) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        if let Some(index) = waiting.victim(from, free_slots) {
            waiting.entries.remove(index);
        }
        let number = waiting.next;
        waiting.next += 1;
        waiting.entries.push_back(Entry { number, from, _place: sender });
        drop(waiting);
        UnauthenticatedConnection {
            number,
            all: Arc::clone(self),
            until: Box::pin(tokio::time::sleep(AUTH_TIMEOUT)),
            evicted,
        }
    }
}

impl UnauthenticatedConnection {
    /// Polls for the connection's timeout or eviction.
    pub(crate) fn poll_overdue(&mut self, cx: &mut Context<'_>) -> Poll<Overdue> {
        if self.until.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Overdue::Late);
        }
        // Nothing is ever sent, so the channel completes only when its sender is dropped.
        Pin::new(&mut self.evicted).poll(cx).map(|_| Overdue::Crowded)
    }

    /// Waits until the connection must be closed.
    pub(crate) async fn overdue(&mut self) -> Overdue {
        std::future::poll_fn(|cx| self.poll_overdue(cx)).await
    }
}

impl Drop for UnauthenticatedConnection {
    fn drop(&mut self) {
        let mut waiting = self.all.waiting.lock();
        if let Some(index) = waiting.entries.iter().position(|entry| entry.number == self.number) {
            waiting.entries.remove(index);
            self.all.moved_on.notify_waiters();
        }
    }
}

fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let host_bits = u128::MAX >> IPV6_NETWORK_BITS;
            Ipv6Addr::from_bits(address.to_bits() & !host_bits).into()
        }
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overdue(unauthenticated: &mut UnauthenticatedConnection) -> Option<Overdue> {
        // Otherwise tokio's cooperative scheduling would make a task that polls thousands of times yield.
        let asked = std::pin::pin!(tokio::task::unconstrained(unauthenticated.overdue()));
        match asked.poll(&mut Context::from_waker(std::task::Waker::noop())) {
            Poll::Ready(why) => Some(why),
            Poll::Pending => None,
        }
    }

    fn address(text: &str) -> Option<IpAddr> {
        Some(text.parse().expect("it is an address"))
    }

    #[tokio::test(start_paused = true)]
    async fn unauthenticated_connection_times_out() {
        let mut unauthenticated = Arc::<UnauthenticatedConnections>::default().admit(None, 0);
        assert_eq!(overdue(&mut unauthenticated), None);
        assert_eq!(unauthenticated.overdue().await, Overdue::Late);
    }

    #[tokio::test(start_paused = true)]
    async fn a_crowd_from_one_address_pushes_out_its_own_oldest_and_nobody_elses() {
        let connections = Arc::<UnauthenticatedConnections>::default();
        let mut other = connections.admit(address("10.0.0.2"), 0);
        let mut crowd: Vec<_> = (0..2_000).map(|_| connections.admit(address("10.0.0.1"), 0)).collect();
        assert_eq!(overdue(&mut other), None);
        let stay = crowd.iter_mut().map(|connection| overdue(connection).is_none()).collect::<Vec<_>>();
        let (gone, stay) = stay.split_at(stay.len() - PER_ADDRESS_MAX);
        assert!(gone.iter().all(|stays| !stays) && stay.iter().all(|stays| *stays), "the oldest go first");
    }

    #[tokio::test(start_paused = true)]
    async fn total_is_bounded_and_a_closed_connection_frees_its_slot() {
        let unauthenticated = Arc::<UnauthenticatedConnections>::default();
        let from = |number: usize| Some(IpAddr::from([10, 0, (number >> 8) as u8, number as u8]));
        let mut crowd: Vec<_> =
            (0..UNAUTHENTICATED_MAX).map(|number| unauthenticated.admit(from(number), 0)).collect();
        drop(crowd.pop());
        let _first = unauthenticated.admit(address("10.1.0.1"), 0);
        assert_eq!(overdue(&mut crowd[0]), None);
        let _second = unauthenticated.admit(address("10.1.0.1"), 0);
        assert_eq!(overdue(&mut crowd[0]), Some(Overdue::Crowded));
        assert_eq!(overdue(&mut crowd[1]), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_beyond_the_free_slots_waits_for_its_own_connections_to_move_on() {
        let (connections, mut burst) = (Arc::<UnauthenticatedConnections>::default(), Vec::new());
        for _ in 0..2_000 {
            connections.wait_for_room(None, || 100).await;
            let mut connection = connections.admit(None, 100);
            burst.push(tokio::spawn(async move {
                tokio::time::timeout(Duration::from_millis(100), connection.overdue()).await.ok()
            }));
        }
        for connection in burst {
            assert_eq!(connection.await.unwrap(), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connections_pause_the_port_once_in_a_period() {
        let (connections, mut silent) = (Arc::<UnauthenticatedConnections>::default(), Vec::new());
        for _ in 0..2 {
            let began = Instant::now();
            for _ in 0..2_000 {
                connections.wait_for_room(None, || 100).await;
                silent.push(connections.admit(None, 100));
            }
            assert_eq!(began.elapsed(), PAUSE_MAX);
            assert_eq!(connections.waiting.lock().entries.len(), PER_ADDRESS_MAX + 100);
            tokio::time::advance(PAUSE_PERIOD - PAUSE_MAX).await;
        }
    }

    #[test]
    fn an_ipv6_network_counts_as_one_address() {
        let same = |a: &str, b: &str| network(a.parse().unwrap()) == network(b.parse().unwrap());
        assert!(same("2001:db8::1", "2001:db8::ffff:1"));
        assert!(!same("2001:db8::1", "2001:db8:0:1::1"));
        assert!(same("::ffff:10.0.0.1", "10.0.0.1"));
        assert!(!same("10.0.0.1", "10.0.0.2"));
    }
}
