//! `cluster finalize` and `cluster renew-context-key`, which change cluster-wide settings, and the protocol
//! line of `cluster status`.
//!
//! The node that receives the request validates it and contacts the others. These commands print the new
//! state, the nodes that do not have it yet, and the next step.

use crate::{args::Global, failure::Exit, output::Output};
use anyhow::Result;
use merganser_client::proto::StatusReply;
use merganser_core::model::catalog::Protocol;
use serde_json::json;

pub(super) async fn finalize(global: &Global, output: Output) -> Result<Exit> {
    let reply = global.admin().await?.finalize().await?;
    note_waiting_nodes(&reply.waiting, output);
    output.result(
        || {
            format!(
                "The cluster is finalized for protocol {}: nodes of an earlier release are refused.",
                reply.protocol
            )
        },
        || json!({ "protocol": reply.protocol, "waiting": reply.waiting }),
    )?;
    Ok(Exit::Ok)
}

pub(super) async fn renew_context_key(forget_former: bool, global: &Global, output: Output) -> Result<Exit> {
    let reply = global.admin().await?.renew_context_key(forget_former).await?;
    note_waiting_nodes(&reply.waiting, output);
    let (newest, former) =
        reply.keys.split_first().map_or((0, &[][..]), |(newest, former)| (*newest, former));
    let text = || match (reply.waiting.is_empty(), former.is_empty()) {
        (_, true) => {
            format!("Key {newest} now signs contexts. Contexts signed with the previous key are rejected.")
        }
        (true, false) => {
            format!(
                "Key {newest} now signs contexts. Contexts signed with the two previous keys are still \
                 accepted."
            )
        }
        (false, false) => format!("Key {newest} will sign contexts once all nodes have it."),
    };
    output.result(text, || json!({ "keys": reply.keys, "waiting": reply.waiting }))?;
    Ok(Exit::Ok)
}

fn note_waiting_nodes(waiting: &[String], output: Output) {
    if !waiting.is_empty() {
        output.note(format!(
            "Not yet applied on {}; each node gets the change when it is back.",
            waiting.join(", ")
        ));
    }
}

/// Returns the line that describes an unfinished upgrade, or `None` if there is none.
pub(super) fn protocol_line<'a>(nodes: impl Iterator<Item = &'a StatusReply> + Clone) -> Option<String> {
    let finalized = nodes.clone().map(|node| node.protocol).max()?;
    let newest = nodes.clone().map(|node| node.protocol_newest).max()?;
    let is_too_old = nodes.clone().any(|node| (1..Protocol::OLDEST.0).contains(&node.protocol));
    let older = nodes.filter(|node| node.protocol_newest < newest);
    let older: Vec<&str> = older.map(|node| node.node.as_str()).collect();
    match older.is_empty() {
        _ if finalized == 0 || newest <= finalized => None,
        false if is_too_old => Some(format!(
            "\n{} cannot be upgraded one at a time; stop all nodes, and start them with the new release",
            older.join(", ")
        )),
        true => Some(format!(
            "\nprotocol {finalized}, and all nodes support {newest}: run `merganser cluster \
             finalize` once you no longer need to roll back"
        )),
        false => Some(format!("\nprotocol {finalized}; to be upgraded: {}", older.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_says_where_an_upgrade_stands() {
        let node = |name: &str, protocol_newest| StatusReply {
            node: name.into(),
            protocol: 10,
            protocol_newest,
            ..StatusReply::default()
        };
        let line = |nodes: &[StatusReply]| protocol_line(nodes.iter());
        assert_eq!(line(&[node("a", 10), node("b", 10)]), None);
        assert_eq!(line(&[node("a", 10), node("b", 11)]).unwrap(), "\nprotocol 10; to be upgraded: a");
        let unfinalized = StatusReply { protocol: 8, ..node("a", 10) };
        assert!(line(&[unfinalized, node("b", 11)]).unwrap().contains("stop all nodes"));
        assert!(line(&[node("a", 11), node("b", 11)]).unwrap().contains("`merganser cluster finalize`"));
        assert_eq!(line(&[]), None);
        assert_eq!(
            line(&[StatusReply { protocol: 0, ..node("a", 11) }]),
            None,
            "a new cluster has nothing to upgrade"
        );
    }
}
