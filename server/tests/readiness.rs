//! `/readyz` of a node that has started waits for its links.

use crate::admin::http_get;
use crate::cluster::{Cluster, free_address};
use merganser_server::start;

#[tokio::test]
async fn a_node_is_not_ready_until_it_is_linked_with_the_members_that_its_peers_see() {
    let mut cluster = Cluster::addresses(3);
    // The nodes 1 and 2 each look for the other at a wrong address.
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
        if why == "not linked yet with node-1\n" {
            break;
        }
    }

    // It does not wait for a member that nobody sees any more.
    cluster.stop_node(1);
    let stopped = std::time::Instant::now();
    while http_get(admin, "/readyz").await.0 != 200 {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    assert!(stopped.elapsed().as_secs() < 30, "it has waited until its time was up");
}
