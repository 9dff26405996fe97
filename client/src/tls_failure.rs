//! Explains why a TLS connection failed, and what to do about it.

use std::{error::Error as StdError, io};
use tokio_rustls::rustls::{CertificateError, Error as TlsError};

const FOREIGN_NODE: &str = "its certificate is not signed by the authority in this client's `ca.crt`";
const NO_TLS: &str = "it does not use TLS, but this client does";
pub(crate) const NO_PLAINTEXT: &str =
    "it does not accept plaintext HTTP/2; if it uses TLS, this client needs certificates";
const NO_CERTIFICATE: &str = "it requires a client certificate, and this client has none";
const REFUSED: &str = "it rejected this client's certificate";
const NEW_CERTIFICATE: &str = "create a certificate with `merganser cert client NAME` on the machine that has the cluster's \
    certificate authority, and use it (--tls DIR)";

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
