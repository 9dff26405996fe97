//! Tests that a starting node is not ready until it is connected to its peers.

use crate::admin::http_get;
use crate::cluster::{Cluster, free_address};
use merganser_server::start;

#[tokio::test]
async fn a_node_is_not_ready_until_it_is_linked_with_the_members_that_its_peers_see() {
    let mut cluster = Cluster::addresses(3);
    // Nodes 1 and 2 each have a wrong address for the other.
    let misled = |cluster: &Cluster, node: usize| {
        let mut config = cluster.config(node);
        config.cluster.members[3 - node].peer_address = free_address();
        Some(start(config).unwrap())
    };
    cluster.start_node(0);
    cluster.nodes[1] = misled(&cluster, 1);
    cluster.wait(0, |topology| topology.nodes.iter().filter(|node| node.up).count() == 2).await;
    cluster.nodes[2] = misled(&cluster, 2);
    let last = cluster.nodes[2].as_ref().unwrap();
    let admin = last.admin_address();
    assert!(last.serves().await);
    loop {
        let (status, why) = http_get(admin, "/readyz").await;
        assert_eq!(status, 503, "it is ready without a link with node-1");
        if why == "not yet connected to node-1\n" {
            break;
        }
    }

    // The node does not wait for a member that no peer is connected to.
    cluster.stop_node(1);
    let stopped = std::time::Instant::now();
    while http_get(admin, "/readyz").await.0 != 200 {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    assert!(stopped.elapsed().as_secs() < 30, "the node waited for its full readiness timeout");
    assert_eq!(http_get(admin, "/readyz?peers=1").await.0, 200);
    assert_eq!(http_get(admin, "/readyz?peers=2").await.0, 503);
}
