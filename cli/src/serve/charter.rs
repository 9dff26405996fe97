//! All that a node needs for its first start, so that nobody writes a configuration by hand.
//!
//! ```text
//!   a new cluster of one node ─────────┐           merganser-NAME/node.toml, cluster.secret, tls/, data/
//!   `cluster invite` ─▶ token ─────────┴▶ Charter ─▶
//! ```
//!
//! A token is a charter as JSON, compressed with zlib, in URL-safe Base64. In: a token, or a name and an address. Out: a directory from
//! which the node starts, now and later. Absent: the start itself.

use crate::cert::{Authority, Certificates, new_secret};
use crate::failure::Failure;
use crate::whole_file::{self, For};
use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flate2::{Compression, read::ZlibDecoder, write::ZlibEncoder};
use merganser_client::proto::InvitedTo;
use merganser_core::catalog::{FIRST_OPERATOR, KeyspaceEntry};
use merganser_server::Holder;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::io::Read as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// How a token begins; the digit is its format.
const PREFIX: &str = "merganser1-";
/// A charter of the largest cluster has some 200 KiB.
const CHARTER_BYTES_MAX: u64 = 1 << 20;
/// The port for clients, unless it is given.
pub(crate) const PORT_DEFAULT: u16 = 7401;
/// The port for peers lies this far above that for clients, unless it is given.
pub(crate) const PEER_PORT_OFFSET: u16 = 100;
const CLUSTER: &str = "merganser";
const CONFIG: &str = "node.toml";

/// See the head of this file.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Charter {
    pub(crate) cluster: String,
    /// Of the node.
    pub(crate) name: String,
    /// None: the node founds the cluster.
    pub(crate) invited_at: Option<u64>,
    pub(crate) secret: String,
    /// The node is one of them.
    pub(crate) members: Vec<Member>,
    /// None: the cluster speaks plaintext.
    pub(crate) certificates: Option<Certificates>,
}

/// As in `cluster.members`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Member {
    name: String,
    client_address: String,
    peer_address: String,
    zone: String,
    weight: f64,
}

impl From<InvitedTo> for Member {
    fn from(InvitedTo { name, client_address, peer_address, zone, weight }: InvitedTo) -> Member {
        Member { name, client_address, peer_address, zone, weight }
    }
}

/// Where a node is found, each as HOST:PORT.
#[derive(Debug, PartialEq)]
pub(crate) struct Addresses {
    pub(crate) client: String,
    pub(crate) peer: String,
}

impl Addresses {
    /// `client`: HOST or HOST:PORT.
    pub(crate) fn new(client: &str, peer: Option<&str>) -> Result<Addresses, Failure> {
        let wrong = |address: &str| {
            Failure::usage(
                format!("{address:?} is no address"),
                "write HOST or HOST:PORT, and an IPv6 address in brackets",
            )
        };
        let (host, port) = split(client).ok_or_else(|| wrong(client))?;
        let port = port.unwrap_or(PORT_DEFAULT);
        let (peer_host, peer_port) =
            peer.map_or(Ok((host, None)), |peer| split(peer).ok_or_else(|| wrong(peer)))?;
        let peer_port = peer_port.or(port.checked_add(PEER_PORT_OFFSET)).ok_or_else(|| wrong(client))?;
        Ok(Addresses { client: format!("{host}:{port}"), peer: format!("{peer_host}:{peer_port}") })
    }
}

fn split(address: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse().ok().filter(|port| *port != 0)?)),
        None => (address, None),
    };
    (!host.is_empty() && host.contains(':') == host.starts_with('[')).then_some((host, port))
}

/// Where a node listens that others find at this address. A name says nothing of the interface.
fn listening(address: &str) -> SocketAddr {
    let port = split(address).and_then(|(_, port)| port).unwrap_or(PORT_DEFAULT);
    let ip = if address.starts_with("localhost:") { Ipv4Addr::LOCALHOST } else { Ipv4Addr::UNSPECIFIED };
    address.parse().unwrap_or(SocketAddr::from((ip, port)))
}

/// The directory of the node of this name, unless another one is given.
pub(super) fn home(name: &str, given: Option<&Path>) -> Result<PathBuf, Failure> {
    KeyspaceEntry::check_name(name)
        .map_err(|why| Failure::usage(format!("the name {name:?} {why}"), "choose another"))?;
    Ok(given.map_or_else(|| format!("merganser-{name}").into(), Path::to_owned))
}

/// The configuration in a node's directory.
pub(super) fn config_in(home: &Path) -> PathBuf {
    home.join(CONFIG)
}

impl Charter {
    /// Of a cluster of one node. A node that other machines reach speaks TLS: then an authority and an operator's certificate are
    /// made, and the directory of that certificate is answered.
    pub(super) fn found(name: &str, addresses: Addresses) -> Result<(Charter, Option<PathBuf>)> {
        let (mut cluster, mut secret, mut certificates, mut of_operator) =
            (CLUSTER.to_owned(), new_secret(), None, None);
        if !listening(&addresses.client).ip().is_loopback() {
            let dir = Path::new(Authority::DIR_DEFAULT);
            if !dir.join("ca.key").exists() {
                crate::cert::create(dir, CLUSTER, Authority::DAYS_DEFAULT)?;
            }
            let (authority, days) = (Authority::open(dir)?, Certificates::DAYS_DEFAULT);
            certificates = Some(authority.certify_node(name, &addresses.client)?);
            let operator = dir.join("clients").join(FIRST_OPERATOR);
            authority.issue(Holder::Client(FIRST_OPERATOR.into()), &[], days, &operator)?;
            (cluster, secret, of_operator) =
                (authority.cluster().to_owned(), crate::cert::secret_in(dir)?, Some(operator));
        }
        let Addresses { client: client_address, peer: peer_address } = addresses;
        let members = vec![Member {
            name: name.into(),
            client_address,
            peer_address,
            zone: String::new(),
            weight: 1.0,
        }];
        Ok((
            Charter { cluster, name: name.into(), invited_at: None, secret, members, certificates },
            of_operator,
        ))
    }

    /// One word that holds all of it.
    pub(crate) fn token(&self) -> Result<String> {
        let mut packed = ZlibEncoder::new(Vec::new(), Compression::best());
        serde_json::to_writer(&mut packed, self)?;
        Ok(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(packed.finish()?)))
    }

    pub(super) fn from_token(token: &str) -> Result<Charter, Failure> {
        let read = || {
            let packed = URL_SAFE_NO_PAD.decode(token.trim().strip_prefix(PREFIX)?).ok()?;
            let mut json = Vec::new();
            ZlibDecoder::new(packed.as_slice()).take(CHARTER_BYTES_MAX).read_to_end(&mut json).ok()?;
            serde_json::from_slice(&json).ok()
        };
        read().ok_or_else(|| {
            Failure::usage(
                "this is no token, or not all of one",
                "give the whole word that `merganser cluster invite` prints",
            )
        })
    }

    /// Whether `home` was made of this invitation. An operator may have changed its files since. A directory of another node is refused.
    pub(super) fn is_in(&self, home: &Path) -> Result<bool, Failure> {
        let Ok(text) = std::fs::read_to_string(config_in(home)) else { return Ok(false) };
        let config = text.parse::<toml::Table>().unwrap_or_default();
        let of = |section: &str, key: &str| config.get(section).and_then(|section| section.get(key));
        let text = |section, key| of(section, key).and_then(toml::Value::as_str);
        if (text("cluster", "name"), text("node", "name")) != (Some(&self.cluster), Some(&self.name)) {
            let what = format!(
                "{} is not the directory of node {:?} of cluster {:?}",
                home.display(),
                self.name,
                self.cluster
            );
            return Err(Failure::new("config", what, "choose another --dir"));
        }
        Ok(of("node", "invited_at").and_then(toml::Value::as_integer).map(i64::cast_unsigned)
            == self.invited_at)
    }

    /// Writes the node's files. The configuration comes last: a directory that has one is whole.
    pub(super) fn write(&self, home: &Path) -> Result<()> {
        let own = self
            .members
            .iter()
            .find(|member| member.name == self.name)
            .context("the token names no address of its node")?;
        let (client, peer) = (listening(&own.client_address), listening(&own.peer_address));
        let mut config = json!({
            "node": { "name": self.name },
            "cluster": { "name": self.cluster, "secret_file": "cluster.secret", "members": self.members },
            "listen": { "client": client, "peer": peer },
            "storage": { "dir": "data" },
        });
        if let Some(version) = self.invited_at {
            config["node"]["invited_at"] = json!(version);
        }
        std::fs::create_dir_all(home).with_context(|| format!("failed to create {}", home.display()))?;
        match &self.certificates {
            Some(certificates) => {
                certificates.write(&home.join("tls"))?;
                config["tls"] = json!({ "dir": "tls" });
            }
            None if client.ip().is_loopback() && peer.ip().is_loopback() => {}
            None => config["tls"] = json!({ "insecure": true }),
        }
        whole_file::replace(&home.join("cluster.secret"), self.secret.as_bytes(), For::Owner)?;
        whole_file::replace(&config_in(home), toml::to_string(&config)?.as_bytes(), For::All)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn charter() -> Charter {
        let (founder, _) = Charter::found("a", Addresses::new("127.0.0.1", None).unwrap()).unwrap();
        Charter { invited_at: Some(7), ..founder }
    }

    #[test]
    fn a_token_is_taken_whole_or_not_at_all() {
        let charter = charter();
        let token = charter.token().unwrap();
        assert_eq!(Charter::from_token(&format!("{token}\n")).unwrap(), charter);
        assert!((0..token.len()).all(|length| Charter::from_token(&token[..length]).is_err()));
    }

    #[test]
    fn a_charter_becomes_a_configuration_that_loads_and_is_known_again() {
        let (charter, home) = (charter(), tempfile::tempdir().unwrap());
        assert!(!charter.is_in(home.path()).unwrap());
        charter.write(home.path()).unwrap();
        let config = merganser_server::Config::load(Some(&config_in(home.path())), &[]).unwrap();
        assert_eq!(
            (config.node.invited_at, config.cluster.secret.0.as_str()),
            (Some(7), charter.secret.as_str())
        );
        assert!(charter.is_in(home.path()).unwrap());
        assert!(!Charter { invited_at: Some(8), ..self::charter() }.is_in(home.path()).unwrap());
        assert!(Charter { name: "b".into(), ..self::charter() }.is_in(home.path()).is_err());
    }

    #[test]
    fn an_address_needs_no_port() {
        let rows = [
            ("db1", None, Some(("db1:7401", "db1:7501"))),
            ("10.0.0.1:8000", None, Some(("10.0.0.1:8000", "10.0.0.1:8100"))),
            ("[::1]", Some("inner"), Some(("[::1]:7401", "inner:7501"))),
            ("db1", Some("inner:9"), Some(("db1:7401", "inner:9"))),
            ("::1", None, None),
            ("db1:0", None, None),
            ("db1:65535", None, None),
            ("", None, None),
        ];
        for (client, peer, wanted) in rows {
            let wanted = wanted.map(|(client, peer)| Addresses { client: client.into(), peer: peer.into() });
            assert_eq!(Addresses::new(client, peer).ok(), wanted, "{client}");
        }
    }
}
