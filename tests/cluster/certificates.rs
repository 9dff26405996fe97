//! Tests a cluster that is set up as an operator would, with `merganser cert` and `merganser serve`, and that
//! rejects clients and nodes without its certificates.

use crate::operator::{NODES, Operator};
use crate::{eventually, text};
use anyhow::ensure;
use std::path::Path;
use tokio::process::Child;

#[tokio::test]
async fn a_cluster_is_made_with_three_commands_and_accepts_only_its_own_certificates() {
    let (ours, others) = (Operator::new("three-nodes").await, Operator::new("three-nodes").await);
    let mut nodes: Vec<Child> =
        (0..NODES.len()).map(|node| ours.serve(node, &ours.certs("nodes").join(NODES[node]), &[])).collect();
    let ada = ours.certs("clients/ada");
    eventually("the nodes are linked", async || {
        ensure!(ours.metric("links").await? == 2.0, "not yet");
        Ok(())
    })
    .await;
    text(&ours.ask(&ada, &["keyspace", "create", "carts", "--policy", "siblings"]).await);
    text(&ours.ask(&ada, &["put", "carts", "ada", "milk", "--blind", "--write", "ALL"]).await);

    // A client that trusts our certificate authority, but has no certificate.
    let nobody = ours.dir.path().join("nobody");
    std::fs::create_dir(&nobody).unwrap();
    std::fs::copy(ada.join("ca.crt"), nobody.join("ca.crt")).unwrap();
    let rows: [(&Path, &str); 4] = [
        (Path::new("none"), "if it uses TLS"),
        (&nobody, "it requires a client certificate"),
        (&others.certs("clients/ada"), "not signed by the authority"),
        (&ours.dir.path().join("nowhere"), "nowhere/ca.crt"),
    ];
    for (tls, expected) in rows {
        let refused = ours.ask_briefly(tls, &["get", "carts", "ada"]).await;
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && said.contains(expected), "{}: {said}", tls.display());
    }
    // A change behind a refused handshake is not uncertain.
    let refused =
        ours.ask_briefly(&nobody, &["--json", "keyspace", "create", "other", "--policy", "lww"]).await;
    let printed: serde_json::Value = serde_json::from_slice(&refused.stdout).unwrap();
    assert_eq!(printed["error"]["code"], "unavailable", "{printed}");
    // A client can end before the node has counted its handshake.
    eventually("the refusals are counted", async || {
        ensure!(ours.metric("connections_refused_tls").await? >= 2.0);
        Ok(())
    })
    .await;

    // b returns with the certificate of another cluster's b. It cannot connect, and both sides log why.
    nodes[1].kill().await.unwrap();
    nodes[1] = ours.serve(1, &others.certs("nodes/b"), &[]);
    eventually("both say why they are not linked", async || {
        for log in [ours.log(0), ours.log(1)] {
            let says = log.contains("an authority that is not in")
                || log.contains("refused this node's certificate");
            ensure!(says, "one does not yet: {log}");
        }
        ensure!(ours.metric("links").await? == 1.0, "it is linked");
        Ok(())
    })
    .await;
    // With its own certificate, it connects.
    nodes[1].kill().await.unwrap();
    nodes[1] = ours.serve(1, &ours.certs("nodes/b"), &[]);
    eventually("b is linked again", async || {
        ensure!(ours.metric("links").await? == 2.0, "not yet");
        Ok(())
    })
    .await;

    // a returns without TLS. It dials c, and b dials it: both dialling nodes log the cause.
    nodes[0].kill().await.unwrap();
    nodes[0] = ours.serve(0, Path::new("none"), &[]);
    eventually("the diallers say who speaks TLS", async || {
        for (node, expected) in [(0, "the remote end uses TLS"), (1, "it does not use TLS")] {
            let log = ours.log(node);
            ensure!(log.lines().any(|line| line.contains("link_failed") && line.contains(expected)), "{log}");
        }
        Ok(())
    })
    .await;

    // A node that is given another node's certificate does not start.
    nodes[2].kill().await.unwrap();
    let mut mistaken = ours.serve(2, &ours.certs("nodes/b"), &[]);
    assert!(!mistaken.wait().await.unwrap().success());
    let said = ours.log(2);
    assert!(
        said.contains("certificate of merganser://three-nodes/b, and this node is merganser://three-nodes/c"),
        "{said}"
    );
}
