//! A TCP load balancer, which gives each connection to the next of its nodes.

use anyhow::Result;
use std::sync::Arc;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::Mutex,
    task::JoinSet,
};

pub(crate) struct Balancer {
    pub(crate) address: String,
    backends: Arc<Mutex<Backends>>,
    /// Dropping this stops the balancer.
    _accepting: JoinSet<()>,
}

struct Backends {
    nodes: Vec<String>,
    connections: JoinSet<std::io::Result<(u64, u64)>>,
}

impl Balancer {
    pub(crate) async fn start(nodes: Vec<String>) -> Result<Balancer> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let backends = Arc::new(Mutex::new(Backends { nodes, connections: JoinSet::new() }));
        let mut accepting = JoinSet::new();
        accepting.spawn(accept(listener, Arc::clone(&backends)));
        Ok(Balancer { address, backends, _accepting: accepting })
    }

    /// Closes all connections, and gives the next ones to `node`.
    pub(crate) async fn switch_to(&self, node: &str) {
        let mut backends = self.backends.lock().await;
        backends.nodes = vec![node.into()];
        backends.connections.shutdown().await;
    }
}

async fn accept(listener: TcpListener, backends: Arc<Mutex<Backends>>) {
    while let Ok((mut client, _)) = listener.accept().await {
        let mut backends = backends.lock().await;
        backends.nodes.rotate_left(1);
        let address = backends.nodes[0].clone();
        backends.connections.spawn(async move {
            let mut node = TcpStream::connect(address).await?;
            client.set_nodelay(true)?;
            node.set_nodelay(true)?;
            copy_bidirectional(&mut client, &mut node).await
        });
    }
}
