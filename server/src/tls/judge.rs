//! Whose certificates are taken: signed by the cluster's authority, in date, and naming somebody who may be there.
//!
//! In: what the other side of a handshake shows. Out: yes, or a refusal, which the other side is told as a TLS alert and the log
//! in words. Host names do not matter between nodes: a node is who its certificate names, wherever it is reached. Absent:
//! what somebody may do once inside.

use super::identity::{Holder, Identity};
use std::error::Error as StdError;
use std::sync::Arc;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};

/// Who may be at the other end.
#[derive(Clone, Debug)]
pub(super) enum Expected {
    /// Anybody of this cluster.
    Anybody { cluster: String },
    /// A node of this cluster. The handshake of a link judges whether it is a member.
    AnyNode { cluster: String },
    /// This node.
    Node(Identity),
}

/// A certificate of the right authority, and of the wrong holder.
#[derive(Debug, thiserror::Error)]
enum WrongHolder {
    #[error("its certificate names nobody of any cluster; make it with `merganser cert`")]
    Unnamed,
    #[error("its certificate is that of {theirs}, and this is cluster {ours:?}")]
    Cluster { theirs: Identity, ours: String },
    #[error("its certificate is that of {theirs}, which is no member of this cluster")]
    NoMember { theirs: Identity },
    #[error("its certificate is that of {theirs}, and {expected} was dialled")]
    OtherNode { theirs: Identity, expected: Identity },
}

impl Expected {
    fn judge(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let refused =
            |why: WrongHolder| Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(why))));
        let Some(theirs) = Identity::of(certificate) else { return Err(refused(WrongHolder::Unnamed)) };
        match self {
            Expected::Anybody { cluster } | Expected::AnyNode { cluster } if theirs.cluster != *cluster => {
                Err(refused(WrongHolder::Cluster { theirs, ours: cluster.clone() }))
            }
            Expected::AnyNode { .. } if !matches!(theirs.holder, Holder::Node(_)) => {
                Err(refused(WrongHolder::NoMember { theirs }))
            }
            Expected::Node(expected) if theirs != *expected => {
                Err(refused(WrongHolder::OtherNode { theirs, expected: expected.clone() }))
            }
            _ => Ok(()),
        }
    }
}

/// Judges those who connect.
#[derive(Debug)]
pub(super) struct Callers {
    /// The library's own judge, who knows the authority.
    pub(super) authority: Arc<dyn ClientCertVerifier>,
    pub(super) expected: Expected,
}

impl ClientCertVerifier for Callers {
    fn offer_client_auth(&self) -> bool {
        self.authority.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.authority.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.authority.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.authority.verify_client_cert(end_entity, intermediates, now)?;
        self.expected.judge(end_entity).map(|()| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authority.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authority.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authority.supported_verify_schemes()
    }
}

/// Judges a node that was dialled.
#[derive(Debug)]
pub(super) struct Dialled {
    pub(super) authorities: Arc<RootCertStore>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) expected: Expected,
}

impl ServerCertVerifier for Dialled {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.authorities,
            intermediates,
            now,
            algorithms,
        )?;
        self.expected.judge(end_entity).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// What went wrong with TLS, in words; None if `error` is about something else.
pub(crate) fn explain(error: &(dyn StdError + 'static)) -> Option<String> {
    let mut next = Some(error);
    while let Some(error) = next {
        let inner = error.downcast_ref::<std::io::Error>().and_then(|error| error.get_ref());
        let found = error.downcast_ref().or_else(|| inner.and_then(|inner| inner.downcast_ref()));
        if let Some(error) = found {
            return Some(words(error));
        }
        next = error.source();
    }
    None
}

pub(super) fn words(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(OtherError(why))) => why.to_string(),
        // Two authorities may have one name.
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "its certificate is signed by another authority than those in this node's `ca.crt`".into()
        }
        Error::InvalidCertificate(CertificateError::ExpiredContext { time, not_after }) => {
            let days = time.as_secs().saturating_sub(not_after.as_secs()) / 86_400;
            format!("its certificate expired {days} days ago; make it anew with `merganser cert`")
        }
        Error::InvalidCertificate(CertificateError::NotValidYetContext { .. }) => {
            "its certificate does not hold yet; compare the clocks".into()
        }
        Error::NoCertificatesPresented => "it shows no certificate".into(),
        Error::InvalidMessage(_) => "it does not speak TLS".into(),
        Error::AlertReceived(alert) => format!("the other side refuses this node's certificate: {alert:?}"),
        other => other.to_string(),
    }
}
