//! The identity in a certificate, which is a URI among its subject alternative names.
//!
//! ```text
//!   merganser://CLUSTER                the certificate authority
//!   merganser://CLUSTER/NODE           a node
//!   merganser://CLUSTER/client/NAME    a client
//! ```
//!
//! Names are percent-encoded, except for letters, digits, `-`, `.`, `_` and `~`. This module only parses and
//! formats identities; it does not verify certificates.
//!
//! Between nodes only the URI counts, because host names break with proxies and do not identify a member. Clients
//! also check the address.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::fmt;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, pem::PemObject};
use webpki::EndEntityCert;

const SCHEME: &str = "merganser://";
const CLIENT: &str = "client";
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The identity in a certificate. [`fmt::Display`] formats it as a URI.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    /// The cluster's name (`cluster.name`).
    pub cluster: String,
    /// The node or client within that cluster.
    pub holder: Holder,
}

/// The holder of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// A member, by its name.
    Node(String),
    /// An application or a person, by a name that the cluster's operator gave.
    Client(String),
}

impl Identity {
    /// Parses an identity URI.
    pub fn parse(uri: &str) -> Option<Identity> {
        let decoded = |part: &str| {
            let name = percent_decode_str(part).decode_utf8().ok()?;
            (!name.is_empty()).then(|| name.into_owned())
        };
        let (cluster, holder) = uri.strip_prefix(SCHEME)?.split_once('/')?;
        let holder = match holder.split_once('/') {
            None => Holder::Node(decoded(holder)?),
            Some((CLIENT, name)) => Holder::Client(decoded(name)?),
            Some(_) => return None,
        };
        Some(Identity { cluster: decoded(cluster)?, holder })
    }

    /// Returns the URI in the certificate of a cluster's authority.
    pub fn uri_of_authority(cluster: &str) -> String {
        format!("{SCHEME}{}", utf8_percent_encode(cluster, ENCODED))
    }

    /// Returns the cluster name in an authority's PEM certificate.
    pub fn cluster_of_authority(certificate: &[u8]) -> Option<String> {
        let certificate = CertificateDer::from_pem_slice(certificate).ok()?;
        let parsed = EndEntityCert::try_from(&certificate).ok()?;
        let mut clusters = parsed.valid_uri_names().filter_map(|uri| uri.strip_prefix(SCHEME));
        let cluster = clusters.find(|cluster| !cluster.is_empty() && !cluster.contains('/'))?;
        Some(percent_decode_str(cluster).decode_utf8().ok()?.into_owned())
    }

    /// Whether a certificate in PEM is valid for a host name or an IP address. `None` if either cannot be read.
    pub fn is_valid_for(certificate: &[u8], host: &str) -> Option<bool> {
        let certificate = CertificateDer::from_pem_slice(certificate).ok()?;
        let host = ServerName::try_from(host.trim_start_matches('[').trim_end_matches(']')).ok()?;
        Some(EndEntityCert::try_from(&certificate).ok()?.verify_is_valid_for_subject_name(&host).is_ok())
    }

    /// Returns the identity in a DER certificate, without verifying the certificate.
    pub fn of(certificate: &[u8]) -> Option<Identity> {
        let certificate = CertificateDer::from(certificate);
        let parsed = EndEntityCert::try_from(&certificate).ok()?;
        parsed.valid_uri_names().find_map(Identity::parse)
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let encoded = |name| utf8_percent_encode(name, ENCODED);
        write!(f, "{SCHEME}{}/", encoded(&self.cluster))?;
        match &self.holder {
            Holder::Node(name) => write!(f, "{}", encoded(name)),
            Holder::Client(name) => write!(f, "{CLIENT}/{}", encoded(name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_read_as_it_was_written_whatever_the_names() {
        let rows = [
            ("shop", Holder::Node("a".into()), "merganser://shop/a"),
            ("shop", Holder::Client("ada".into()), "merganser://shop/client/ada"),
            ("shop", Holder::Node("client".into()), "merganser://shop/client"),
            ("a/b", Holder::Node("c/d é".into()), "merganser://a%2Fb/c%2Fd%20%C3%A9"),
            ("shop", Holder::Client("x/y".into()), "merganser://shop/client/x%2Fy"),
        ];
        for (cluster, holder, uri) in rows {
            let identity = Identity { cluster: cluster.into(), holder };
            assert_eq!(identity.to_string(), uri);
            assert_eq!(Identity::parse(uri), Some(identity));
        }
    }

    #[test]
    fn other_uris_name_nobody() {
        for uri in [
            "https://shop/a",
            "merganser://shop",
            "merganser://shop/",
            "merganser:///a",
            "merganser://shop/client/",
            "merganser://shop/user/a",
            "merganser://shop/%ff",
        ] {
            assert_eq!(Identity::parse(uri), None, "{uri}");
        }
    }
}
