//! TCP proxies that carry all traffic between the nodes, so that `dev` can create real network partitions.
//!
//! ```text
//!   node a ──▶ listener a→b ──▶ node b's peer port      one listener for each directed pair
//! ```
//!
//! Each node is configured with the proxy addresses of its peers. A link between two datacenters also delays
//! and counts its bytes. Loss and reordering are left to the simulator.

use merganser_launcher::{Link, Route, Traffic};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    net::SocketAddr,
    time::Duration,
};

/// The source name of the link at a node's invitation address, which any member may dial. No node has this
/// name, so it is on no side of a network partition.
const ANYBODY: &str = "";

/// A node to which links lead.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) name: String,
    pub(super) datacenter: String,
    pub(super) peer: SocketAddr,
}

/// A directed pair of nodes: the one that dials, and the one that is dialled.
pub(super) type Pair = (String, String);

/// All links of a cluster. Dropping it closes them.
#[derive(Debug)]
pub(super) struct Links {
    links: BTreeMap<Pair, Link>,
    /// The path for each directed pair of datacenters.
    wans: BTreeMap<(String, String), Route>,
    /// The round-trip time between datacenters.
    wan_delay: Duration,
}

impl Links {
    /// Opens a link for each directed pair of `nodes`.
    pub(super) fn open(nodes: &[Endpoint], wan_delay: Duration) -> io::Result<Links> {
        let mut links = Links { links: BTreeMap::new(), wans: BTreeMap::new(), wan_delay };
        links.set_nodes(nodes)?;
        Ok(links)
    }

    /// Opens and closes links to match `nodes`. Links between nodes that remain are left untouched.
    pub(super) fn set_nodes(&mut self, nodes: &[Endpoint]) -> io::Result<()> {
        let stays = |name: &String| name == ANYBODY || nodes.iter().any(|node| node.name == *name);
        self.links.retain(|(from, to), _| stays(from) && stays(to));
        let has_nodes = |datacenter: &String| nodes.iter().any(|node| node.datacenter == *datacenter);
        self.wans.retain(|(from, to), _| has_nodes(from) && has_nodes(to));
        for from in nodes {
            for to in nodes.iter().filter(|to| to.name != from.name) {
                let crossing =
                    (from.datacenter != to.datacenter).then(|| (self.wan(from, to), self.wan(to, from)));
                if let Entry::Vacant(pair) = self.links.entry((from.name.clone(), to.name.clone())) {
                    pair.insert(Link::open(to.peer, crossing)?);
                }
            }
        }
        for (_, link) in self.links.iter().filter(|((from, _), _)| self.is_always_closed(from)) {
            link.set(Traffic::Closed);
        }
        Ok(())
    }

    fn wan(&mut self, from: &Endpoint, to: &Endpoint) -> Route {
        let path = self.wans.entry((from.datacenter.clone(), to.datacenter.clone()));
        path.or_insert_with(|| Route::new(self.wan_delay)).clone()
    }

    /// An invitation address cannot tell which datacenter dials it, so it is closed if there are several. The
    /// invited node then dials the earlier members itself.
    fn is_always_closed(&self, from: &str) -> bool {
        from == ANYBODY && !self.wans.is_empty()
    }

    /// Returns the bytes that each datacenter has delivered to each other one.
    pub(super) fn wan_bytes(&self) -> impl Iterator<Item = (&str, &str, u64)> {
        self.wans.iter().map(|((from, to), wan)| (from.as_str(), to.as_str(), wan.delivered_bytes()))
    }

    /// Opens a link to an invited node, and returns the address for its invitation. All earlier members dial
    /// that address when they have no connection, so every network partition blocks this link.
    pub(super) fn invite(&mut self, name: &str, target: SocketAddr) -> io::Result<SocketAddr> {
        let link = Link::open(target, None)?;
        let address = link.address();
        self.links.insert((ANYBODY.to_owned(), name.to_owned()), link);
        Ok(address)
    }

    /// Returns the address that `from` dials to reach `to`.
    pub(super) fn address(&self, from: &str, to: &str) -> Option<SocketAddr> {
        self.links.get(&(from.to_owned(), to.to_owned())).map(|link| link.address())
    }

    /// Sets the state of every link to the result of `traffic` for its pair.
    pub(super) fn set(&self, traffic: impl Fn(&str, &str) -> Traffic) {
        for ((from, to), link) in &self.links {
            link.set(if self.is_always_closed(from) { Traffic::Closed } else { traffic(from, to) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    async fn node(name: &str, datacenter: &str) -> Endpoint {
        Endpoint { name: name.into(), datacenter: datacenter.into(), peer: echo().await }
    }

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
        let nodes = [node("a", "eu").await, node("b", "eu").await];
        let links = Links::open(&nodes, Duration::ZERO).unwrap();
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
    async fn all_bytes_between_datacenters_are_counted_and_no_others() {
        let nodes = [node("a", "eu").await, node("b", "eu").await, node("c", "us").await];
        let mut links = Links::open(&nodes[..2], Duration::from_millis(2)).unwrap();
        let invitation = links.invite("c", nodes[2].peer).unwrap();
        links.set_nodes(&nodes).unwrap();
        links.set(|_, _| Traffic::Flows);
        assert!(echoes(&mut TcpStream::connect(invitation).await.unwrap(), b"ping").await.is_err());
        for (from, to) in [("a", "b"), ("a", "c"), ("c", "b")] {
            let mut stream = TcpStream::connect(links.address(from, to).unwrap()).await.unwrap();
            assert!(echoes(&mut stream, b"ping").await.unwrap());
        }
        assert_eq!(links.wan_bytes().collect::<Vec<_>>(), [("eu", "us", 8), ("us", "eu", 8)]);
    }

    #[tokio::test]
    async fn a_silent_link_keeps_the_connection_and_delivers_after_healing() {
        let nodes = [node("a", "eu").await, node("b", "eu").await];
        let links = Links::open(&nodes, Duration::ZERO).unwrap();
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
