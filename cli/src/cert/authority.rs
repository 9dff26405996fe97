//! A cluster's certificate authority (CA), which signs the certificates of its nodes and clients.
//!
//! Certificates are written to a directory in the layout that nodes and clients read: `ca.crt`, `tls.crt` and
//! `tls.key`.

use crate::failure::Failure;
use crate::whole_file::{self, ReadableBy};
use anyhow::{Context as _, Result};
use merganser_client::proto;
use merganser_server::{Holder, Identity};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

const DAY: Duration = Duration::from_secs(86_400);
/// How far the start of a certificate's validity is backdated, to allow for clock skew.
const BACKDATE: Duration = Duration::from_secs(3_600);

/// A cluster's certificate authority, with its private key.
pub(crate) struct Authority {
    cluster: String,
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

/// The certificate and private key of a node or client, and the CA certificate that it trusts, all in PEM.
pub(crate) struct Certificates(pub(crate) proto::Certificates);

impl Certificates {
    /// The default validity of a certificate, in days.
    pub(crate) const DAYS_DEFAULT: u32 = 365;

    pub(crate) fn read(dir: &Path) -> Result<Certificates> {
        Ok(Certificates(proto::Certificates {
            authority: read(dir, "ca.crt")?,
            certificate: read(dir, "tls.crt")?,
            key: read(dir, "tls.key")?,
        }))
    }

    pub(crate) fn write(&self, dir: &Path) -> Result<()> {
        fs::create_dir_all(dir).with_context(|| format!("failed to create {}", dir.display()))?;
        whole_file::replace(&dir.join("tls.key"), self.0.key.as_bytes(), ReadableBy::Owner)?;
        whole_file::replace(&dir.join("tls.crt"), self.0.certificate.as_bytes(), ReadableBy::All)?;
        // This comes last, because a client that found it alone would connect without a certificate.
        whole_file::replace(&dir.join("ca.crt"), self.0.authority.as_bytes(), ReadableBy::All)
    }
}

fn read(dir: &Path, name: &str) -> Result<String> {
    let path = dir.join(name);
    let pem = merganser_server::text::read_pem(&path)
        .with_context(|| format!("failed to read {}", path.display()))?;
    Ok(String::from_utf8(pem)?)
}

impl Authority {
    /// The default directory of the certificate authority for `cert`, `serve` and `cluster invite`.
    pub(crate) const DIR_DEFAULT: &str = "certs";
    /// Where `serve` keeps the authority of clusters on loopback. Nothing else uses this name, so a trial never
    /// touches a real cluster's authority or a project's own `certs`.
    pub(crate) const DIR_LOOPBACK: &str = "merganser-certs";
    /// The default validity of the CA certificate, in days.
    pub(crate) const DAYS_DEFAULT: u32 = 3_650;

    /// Generates a new certificate authority in memory.
    pub(crate) fn new(cluster: &str, days: u32) -> Result<Authority> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = ca_params(cluster);
        set_validity(&mut params, days);
        params.subject_alt_names = vec![SanType::URI(Identity::uri_of_authority(cluster).try_into()?)];
        let certificate = params.self_signed(&key)?.pem();
        Ok(Authority { cluster: cluster.into(), certificate, issuer: Issuer::new(params, key) })
    }

    /// Loads the certificate authority from `ca.crt` and `ca.key` in `dir`.
    pub(crate) fn open(dir: &Path) -> Result<Authority> {
        let (certificate, key) = (read(dir, "ca.crt")?, read(dir, "ca.key")?);
        let cluster = Identity::cluster_of_authority(certificate.as_bytes()).ok_or_else(|| {
            let what = format!(
                "{} is not a CA certificate that `merganser cert ca` created",
                dir.join("ca.crt").display()
            );
            Failure::new("certificate", what, "pass the directory that this command wrote to")
        })?;
        let key = KeyPair::from_pem(&key).with_context(|| format!("{}", dir.join("ca.key").display()))?;
        let issuer = Issuer::new(ca_params(&cluster), key);
        Ok(Authority { cluster, certificate, issuer })
    }

    /// Writes `ca.crt` and `ca.key`.
    pub(crate) fn write(&self, dir: &Path) -> Result<()> {
        fs::create_dir_all(dir).with_context(|| format!("failed to create {}", dir.display()))?;
        whole_file::replace(
            &dir.join("ca.key"),
            self.issuer.key().serialize_pem().as_bytes(),
            ReadableBy::Owner,
        )?;
        whole_file::replace(&dir.join("ca.crt"), self.certificate.as_bytes(), ReadableBy::All)
    }

    /// Returns the name of the authority's cluster.
    pub(crate) fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Issues a certificate and writes it to `dir`, with its key and the CA certificate.
    pub(crate) fn issue(&self, holder: Holder, addresses: &[String], days: u32, dir: &Path) -> Result<()> {
        self.certify(holder, addresses, days)?.write(dir)
    }

    /// Issues the first certificate of a node, valid for `address` and for the loopback addresses.
    pub(crate) fn certify_node(&self, name: &str, address: &str, days: u32) -> Result<Certificates> {
        let hosts = [vec![address.to_owned()], local_addresses()].concat();
        self.certify(Holder::Node(name.into()), &hosts, days)
    }

    fn identity(&self, holder: Holder) -> Identity {
        Identity { cluster: self.cluster.clone(), holder }
    }

    /// Issues a certificate. A node's certificate is also valid for `addresses`, at which clients reach it.
    fn certify(&self, holder: Holder, addresses: &[String], days: u32) -> Result<Certificates> {
        let identity = self.identity(holder);
        let mut params = CertificateParams::default();
        set_validity(&mut params, days);
        params.subject_alt_names.push(SanType::URI(identity.to_string().try_into()?));
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let (Holder::Node(name) | Holder::Client(name)) = &identity.holder;
        params.distinguished_name = named(name);
        if let Holder::Node(_) = identity.holder {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
            let names =
                addresses.iter().map(|address| subject_alt_name(address)).collect::<Result<Vec<_>>>()?;
            params.subject_alt_names.extend(names);
        }
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        let (authority, key) = (self.certificate.clone(), key.serialize_pem());
        Ok(Certificates(proto::Certificates { authority, certificate, key }))
    }
}

/// Returns the loopback names and addresses, at which clients on a node's own machine reach it.
pub(crate) fn local_addresses() -> Vec<String> {
    let addresses = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
    ["localhost".to_owned()].into_iter().chain(addresses.map(|address| address.to_string())).collect()
}

/// Returns the parameters of the CA certificate. The distinguished name must be the same each time, because
/// issued certificates identify their issuer by it.
fn ca_params(cluster: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = named(&format!("merganser {cluster}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn named(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

fn set_validity(params: &mut CertificateParams, days: u32) {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = date_time_ymd(1970, 1, 1) + since_1970;
    params.not_before = now - BACKDATE;
    params.not_after = now + DAY * days;
}

/// Converts HOST or HOST:PORT, where HOST is a name or an IP address, to a subject alternative name.
fn subject_alt_name(address: &str) -> Result<SanType> {
    let host = match address.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
            port.parse::<u16>().with_context(|| format!("{address:?} is not HOST:PORT"))?;
            host
        }
        _ => address,
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    match host.parse::<IpAddr>() {
        Ok(address) => Ok(SanType::IpAddress(address)),
        Err(_) => Ok(SanType::DnsName(
            host.try_into().with_context(|| format!("{host:?} is not a valid host name"))?,
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_names_with_or_without_a_port() {
        let ip = |text: &str| SanType::IpAddress(text.parse().unwrap());
        let dns = |text: &str| SanType::DnsName(text.try_into().unwrap());
        for (address, expected) in [
            ("10.0.0.1", ip("10.0.0.1")),
            ("10.0.0.1:7401", ip("10.0.0.1")),
            ("::1", ip("::1")),
            ("[::1]:7401", ip("::1")),
            ("db.example", dns("db.example")),
            ("db.example:7401", dns("db.example")),
        ] {
            assert_eq!(subject_alt_name(address).unwrap(), expected, "{address}");
        }
        assert!(subject_alt_name("db.example:port").is_err());
        assert!(subject_alt_name("é").is_err());
    }

    #[test]
    fn an_authority_that_was_read_again_signs_as_before() {
        let dir = tempfile::tempdir().unwrap();
        Authority::new("a shop/é", 10).unwrap().write(dir.path()).unwrap();
        let authority = Authority::open(dir.path()).unwrap();
        let node = dir.path().join("a");
        authority.issue(Holder::Node("a".into()), &local_addresses(), 1, &node).unwrap();
        let identity = authority.identity(Holder::Node("a".into()));
        assert_eq!(identity.to_string(), "merganser://a%20shop%2F%C3%A9/a");
        assert_eq!(authority.cluster(), "a shop/é");
        assert!(merganser_client::Tls::read(&node).is_ok());
        assert!(Authority::open(&node).is_err());
    }
}
