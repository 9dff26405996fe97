//! All that a node needs for its first start, so that nobody writes a configuration by hand.
//!
//! ```text
//!   a new cluster of one node ─────────┐           merganser-NAME/node.toml, cluster.secret, tls/, data/
//!   `cluster invite` ─▶ token ─────────┴▶ Charter ─▶
//! ```
//!
//! In: a token, or a name and an address. Out: a directory from which the node starts, now and later. Absent: the start itself; how a
//! token fetches its charter (`merganser_server::InviteToken`).

use crate::cert::{Authority, Certificates, new_secret};
use crate::failure::Failure;
use crate::whole_file::{self, For};
use anyhow::{Context as _, Result};
use merganser_client::proto::{Charter, InvitedTo};
use merganser_core::catalog::{FIRST_OPERATOR, KeyspaceEntry};
use merganser_server::{Holder, InviteToken, Member, NotRedeemed};
use serde_json::json;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// The port for clients, unless it is given.
pub(crate) const PORT_DEFAULT: u16 = 7401;
/// The port for peers lies this far above that for clients, unless it is given.
pub(crate) const PEER_PORT_OFFSET: u16 = 100;
const CLUSTER: &str = "merganser";
const CONFIG: &str = "node.toml";
/// Names the token of which a directory was made.
const INVITATION: &str = "invitation";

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

pub(super) fn split(address: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse().ok().filter(|port| *port != 0)?)),
        None => (address, None),
    };
    (!host.is_empty() && host.contains(':') == host.starts_with('[')).then_some((host, port))
}

/// Where a node listens that others find at this address. A name says nothing of the interface.
pub(super) fn listening(address: &str) -> SocketAddr {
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

/// Writes the files of a cluster of one node. A node that other machines reach speaks TLS: then an authority and an operator's
/// certificate are made, and the directory of that certificate is answered.
pub(super) fn found(name: &str, addresses: Addresses, home: &Path) -> Result<Option<PathBuf>> {
    let (mut cluster, mut secret, mut certificates, mut of_operator) =
        (CLUSTER.to_owned(), new_secret(), None, None);
    if !listening(&addresses.client).ip().is_loopback() {
        let dir = Path::new(Authority::DIR_DEFAULT);
        if !dir.join("ca.key").exists() {
            crate::cert::create(dir, CLUSTER, Authority::DAYS_DEFAULT)?;
        }
        let (authority, days) = (Authority::open(dir)?, Certificates::DAYS_DEFAULT);
        certificates = Some(authority.certify_node(name, &addresses.client)?.0);
        let operator = dir.join("clients").join(FIRST_OPERATOR);
        authority.issue(Holder::Client(FIRST_OPERATOR.into()), &[], days, &operator)?;
        (cluster, secret, of_operator) =
            (authority.cluster().to_owned(), crate::cert::secret_in(dir)?, Some(operator));
    }
    let Addresses { client: client_address, peer: peer_address } = addresses;
    let members =
        vec![InvitedTo { name: name.into(), client_address, peer_address, zone: String::new(), weight: 1.0 }];
    write(Charter { cluster, name: name.into(), invited_at: None, secret, members, certificates }, home)?;
    Ok(of_operator)
}

/// Uses a token up, and writes the files of its node. False: `home` was made of this token before, and stays as it is.
pub(super) fn join(token: &InviteToken, home: &Path) -> Result<bool> {
    let (id, noted) = (token.id().to_string(), home.join(INVITATION));
    if config_in(home).exists() {
        if std::fs::read_to_string(&noted).is_ok_and(|noted| noted == id) {
            return Ok(false);
        }
        let what = format!("{} is the directory of another node, or of another invitation", home.display());
        return Err(Failure::new(
            "config",
            what,
            format!(
                "this attempt has not used the token up: join with another --dir; to start the node that is there, run `merganser serve --dir {}`",
                home.display()
            ),
        )
        .into());
    }
    // Before the token is used up.
    std::fs::create_dir_all(home).with_context(|| format!("failed to create {}", home.display()))?;
    whole_file::replace(&noted, id.as_bytes(), For::All)?;
    write(token.redeem().map_err(refusal)?, home).map(|()| true)
}

pub(super) fn refusal(error: NotRedeemed) -> Failure {
    let hint = match error {
        NotRedeemed::Malformed => {
            return Failure::usage(
                error.to_string(),
                "give the whole word that `merganser cluster invite` prints",
            );
        }
        NotRedeemed::Unreachable(..) => {
            "see that this machine reaches that port, and try again; or invite through another node"
        }
        NotRedeemed::Unknown | NotRedeemed::Forged(_) => {
            "`merganser cluster invite NAME` makes another token, with --again for a member that has lost its directory; if somebody else may have used this one, replace the cluster's secret first"
        }
    };
    Failure::new("token", error.to_string(), hint)
}

/// The configuration comes last: a directory that has one is whole.
fn write(charter: Charter, home: &Path) -> Result<()> {
    let Charter { cluster, name, invited_at, secret, members, certificates } = charter;
    let member = |InvitedTo { name, client_address, peer_address, zone, weight }| Member {
        name,
        client_address,
        peer_address,
        zone,
        weight,
    };
    let members: Vec<Member> = members.into_iter().map(member).collect();
    let own = members
        .iter()
        .find(|member| member.name == name)
        .context("the charter names no address of its node")?;
    let (client, peer) = (listening(&own.client_address), listening(&own.peer_address));
    let mut config = json!({
        "node": { "name": name },
        "cluster": { "name": cluster, "secret_file": "cluster.secret", "members": members },
        "listen": { "client": client, "peer": peer },
        "storage": { "dir": "data" },
    });
    if let Some(version) = invited_at {
        config["node"]["invited_at"] = json!(version);
    }
    std::fs::create_dir_all(home).with_context(|| format!("failed to create {}", home.display()))?;
    match certificates {
        Some(certificates) => {
            Certificates(certificates).write(&home.join("tls"))?;
            config["tls"] = json!({ "dir": "tls" });
        }
        None if client.ip().is_loopback() && peer.ip().is_loopback() => {}
        None => config["tls"] = json!({ "insecure": true }),
    }
    whole_file::replace(&home.join("cluster.secret"), secret.as_bytes(), For::Owner)?;
    whole_file::replace(&config_in(home), toml::to_string(&config)?.as_bytes(), For::All)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_founder_has_a_configuration_that_loads_and_that_no_token_replaces() {
        let home = tempfile::tempdir().unwrap();
        found("a", Addresses::new("127.0.0.1", None).unwrap(), home.path()).unwrap();
        let load = || merganser_server::Config::load(Some(&config_in(home.path())), &[]).unwrap();
        let secret = load().cluster.secret.0;
        let token = format!("merganser2/a/127.0.0.1:1/{}", "0".repeat(64)).parse().unwrap();
        assert!(join(&token, home.path()).unwrap_err().to_string().contains("of another node"));
        assert_eq!((load().node.invited_at, load().cluster.secret.0), (None, secret));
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
