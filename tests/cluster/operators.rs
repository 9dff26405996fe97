//! Tests concurrent metadata changes through different nodes: every acknowledged change takes effect, and two
//! conflicting changes never both succeed.

use crate::{direct, eventually, executable, merganser, text};
use anyhow::ensure;
use merganser_client::{Error, KeyspaceUpdate, proto::KeyspaceSettings};
use merganser_examples::local::LocalCluster;

const CREATIONS: usize = 60;
const UPDATES: usize = 50;

fn policy(policy: &str) -> KeyspaceSettings {
    KeyspaceSettings { policy: policy.into(), ..KeyspaceSettings::default() }
}

fn change(settings: KeyspaceSettings) -> KeyspaceUpdate {
    KeyspaceUpdate { settings, ..KeyspaceUpdate::default() }
}

#[tokio::test]
#[ignore = "long: changes the members or metadata of a real cluster"]
async fn changes_at_one_instant_through_two_nodes_are_ordered() {
    let cluster = LocalCluster::start(executable()).await.unwrap();
    let addresses = cluster.addresses();
    // The node given by `--node` must be the one that responds.
    for node in cluster.nodes() {
        let created = merganser(&cluster, std::slice::from_ref(&node.client), &["cluster", "status"]).await;
        let created = String::from_utf8_lossy(&created.stdout).into_owned();
        assert!(created.contains(&format!("as {} sees them", node.name)), "{created}");
    }
    let [a, b, c] = [0, 1, 2].map(|node| addresses[node].clone());
    let [a, b, c] = [
        direct(&cluster, &a).await.admin(),
        direct(&cluster, &b).await.admin(),
        direct(&cluster, &c).await.admin(),
    ];

    // Of two concurrent creations of one keyspace, exactly one succeeds.
    for round in 0..CREATIONS {
        let name = format!("x{round}");
        let (first, second) = tokio::join!(
            a.create_keyspace(&name, policy("siblings")),
            c.create_keyspace(&name, policy("lww")),
        );
        let created: Vec<String> = [&first, &second]
            .into_iter()
            .filter_map(|reply| reply.as_ref().ok())
            .map(|keyspace| keyspace.settings.clone().unwrap_or_default().policy)
            .collect();
        assert_eq!(created.len(), 1, "round {round}: {first:?} {second:?}");
        assert!(
            matches!(first.as_ref().err().or(second.as_ref().err()), Some(Error::AlreadyExists { .. })),
            "round {round}: {first:?} {second:?}"
        );
        for admin in [&a, &b, &c] {
            eventually("all know the one that was made", async || {
                let known = admin.keyspace(&name).await?.settings.unwrap_or_default().policy;
                ensure!(known == created[0], "{known} and not {}", created[0]);
                Ok(())
            })
            .await;
        }
    }

    // Of two concurrent updates, none that is acknowledged may be lost.
    for round in 1..=UPDATES {
        let ttl_ms = round as u64 * 3_600_000;
        let most = 10 + round as u32;
        let ttl = KeyspaceSettings { ttl_ms: Some(ttl_ms), ..KeyspaceSettings::default() };
        let siblings = KeyspaceSettings { siblings_max: most, ..KeyspaceSettings::default() };
        let (first, second) =
            tokio::join!(a.change_keyspace("x0", change(ttl)), b.change_keyspace("x0", change(siblings)));
        assert!(first.is_ok() || second.is_ok(), "round {round}: {first:?} {second:?}");
        for refused in [&first, &second].into_iter().filter_map(|reply| reply.as_ref().err()) {
            assert!(matches!(refused, Error::Conflict { .. }), "round {round}: {refused}");
        }
        for admin in [&a, &b, &c] {
            eventually("what was acknowledged holds everywhere", async || {
                let now = admin.keyspace("x0").await?.settings.unwrap_or_default();
                ensure!(first.is_err() || now.ttl_ms == Some(ttl_ms), "{now:?}");
                ensure!(second.is_err() || now.siblings_max == most, "{now:?}");
                Ok(())
            })
            .await;
        }
    }
}

#[tokio::test]
#[ignore = "long: changes the members or metadata of a real cluster"]
async fn the_last_of_three_nodes_serves_its_keys_and_an_operator_recovers_the_metadata_on_it() {
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let last = [cluster.addresses()[2].clone()];
    let run = async |cluster: &LocalCluster, line: &str| {
        merganser(cluster, &last, &line.split(' ').collect::<Vec<_>>()).await
    };
    let expect_output = async |cluster: &LocalCluster, line: &str, words: &str| {
        eventually(line, async || {
            let output = run(cluster, line).await;
            let said = String::from_utf8([output.stdout, output.stderr].concat())?;
            ensure!(said.contains(words), "{said}");
            Ok(())
        })
        .await
    };
    text(&run(&cluster, "keyspace create before").await);
    text(&run(&cluster, "put before key value --blind --write all").await);
    expect_output(&cluster, "cluster recover --lost a --yes", "a is not lost").await;

    cluster.console("kill a").await.unwrap();
    cluster.console("kill b").await.unwrap();
    expect_output(&cluster, "keyspace create after", "cluster recover --help").await;
    expect_output(&cluster, "cluster status", "run `merganser cluster recover --lost a,b`").await;
    expect_output(&cluster, "get before key --read one", "value").await;
    for wanted in ["add --yes", "only on a, b are lost; that can be any write to before"] {
        expect_output(&cluster, "cluster recover --lost a,b", wanted).await;
    }
    expect_output(&cluster, "cluster recover --lost a", "start b first").await;
    expect_output(&cluster, "cluster recover --lost a,b --yes", "of generation 2; voters: c").await;
    text(&run(&cluster, "keyspace create after").await);
    expect_output(&cluster, &format!("cluster outcome 2-{:032}", 0), "never will be").await;
    expect_output(&cluster, "cluster outcome nonsense", "is not a valid change id").await;

    // One node returns empty. The other returns with the disk that was declared lost, and must not use its
    // data.
    cluster.console("wipe a").await.unwrap();
    cluster.console("restart b").await.unwrap();
    expect_output(&cluster, "cluster status", "voters: a, b, c").await;
    expect_output(&cluster, "get before key --read all", "value").await;

    // Most voters lose their disks at once.
    for line in ["kill b", "wipe a", "wipe b"] {
        cluster.console(line).await.unwrap();
    }
    expect_output(&cluster, "doctor", "the cluster metadata cannot be changed").await;
    expect_output(&cluster, "cluster status", "until `merganser cluster recover` is run").await;
}
