//! Peer connections (links): one per pair of nodes, with many messages per frame.
//!
//! ```text
//!   driver ── Outbox::push, once per iteration ──▶ outbox ── frames ──▶ wire ──▶ peer
//!   driver ◀── one input per frame ── link ◀── frames ── wire ◀── peer
//! ```
//!
//! Only authenticated peers get a link; with TLS they must present a certificate. The driver is notified when
//! a link goes up or down. Either side redials a lost link, with exponential backoff (see `dial`), and a
//! newer link replaces an older one. There are no acknowledgements or retransmissions: messages may be lost
//! with their link, and core tolerates that.

mod announce;
mod bulk;
mod dial;
mod handshake;
mod layout;
mod link;
mod probe;
mod secret;
mod wire;

pub(crate) use bulk::Bulk;
pub(crate) use dial::dial_all;
pub(crate) use handshake::Credentials;
pub(crate) use probe::find_earlier_release;

use crate::base::config::Config;
use crate::cluster::directory::Directory;
use crate::net::accept::Socket;
use crate::net::deltas::{BASE_BYTES_MAX, Pool};
use crate::node::inbox::DriverHandle;
use crate::observability::metrics::Metrics;
use link::Shared;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_stream::{Stream, StreamExt as _};
use tonic::transport::server::Connected as _;
use wire::Keepalive;

/// Maximum size of a received frame. It must fit the whole state of a key.
const FRAME_BYTES_MAX: usize = merganser_core::base::limits::FRAME_BYTES_MAX;

/// A handle to the state that all of this node's links share.
#[derive(Clone)]
pub(crate) struct Peers(Arc<Shared>);

impl Peers {
    pub(crate) fn new(
        credentials: Credentials,
        config: &Config,
        directory: &Directory,
        driver: DriverHandle,
        metrics: Arc<Metrics>,
        bulk: Bulk,
        seed: [u8; 32],
    ) -> Peers {
        Peers(Arc::new(Shared {
            credentials,
            queue_bytes_max: (config.limits.peer_queue_mb << 20) as usize,
            bases: Arc::new(Pool::new(BASE_BYTES_MAX)),
            keepalive: Keepalive {
                interval: Duration::from_millis(config.listen.peer_keepalive_interval_ms),
                timeout: Duration::from_millis(config.listen.peer_keepalive_timeout_ms),
            },
            tls: directory.tls.clone(),
            driver,
            metrics,
            refusals: Arc::clone(&directory.refusals),
            addresses: Arc::clone(&directory.addresses),
            pairs: Arc::clone(&directory.pairs),
            bulk,
            random: Mutex::new(StdRng::from_seed(seed)),
        }))
    }

    /// Spawns a task that reloads the cluster secret from `file`. It also updates `config`, from which
    /// invitations take the secret.
    pub(crate) fn follow_secret(&self, file: PathBuf, config: Arc<Mutex<Config>>) {
        tokio::spawn(secret::follow(Arc::clone(&self.0), file, config));
    }

    /// Serves the peer port, for as long as the node runs.
    pub(crate) async fn accept_all<S>(self, incoming: impl Stream<Item = io::Result<Socket<S>>>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let mut incoming = pin!(incoming);
        while let Some(Ok(socket)) = incoming.next().await {
            let caller = socket.connect_info();
            tokio::spawn(link::accepted(Arc::clone(&self.0), socket, caller));
        }
    }
}

/// Checks that the size limits nest: storage accepts every record that core allows, with the Merkle leaf and
/// markers of its batch; core accepts every plugin result; and a gRPC message fits everything that a client
/// may send.
#[cfg(test)]
mod tests {
    use crate::services::sizes::CALL_BYTES_MAX;
    use merganser_core::base::limits;
    use merganser_core::model::request::{
        CONTENT_TYPE_BYTES_MAX, KEY_BYTES_MAX, MERGED_BYTES_MAX, VALUE_BYTES_MAX,
    };
    use merganser_core::model::version::context::CONTEXT_BYTES_MAX;
    use merganser_storage::limits as storage;

    #[test]
    fn every_bound_holds_the_one_before_it() {
        let request =
            VALUE_BYTES_MAX + KEY_BYTES_MAX + CONTEXT_BYTES_MAX + CONTENT_TYPE_BYTES_MAX + (64 << 10);
        let answer = merganser_plugin_host::Limits::default().answer_bytes_max;
        let chain = [
            ("a client's request", request, "its message", CALL_BYTES_MAX),
            ("a client's value", VALUE_BYTES_MAX, "a plugin's answer", answer),
            ("a plugin's answer", answer, "a merged value", MERGED_BYTES_MAX),
            ("a merged value", MERGED_BYTES_MAX, "a client's part of a key", limits::CLIENT_STATE_BYTES_MAX),
            (
                "what sides of a partition took",
                limits::SIDES_MAX * limits::CLIENT_STATE_BYTES_MAX,
                "a record",
                limits::RECORD_BYTES_MAX,
            ),
            ("a record", limits::RECORD_BYTES_MAX, "a body", storage::BODY_BYTES_MAX),
            ("a record", limits::RECORD_BYTES_MAX + (1 << 20), "a write", storage::WRITE_BYTES_MAX),
            (
                "hints of a client's part for seven",
                7 * limits::CLIENT_STATE_BYTES_MAX,
                "a write",
                storage::WRITE_BYTES_MAX,
            ),
            ("a record", limits::RECORD_BYTES_MAX, "a message", limits::MESSAGE_BYTES_MAX),
            ("a message", limits::MESSAGE_BYTES_MAX + (1 << 10), "a frame", super::FRAME_BYTES_MAX),
        ];
        for (inner, inner_bytes, outer, outer_bytes) in chain {
            assert!(
                inner_bytes <= outer_bytes,
                "{inner} ({inner_bytes}) does not fit {outer} ({outer_bytes})"
            );
        }
    }
}
