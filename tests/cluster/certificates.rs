//! A cluster as an operator makes it: certificates by `merganser cert`, nodes by `merganser serve`; and who does not come in.

use crate::operator::{NODES, Operator};
use crate::{eventually, text};
use anyhow::ensure;
use std::path::Path;
use tokio::process::Child;

#[tokio::test]
async fn a_cluster_is_made_of_three_commands_and_lets_in_its_own_and_nobody_else() {
    let (ours, others) = (Operator::new("three-nodes").await, Operator::new("three-nodes").await);
    let mut nodes: Vec<Child> =
        (0..NODES.len()).map(|node| ours.serve(node, &ours.certs("nodes").join(NODES[node]), &[])).collect();
    let ada = ours.certs("clients/ada");
    eventually("the nodes are linked", async || {
        ensure!(ours.figure("links").await? == 2.0, "not yet");
        Ok(())
    })
    .await;
    text(&ours.ask(&ada, &["keyspace", "create", "carts", "--policy", "siblings"]).await);
    text(&ours.ask(&ada, &["put", "carts", "ada", "milk", "--blind", "--write", "ALL"]).await);

    // A client that believes our authority, and has no certificate of its own.
    let nobody = ours.dir.path().join("nobody");
    std::fs::create_dir(&nobody).unwrap();
    std::fs::copy(ada.join("ca.crt"), nobody.join("ca.crt")).unwrap();
    let rows: [(&Path, &str); 4] = [
        (Path::new("none"), "it speaks TLS"),
        (&nobody, "it wants a certificate"),
        (&others.certs("clients/ada"), "another authority"),
        (&ours.dir.path().join("nowhere"), "nowhere/ca.crt"),
    ];
    for (tls, expected) in rows {
        let refused = ours.ask(tls, &["get", "carts", "ada"]).await;
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && said.contains(expected), "{}: {said}", tls.display());
    }
    assert!(ours.figure("connections_refused_tls").await.unwrap() >= 2.0);

    // b comes back with the certificate of another cluster's b: it is not linked, and both sides say why.
    nodes[1].kill().await.unwrap();
    nodes[1] = ours.serve(1, &others.certs("nodes/b"), &[]);
    eventually("both say why they are not linked", async || {
        for log in [ours.log(0), ours.log(1)] {
            let says = log.contains("another authority") || log.contains("refuses this node's certificate");
            ensure!(says, "one does not yet: {log}");
        }
        ensure!(ours.figure("links").await? == 1.0, "it is linked");
        Ok(())
    })
    .await;
    // With its own it is.
    nodes[1].kill().await.unwrap();
    nodes[1] = ours.serve(1, &ours.certs("nodes/b"), &[]);
    eventually("b is linked again", async || {
        ensure!(ours.figure("links").await? == 2.0, "not yet");
        Ok(())
    })
    .await;

    // a comes back without TLS. It dials c, and b dials it: both diallers say what is wrong.
    nodes[0].kill().await.unwrap();
    nodes[0] = ours.serve(0, Path::new("none"), &[]);
    eventually("the diallers say who speaks TLS", async || {
        for (node, expected) in [(0, "the other side speaks TLS"), (1, "it does not speak TLS")] {
            let log = ours.log(node);
            ensure!(log.lines().any(|line| line.contains("link_failed") && line.contains(expected)), "{log}");
        }
        Ok(())
    })
    .await;

    // One that is told another's certificate does not start.
    nodes[2].kill().await.unwrap();
    let mut mistaken = ours.serve(2, &ours.certs("nodes/b"), &[]);
    assert!(!mistaken.wait().await.unwrap().success());
    let said = ours.log(2);
    assert!(
        said.contains("certificate of merganser://three-nodes/b, and this node is merganser://three-nodes/c"),
        "{said}"
    );
}
