//! Certificates of a client: whom it believes, and who it is.
//!
//! In: PEM files. Out: endpoints that speak TLS; words for what goes wrong there. Absent: making certificates, which is
//! `merganser cert`'s.

use crate::error::Error;
use std::{error::Error as StdError, io, path::Path};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use tokio_rustls::rustls::{CertificateError, Error as TlsError};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

const AUTHORITY: &str = "ca.crt";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";

const FOREIGN_NODE: &str = "its certificate is signed by another authority than this client's `ca.crt`";
const NO_TLS: &str = "it does not speak TLS, and this client does";
pub(crate) const NO_PLAINTEXT: &str =
    "it does not speak plaintext HTTP/2; if it speaks TLS, this client needs certificates";
const NO_CERTIFICATE: &str = "it wants a certificate, and this client has none";
const REFUSED: &str = "it refuses this client's certificate";
const NEW_CERTIFICATE: &str = "make a certificate with `merganser cert client NAME` where the cluster's authority is, and use it (--tls DIR)";

/// What a client needs to speak TLS with the nodes of a cluster.
#[derive(Clone, Debug)]
pub struct Tls(ClientTlsConfig);

impl Tls {
    /// From a directory as `merganser cert client` makes it: `ca.crt` signed the nodes' certificates; `tls.crt` and `tls.key`
    /// are this client's own, and may be absent where nodes let anybody in.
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

    /// From PEM texts: the authority's certificate; the client's own, and its key.
    pub fn from_pem(authority: &[u8], own: Option<(&[u8], &[u8])>) -> Tls {
        let pem = merganser_text::decode_pem;
        let config = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem(authority)));
        Tls(match own {
            Some((certificate, key)) => config.identity(Identity::from_pem(pem(certificate), pem(key))),
            None => config,
        })
    }

    /// The same endpoint with TLS, for calls beside the client. Requires an `https` one.
    pub fn apply(&self, endpoint: Endpoint) -> Result<Endpoint, Error> {
        endpoint.tls_config(self.0.clone()).map_err(|error| {
            let cause = std::iter::successors(error.source(), |error| (**error).source()).last();
            Error::InvalidArgument {
                field: "tls".into(),
                reason: format!("is of no use: {}", cause.map_or_else(String::new, ToString::to_string)),
            }
        })
    }
}

/// Refuses a file that the TLS library would take for an empty one, after which a handshake would fail for a misleading reason.
fn check(name: &str, pem: &[u8]) -> io::Result<()> {
    let problem = match name {
        KEY if PrivateKeyDer::from_pem_slice(pem).is_err() => {
            "it holds no unencrypted private key in PEM form"
        }
        AUTHORITY | CERTIFICATE if CertificateDer::from_pem_slice(pem).is_err() => {
            "it holds no certificate in PEM form"
        }
        _ => return Ok(()),
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, problem))
}

fn invalid(path: &Path, error: &io::Error) -> Error {
    Error::InvalidArgument { field: "tls".into(), reason: format!("{}: {error}", path.display()) }
}

/// What went wrong with TLS, if `error` is about that.
pub(crate) fn explain(error: &(dyn StdError + 'static)) -> Option<String> {
    let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    let error = error.downcast_ref().or_else(|| inner.and_then(|inner| inner.downcast_ref::<TlsError>()))?;
    Some(match error {
        // Two authorities may have one name.
        TlsError::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            FOREIGN_NODE.into()
        }
        TlsError::InvalidMessage(_) => NO_TLS.into(),
        TlsError::AlertReceived(alert) => refused(&format!("{alert:?}")),
        other => other.to_string(),
    })
}

/// The same of an alert that came after HTTP/2 had begun: its library keeps the words alone.
pub(crate) fn explain_words(words: &str) -> Option<String> {
    Some(refused(words.strip_prefix("received fatal alert: ")?))
}

fn refused(alert: &str) -> String {
    match alert {
        "CertificateRequired" => NO_CERTIFICATE.into(),
        // A signature fails to verify where two authorities have the same name.
        "UnknownCA" | "DecryptError" => format!("{REFUSED}: the cluster's authority did not sign it"),
        "CertificateExpired" => format!("{REFUSED}: it has expired, or is not valid yet"),
        alert if alert.contains("Certificate") => format!("{REFUSED}: {alert}"),
        alert => format!("it ended the TLS connection: {alert}"),
    }
}

/// Whether the node ended the connection during the TLS handshake, which a client may learn only after it has sent a request.
pub(crate) fn is_handshake_refusal(reason: &str) -> bool {
    [NO_PLAINTEXT, NO_CERTIFICATE, REFUSED].iter().any(|cause| reason.starts_with(cause))
}

/// What to do about a connection that failed for this reason, if TLS is the cause.
pub(crate) fn advice(reason: &str) -> Option<&'static str> {
    let rows = [
        (FOREIGN_NODE, "use the certificates of this cluster (--tls DIR), or check the address"),
        (NO_TLS, "connect without certificates (--tls none), or check the address"),
        (NO_PLAINTEXT, "name this client's certificates (--tls DIR), or check the address"),
        (NO_CERTIFICATE, NEW_CERTIFICATE),
        (REFUSED, NEW_CERTIFICATE),
    ];
    rows.into_iter().find(|(cause, _)| reason.contains(cause)).map(|(_, advice)| advice)
}
