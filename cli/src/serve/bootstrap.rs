//! Creates a node's directory for its first start, so that no configuration has to be written by hand.
//!
//! ```text
//!   a new cluster of one node ─────────┐           merganser-NAME/node.toml, cluster.secret, tls/, data/
//!   `cluster invite` ─▶ token ─────────┴▶ Charter ─▶
//! ```
//!
//! A `Charter` is the join bundle: the cluster's name, secret and members, and the node's certificates. A
//! founder generates it, and an invited node fetches it with its invitation token
//! (`merganser_server::InviteToken`). Later starts use the same directory.

use crate::args::PORT_DEFAULT;
use crate::cert::{Authority, Certificates, new_secret, operator_in};
use crate::failure::Failure;
use crate::whole_file::{self, ReadableBy};
use anyhow::{Context as _, Result};
use merganser_client::proto::{Charter, InvitedTo};
use merganser_core::base::ring::Datacenter;
use merganser_core::model::catalog::{FIRST_OPERATOR, KeyspaceEntry};
use merganser_server::{Holder, InviteToken, Member, NotRedeemed, make_private_dir};
use serde_json::json;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// The offset from the client port to the default peer port.
pub(crate) const PEER_PORT_OFFSET: u16 = 100;
const CLUSTER: &str = "merganser";
const CONFIG: &str = "node.toml";
/// The file that records the id of the invitation token from which the directory was created.
const INVITATION: &str = "invitation";

/// A node's advertised addresses, each as HOST:PORT.
#[derive(Debug, PartialEq)]
pub(crate) struct Addresses {
    pub(crate) client: String,
    pub(crate) peer: String,
}

impl Addresses {
    /// Parses addresses of the form HOST or HOST:PORT, and fills in the default ports.
    pub(crate) fn new(client: &str, peer: Option<&str>) -> Result<Addresses, Failure> {
        let wrong = |address: &str| {
            Failure::usage(
                format!("{address:?} is not a valid address"),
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

    /// Returns how long the certificates of a node at these addresses last. A cluster on loopback shares its
    /// machine with the authority's key, so an earlier expiry would protect nothing.
    pub(crate) fn certificate_days(&self) -> u32 {
        if is_loopback(&self.client) && is_loopback(&self.peer) {
            Authority::DAYS_DEFAULT
        } else {
            Certificates::DAYS_DEFAULT
        }
    }
}

pub(super) fn split(address: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse().ok().filter(|port| *port != 0)?)),
        None => (address, None),
    };
    (!host.is_empty() && host.contains(':') == host.starts_with('[')).then_some((host, port))
}

/// Returns the address to bind for an advertised address. A host name does not identify an interface, so it
/// binds all interfaces, except for `localhost`.
pub(super) fn bind_address(address: &str) -> SocketAddr {
    let port = split(address).and_then(|(_, port)| port).unwrap_or(PORT_DEFAULT);
    let ip = if address.starts_with("localhost:") { Ipv4Addr::LOCALHOST } else { Ipv4Addr::UNSPECIFIED };
    address.parse().unwrap_or(SocketAddr::from((ip, port)))
}

fn is_loopback(address: &str) -> bool {
    bind_address(address).ip().is_loopback()
}

/// Validates the node's name, and returns its directory: `given`, or `merganser-NAME`.
pub(super) fn resolve_dir(name: &str, given: Option<&Path>) -> Result<PathBuf, Failure> {
    KeyspaceEntry::check_name(name)
        .map_err(|why| Failure::usage(format!("the name {name:?} {why}"), "choose another"))?;
    Ok(given.map_or_else(|| format!("merganser-{name}").into(), Path::to_owned))
}

/// Returns the path of the configuration file in a node's directory.
pub(super) fn config_in(node_dir: &Path) -> PathBuf {
    node_dir.join(CONFIG)
}

/// Returns the directory of a new cluster's certificate authority.
pub(super) fn authority_dir(addresses: &Addresses, node_dir: &Path) -> PathBuf {
    if !is_loopback(&addresses.client) {
        return Authority::DIR_DEFAULT.into();
    }
    let dir = Path::new(Authority::DIR_LOOPBACK);
    // A service often cannot write to its working directory.
    make_private_dir(dir).map_or_else(|_| node_dir.join(dir), |()| dir.to_owned())
}

/// Writes the files of a new single-node cluster.
///
/// `authority_dir` is `None` for plaintext. Otherwise, this creates a certificate authority there if there is none,
/// and issues the certificates of the node and of an operator.
pub(super) fn create_cluster(
    name: &str,
    datacenter: Option<Datacenter>,
    addresses: Addresses,
    node_dir: &Path,
    authority_dir: Option<&Path>,
) -> Result<()> {
    let (cluster, secret, certificates) = match authority_dir {
        Some(dir) => {
            let is_new = !dir.join("ca.key").exists();
            if is_new {
                crate::cert::create(dir, CLUSTER, Authority::DAYS_DEFAULT)?;
            }
            let (authority, days) = (Authority::open(dir)?, addresses.certificate_days());
            authority.issue(Holder::Client(FIRST_OPERATOR.into()), &[], days, &operator_in(dir))?;
            let certificates = authority.certify_node(name, &addresses.client, days)?.0;
            // Clusters on loopback may share an authority, and must never link with each other's nodes.
            let is_guest = !is_new && is_loopback(&addresses.client);
            let secret = if is_guest { new_secret() } else { crate::cert::secret_in(dir)? };
            (authority.cluster().to_owned(), secret, Some(certificates))
        }
        None => (CLUSTER.to_owned(), new_secret(), None),
    };
    let Addresses { client: client_address, peer: peer_address } = addresses;
    let members = vec![InvitedTo {
        name: name.into(),
        client_address,
        peer_address,
        datacenter: datacenter.map(|name| name.to_string()).unwrap_or_default(),
        zone: String::new(),
        weight: 1.0,
    }];
    let charter = Charter { cluster, name: name.into(), invited_at: None, secret, members, certificates };
    write(charter, node_dir)
}

/// Redeems an invitation token, and writes the files of its node. Returns false, and changes nothing, if
/// `node_dir` was already created from this token.
pub(super) fn join(token: &InviteToken, node_dir: &Path) -> Result<bool> {
    let (id, noted) = (token.id().to_string(), node_dir.join(INVITATION));
    if config_in(node_dir).exists() {
        if std::fs::read_to_string(&noted).is_ok_and(|noted| noted == id) {
            return Ok(false);
        }
        let what =
            format!("{} is the directory of another node, or of another invitation", node_dir.display());
        return Err(Failure::new(
            "config",
            what,
            format!(
                "the token was not consumed by this attempt: join with another --dir; to start the \
                 node that is there, run `merganser serve --dir {}`",
                node_dir.display()
            ),
        )
        .into());
    }
    // Make sure that the directory is writable before the token is consumed.
    make_private_dir(node_dir).with_context(|| format!("failed to use {}", node_dir.display()))?;
    whole_file::replace(&noted, id.as_bytes(), ReadableBy::All)?;
    write(token.redeem().map_err(refusal)?, node_dir).map(|()| true)
}

pub(super) fn refusal(error: NotRedeemed) -> Failure {
    let hint = match error {
        NotRedeemed::Malformed => {
            return Failure::usage(
                error.to_string(),
                "pass the whole token that `merganser cluster invite` printed",
            );
        }
        NotRedeemed::Unreachable(..) => {
            "check that this machine can reach that port and try again, or invite through another node"
        }
        NotRedeemed::Unknown | NotRedeemed::Forged(_) => {
            "create another token with `merganser cluster invite NAME`, adding --again for a member \
             that has lost its directory; if someone else may have used this token, rotate the \
             cluster secret first"
        }
    };
    Failure::new("token", error.to_string(), hint)
}

/// Writes the node's files. The configuration comes last, so that a directory that has one is complete.
fn write(join_bundle: Charter, node_dir: &Path) -> Result<()> {
    let Charter { cluster, name, invited_at, secret, members, certificates } = join_bundle;
    let member = |InvitedTo { name, client_address, peer_address, datacenter, zone, weight }| Member {
        name,
        client_address,
        peer_address,
        datacenter,
        zone,
        weight,
    };
    let members: Vec<Member> = members.into_iter().map(member).collect();
    let own = members
        .iter()
        .find(|member| member.name == name)
        .context("the join bundle has no address for this node")?;
    let (client, peer) = (bind_address(&own.client_address), bind_address(&own.peer_address));
    let is_on_network =
        |member: &Member| !is_loopback(&member.client_address) || !is_loopback(&member.peer_address);
    let follows_others = is_on_network(own) && members.iter().any(|it| it.name != name && is_on_network(it));
    let mut config = json!({
        "node": { "name": name },
        "cluster": { "name": cluster, "secret_file": "cluster.secret", "members": members },
        "listen": { "client": client, "peer": peer },
        "storage": { "dir": "data" },
    });
    if let Some(version) = invited_at {
        config["node"]["invited_at"] = json!(version);
    }
    make_private_dir(node_dir).with_context(|| format!("failed to use {}", node_dir.display()))?;
    match certificates {
        Some(certificates) => {
            Certificates(certificates).write(&node_dir.join("tls"))?;
            config["tls"] = json!({ "dir": "tls" });
        }
        None if follows_others => config["tls"] = json!({ "insecure": true }),
        // Only an operator decides to open a plaintext cluster to the network.
        None => {}
    }
    whole_file::replace(&node_dir.join("cluster.secret"), secret.as_bytes(), ReadableBy::Owner)?;
    whole_file::replace(&config_in(node_dir), toml::to_string(&config)?.as_bytes(), ReadableBy::All)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_founder_has_a_configuration_that_loads_and_that_no_token_replaces() {
        let node_dir = tempfile::tempdir().unwrap();
        let (addresses, certs) = (Addresses::new("127.0.0.1", None).unwrap(), node_dir.path().join("certs"));
        create_cluster("a", "eu".parse().ok(), addresses, node_dir.path(), Some(&certs)).unwrap();
        let load = || merganser_server::Config::load(Some(&config_in(node_dir.path())), &[]).unwrap();
        assert_eq!(load().cluster.members[0].datacenter, "eu");
        assert!(load().storage.read_threads >= 4, "it follows the machine");
        let secret = load().cluster.secret.0;
        let token = format!("merganser2/a/127.0.0.1:1/{}", "0".repeat(64)).parse().unwrap();
        assert!(join(&token, node_dir.path()).unwrap_err().to_string().contains("of another node"));
        assert_eq!((load().node.invited_at, load().cluster.secret.0), (None, secret));
    }

    #[test]
    fn an_authority_whose_key_was_moved_away_is_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        crate::cert::create(dir.path(), "shop", 1).unwrap();
        std::fs::remove_file(dir.path().join("ca.key")).unwrap();
        let secret = crate::cert::secret_in(dir.path()).unwrap();
        let addresses = Addresses::new("127.0.0.1", None).unwrap();
        let error =
            create_cluster("a", None, addresses, &dir.path().join("a"), Some(dir.path())).unwrap_err();
        assert!(error.to_string().contains("already holds"), "{error}");
        assert_eq!(crate::cert::secret_in(dir.path()).unwrap(), secret);
    }

    #[test]
    fn an_invitation_does_not_open_a_plaintext_cluster_on_loopback_to_the_network() {
        for (founder, is_valid) in [("127.0.0.1", false), ("10.0.0.1", true)] {
            let members = [("a", founder), ("b", "10.0.0.2")].map(|(name, host)| InvitedTo {
                name: name.into(),
                client_address: format!("{host}:7401"),
                peer_address: format!("{host}:7501"),
                weight: 1.0,
                ..InvitedTo::default()
            });
            let (cluster, name, secret) = (CLUSTER.into(), "b".into(), new_secret());
            let charter = Charter { cluster, name, secret, members: members.into(), ..Charter::default() };
            let dir = tempfile::tempdir().unwrap();
            write(charter, dir.path()).unwrap();
            let loaded = merganser_server::Config::load(Some(&config_in(dir.path())), &[]);
            assert_eq!(loaded.is_ok(), is_valid, "{founder}");
        }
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
