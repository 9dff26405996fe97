//! A TCP proxy that can delay, count and block the traffic to one address.

use crate::pump::{Route, Traffic, pump, wait_until_flowing};
use std::{io, net::SocketAddr, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
    task::AbortHandle,
};

/// The paths from the dialling node's datacenter and back to it; `None` within a datacenter.
type Crossing = Option<(Route, Route)>;

/// A running proxy. Dropping it closes its connections.
#[derive(Debug)]
pub struct Link {
    address: SocketAddr,
    traffic: watch::Sender<Traffic>,
    task: AbortHandle,
}

impl Link {
    /// Starts a proxy on the current runtime. `crossing` has the paths to `target` and back, if they are delayed.
    pub fn open(target: SocketAddr, crossing: Crossing) -> io::Result<Link> {
        let listener = std::net::TcpListener::bind((target.ip(), 0))?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let (traffic, seen) = watch::channel(Traffic::Flows);
        let task = tokio::spawn(accept(TcpListener::from_std(listener)?, target, seen, crossing));
        Ok(Link { address, traffic, task: task.abort_handle() })
    }

    /// Returns the address to dial.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets what happens to the link's bytes from now on.
    pub fn set(&self, next: Traffic) {
        self.traffic.send_if_modified(|now| std::mem::replace(now, next) != next);
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept(
    listener: TcpListener,
    target: SocketAddr,
    traffic: watch::Receiver<Traffic>,
    crossing: Crossing,
) {
    loop {
        match listener.accept().await {
            Ok(_) if *traffic.borrow() == Traffic::Lost => {}
            Ok((stream, _)) => drop(tokio::spawn(proxy(stream, target, traffic.clone(), crossing.clone()))),
            // The process is out of file descriptors, or a pending connection broke. Keep accepting others.
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Proxies one connection until either end closes it or the link is closed.
async fn proxy(
    dialled: TcpStream,
    target: SocketAddr,
    mut traffic: watch::Receiver<Traffic>,
    crossing: Crossing,
) {
    let mut pumped = traffic.clone();
    let both = async {
        wait_until_flowing(&mut pumped).await?;
        let onward = TcpStream::connect(target).await?;
        // Send small frames without delay. If this fails, it only costs latency.
        let _ = (dialled.set_nodelay(true), onward.set_nodelay(true));
        let (from_dialled, to_dialled) = dialled.into_split();
        let (from_onward, to_onward) = onward.into_split();
        let there = pump(from_dialled, to_onward, pumped.clone(), crossing.as_ref().map(|(there, _)| there));
        let back = pump(from_onward, to_dialled, pumped, crossing.as_ref().map(|(_, back)| back));
        tokio::try_join!(there, back).map(|_| ())
    };
    // Pinning it here keeps the sockets open until this function returns.
    tokio::pin!(both);
    // The nodes detect for themselves how the connection ended, so the result is ignored.
    tokio::select! {
        _ = &mut both => return,
        _ = traffic.wait_for(|now| matches!(now, Traffic::Closed | Traffic::Lost)) => {}
    }
    let _ = traffic.wait_for(|now| *now != Traffic::Lost).await;
}
