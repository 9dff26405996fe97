//! Replays real concurrent edits: two people type into one text, each through a different node, while the
//! network is partitioned part of the time. Afterwards every node must return exactly the trace's final text.
//!
//! The trace records for each keystroke what its author had seen. Each person is an Automerge document that
//! has seen exactly that. Their edits are put as batches of raw changes, as an editor would save them; a
//! batch may depend on changes that have not arrived yet. The test replays a part of the trace. To replay
//! all of it:
//!
//! ```text
//!   MERGANSER_TRACE=whole cargo test --workspace --test cluster trace:: -- --ignored --nocapture
//! ```
//!
//! For a part, the expected text is what Automerge computes without the store. For the whole trace, it is the
//! trace's own `endContent`.
//!
//! A second test has the TypeScript client replay the trace, with one change for each keystroke and its own sync.

use crate::{direct, eventually, executable, prepared::has_client, root};
use automerge::{
    ActorId, AutoCommit, Change, ChangeHash, ObjType, ROOT, ReadDoc as _, transaction::Transactable as _,
};
use flate2::read::GzDecoder;
use merganser_client::{Client, Keyspace, Quorum, proto::KeyspaceSettings};
use merganser_examples::local::LocalCluster;
use serde::Deserialize;
use std::{
    collections::HashMap,
    os::unix::fs::MetadataExt as _,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

const TRACE: &[u8] = include_bytes!("../data/friendsforever.json.gz");
/// The number of changes in one put: about 140 keystrokes.
const BATCH: usize = 20;
/// The number of keystrokes that the test replays.
const PART: usize = 3_000;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Trace {
    end_content: String,
    txns: Vec<Txn>,
}

#[derive(Deserialize)]
struct Txn {
    parents: Vec<usize>,
    agent: usize,
    patches: Vec<(usize, isize, String)>,
}

/// One of the two authors, and the document as that person sees it.
struct Person {
    document: AutoCommit,
    /// How many of the other person's changes this one has seen.
    seen: usize,
}

/// Every change of each person, in order, with the index of its last transaction.
type Changes = [Vec<(usize, Change)>; 2];

fn trace() -> Trace {
    let trace: Trace = serde_json::from_reader(GzDecoder::new(TRACE)).unwrap();
    assert_eq!(trace.txns.len(), 26_078, "the trace is whole");
    trace
}

/// Returns for each transaction whether it ends a change. Consecutive keystrokes of one person form one
/// change, as an editor would commit them, unless that person sees something new or the other person sees one
/// of them.
fn ends(txns: &[Txn]) -> Vec<bool> {
    let mut ends = vec![false; txns.len()];
    let mut latest = [None, None];
    for (index, txn) in txns.iter().enumerate() {
        for &parent in txn.parents.iter().filter(|&&parent| txns[parent].agent != txn.agent) {
            ends[parent] = true;
        }
        if let Some(own) = latest[txn.agent].replace(index)
            && txn.parents != [own]
        {
            ends[own] = true;
        }
    }
    latest.into_iter().flatten().for_each(|last| ends[last] = true);
    ends
}

/// Applies the transactions to two documents, each of which sees what its author saw. Returns the changes and
/// the final text.
fn typed(txns: &[Txn]) -> (Changes, String) {
    let mut template = AutoCommit::new().with_actor(ActorId::from(*b"template"));
    let text = template.put_object(ROOT, "text", ObjType::Text).unwrap();
    template.commit();
    let first = template.get_last_local_change().unwrap();

    let mut person =
        |name: u8| Person { document: template.fork().with_actor(ActorId::from([name])), seen: 0 };
    let mut people = [person(b'a'), person(b'b')];
    // Both begin with the empty document; Ada is the one who saves it.
    let mut changes: Changes = [vec![(0, first)], Vec::new()];
    let ends = ends(txns);
    let mut hashes: HashMap<usize, ChangeHash> = HashMap::new();
    let mut begins = [true, true];
    for (index, txn) in txns.iter().enumerate() {
        let (me, other) = (txn.agent, 1 - txn.agent);
        if begins[me] {
            if let Some(&latest) = txn.parents.iter().filter(|&&parent| txns[parent].agent == other).max() {
                let upto = changes[other].partition_point(|(at, _)| *at <= latest);
                let news = changes[other][people[me].seen..upto].iter().map(|(_, change)| change.clone());
                people[me].document.apply_changes(news).unwrap();
                people[me].seen = upto;
            }
            let mut seen = people[me].document.get_heads();
            let mut parents: Vec<ChangeHash> = txn.parents.iter().map(|parent| hashes[parent]).collect();
            seen.sort_unstable();
            parents.sort_unstable();
            assert!(index == 0 || seen == parents, "keystroke {index} starts from what its author saw");
        }
        let document = &mut people[me].document;
        for (position, deleted, inserted) in &txn.patches {
            document.splice_text(&text, *position, *deleted, inserted).unwrap();
        }
        begins[me] = ends[index];
        if ends[index] {
            hashes.insert(index, document.commit().expect("keystrokes are a change"));
            changes[me].push((index, document.get_last_local_change().expect("it was just made")));
        }
    }
    let [mut ada, mut ben] = people.map(|person| person.document);
    ada.merge(&mut ben).unwrap();
    let text = ada.text(&text).unwrap();
    (changes, text)
}

/// Groups a person's raw changes into batches of `BATCH`.
fn batches(changes: &[(usize, Change)]) -> Vec<Vec<u8>> {
    let raw = |batch: &[(usize, Change)]| {
        batch.iter().flat_map(|(_, change)| change.raw_bytes().to_vec()).collect()
    };
    changes.chunks(BATCH).map(raw).collect()
}

#[tokio::test]
#[ignore = "exhaustive: replays an editing trace"]
async fn exhaustive_two_people_type_through_two_nodes_and_every_node_ends_with_their_text() {
    let trace = trace();
    let whole = std::env::var("MERGANSER_TRACE").is_ok_and(|value| value == "whole");
    let keystrokes = if whole { trace.txns.len() } else { PART };
    let (changes, text) = typed(&trace.txns[..keystrokes]);
    assert!(!whole || text == trace.end_content, "Automerge alone ends as the trace says");
    let [ada, ben] = changes.map(|changes| batches(&changes));
    let put_bytes: usize = ada.iter().chain(&ben).map(Vec::len).sum();

    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let addresses = cluster.addresses();
    let [a, b] = [direct(&cluster, &addresses[0]).await, direct(&cluster, &addresses[1]).await];
    // Quorums of one let both sides of a network partition keep writing.
    let settings = KeyspaceSettings { policy: "lattice:automerge".into(), r: 1, w: 1, ..Default::default() };
    a.admin().create_keyspace("docs", settings).await.unwrap();
    let through = [a.keyspace("docs"), b.keyspace("docs")];

    let began = Instant::now();
    let rounds = ada.len().max(ben.len());
    for round in 0..rounds {
        if let Some((_, word)) = [
            (rounds / 5, "cut a | b c"),
            (rounds * 2 / 5, "heal"),
            (rounds * 3 / 5, "cut silently b | a c"),
            (rounds * 4 / 5, "heal"),
        ]
        .iter()
        .find(|(at, _)| *at == round)
        {
            cluster.console(word).await.unwrap();
        }
        tokio::join!(save(&through[0], ada.get(round)), save(&through[1], ben.get(round)));
    }
    cluster.console("heal").await.unwrap();
    let typed_in = began.elapsed();

    // A read of all replicas brings the sides together, and repairs those that lag.
    let everywhere = through[0].with_read(Quorum::All);
    eventually("all replicas answer with the text", async || read(&everywhere, &text).await).await;
    for address in &addresses {
        let own = direct(&cluster, address).await.keyspace("docs").with_read(Quorum::One);
        eventually(&format!("{address} answers with the text"), async || read(&own, &text).await).await;
    }
    report(&cluster, &a, RunStats { keystrokes, puts: ada.len() + ben.len(), put_bytes, typed_in, began })
        .await;
    cluster.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "exhaustive: replays an editing trace"]
async fn exhaustive_two_devices_sync_across_partitions_and_a_new_one_gets_their_text() {
    if !has_client("typescript") {
        return;
    }
    let whole = std::env::var("MERGANSER_TRACE").is_ok_and(|value| value == "whole");
    let keystrokes = if whole { trace().txns.len() } else { PART };
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let client = direct(&cluster, &cluster.addresses()[0]).await;
    let settings = KeyspaceSettings { policy: "lattice:automerge".into(), r: 1, w: 1, ..Default::default() };
    client.admin().create_keyspace("docs", settings).await.unwrap();

    let mut replay = tokio::process::Command::new(root().join("clients/typescript/run"));
    replay.arg("replay-automerge").arg(root().join("tests/data/friendsforever.json.gz"));
    replay.arg(keystrokes.to_string()).arg(cluster.certificates()).args(cluster.addresses());
    let mut replay = replay.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut commands = BufReader::new(replay.stdout.take().unwrap()).lines();
    let mut done = replay.stdin.take().unwrap();
    while let Some(command) = commands.next_line().await.unwrap() {
        cluster.console(&command).await.unwrap();
        done.write_all(b"\n").await.unwrap();
    }
    assert!(replay.wait().await.unwrap().success(), "all three devices have the expected text");
    cluster.stop().await.unwrap();
}

async fn save(docs: &Keyspace, batch: Option<&Vec<u8>>) {
    if let Some(changes) = batch {
        docs.join("episode", changes.clone()).await.unwrap();
    }
}

async fn read(docs: &Keyspace, expected: &str) -> anyhow::Result<()> {
    let answer = docs.query("episode", "text").await?;
    anyhow::ensure!(answer.result == expected, "{} bytes instead of {}", answer.result.len(), expected.len());
    Ok(())
}

struct RunStats {
    keystrokes: usize,
    puts: usize,
    put_bytes: usize,
    typed_in: Duration,
    began: Instant,
}

/// Prints statistics, which are visible with `--nocapture`.
async fn report(cluster: &LocalCluster, client: &Client, stats: RunStats) {
    let RunStats { keystrokes, puts, put_bytes, typed_in, began } = stats;
    let entry = client.keyspace("docs").get("episode").await.unwrap();
    let state = entry.value().unwrap().map_or(0, |value| value.len());
    let mut calls = 0.0;
    let mut stored = 0;
    for node in cluster.nodes() {
        let status = client.admin().status_of(&node.client).await.unwrap();
        calls += status
            .metrics
            .iter()
            .filter(|metric| metric.name == "plugin_calls")
            .map(|m| m.value)
            .sum::<f64>();
        stored += size(&node.dir.join("data"));
    }
    println!(
        "{keystrokes} keystrokes in {puts} puts of {put_bytes} bytes: typed in {:.1} s, equal everywhere after {:.1} s; \
         the state has {state} bytes, the three nodes keep {stored} bytes on disk and made {calls} plugin calls",
        typed_in.as_secs_f64(),
        began.elapsed().as_secs_f64(),
    );
}

fn size(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size(&entry.path())).sum(),
        // Count allocated blocks, because logs are sized in advance.
        Err(_) => std::fs::metadata(path).map_or(0, |file| file.blocks() * 512),
    }
}
