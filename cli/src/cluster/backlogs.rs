//! Samples the nodes' metrics to find background work that is behind, for `doctor` and `cluster collection`.

use futures::future::join_all;
use merganser_client::Admin;
use merganser_client::proto::StatusReply;
use merganser_server::{Finding, NodeSample, examine_backlogs};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time between two statuses of a node. Without the second, an overload of last month would still be reported.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// Returns what is behind on each of the nodes that sent `statuses`, by their names.
pub(crate) async fn examine(admin: &Admin, statuses: Vec<StatusReply>) -> BTreeMap<String, Vec<Finding>> {
    let samples = join_all(statuses.into_iter().map(|status| sample(admin, status))).await;
    samples.iter().map(|node| (node.status.node.clone(), examine_backlogs(node, &samples))).collect()
}

async fn sample(admin: &Admin, status: StatusReply) -> NodeSample {
    let first = NodeSample { status, earlier: None };
    if !first.needs_second_status() {
        return first;
    }
    let Some(address) = super::own_entry(&first.status).map(|own| own.client_address.clone()) else {
        return first;
    };
    tokio::time::sleep(SAMPLE_INTERVAL).await;
    match admin.status_of(&address).await {
        Ok(status) => NodeSample { status, earlier: Some(first.status) },
        Err(_) => first,
    }
}
