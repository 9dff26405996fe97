//! Copies one direction of a proxied connection: at once, or with the delay between two datacenters.
//!
//! A delayed connection keeps reading while earlier bytes wait, so the delay adds latency without limiting
//! throughput. The bytes leave in the order in which they arrived.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    sync::{Semaphore, mpsc, watch},
    time::{Instant, sleep, sleep_until},
};

const BUFFER_BYTES: usize = 64 << 10;
/// The most that waits in one direction of a connection, like a TCP window. It allows 800 MiB/s at a round
/// trip of 80 ms.
const WINDOW_BYTES: usize = 32 << 20;
/// The most reads that wait, which limits the overhead of very small ones.
const WINDOW_READS: usize = 64 << 10;

/// What happens to bytes on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// Bytes are forwarded.
    Flows,
    /// Connections break, and new ones are closed at once.
    Closed,
    /// Connections stay open and bytes are held back, as with a lost route or a firewall.
    Silent,
    /// Open connections go silent, and break when this state ends. New ones are closed at once.
    Lost,
}

/// The path from one datacenter to another.
#[derive(Clone, Debug)]
pub struct Route {
    /// The one-way delay.
    delay: Duration,
    delivered_bytes: Arc<AtomicU64>,
}

impl Route {
    /// Creates a path that delays bytes by half of `round_trip`.
    pub fn new(round_trip: Duration) -> Route {
        Route { delay: round_trip / 2, delivered_bytes: Arc::default() }
    }

    /// Returns the bytes that all connections have delivered over this path.
    pub fn delivered_bytes(&self) -> u64 {
        self.delivered_bytes.load(Ordering::Relaxed)
    }
}

/// Copies bytes until `from` ends. `route` is `None` within a datacenter.
pub(crate) async fn pump(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut traffic: watch::Receiver<Traffic>,
    route: Option<&Route>,
) -> io::Result<()> {
    if let Some(route) = route {
        return pump_delayed(from, to, traffic, route).await;
    }
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = from.read(&mut buffer).await?;
        wait_until_flowing(&mut traffic).await?;
        if count == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..count]).await?;
    }
}

async fn pump_delayed(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut traffic: watch::Receiver<Traffic>,
    route: &Route,
) -> io::Result<()> {
    let window = &Semaphore::new(WINDOW_BYTES);
    let (send, mut in_flight) = mpsc::channel(WINDOW_READS);
    let mut entry = traffic.clone();
    let read = async move {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            // A broken connection ends like a closed one, so that the bytes in flight still arrive.
            let count = from.read(&mut buffer).await.unwrap_or(0);
            wait_until_flowing(&mut entry).await?;
            let room = window.acquire_many(count as u32).await.map_err(io::Error::other)?;
            let chunk = (Instant::now() + route.delay, buffer[..count].to_vec(), room);
            if send.send(chunk).await.is_err() || count == 0 {
                return io::Result::Ok(());
            }
        }
    };
    let write = async {
        while let Some((due, bytes, _room)) = in_flight.recv().await {
            // Even an expired timer waits for the next millisecond.
            if due > Instant::now() {
                sleep_until(due).await;
            }
            wait_until_flowing(&mut traffic).await?;
            // Count first, so that a receiver on another thread never sees uncounted bytes.
            route.delivered_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            if let Err(error) = to.write_all(&bytes).await {
                // The error ends both directions, so let the last bytes of the other one arrive first.
                sleep(route.delay).await;
                return Err(error);
            }
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(|_| ())
}

/// Waits until traffic may flow, that is, until a silent network partition ends.
pub(crate) async fn wait_until_flowing(traffic: &mut watch::Receiver<Traffic>) -> io::Result<()> {
    match traffic.wait_for(|now| *now == Traffic::Flows).await {
        Ok(_) => Ok(()),
        Err(_) => Err(io::ErrorKind::ConnectionAborted.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::pin::pin;

    #[tokio::test]
    async fn delayed_bytes_arrive_in_order_and_are_counted() {
        let sent: Vec<u8> = (0..1_000_000_u32).flat_map(u32::to_be_bytes).collect();
        let (mut received, route) = (Vec::new(), Route::new(Duration::from_millis(2)));
        let (_state, traffic) = watch::channel(Traffic::Flows);
        pump(&sent[..], &mut received, traffic, Some(&route)).await.unwrap();
        assert!(received == sent);
        assert_eq!(route.delivered_bytes(), 4_000_000);
    }

    #[tokio::test]
    async fn a_delay_holds_a_whole_window_and_no_more() {
        let offered = 2 * WINDOW_BYTES as u64;
        let mut source = tokio::io::repeat(7).take(offered);
        let (mut received, route) = (Vec::new(), Route::new(Duration::from_secs(86_400)));
        let (_state, traffic) = watch::channel(Traffic::Flows);
        {
            let pumping = pump(&mut source, &mut received, traffic, Some(&route));
            // Without a budget, one poll runs until the pump has to wait.
            assert!(pin!(tokio::task::unconstrained(pumping)).now_or_never().is_none());
        }
        assert_eq!(offered - source.limit(), (WINDOW_BYTES + BUFFER_BYTES) as u64);
        assert!(received.is_empty());
    }
}
