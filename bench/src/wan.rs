//! An emulated wide-area network: TCP proxies that delay and count the bytes between datacenters, and can be
//! partitioned.
//!
//! The proxies have their own thread, so that they do not delay the load generator.

use anyhow::Result;
use merganser_launcher::{Link, Route, Traffic};
use std::{cell::RefCell, net::Ipv4Addr, time::Duration};
use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
};

/// The network between the datacenters. Dropping it closes all connections.
pub(crate) struct Wan {
    route: Route,
    links: RefCell<Vec<Link>>,
    runtime: Handle,
    /// Ends the proxies' thread when dropped.
    _stop: oneshot::Sender<()>,
}

impl Wan {
    pub(crate) fn new(round_trip: Duration) -> Result<Wan> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (handle, (stop, stopped)) = (runtime.handle().clone(), oneshot::channel());
        std::thread::spawn(move || runtime.block_on(stopped));
        Ok(Wan { route: Route::new(round_trip), links: RefCell::default(), runtime: handle, _stop: stop })
    }

    /// Returns a port at which other datacenters reach the local port `target`.
    pub(crate) fn forward(&self, target: u16) -> Result<u16> {
        let _inside = self.runtime.enter();
        let crossing = Some((self.route.clone(), self.route.clone()));
        let link = Link::open((Ipv4Addr::LOCALHOST, target).into(), crossing)?;
        let port = link.address().port();
        self.links.borrow_mut().push(link);
        Ok(port)
    }

    /// Starts or ends a network partition.
    pub(crate) fn set_partitioned(&self, is_partitioned: bool) {
        for link in self.links.borrow().iter() {
            link.set(if is_partitioned { Traffic::Lost } else { Traffic::Flows });
        }
    }

    /// Returns the bytes of TCP payload that have crossed, in both directions together.
    pub(crate) fn bytes(&self) -> u64 {
        self.route.delivered_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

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
