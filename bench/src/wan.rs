//! An emulated wide-area network: TCP proxies that delay and count the bytes between datacenters, and can be
//! partitioned.
//!
//! The proxies have their own thread, so that they do not delay the load generator.

use anyhow::Result;
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, tcp},
    runtime::{Builder, Handle},
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

const BUFFER_BYTES: usize = 64 << 10;
/// The maximum number of reads that are in transit in one direction of a connection.
const IN_TRANSIT_MAX: usize = 1024;

/// The network between the datacenters. Dropping it closes all connections.
pub(crate) struct Wan {
    shared: Arc<Shared>,
    runtime: Handle,
    /// Ends the proxies' thread when dropped.
    _stop: oneshot::Sender<()>,
}

struct Shared {
    one_way: Duration,
    bytes: AtomicU64,
    is_partitioned: watch::Sender<bool>,
}

impl Wan {
    pub(crate) fn new(round_trip: Duration) -> Result<Wan> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (handle, (stop, stopped)) = (runtime.handle().clone(), oneshot::channel());
        std::thread::spawn(move || runtime.block_on(stopped));
        let shared = Shared {
            one_way: round_trip / 2,
            bytes: AtomicU64::new(0),
            is_partitioned: watch::Sender::new(false),
        };
        Ok(Wan { shared: Arc::new(shared), runtime: handle, _stop: stop })
    }

    /// Returns a port at which other datacenters reach the local port `target`.
    pub(crate) fn forward(&self, target: u16) -> Result<u16> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let (port, shared) = (listener.local_addr()?.port(), Arc::clone(&self.shared));
        let _inside = self.runtime.enter();
        let listener = TcpListener::from_std(listener)?;
        tokio::spawn(async move {
            while let Ok((dialled, _)) = listener.accept().await {
                if !*shared.is_partitioned.borrow() {
                    tokio::spawn(proxy(dialled, target, Arc::clone(&shared)));
                }
            }
        });
        Ok(port)
    }

    /// Starts or ends a network partition. Open connections go silent and are closed when it ends; new ones are
    /// closed at once.
    pub(crate) fn set_partitioned(&self, is_partitioned: bool) {
        self.shared.is_partitioned.send_replace(is_partitioned);
    }

    /// Returns the bytes of TCP payload that have crossed, in both directions together.
    pub(crate) fn bytes(&self) -> u64 {
        self.shared.bytes.load(Ordering::Relaxed)
    }
}

async fn proxy(mut dialled: TcpStream, target: u16, shared: Arc<Shared>) -> io::Result<()> {
    let mut onward = TcpStream::connect(("127.0.0.1", target)).await?;
    dialled.set_nodelay(true)?;
    onward.set_nodelay(true)?;
    let ((from_dialled, to_dialled), (from_onward, to_onward)) = (dialled.split(), onward.split());
    let both = async {
        tokio::try_join!(pump(from_dialled, to_onward, &shared), pump(from_onward, to_dialled, &shared))
    };
    let mut partition = shared.is_partitioned.subscribe();
    tokio::select! {
        ended = both => return ended.map(drop),
        _ = partition.wait_for(|is_partitioned| *is_partitioned) => {}
    }
    let _ = partition.wait_for(|is_partitioned| !is_partitioned).await;
    Ok(())
}

/// Copies one direction of a connection, and delays each read by the one-way time.
async fn pump(mut from: tcp::ReadHalf<'_>, mut to: tcp::WriteHalf<'_>, shared: &Shared) -> io::Result<()> {
    let (departures, mut arrivals) = mpsc::channel(IN_TRANSIT_MAX);
    let read = async move {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let count = from.read(&mut buffer).await?;
            let due = Instant::now() + shared.one_way;
            if count == 0 || departures.send((due, buffer[..count].to_vec())).await.is_err() {
                return io::Result::Ok(());
            }
        }
    };
    let write = async {
        while let Some((due, bytes)) = arrivals.recv().await {
            tokio::time::sleep_until(due).await;
            shared.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn echoes(stream: &mut TcpStream) -> bool {
        stream.write_all(b"ping").await.is_ok() && stream.read_exact(&mut [0; 4]).await.is_ok()
    }

    #[tokio::test]
    async fn both_directions_are_counted_and_nothing_crosses_a_partition() {
        let echo = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let wan = Wan::new(Duration::from_millis(2)).unwrap();
        let address = ("127.0.0.1", wan.forward(echo.local_addr().unwrap().port()).unwrap());
        tokio::spawn(async move {
            while let Ok((stream, _)) = echo.accept().await {
                let (mut read, mut write) = stream.into_split();
                tokio::spawn(async move { tokio::io::copy(&mut read, &mut write).await });
            }
        });
        let connect = async || TcpStream::connect(address).await.unwrap();
        assert!(echoes(&mut connect().await).await);
        wan.set_partitioned(true);
        assert!(!echoes(&mut connect().await).await);
        wan.set_partitioned(false);
        assert!(echoes(&mut connect().await).await);
        assert_eq!(wan.bytes(), 16);
    }
}
