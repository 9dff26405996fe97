//! The authority of a cluster: what signs the certificates of its nodes and clients.
//!
//! In: a cluster's name, or the authority's files; who a certificate is for. Out: certificates in directories as nodes and clients
//! read them: `ca.crt`, `tls.crt`, `tls.key`. Absent: whether anybody believes them.

use crate::failure::Failure;
use crate::whole_file::{self, For};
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
/// Certificates hold from a little before now: clocks differ.
const EARLIER: Duration = Duration::from_secs(3_600);

/// A cluster's authority, with its key.
pub(crate) struct Authority {
    cluster: String,
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

/// What a node or a client shows and believes, each in PEM.
pub(crate) struct Certificates(pub(crate) proto::Certificates);

impl Certificates {
    /// For how long a certificate holds unless somebody says.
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
        whole_file::replace(&dir.join("ca.crt"), self.0.authority.as_bytes(), For::All)?;
        whole_file::replace(&dir.join("tls.key"), self.0.key.as_bytes(), For::Owner)?;
        whole_file::replace(&dir.join("tls.crt"), self.0.certificate.as_bytes(), For::All)
    }
}

fn read(dir: &Path, name: &str) -> Result<String> {
    let path = dir.join(name);
    let pem =
        merganser_text::read_pem(&path).with_context(|| format!("failed to read {}", path.display()))?;
    Ok(String::from_utf8(pem)?)
}

impl Authority {
    /// Where `cert`, `serve` and `cluster invite` keep an authority unless somebody says.
    pub(crate) const DIR_DEFAULT: &str = "certs";
    /// For how long an authority holds unless somebody says.
    pub(crate) const DAYS_DEFAULT: u32 = 3_650;

    /// A new one; nothing is on disk yet.
    pub(crate) fn new(cluster: &str, days: u32) -> Result<Authority> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = describe(cluster);
        hold_for(&mut params, days);
        params.subject_alt_names = vec![SanType::URI(Identity::uri_of_authority(cluster).try_into()?)];
        let certificate = params.self_signed(&key)?.pem();
        Ok(Authority { cluster: cluster.into(), certificate, issuer: Issuer::new(params, key) })
    }

    /// From `ca.crt` and `ca.key` in `dir`.
    pub(crate) fn open(dir: &Path) -> Result<Authority> {
        let (certificate, key) = (read(dir, "ca.crt")?, read(dir, "ca.key")?);
        let cluster = Identity::cluster_of_authority(certificate.as_bytes()).ok_or_else(|| {
            let what =
                format!("{} is no authority that `merganser cert ca` made", dir.join("ca.crt").display());
            Failure::new("certificate", what, "name the directory in which that command wrote")
        })?;
        let key = KeyPair::from_pem(&key).with_context(|| format!("{}", dir.join("ca.key").display()))?;
        let issuer = Issuer::new(describe(&cluster), key);
        Ok(Authority { cluster, certificate, issuer })
    }

    /// Writes `ca.crt` and `ca.key`.
    pub(crate) fn write(&self, dir: &Path) -> Result<()> {
        fs::create_dir_all(dir).with_context(|| format!("failed to create {}", dir.display()))?;
        whole_file::replace(&dir.join("ca.key"), self.issuer.key().serialize_pem().as_bytes(), For::Owner)?;
        whole_file::replace(&dir.join("ca.crt"), self.certificate.as_bytes(), For::All)
    }

    /// Whose authority it is.
    pub(crate) fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Makes a certificate and writes it, with its key and the authority's certificate.
    pub(crate) fn issue(&self, holder: Holder, addresses: &[String], days: u32, dir: &Path) -> Result<()> {
        self.certify(holder, addresses, days)?.write(dir)
    }

    /// The first certificate of a node that clients reach at `address`, and at the addresses of its own machine.
    pub(crate) fn certify_node(&self, name: &str, address: &str) -> Result<Certificates> {
        let hosts = [vec![address.to_owned()], local_addresses()].concat();
        self.certify(Holder::Node(name.into()), &hosts, Certificates::DAYS_DEFAULT)
    }

    fn identity(&self, holder: Holder) -> Identity {
        Identity { cluster: self.cluster.clone(), holder }
    }

    /// Makes a certificate. A node's also holds for the addresses at which clients reach it.
    fn certify(&self, holder: Holder, addresses: &[String], days: u32) -> Result<Certificates> {
        let identity = self.identity(holder);
        let mut params = CertificateParams::default();
        hold_for(&mut params, days);
        params.subject_alt_names.push(SanType::URI(identity.to_string().try_into()?));
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let (Holder::Node(name) | Holder::Client(name)) = &identity.holder;
        params.distinguished_name = named(name);
        if let Holder::Node(_) = identity.holder {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
            let names = addresses.iter().map(|address| name_of(address)).collect::<Result<Vec<_>>>()?;
            params.subject_alt_names.extend(names);
        }
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        let (authority, key) = (self.certificate.clone(), key.serialize_pem());
        Ok(Certificates(proto::Certificates { authority, certificate, key }))
    }
}

/// How clients on a node's own machine reach it.
pub(crate) fn local_addresses() -> Vec<String> {
    let addresses = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
    ["localhost".to_owned()].into_iter().chain(addresses.map(|address| address.to_string())).collect()
}

/// The authority as its certificates name it: the same each time, for they are found by that name.
fn describe(cluster: &str) -> CertificateParams {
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

fn hold_for(params: &mut CertificateParams, days: u32) {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = date_time_ymd(1970, 1, 1) + since_1970;
    params.not_before = now - EARLIER;
    params.not_after = now + DAY * days;
}

/// HOST or HOST:PORT, by name or by IP.
fn name_of(address: &str) -> Result<SanType> {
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
        Err(_) => Ok(SanType::DnsName(host.try_into().with_context(|| format!("{host:?} is no host"))?)),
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
            assert_eq!(name_of(address).unwrap(), expected, "{address}");
        }
        assert!(name_of("db.example:port").is_err());
        assert!(name_of("é").is_err());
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
