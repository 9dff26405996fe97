//! Client TLS: the trusted certificate authority and the client's own certificate.
//!
//! Loads PEM files such as those that `merganser cert` creates, and configures endpoints with them.

use crate::error::Error;
use std::{error::Error as _, io, path::Path};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

const AUTHORITY: &str = "ca.crt";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";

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
            let pem = crate::text::read(&path)
                .map(String::into_bytes)
                .and_then(|pem| check(name, &pem).map(|()| pem));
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
        let pem = crate::text::decode;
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
