//! Reads and parses a node's three certificate files.
//!
//! ```text
//!   ca.crt    the trusted certificate authorities: one certificate or several
//!   tls.crt   this node's certificate, followed by any intermediates
//!   tls.key   the private key of that certificate
//! ```
//!
//! The file names are those that Kubernetes uses for certificates. Errors name the file at fault.

use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::Certificate;
use x509_cert::der::Decode as _;

const AUTHORITY: &str = "ca.crt";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";

/// The PEM text of the files. Equal files give equal values.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Files {
    pub(super) authority: Vec<u8>,
    pub(super) certificate: Vec<u8>,
    pub(super) key: Vec<u8>,
}

/// A file that cannot be used, and why.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", path.display())]
pub(crate) struct BadFile {
    path: PathBuf,
    problem: String,
}

impl Files {
    pub(super) fn read(dir: &Path) -> Result<Files, BadFile> {
        let read = |name| {
            let path = dir.join(name);
            crate::base::text::read_pem(&path).map_err(|error| BadFile { path, problem: error.to_string() })
        };
        Ok(Files { authority: read(AUTHORITY)?, certificate: read(CERTIFICATE)?, key: read(KEY)? })
    }

    pub(super) fn authorities(&self, dir: &Path) -> Result<Vec<CertificateDer<'static>>, BadFile> {
        certificates(&self.authority).map_err(|problem| BadFile { path: dir.join(AUTHORITY), problem })
    }

    /// Returns the certificate chain, starting with the node's own certificate.
    pub(super) fn chain(&self, dir: &Path) -> Result<Vec<CertificateDer<'static>>, BadFile> {
        certificates(&self.certificate).map_err(|problem| BadFile { path: dir.join(CERTIFICATE), problem })
    }

    pub(super) fn private_key(&self, dir: &Path) -> Result<PrivateKeyDer<'static>, BadFile> {
        let key = PrivateKeyDer::from_pem_slice(&self.key);
        key.map_err(|error| BadFile { path: dir.join(KEY), problem: error.to_string() })
    }
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Ok(found) if found.is_empty() => Err("the file contains no certificate".into()),
        Ok(found) => Ok(found),
        Err(error) => Err(error.to_string()),
    }
}

/// Returns the start and end of a certificate's validity, since 1970.
pub(super) fn validity(certificate: &CertificateDer<'_>) -> Option<(Duration, Duration)> {
    let parsed = Certificate::from_der(certificate).ok()?;
    let validity = parsed.tbs_certificate().validity();
    Some((validity.not_before.to_unix_duration(), validity.not_after.to_unix_duration()))
}

/// Returns the common name of a certificate's subject.
pub(super) fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let parsed = Certificate::from_der(certificate).ok()?;
    let name = parsed.tbs_certificate().subject().common_name().ok()??;
    Some(name.value().into_owned())
}
