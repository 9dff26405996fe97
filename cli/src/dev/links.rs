//! TCP proxies that carry all traffic between the nodes, so that `dev` can create real network partitions.
//!
//! ```text
//!   node a ──▶ listener a→b ──▶ node b's peer port      one listener for each directed pair
//! ```
//!
//! Each node is configured with the proxy addresses of its peers. A partitioned link is either *closed*
//! (connections break, and new ones are dropped) or *silent* (connections stay open and bytes are held back,
//! as with a lost route or a firewall). Delay, loss and reordering are left to the simulator.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    net::SocketAddr,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, tcp},
    sync::watch,
    task::AbortHandle,
};

const BUFFER_BYTES: usize = 64 << 10;
/// The source name of the link at a node's invitation address, which any member may dial. No node has this
/// name, so it is on no side of a network partition.
const ANYBODY: &str = "";

/// What happens to bytes on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Traffic {
    Flows,
    Closed,
    Silent,
}

/// A directed pair of nodes: the one that dials, and the one that is dialled.
pub(super) type Pair = (String, String);

/// All links of a cluster. Dropping it closes them.
#[derive(Debug)]
pub(super) struct Links {
    links: BTreeMap<Pair, Link>,
}

#[derive(Debug)]
struct Link {
    address: SocketAddr,
    traffic: watch::Sender<Traffic>,
    task: AbortHandle,
}

impl Link {
    async fn open(target: SocketAddr) -> io::Result<Link> {
        let listener = TcpListener::bind((target.ip(), 0)).await?;
        let address = listener.local_addr()?;
        let (traffic, seen) = watch::channel(Traffic::Flows);
        let task = tokio::spawn(accept(listener, target, seen)).abort_handle();
        Ok(Link { address, traffic, task })
    }
}

impl Links {
    /// Opens a link for each directed pair of `nodes` (name, peer address).
    pub(super) async fn open(nodes: &[(String, SocketAddr)]) -> io::Result<Links> {
        let mut links = Links { links: BTreeMap::new() };
        links.set_nodes(nodes).await?;
        Ok(links)
    }

    /// Opens and closes links to match `nodes`. Links between nodes that remain are left untouched.
    pub(super) async fn set_nodes(&mut self, nodes: &[(String, SocketAddr)]) -> io::Result<()> {
        let stays = |name: &String| name == ANYBODY || nodes.iter().any(|(node, _)| node == name);
        self.links
            .extract_if(.., |(from, to), _| !stays(from) || !stays(to))
            .for_each(|(_, link)| link.task.abort());
        for (from, _) in nodes {
            for (to, target) in nodes.iter().filter(|(to, _)| to != from) {
                let Entry::Vacant(pair) = self.links.entry((from.clone(), to.clone())) else { continue };
                pair.insert(Link::open(*target).await?);
            }
        }
        Ok(())
    }

    /// Opens a link to an invited node, and returns the address for its invitation. All earlier members dial
    /// that address when they have no connection, so every network partition blocks this link.
    pub(super) async fn invite(&mut self, name: &str, target: SocketAddr) -> io::Result<SocketAddr> {
        let link = Link::open(target).await?;
        let address = link.address;
        if let Some(older) = self.links.insert((ANYBODY.to_owned(), name.to_owned()), link) {
            older.task.abort();
        }
        Ok(address)
    }

    /// Returns the address that `from` dials to reach `to`.
    pub(super) fn address(&self, from: &str, to: &str) -> Option<SocketAddr> {
        self.links.get(&(from.to_owned(), to.to_owned())).map(|link| link.address)
    }

    /// Sets the state of every link to the result of `traffic` for its pair.
    pub(super) fn set(&self, traffic: impl Fn(&str, &str) -> Traffic) {
        for ((from, to), link) in &self.links {
            link.traffic.send_if_modified(|now| {
                let next = traffic(from, to);
                std::mem::replace(now, next) != next
            });
        }
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        for link in self.links.values() {
            link.task.abort();
        }
    }
}

async fn accept(listener: TcpListener, target: SocketAddr, traffic: watch::Receiver<Traffic>) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(proxy(stream, target, traffic.clone()))),
            // The process is out of file descriptors, or a pending connection broke. Keep accepting others.
            Err(_) => tokio::time::sleep(std::time::Duration::from_millis(50)).await,
        }
    }
}

/// Proxies one connection until either end closes it or the link is closed.
async fn proxy(dialled: TcpStream, target: SocketAddr, mut traffic: watch::Receiver<Traffic>) {
    let mut pumped = traffic.clone();
    let both = async {
        wait_until_flowing(&mut pumped).await?;
        let onward = TcpStream::connect(target).await?;
        // Send small frames without delay. If this fails, it only costs latency.
        let _ = (dialled.set_nodelay(true), onward.set_nodelay(true));
        let (from_dialled, to_dialled) = dialled.into_split();
        let (from_onward, to_onward) = onward.into_split();
        let there = pump(from_dialled, to_onward, pumped.clone());
        let back = pump(from_onward, to_dialled, pumped);
        tokio::try_join!(there, back).map(|_| ())
    };
    // The nodes detect for themselves how the connection ended, so the result is ignored.
    tokio::select! {
        _ = both => {}
        _ = traffic.wait_for(|now| *now == Traffic::Closed) => {}
    }
}

async fn pump(
    mut from: tcp::OwnedReadHalf,
    mut to: tcp::OwnedWriteHalf,
    mut traffic: watch::Receiver<Traffic>,
) -> io::Result<()> {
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

/// Waits until traffic may flow, that is, until a silent network partition ends.
async fn wait_until_flowing(traffic: &mut watch::Receiver<Traffic>) -> io::Result<()> {
    match traffic.wait_for(|now| *now == Traffic::Flows).await {
        Ok(_) => Ok(()),
        Err(_) => Err(io::ErrorKind::ConnectionAborted.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn echo() -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let (mut read, mut write) = stream.split();
                    tokio::io::copy(&mut read, &mut write).await
                });
            }
        });
        address
    }

    async fn echoes(stream: &mut TcpStream, word: &[u8; 4]) -> io::Result<bool> {
        stream.write_all(word).await?;
        let mut received = [0; 4];
        stream.read_exact(&mut received).await?;
        Ok(received == *word)
    }

    #[tokio::test]
    async fn a_closed_link_breaks_connections_and_a_healed_one_takes_new_ones() {
        let nodes = [("a".to_owned(), echo().await), ("b".to_owned(), echo().await)];
        let links = Links::open(&nodes).await.unwrap();
        let address = links.address("a", "b").unwrap();
        assert_eq!(links.address("a", "a"), None);

        let mut old = TcpStream::connect(address).await.unwrap();
        assert!(echoes(&mut old, b"ping").await.unwrap());
        links.set(|_, _| Traffic::Closed);
        assert!(echoes(&mut old, b"ping").await.is_err());
        let mut during = TcpStream::connect(address).await.unwrap();
        assert!(echoes(&mut during, b"ping").await.is_err());

        links.set(|_, _| Traffic::Flows);
        let mut new = TcpStream::connect(address).await.unwrap();
        assert!(echoes(&mut new, b"pong").await.unwrap());
    }

    #[tokio::test]
    async fn a_silent_link_keeps_the_connection_and_delivers_after_healing() {
        let nodes = [("a".to_owned(), echo().await), ("b".to_owned(), echo().await)];
        let links = Links::open(&nodes).await.unwrap();
        let mut stream = TcpStream::connect(links.address("b", "a").unwrap()).await.unwrap();
        assert!(echoes(&mut stream, b"ping").await.unwrap());

        links.set(|_, _| Traffic::Silent);
        stream.write_all(b"late").await.unwrap();
        let mut received = [0; 4];
        // Let every task that could forward the bytes run many times.
        for _ in 0..1_000 {
            tokio::task::yield_now().await;
        }
        assert_eq!(stream.try_read(&mut received).unwrap_err().kind(), io::ErrorKind::WouldBlock);

        links.set(|_, _| Traffic::Flows);
        stream.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"late");
    }
}
