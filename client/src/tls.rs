//! Client TLS: the trusted certificate authority and the client's own certificate.
//!
//! Loads PEM files such as those that `merganser cert` creates, configures endpoints with them, and turns TLS
//! failures into readable errors with advice.

use crate::error::Error;
use std::{error::Error as StdError, io, path::Path};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use tokio_rustls::rustls::{CertificateError, Error as TlsError};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

const AUTHORITY: &str = "ca.crt";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";

const FOREIGN_NODE: &str = "its certificate is not signed by the authority in this client's `ca.crt`";
const NO_TLS: &str = "it does not use TLS, but this client does";
pub(crate) const NO_PLAINTEXT: &str =
    "it does not accept plaintext HTTP/2; if it uses TLS, this client needs certificates";
const NO_CERTIFICATE: &str = "it requires a client certificate, and this client has none";
const REFUSED: &str = "it rejected this client's certificate";
const NEW_CERTIFICATE: &str = "create a certificate with `merganser cert client NAME` on the machine that has the cluster's \
    certificate authority, and use it (--tls DIR)";

/// The TLS configuration for connecting to a cluster.
#[derive(Clone, Debug)]
pub struct Tls(ClientTlsConfig);

impl Tls {
    /// Loads a directory created by `merganser cert client`. `ca.crt` is the authority that signed the nodes'
    /// certificates. `tls.crt` and `tls.key` are the client's own certificate and key, and may be absent if
    /// the nodes do not require client certificates.
    pub fn read(dir: impl AsRef<Path>) -> Result<Tls, Error> {
        let read = |name: &str| {
            let path = dir.as_ref().join(name);
            let pem = merganser_text::read_pem(&path).and_then(|pem| check(name, &pem).map(|()| pem));
            pem.map_err(|error| (error.kind(), invalid(&path, &error)))
        };
        let authority = read(AUTHORITY).map_err(|(_, error)| error)?;
        let certificate = match read(CERTIFICATE) {
            Err((io::ErrorKind::NotFound, _)) => return Ok(Tls::from_pem(&authority, None)),
            certificate => certificate.map_err(|(_, error)| error)?,
        };
        let key = read(KEY).map_err(|(_, error)| error)?;
        Ok(Tls::from_pem(&authority, Some((&certificate, &key))))
    }

    /// Creates a configuration from PEM data: the authority's certificate and, optionally, the client's own
    /// certificate and private key.
    pub fn from_pem(authority: &[u8], own: Option<(&[u8], &[u8])>) -> Tls {
        let pem = merganser_text::decode_pem;
        let config = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem(authority)));
        Tls(match own {
            Some((certificate, key)) => config.identity(Identity::from_pem(pem(certificate), pem(key))),
            None => config,
        })
    }

    /// Enables TLS on an `https` endpoint, for making gRPC calls without a [`Client`](crate::Client).
    pub fn apply(&self, endpoint: Endpoint) -> Result<Endpoint, Error> {
        endpoint.tls_config(self.0.clone()).map_err(|error| {
            let cause = std::iter::successors(error.source(), |error| (**error).source()).last();
            Error::InvalidArgument {
                field: "tls".into(),
                reason: format!(
                    "invalid TLS configuration: {}",
                    cause.map_or_else(String::new, ToString::to_string)
                ),
            }
        })
    }
}

/// Rejects a file that the TLS library would treat as empty, which would make the handshake fail for a
/// misleading reason.
fn check(name: &str, pem: &[u8]) -> io::Result<()> {
    let problem = match name {
        KEY if PrivateKeyDer::from_pem_slice(pem).is_err() => {
            "no unencrypted private key in PEM format found"
        }
        AUTHORITY | CERTIFICATE if CertificateDer::from_pem_slice(pem).is_err() => {
            "no certificate in PEM format found"
        }
        _ => return Ok(()),
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, problem))
}

fn invalid(path: &Path, error: &io::Error) -> Error {
    Error::InvalidArgument { field: "tls".into(), reason: format!("{}: {error}", path.display()) }
}

/// Describes `error` if it is a TLS error.
pub(crate) fn explain(error: &(dyn StdError + 'static)) -> Option<String> {
    let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    let error = error.downcast_ref().or_else(|| inner.and_then(|inner| inner.downcast_ref::<TlsError>()))?;
    Some(match error {
        // The signature is bad, rather than the issuer unknown, if two authorities have the same name.
        TlsError::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            FOREIGN_NODE.into()
        }
        TlsError::InvalidMessage(_) => NO_TLS.into(),
        TlsError::AlertReceived(alert) => refused(&format!("{alert:?}")),
        other => other.to_string(),
    })
}

/// Like `explain`, for an alert that arrived after HTTP/2 had started. The HTTP/2 library keeps only its
/// text.
pub(crate) fn explain_message(words: &str) -> Option<String> {
    Some(refused(words.strip_prefix("received fatal alert: ")?))
}

fn refused(alert: &str) -> String {
    match alert {
        "CertificateRequired" => NO_CERTIFICATE.into(),
        // A signature fails to verify where two authorities have the same name.
        "UnknownCA" | "DecryptError" => format!("{REFUSED}: the cluster's authority did not sign it"),
        "CertificateExpired" => format!("{REFUSED}: it has expired, or is not valid yet"),
        alert if alert.contains("Certificate") => format!("{REFUSED}: {alert}"),
        alert => format!("it closed the TLS connection: {alert}"),
    }
}

/// Returns whether the node closed the connection during the TLS handshake. A client may learn this only
/// after it has sent a request.
pub(crate) fn is_handshake_refusal(reason: &str) -> bool {
    [NO_PLAINTEXT, NO_CERTIFICATE, REFUSED].iter().any(|cause| reason.starts_with(cause))
}

/// Returns advice for a connection that failed with `reason`, if TLS is the cause.
pub(crate) fn advice(reason: &str) -> Option<&'static str> {
    let rows = [
        (FOREIGN_NODE, "use the certificates of this cluster (--tls DIR), or check the address"),
        (NO_TLS, "connect without certificates (--tls none), or check the address"),
        (NO_PLAINTEXT, "specify this client's certificates (--tls DIR), or check the address"),
        (NO_CERTIFICATE, NEW_CERTIFICATE),
        (REFUSED, NEW_CERTIFICATE),
    ];
    rows.into_iter().find(|(cause, _)| reason.contains(cause)).map(|(_, advice)| advice)
}
