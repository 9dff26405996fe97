//! `cluster invite`: one more member, and the token with which it starts.
//!
//! In: a name, where the node will listen, and under TLS the cluster's authority or a certificate. Out: a token for `serve --join`.
//! Absent: keys; the node holds none until a change adds it (`moves`).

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
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Args)]
pub(super) struct InviteArgs {
    /// Of the node: 1 to 64 of a-z 0-9 - _ .
    name: String,
    /// The node is a member that is stopped and has lost its directory. It returns under its name, and the others refill it.
    #[arg(long, conflicts_with = "zone")]
    again: bool,
    /// The node has its own configuration, with the secret and a certificate, and runs `serve --config FILE --join`. No token is printed.
    #[arg(long, conflicts_with_all = ["again", "ttl", "authority", "certificate"])]
    configured: bool,
    /// Where clients will find it [default: the next port, if all members are on this machine; with --again, where it was].
    #[arg(long, value_name = "HOST[:PORT]")]
    address: Option<String>,
    /// Where the other nodes will find it [default: 100 ports above].
    #[arg(long, value_name = "HOST:PORT")]
    peer_address: Option<String>,
    /// Nodes of one zone fail together.
    #[arg(long, default_value = "")]
    zone: String,
    /// For how long the token is good; 7d at most.
    #[arg(long, default_value = "1h", value_parser = duration)]
    ttl: Duration,
    /// Under TLS: the authority that signs the node's certificate, as `merganser cert ca` made it.
    #[arg(long, value_name = "DIR", default_value = Authority::DIR_DEFAULT)]
    authority: PathBuf,
    /// Under TLS: take a certificate that was made beforehand, as `merganser cert node` makes it.
    #[arg(long, value_name = "DIR", conflicts_with = "authority")]
    certificate: Option<PathBuf>,
}

pub(super) async fn run(args: &InviteArgs, global: &Global, output: Output) -> Result<Exit> {
    let admin = global.admin().await?;
    let status = admin.status().await?;
    let invited = status.members.map(|members| members.invited).unwrap_or_default();
    if args.address.is_none() && invited.len() > 1 && invited.contains(&args.name) {
        let what = format!("{} and others were invited, and the next port may be another's", args.name);
        return Err(Failure::usage(what, "say where the node will be: --address HOST:PORT").into());
    }
    let invited = invited.iter().filter(|name| **name != args.name).count();
    // Without --again the name of a member is refused, and the refusal says what to do.
    let member = status.nodes.iter().find(|node| node.name == args.name).filter(|_| args.address.is_none());
    let default =
        || member.map(|it| it.client_address.clone()).or_else(|| next_local(&status.nodes, invited));
    let Some(address) = args.address.clone().or_else(default) else {
        return Err(Failure::usage(
            "the members are not all on this machine",
            "say where the node will be: --address HOST",
        )
        .into());
    };
    let addresses = Addresses::new(
        &address,
        args.peer_address.as_ref().or(member.map(|it| &it.peer_address)).map(String::as_str),
    )?;
    if status.insecure && (args.certificate.is_some() || args.authority.as_os_str() != Authority::DIR_DEFAULT)
    {
        output.warn(
            "warning: --authority and --certificate have no effect, because the cluster speaks plaintext",
        );
    }
    // Before the cluster is changed: an invitation without a certificate is of no use.
    let certificates =
        (!status.insecure && !args.configured).then(|| certify(args, &addresses)).transpose()?;
    let Addresses { client: client_address, peer: peer_address } = addresses;
    let (name, zone) = (args.name.clone(), args.zone.clone());
    let (ttl_ms, certificates) =
        (args.ttl.as_millis() as u64, certificates.map(|certificates| certificates.0));
    // Nobody fetches the charter of a configured node.
    let ttl_ms = if args.configured { 1 } else { ttl_ms };
    let request = InviteRequest {
        name: name.clone(),
        zone,
        client_address,
        peer_address,
        ttl_ms,
        certificates,
        again: args.again,
    };
    let token = admin.invite(request).await?.token;
    if args.configured {
        output.result(|| format!("{name} is invited"), || json!({ "node": name }))?;
        output.note(format!(
            "It joins when it runs `merganser serve --config FILE --join --address {address}`."
        ));
        return Ok(Exit::Ok);
    }
    output.only_copy(
        || token.clone(),
        || json!({ "node": name, "token": token }),
        "invite the node again",
    )?;
    output.note(format!(
        "Start {name} with `merganser serve --join TOKEN`, or `--join @FILE`. The token is good once, for {}, while {} runs; keep it secret until then.",
        super::age(ttl_ms),
        status.node
    ));
    Ok(Exit::Ok)
}

fn certify(args: &InviteArgs, addresses: &Addresses) -> Result<Certificates> {
    if let Some(dir) = &args.certificate {
        return Certificates::read(dir);
    }
    if !args.authority.join("ca.key").exists() {
        let what = format!("the cluster speaks TLS, and {} holds no authority", args.authority.display());
        let hint = "name the directory of `merganser cert ca` with --authority, or the node's certificate with --certificate";
        return Err(Failure::new("certificate", what, hint).into());
    }
    Authority::open(&args.authority)?.certify_node(&args.name, &addresses.client)
}

/// An address above those of all members, if they are all on this machine. So many others were `invited` and have not come.
fn next_local(members: &[NodeStatus], invited: usize) -> Option<String> {
    let local = |member: &NodeStatus| {
        member.client_address.parse::<SocketAddr>().ok().filter(|address| address.ip().is_loopback())
    };
    let last =
        members.iter().map(local).collect::<Option<Vec<_>>>()?.into_iter().max_by_key(SocketAddr::port)?;
    let port = last.port().checked_add(u16::try_from(invited + 1).ok()?)?;
    Some(SocketAddr::new(last.ip(), port).to_string())
}
