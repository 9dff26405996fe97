//! TLS 1.3 for the client and peer ports, with certificate-based identities.
//!
//! ```text
//!   ca.crt, tls.crt, tls.key ── read at startup, and again when they change ──▶ Keys
//!                                                                                │
//!   client port ◀── any identity of this cluster (or anonymous, if allowed) ─────┤
//!   peer port   ◀── nodes of this cluster ───────────────────────────────────────┤
//!   dialling    ──▶ exactly the intended member ─────────────────────────────────┘
//! ```
//!
//! Each verified certificate yields an [`Identity`]; authorization is in `access`. New files apply to new
//! connections, and open connections are unaffected. If the new files are unusable, the previous ones stay in
//! use.

mod expiry;
mod files;
mod handshakes;
mod identity;
mod verifier;

pub(crate) use expiry::{Expiry, Role};
pub(crate) use handshakes::offload;
pub use identity::{Holder, Identity};
pub(crate) use verifier::explain;

use crate::base::config::{Config, ConfigError, Member};
use files::{BadFile, Files};
use parking_lot::RwLock;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig, version::TLS13};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use verifier::{Expected, IncomingVerifier, OutgoingVerifier};

/// Interval at which the files are reread.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between warnings that a certificate is about to expire.
const WARN_EVERY: Duration = Duration::from_secs(86_400);
/// The protocols of the client port, in order of preference.
const CLIENT_PROTOCOLS: &[&[u8]] = &[b"h2", b"http/1.1"];

/// A node's TLS configuration.
pub(crate) struct Tls {
    dir: PathBuf,
    this: Identity,
    anonymous_clients: bool,
    keys: RwLock<Arc<Keys>>,
}

/// The TLS state built from one version of the files.
struct Keys {
    files: Files,
    /// The certificate that this node presents, as server and as client.
    own: Arc<SingleCertAndKey>,
    clients: TlsAcceptor,
    peers: TlsAcceptor,
    authorities: Arc<RootCertStore>,
    expiry: Expiry,
}

/// Why the files cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unusable {
    #[error(transparent)]
    File(#[from] BadFile),
    #[error("tls.crt is the certificate of {}, and this node is {this}", theirs.as_ref().map_or_else(|| "no known identity".to_owned(), ToString::to_string))]
    OtherNodes { theirs: Option<Identity>, this: Identity },
    #[error("tls.crt expired {days} days ago")]
    Expired { days: u64 },
    #[error("the certificates are invalid: {0}")]
    Refused(String),
}

impl Tls {
    /// Loads the certificates. Returns `None` if this node uses plaintext.
    pub(crate) fn open(config: &Config) -> Result<Option<Arc<Tls>>, ConfigError> {
        let Some(dir) = config.tls.dir.clone() else { return Ok(None) };
        let this =
            Identity { cluster: config.cluster.name.clone(), holder: Holder::Node(config.node.name.clone()) };
        let unusable = |error: Unusable| ConfigError::Invalid {
            key: "tls.dir".into(),
            problem: format!("is {}: {error}", dir.display()),
            fix: format!("create this node's certificate with `merganser cert node {}`", config.node.name),
        };
        let anonymous_clients = config.tls.anonymous_clients;
        let files = Files::read(&dir).map_err(|error| unusable(error.into()))?;
        let keys = Keys::new(files, &dir, &this, anonymous_clients).map_err(unusable)?;
        let keys = RwLock::new(Arc::new(keys));
        Ok(Some(Arc::new(Tls { dir, this, anonymous_clients, keys })))
    }

    pub(crate) fn for_clients(&self) -> TlsAcceptor {
        self.keys.read().clients.clone()
    }

    pub(crate) fn for_peers(&self) -> TlsAcceptor {
        self.keys.read().peers.clone()
    }

    /// Performs a client handshake that accepts only this member's certificate.
    pub(crate) async fn dial<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        &self,
        member: &Member,
        socket: S,
    ) -> io::Result<TlsStream<S>> {
        let keys = Arc::clone(&self.keys.read());
        let holder = Holder::Node(member.name.clone());
        let expected = Expected::Node(Identity { cluster: self.this.cluster.clone(), holder });
        let algorithms = provider().signature_verification_algorithms;
        let verifier = OutgoingVerifier { authorities: Arc::clone(&keys.authorities), algorithms, expected };
        let config = ClientConfig::builder_with_provider(Arc::new(provider()))
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(keys.own.clone());
        // The verifier ignores host names, but a proxy may route by them.
        let host = member.peer_address.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']));
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        offload(async move { TlsConnector::from(Arc::new(config)).connect(name, socket).await }).await
    }

    /// Returns the certificate of this node's chain that expires first.
    pub(crate) fn expiry(&self) -> Expiry {
        self.keys.read().expiry.clone()
    }

    /// Periodically reloads the files and warns of expiry, for as long as the node runs.
    pub(crate) async fn follow(self: Arc<Tls>) {
        let mut last_error = None;
        let mut warned: Option<tokio::time::Instant> = None;
        loop {
            let expiry = self.expiry();
            if expiry.is_near(now()) && warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                warned = Some(tokio::time::Instant::now());
                let (days, certificate) = (expiry.remaining_s() / 86_400, expiry.certificate);
                tracing::warn!(days, certificate, dir = %self.dir.display(), "certificate_expires");
            }
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let this = Arc::clone(&self);
            let looked = tokio::task::spawn_blocking(move || this.reload()).await;
            match looked {
                Ok(Ok(false)) => last_error = None,
                Ok(Ok(true)) => {
                    (last_error, warned) = (None, None);
                    tracing::info!(days = self.expiry().remaining_s() / 86_400, "certificates_read");
                }
                Ok(Err(error)) => {
                    let error = error.to_string();
                    if last_error.as_ref() != Some(&error) {
                        tracing::error!(error, "certificates_unusable");
                        last_error = Some(error);
                    }
                }
                Err(_) => return,
            }
        }
    }

    /// Checks whether the current files are usable, without applying them.
    pub(crate) fn check_files(&self) -> Result<(), Unusable> {
        let files = Files::read(&self.dir)?;
        if self.keys.read().files == files {
            return Ok(());
        }
        Keys::new(files, &self.dir, &self.this, self.anonymous_clients).map(drop)
    }

    /// Reloads the files, and returns whether they had changed.
    fn reload(&self) -> Result<bool, Unusable> {
        let files = Files::read(&self.dir)?;
        if self.keys.read().files == files {
            return Ok(false);
        }
        let keys = Keys::new(files, &self.dir, &self.this, self.anonymous_clients)?;
        *self.keys.write() = Arc::new(keys);
        Ok(true)
    }
}

impl Keys {
    fn new(
        files: Files,
        dir: &std::path::Path,
        this: &Identity,
        anonymous_clients: bool,
    ) -> Result<Keys, Unusable> {
        let refused = |error: &dyn std::error::Error| Unusable::Refused(error.to_string());
        let mut authorities = RootCertStore::empty();
        let roots = files.authorities(dir)?;
        for certificate in &roots {
            authorities.add(certificate.clone()).map_err(|error| refused(&error))?;
        }
        let authorities = Arc::new(authorities);
        let chain = files.chain(dir)?;
        let theirs = Identity::of(&chain[0]);
        if theirs.as_ref() != Some(this) {
            return Err(Unusable::OtherNodes { theirs, this: this.clone() });
        }
        let (_, until) = files::validity(&chain[0]).unwrap_or((Duration::ZERO, Duration::MAX));
        if until < now() {
            return Err(Unusable::Expired { days: (now() - until).as_secs() / 86_400 });
        }

        let provider = Arc::new(provider());
        // Verify the node's own chain, since peers would reject an invalid one.
        let algorithms = provider.signature_verification_algorithms.all;
        let own = ParsedCertificate::try_from(&chain[0]).map_err(|error| refused(&error))?;
        let at = UnixTime::since_unix_epoch(now());
        verify_server_cert_signed_by_trust_anchor(&own, &authorities, &chain[1..], at, algorithms)
            .map_err(|error| Unusable::Refused(verifier::describe(&error)))?;
        let expiry = Expiry::of_chain(&chain[0], &chain[1..], &roots);
        let own = CertifiedKey::from_der(chain, files.private_key(dir)?, &provider)
            .map_err(|error| refused(&error))?;
        let own = Arc::new(SingleCertAndKey::from(own));
        let acceptor = |expected: Expected,
                        anonymous,
                        protocols: &[&[u8]]|
         -> Result<TlsAcceptor, Unusable> {
            let builder =
                WebPkiClientVerifier::builder_with_provider(Arc::clone(&authorities), Arc::clone(&provider));
            let builder = if anonymous { builder.allow_unauthenticated() } else { builder };
            let authority = builder.build().map_err(|error| refused(&error))?;
            let callers = Arc::new(IncomingVerifier { authority, expected });
            server_config(&provider, callers, Arc::clone(&own), protocols)
                .map(|config| TlsAcceptor::from(Arc::new(config)))
                .map_err(|error| refused(&error))
        };
        let cluster = this.cluster.clone();
        let clients =
            acceptor(Expected::Anybody { cluster: cluster.clone() }, anonymous_clients, CLIENT_PROTOCOLS)?;
        let peers = acceptor(Expected::AnyNode { cluster }, false, &[])?;
        Ok(Keys { files, own, clients, peers, authorities, expiry })
    }
}

fn server_config(
    provider: &Arc<CryptoProvider>,
    callers: Arc<IncomingVerifier>,
    own: Arc<SingleCertAndKey>,
    protocols: &[&[u8]],
) -> Result<ServerConfig, tokio_rustls::rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(callers)
        .with_cert_resolver(own);
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    // Disable session resumption, which could restore an identity that is no longer valid.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Returns the `ring` provider, which builds quickly and needs only a C compiler
/// (docs/decisions/storage.md).
#[allow(deprecated, reason = "deprecated only because it lacks post-quantum algorithms")]
fn provider() -> CryptoProvider {
    ring::default_provider()
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tls_test;
