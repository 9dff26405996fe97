//! Tests of the Conflicts service: limits, paging, retries, expiry and rights.

use crate::cluster::{Cluster, single};
use crate::rights::{closed, connect};
use bytes::Bytes;
use merganser_client::{Client, Error, KeyspaceUpdate};
use merganser_proto::v1::{self, dry_run_request::Candidate, policy_answer::Kind, resolve_request::Choice};
use prost::Message;
use std::collections::BTreeSet;
use std::time::Duration;

/// Starts a node whose keyspace `k` has this policy, ancestors and a conflict log, and stores no resolutions.
async fn logging(policy: &str) -> (Cluster, Client) {
    let cluster = single(policy).await;
    let client = Client::builder()
        .timeout(Duration::from_secs(60))
        .connect([&cluster.members[0].client_address])
        .await
        .unwrap();
    let settings = v1::KeyspaceSettings {
        conflict_log_ms: Some(3_600_000),
        write_back_never: true,
        ancestors: Some(4),
        ..Default::default()
    };
    client.admin().change_keyspace("k", KeyspaceUpdate { settings, ..Default::default() }).await.unwrap();
    (cluster, client)
}

fn explain(key: &str) -> v1::ExplainRequest {
    v1::ExplainRequest { keyspace: "k".into(), key: key.to_owned().into(), ..Default::default() }
}

fn dry_run(candidate: Candidate) -> v1::DryRunRequest {
    v1::DryRunRequest { keyspace: "k".into(), candidate: Some(candidate), ..Default::default() }
}

/// Reads a key until its explanation satisfies `is_done`.
async fn read_until(
    client: &Client,
    key: &str,
    is_done: impl Fn(&v1::ExplainReply) -> bool,
) -> v1::ExplainReply {
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    let waiting = async {
        loop {
            ticks.tick().await;
            client.keyspace("k").get(key).await.unwrap();
            let reply = client.conflicts().explain(explain(key)).await.unwrap();
            if is_done(&reply) {
                return reply;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(90), waiting).await.unwrap()
}

async fn logged(client: &Client, key: &str) -> v1::ConflictEntry {
    read_until(client, key, |reply| !reply.entries.is_empty()).await.entries.remove(0)
}

#[tokio::test]
async fn an_explanation_has_the_ancestor_and_the_graph_and_a_pick_may_be_retried() {
    let (_cluster, client) = logging("siblings").await;
    let (keys, conflicts) = (client.keyspace("k").with_ttl(Duration::from_secs(3_600)), client.conflicts());
    let base = keys.put_blind("a", "milk").await.unwrap().context;
    for value in ["milk, tea", "milk, eggs"] {
        keys.put("a", value, &base).await.unwrap();
    }
    let found = conflicts.explain(explain("a")).await.unwrap();
    assert_eq!(found.ancestors[0].contents[0].value, "milk");
    let graph: Vec<_> = found.history.iter().map(|node| (node.version, &node.parents[..])).collect();
    assert_eq!(graph, [(None, &[][..]), (Some(0), &[0]), (Some(1), &[0])]);
    assert_eq!(found.versions[0].writers, [found.replicas[0].node.clone()]);

    let pick = v1::ResolveRequest {
        keyspace: "k".into(),
        key: "a".into(),
        context: found.context,
        choice: Some(Choice::Pick(found.versions[0].dots[0])),
        request_id: vec![1; 16].into(),
        ..Default::default()
    };
    let first = conflicts.resolve(pick.clone()).await.unwrap();
    assert_eq!(conflicts.resolve(pick).await.unwrap().dot, first.dot);
    let [kept] = &conflicts.explain(explain("a")).await.unwrap().versions[..] else {
        panic!("expected one version")
    };
    assert_eq!(kept.content, found.versions[0].content);
    assert!(kept.expires_at_ms.abs_diff(found.versions[0].expires_at_ms) < 60_000, "{kept:?}");
}

#[tokio::test]
async fn keys_of_every_policy_are_explained() {
    for policy in ["lww", "lattice:pn-counter"] {
        let cluster = single(policy).await;
        let client = connect(&cluster, "").await.unwrap();
        let (keys, conflicts) =
            (client.keyspace("k").with_timeout(Duration::from_secs(60)), client.conflicts());
        assert_eq!(conflicts.explain(explain("a")).await.unwrap().answer.unwrap().kind(), Kind::NotFound);
        if policy == "lww" { keys.put_blind("a", "1").await } else { keys.apply("a", "+1").await }.unwrap();
        let found = conflicts.explain(explain("a")).await.unwrap();
        assert_eq!(
            Some(&found.answer.unwrap().content.unwrap().value),
            keys.get("a").await.unwrap().value().unwrap()
        );
        assert!(
            found.replicas[0].current
                && found.replicas[0].versions == [0]
                && found.log_note.contains("no conflict log")
        );
        assert_eq!(
            conflicts.dry_run(dry_run(Candidate::Plugin("lww".into()))).await.unwrap_err().code(),
            "invalid_argument"
        );
    }
}

#[tokio::test]
async fn a_large_entry_fits_in_a_reply_and_the_retry_of_its_undo_spares_later_writes() {
    let (_cluster, client) = logging("resolver:lww").await;
    let (keys, conflicts) = (client.keyspace("k"), client.conflicts());
    let value = |byte: u8| Bytes::from(vec![byte; 1 << 20]);
    for byte in 0..5 {
        keys.put_blind("a", value(byte)).await.unwrap();
    }
    let v1::ConflictEntry { id, inputs, .. } = logged(&client, "a").await;
    let second = Some(inputs[1].dots[0]);
    let entry = conflicts
        .entry(v1::GetConflictEntryRequest { keyspace: "k".into(), id: id.clone(), whole: second })
        .await
        .unwrap();
    assert!(entry.encoded_len() <= 4 << 20 && entry.inputs[1].content.as_ref().unwrap().value == value(1));
    assert!(conflicts.explain(explain("a")).await.unwrap().encoded_len() <= 4 << 20);

    let mut undo = v1::UndoRequest {
        keyspace: "k".into(),
        id,
        force: true,
        request_id: vec![1; 16].into(),
        ..Default::default()
    };
    assert!(conflicts.undo(undo.clone()).await.unwrap_err().what().contains("4 inputs differ"));
    undo.input = second;
    let first = conflicts.undo(undo.clone()).await.unwrap();
    let mut restored = keys.get("a").await.unwrap();
    assert!(restored.value().unwrap() == Some(&value(1)));
    restored.put("later").await.unwrap();
    assert_eq!(conflicts.undo(undo).await.unwrap().dot, first.dot);
    assert_eq!(keys.get("a").await.unwrap().value().unwrap().unwrap(), "later");
}

#[tokio::test]
async fn an_expired_input_comes_back_only_with_a_new_time_to_live() {
    let (_cluster, client) = logging("resolver:lww").await;
    let (keys, conflicts) = (client.keyspace("k"), client.conflicts());
    // A slow machine needs a longer time to log the conflict before it expires.
    for (key, ttl_ms) in [("a", 300), ("b", 3_000), ("c", 30_000)] {
        keys.with_ttl(Duration::from_millis(ttl_ms)).put_blind(key, "brief").await.unwrap();
        keys.put_blind(key, "lasting").await.unwrap();
        let Some(entry) = read_until(&client, key, |reply| reply.versions.len() == 1).await.entries.pop()
        else {
            continue;
        };
        let undo = v1::UndoRequest { keyspace: "k".into(), id: entry.id, ..Default::default() };
        assert!(conflicts.undo(undo.clone()).await.unwrap_err().what().contains("has expired"));
        conflicts.undo(v1::UndoRequest { ttl_ms: Some(0), ..undo }).await.unwrap();
        return assert_eq!(keys.get(key).await.unwrap().value().unwrap().unwrap(), "brief");
    }
    panic!("no conflict was logged");
}

async fn entries(client: &Client, key: &str) -> usize {
    let request =
        v1::ConflictLogRequest { keyspace: "k".into(), key: key.to_owned().into(), ..Default::default() };
    let listed = client.conflicts().log(request).await.unwrap().entries.len();
    assert_eq!(client.conflicts().explain(explain(key)).await.unwrap().entries.len(), listed);
    listed
}

/// Resolves a key by hand, to the version with this value.
async fn pick(client: &Client, key: &str, value: &str) {
    let shown = client.conflicts().explain(explain(key)).await.unwrap();
    let has_value = |version: &&v1::KeyVersion| version.content.as_ref().unwrap().value == value;
    let choice = Some(Choice::Pick(shown.versions.iter().find(has_value).unwrap().dots[0]));
    let (keyspace, key, context) = ("k".into(), key.to_owned().into(), shown.context);
    client
        .conflicts()
        .resolve(v1::ResolveRequest { keyspace, key, context, choice, ..Default::default() })
        .await
        .unwrap();
}

#[tokio::test]
async fn a_key_that_is_created_again_has_no_entries_of_its_predecessor() {
    let (_cluster, client) = logging("siblings").await;
    let keys = client.keyspace("k");
    for key in ["blind", "absent", "read"] {
        keys.put_blind(key, "secret").await.unwrap();
        keys.put_blind(key, "other").await.unwrap();
        pick(&client, key, "other").await;
        let written = keys.put(key, "later", keys.get(key).await.unwrap().context()).await.unwrap();
        let written = keys.put(key, "latest", &written.context).await.unwrap();
        assert_eq!(entries(&client, key).await, 1, "an entry outlasts later writes");

        // No delete tells the log of an expiry.
        keys.with_ttl(Duration::from_millis(1)).put(key, "brief", &written.context).await.unwrap();
        read_until(&client, key, |reply| reply.versions.is_empty()).await;
        match key {
            "blind" => keys.put_blind(key, "new").await,
            "absent" => keys.put_if_absent(key, "new").await,
            _ => keys.put(key, "new", keys.get(key).await.unwrap().context()).await,
        }
        .unwrap();
        assert_eq!(entries(&client, key).await, 0, "{key}");
        keys.put_blind(key, "newer").await.unwrap();
        pick(&client, key, "new").await;
        assert_eq!(entries(&client, key).await, 1, "{key}");
    }
}

#[tokio::test]
async fn the_pick_of_a_version_that_expires_can_still_be_undone() {
    let (_cluster, client) = logging("siblings").await;
    let keys = client.keyspace("k");
    keys.put_blind("a", "lasting").await.unwrap();
    keys.with_ttl(Duration::from_secs(5)).put_blind("a", "brief").await.unwrap();
    pick(&client, "a", "brief").await;
    let entry = read_until(&client, "a", |reply| reply.versions.is_empty()).await.entries.remove(0);
    let undo = v1::UndoRequest { keyspace: "k".into(), id: entry.id, force: true, ..Default::default() };
    client.conflicts().undo(undo).await.unwrap();
    assert_eq!(keys.get("a").await.unwrap().value().unwrap().unwrap(), "lasting");
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn pages_name_each_conflict_once_and_a_dry_run_is_not_counted() {
    const KEYS: usize = 150;
    let (_cluster, client) = logging("resolver:lww").await;
    let (keys, conflicts) = (client.keyspace("k"), client.conflicts());
    for value in [r#"{"a":1}"#, r#"{"b":2}"#] {
        futures::future::try_join_all((0..KEYS).map(|key| keys.put_blind(key.to_string(), value)))
            .await
            .unwrap();
    }
    let mut ids = Vec::new();
    for key in 0..5 {
        ids.push(logged(&client, &key.to_string()).await.id);
    }
    ids.sort();
    let mut log = v1::ConflictLogRequest { keyspace: "k".into(), limit: 2, ..Default::default() };
    while !ids.is_empty() {
        let page = conflicts.log(log.clone()).await.unwrap();
        page.entries.into_iter().for_each(|entry| assert_eq!(Some(entry.id), ids.pop()));
        log.page = page.next;
    }

    let stats = client.admin().plugin_stats().await.unwrap();
    let (mut request, mut found) = (dry_run(Candidate::Plugin("json-merge".into())), BTreeSet::new());
    loop {
        let page = conflicts.dry_run(request.clone()).await.unwrap();
        assert!(page.findings.len() < KEYS);
        for finding in page.findings {
            assert_eq!(finding.diff, ["+ /a: `1`"]);
            assert!(found.insert((finding.key, finding.entry_id)));
        }
        request.page = page.next;
        if request.page.is_empty() {
            break;
        }
    }
    assert_eq!(found.len(), KEYS + 5);
    assert_eq!(client.admin().plugin_stats().await.unwrap(), stats);
}

#[tokio::test]
async fn each_call_needs_its_rights() {
    for (rights, expected) in [
        (&["write:k", "attach:k", "read:other"][..], ["read", "read", "read", "read", "read", "publish"]),
        (&["read:k"], ["", "write", "write", "attach", "attach", "publish"]),
        (&["read:k", "write:k", "attach:k"], ["", "", "", "", "publish", "publish"]),
        (&["read:k", "attach:k", "publish"], ["", "write", "write", "", "", ""]),
    ] {
        let (cluster, _, token) = closed(rights).await;
        let client = connect(&cluster, &token).await.unwrap();
        let conflicts = client.conflicts();
        let errors = [
            conflicts.explain(explain("a")).await.err(),
            conflicts.undo(v1::UndoRequest { keyspace: "k".into(), ..Default::default() }).await.err(),
            conflicts.resolve(v1::ResolveRequest { keyspace: "k".into(), ..Default::default() }).await.err(),
            conflicts.dry_run(dry_run(Candidate::Plugin("unknown".into()))).await.err(),
            conflicts.dry_run(dry_run(Candidate::Module("no module".into()))).await.err(),
            client.admin().download_plugin("lww").await.err(),
        ];
        let missing = errors.map(|error| match error {
            Some(Error::MissingRight { right, .. }) => right,
            _ => String::new(),
        });
        assert_eq!(missing, expected, "{rights:?}");
    }
}
