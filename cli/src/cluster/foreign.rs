//! Detects a second cluster at a member's address, for `cluster status` and `doctor`.
//!
//! A member that has lost its data directory and is started like a first node founds such a cluster, under
//! the same names.

use merganser_client::proto::{NodeStatus, StatusReply, node_status::Link};

/// A description of the problem, and advice on how to fix it.
#[derive(Debug, PartialEq)]
pub(crate) struct Foreign {
    pub(crate) what: String,
    pub(crate) advice: String,
}

/// Checks whether `answer`, which came from the address of `member`, is from some other node. `asked` is the
/// status reply that lists `member`.
pub(crate) fn at_address(asked: &StatusReply, member: &NodeStatus, answer: &StatusReply) -> Option<Foreign> {
    let (name, address) = (&member.name, &member.client_address);
    let own = answer.nodes.iter().find(|node| node.link() == Link::Self_);
    let has_other_disk = own.is_some_and(|own| member.disk != 0 && own.disk != member.disk && !own.joining);
    let is_separate =
        !member.link_refused.is_empty() || answer.nodes.iter().all(|node| node.name != asked.node);
    let is_namesake = member.link() == Link::Down && has_other_disk && is_separate;
    let what = if answer.cluster != asked.cluster || answer.node != *name {
        format!(
            "node {:?} of cluster {:?} answers at {address}, the address of {name}",
            answer.node, answer.cluster
        )
    } else if is_namesake {
        format!("a node of another cluster with the same name answers at {address}, the address of {name}")
    } else {
        return None;
    };
    let advice = format!(
        "start {name} with its own data directory, at this address or at another one (`serve \
         --address`); if that directory is lost, stop the other node, run `merganser cluster invite \
         {name} --again`, and join with a new --dir"
    );
    Some(Foreign { what, advice })
}

/// Checks whether the queried node is itself the second cluster.
pub(crate) fn of_asked(asked: &StatusReply) -> Option<Foreign> {
    let (name, caller) = (&asked.node, &asked.expected_by);
    (!caller.is_empty()).then(|| Foreign {
        what: format!(
            "{name} is a single-node cluster, but node {caller:?} of another cluster expects one of its \
             members at this address"
        ),
        advice: format!(
            "if {name} has lost its data directory, stop it, run `merganser cluster invite {name} \
             --again` with --node set to {caller:?}'s address, and join with a new --dir; otherwise \
             give it another --address"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, link: Link, disk: u64) -> NodeStatus {
        NodeStatus { name: name.into(), link: link.into(), disk, ..NodeStatus::default() }
    }

    fn status(cluster: &str, nodes: Vec<NodeStatus>) -> StatusReply {
        StatusReply { cluster: cluster.into(), node: nodes[0].name.clone(), nodes, ..StatusReply::default() }
    }

    #[test]
    fn a_foreign_node_is_distinguished_from_a_member_that_is_partitioned_or_has_a_new_disk() {
        let asked = status("shop", vec![node("a", Link::Self_, 1), node("b", Link::Down, 2)]);
        let (b, a) = (|disk| node("b", Link::Self_, disk), || node("a", Link::Down, 0));
        let rows = [
            ("cut off", status("shop", vec![b(2), a()]), false),
            ("away while a joined", status("shop", vec![b(2)]), false),
            ("a new disk, not linked yet", status("shop", vec![b(3), a()]), false),
            ("a new disk, joining", status("shop", vec![NodeStatus { joining: true, ..b(3) }]), false),
            ("a cluster of its own", status("shop", vec![b(3)]), true),
            ("another cluster", status("staging", vec![b(2), a()]), true),
            ("another node", status("shop", vec![node("c", Link::Self_, 4), a()]), true),
        ];
        for (case, answer, is_foreign) in rows {
            assert_eq!(at_address(&asked, &asked.nodes[1], &answer).is_some(), is_foreign, "{case}");
        }
        let refused = NodeStatus { link_refused: "another secret".into(), ..asked.nodes[1].clone() };
        assert!(at_address(&asked, &refused, &status("shop", vec![b(3), a()])).is_some());
    }
}
