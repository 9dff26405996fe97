//! `cluster invite`: invites a node, and prints the invitation token for `serve --join`.
//!
//! Under TLS, the command needs the cluster's certificate authority or an existing certificate for the node.
//! The node holds no keys until a membership change adds it (see `moves`).

use crate::args::{Global, duration};
use crate::cert::{Authority, Certificates};
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::serve::Addresses;
use anyhow::Result;
use clap::Args;
use merganser_client::proto::{InviteRequest, NodeStatus};
use serde_json::json;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Debug, Args)]
pub(super) struct InviteArgs {
    /// The node's name: 1 to 64 characters from a-z 0-9 - _ .
    name: String,
    /// Invite a stopped member that has lost its data directory. It returns under the same name, and its data
    /// is rebuilt from the other nodes.
    #[arg(long, conflicts_with = "zone")]
    again: bool,
    /// The node has its own configuration file, with the secret and a certificate, and runs `serve --config
    /// FILE --join`. No token is printed.
    #[arg(long, conflicts_with_all = ["again", "ttl", "authority", "certificate"])]
    configured: bool,
    /// The node's address for clients [default: the next port, if all members are on this machine; with
    /// --again, its previous address].
    #[arg(long, value_name = "HOST[:PORT]")]
    address: Option<String>,
    /// The node's address for other nodes [default: the client port plus 100].
    #[arg(long, value_name = "HOST:PORT")]
    peer_address: Option<String>,
    /// The node's zone. Nodes in the same zone are assumed to fail together.
    #[arg(long, default_value = "")]
    zone: String,
    /// How long the invitation token is valid; at most 7d.
    #[arg(long, default_value = "1h", value_parser = duration)]
    ttl: Duration,
    /// With TLS: directory of the certificate authority that signs the node's certificate, as created by
    /// `merganser cert ca` [default: the one that holds the client certificate, or else ./certs].
    #[arg(long, value_name = "DIR")]
    authority: Option<PathBuf>,
    /// With TLS: use an existing node certificate, as created by `merganser cert node`.
    #[arg(long, value_name = "DIR", conflicts_with = "authority")]
    certificate: Option<PathBuf>,
}

pub(super) async fn run(args: &InviteArgs, global: &Global, output: Output) -> Result<Exit> {
    let admin = global.admin().await?;
    let status = admin.status().await?;
    // A node can never change its datacenter, so do not guess one.
    let datacenters = super::datacenters::names(&status.nodes);
    if datacenters.len() > 1 && global.datacenter.is_none() && !args.again {
        let what = format!("the cluster has several datacenters: {}", datacenters.join(", "));
        return Err(
            Failure::usage(what, "name the node's datacenter, or a new one, with --datacenter").into()
        );
    }
    let invited = status.members.map(|members| members.invited).unwrap_or_default();
    if args.address.is_none() && invited.len() > 1 && invited.contains(&args.name) {
        let what =
            format!("{} and other nodes are invited, so the next port may belong to another node", args.name);
        return Err(Failure::usage(what, "specify the node's address with --address HOST:PORT").into());
    }
    let invited = invited.iter().filter(|name| **name != args.name).count();
    // Without --again, the cluster rejects the name of a member, with advice on what to do.
    let member = status.nodes.iter().find(|node| node.name == args.name).filter(|_| args.address.is_none());
    let default =
        || member.map(|it| it.client_address.clone()).or_else(|| next_local(&status.nodes, invited));
    let Some(address) = args.address.clone().or_else(default) else {
        return Err(Failure::usage(
            "the members are not all on this machine",
            "specify the node's address with --address HOST",
        )
        .into());
    };
    let addresses = Addresses::new(
        &address,
        args.peer_address.as_ref().or(member.map(|it| &it.peer_address)).map(String::as_str),
    )?;
    if status.insecure && (args.certificate.is_some() || args.authority.is_some()) {
        output.warn(
            "warning: --authority and --certificate have no effect, because the cluster uses plaintext",
        );
    }
    // Get the certificate before changing the cluster, because an invitation without one is useless.
    let certificates =
        (!status.insecure && !args.configured).then(|| certify(args, global, &addresses)).transpose()?;
    let Addresses { client: client_address, peer: peer_address } = addresses;
    let (name, zone) = (args.name.clone(), args.zone.clone());
    let (ttl_ms, certificates) =
        (args.ttl.as_millis() as u64, certificates.map(|certificates| certificates.0));
    // A configured node never fetches its join bundle, so the token can expire at once.
    let ttl_ms = if args.configured { 1 } else { ttl_ms };
    let request = InviteRequest {
        name: name.clone(),
        zone,
        client_address,
        peer_address,
        ttl_ms,
        certificates,
        again: args.again,
        datacenter: global.datacenter.map(|name| name.to_string()).unwrap_or_default(),
    };
    let token = admin.invite(request).await?.token;
    if args.configured {
        output.result(|| format!("{name} is invited"), || json!({ "node": name }))?;
        let datacenter = global.datacenter.map(|name| format!(" --datacenter {name}")).unwrap_or_default();
        output.note(format!(
            "It joins when it runs `merganser serve --config FILE --join --address {address}{datacenter}`."
        ));
        return Ok(Exit::Ok);
    }
    output.only_copy(
        || token.clone(),
        || json!({ "node": name, "token": token }),
        "invite the node again",
    )?;
    output.note(format!(
        "Start {name} with `merganser serve --join TOKEN`, or `--join @FILE`. The token can be used \
         once, within {}, while {} is running; keep it secret until then.",
        super::age(ttl_ms),
        status.node
    ));
    Ok(Exit::Ok)
}

fn certify(args: &InviteArgs, global: &Global, addresses: &Addresses) -> Result<Certificates> {
    if let Some(dir) = &args.certificate {
        return Certificates::read(dir);
    }
    let has_key = |dir: &Path| dir.join("ca.key").exists();
    let client_dir = global.tls_dir()?;
    // An authority keeps its clients' certificates in `clients/NAME`.
    let own = client_dir.as_deref().and_then(|dir| dir.parent()?.parent()).filter(|dir| has_key(dir));
    let authority = args.authority.as_deref().or(own).unwrap_or(Path::new(Authority::DIR_DEFAULT));
    if !has_key(authority) {
        let what =
            format!("the cluster uses TLS, but {} holds no certificate authority", authority.display());
        let hint = "pass the directory of `merganser cert ca` with --authority, or the node's certificate with \
            --certificate";
        return Err(Failure::new("certificate", what, hint).into());
    }
    Authority::open(authority)?.certify_node(&args.name, &addresses.client, addresses.certificate_days())
}

/// Returns an address with a port above those of all members, if they are all on this machine. It skips one
/// port for each of the `invited` nodes that have not joined yet.
fn next_local(members: &[NodeStatus], invited: usize) -> Option<String> {
    let local = |member: &NodeStatus| {
        member.client_address.parse::<SocketAddr>().ok().filter(|address| address.ip().is_loopback())
    };
    let last =
        members.iter().map(local).collect::<Option<Vec<_>>>()?.into_iter().max_by_key(SocketAddr::port)?;
    let port = last.port().checked_add(u16::try_from(invited + 1).ok()?)?;
    Some(SocketAddr::new(last.ip(), port).to_string())
}
