//! The threads on which a node runs its event loop and its connections.
//!
//! The event loop always runs on the node's own thread. With network threads, everything else runs on those:
//! TLS, HTTP, protobuf, compression and the links to peers. Without them all tasks share the node's thread,
//! which takes less CPU time in total, because no request passes between threads.
//!
//! The network threads steal work, so even one connection can use several. Their handlers run concurrently with the
//! event loop. The loop therefore publishes rights and topology before it replies, and a request carries the time
//! from before its rights were checked.

use std::io;
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};

/// More network threads than this would only wait for the event loop.
const DEFAULT_THREADS_MAX: usize = 6;
/// How long shutdown waits for the network threads. Only a name lookup can take that long.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The runtimes of one node.
pub(crate) struct Runtimes {
    node: Runtime,
    network: Option<Runtime>,
}

impl Runtimes {
    /// Starts the network threads. Their default number follows the CPUs that the process may use.
    pub(crate) fn start(network_threads: Option<u32>) -> io::Result<Runtimes> {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let mut node = Builder::new_current_thread();
        let network = match network_threads.map_or(default_threads(cpus), |threads| threads as usize) {
            0 => {
                node.enable_io();
                None
            }
            threads => Some(
                Builder::new_multi_thread()
                    .worker_threads(threads)
                    .thread_name("network")
                    .enable_all()
                    .build()?,
            ),
        };
        Ok(Runtimes { node: node.enable_time().build()?, network })
    }

    /// Returns the runtime for the event loop.
    pub(crate) fn node(&self) -> &Handle {
        self.node.handle()
    }

    /// Returns the runtime for sockets and all other tasks.
    pub(crate) fn network(&self) -> &Handle {
        self.network.as_ref().unwrap_or(&self.node).handle()
    }

    /// Makes the calling thread the node's thread until `main` has ended on the network runtime, and then drops
    /// all tasks. Returns `None` if `main` panicked.
    pub(crate) fn run<T: Send + 'static>(self, main: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let result = self.node.block_on(self.network().spawn(main));
        self.node.shutdown_background();
        if let Some(network) = self.network {
            // Its tasks hold the ports and the data directory, which the next start needs.
            network.shutdown_timeout(SHUTDOWN_TIMEOUT);
        }
        result.ok()
    }
}

fn default_threads(cpus: usize) -> usize {
    if cpus < 4 { 0 } else { (cpus / 2).min(DEFAULT_THREADS_MAX) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_machines_get_no_network_threads() {
        assert_eq!([1, 2, 3, 4, 8, 64].map(default_threads), [0, 0, 0, 2, 4, 6]);
    }

    #[test]
    fn only_the_event_loop_stays_on_the_nodes_thread() {
        let current = async || std::thread::current().id();
        let own = std::thread::current().id();
        for threads in [0, 2] {
            let runtimes = Runtimes::start(Some(threads)).unwrap();
            let node = runtimes.node().clone();
            let main = async move { (node.spawn(current()).await, tokio::spawn(current()).await) };
            let (event_loop, connection) = runtimes.run(main).unwrap();
            assert_eq!(event_loop.unwrap(), own);
            assert_eq!(connection.unwrap() == own, threads == 0);
        }
    }
}
