//! Tests changing the module of a replicated type, and removals from a state that was put.

use crate::cluster::{Cluster, single};
use merganser_client::{Client, Error, KeyspaceUpdate, Level};
use merganser_proto::v1::{self, dry_run_request::Candidate, policy_answer::Kind};
use std::time::Duration;

/// Starts a node whose keyspace `k` has this policy.
async fn start(policy: &str) -> (Cluster, Client) {
    let cluster = single(policy).await;
    let builder = Client::builder().timeout(Duration::from_secs(120));
    let client = builder.connect([&cluster.members[0].client_address]).await.unwrap();
    (cluster, client)
}

/// Returns a built-in module with an empty custom section appended, which changes only its hash.
fn copy_of(name: &str) -> Vec<u8> {
    let module = merganser_plugin_host::built_in().iter().find(|it| it.name == name).unwrap();
    [module.wasm, b"\0\x02\x01x"].concat()
}

/// Like [`start`], with a pushed copy of a built-in module.
async fn start_copy(name: &str) -> (Cluster, Client) {
    let (cluster, client) = start(name).await;
    client.admin().upload_plugin("copy", copy_of(name), |_| {}).await.unwrap();
    attach(&client, "copy", true).await.unwrap();
    (cluster, client)
}

async fn attach(client: &Client, policy: &str, force_lattice_change: bool) -> Result<v1::Keyspace, Error> {
    let settings = v1::KeyspaceSettings { policy: policy.into(), ..Default::default() };
    client
        .admin()
        .change_keyspace("k", KeyspaceUpdate { settings, force_lattice_change, ..Default::default() })
        .await
}

/// Returns the number of states that were tried, and the kind of each finding.
async fn dry_run(client: &Client, plugin: &str) -> (u32, Vec<Kind>) {
    let candidate = Some(Candidate::Plugin(plugin.into()));
    let mut request = v1::DryRunRequest { keyspace: "k".into(), candidate, ..Default::default() };
    let (mut states, mut kinds) = (0, Vec::new());
    loop {
        let page = client.conflicts().dry_run(request.clone()).await.unwrap();
        states += page.states;
        kinds.extend(page.findings.iter().map(|finding| finding.after.as_ref().unwrap().kind()));
        if page.next.is_empty() {
            return (states, kinds);
        }
        request.page = page.next;
    }
}

fn assert_says(error: Error, code: &str, parts: &[&str]) {
    let said = error.to_string();
    assert!(error.code() == code && parts.iter().all(|part| said.contains(part)), "{}: {said}", error.code());
}

#[tokio::test]
async fn compatible_module_needs_no_force() {
    let (_cluster, client) = start_copy("pn-counter").await;
    let keys = client.keyspace("k");
    keys.apply("a", "+5").await.unwrap();
    assert_eq!(dry_run(&client, "pn-counter").await, (1, vec![]));
    attach(&client, "pn-counter", false).await.unwrap();
    keys.apply("a", "+1").await.unwrap();

    let back = client.admin().rollback_keyspace("k").await.unwrap();
    assert_eq!((&*back.settings.unwrap().policy, &*back.previous_policy), ("lattice:copy", ""));
    assert_eq!(keys.query("a", "").await.unwrap().result, "6");
    let again = client.admin().rollback_keyspace("k").await.unwrap_err();
    assert!(again.to_string().contains("rolled back already"), "{again}");
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn incompatible_module_is_refused() {
    let (_cluster, client) = start("lattice:pn-counter").await;
    let (keys, admin) = (client.keyspace("k"), client.admin());
    let refused = attach(&client, "or-set", false).await.unwrap_err();
    assert_says(refused, "invalid_argument", &["a state that the attached module can write"]);
    // These fill more than a page of a dry run.
    for number in 0..120 {
        keys.apply(format!("a{number}"), "+5").await.unwrap();
    }
    assert_eq!(dry_run(&client, "or-set").await, (120, vec![Kind::Failed; 120]));
    let refused = attach(&client, "or-set", false).await.unwrap_err();
    assert_says(
        refused,
        "invalid_argument",
        &["the key \"a", "not a state of this", "--force-lattice-change"],
    );

    attach(&client, "or-set", true).await.unwrap();
    let unreadable = "cannot read the stored state";
    assert_says(keys.query("a0", "").await.unwrap_err(), "unresolved", &[unreadable]);
    assert_says(keys.apply("a0", r#"{"add":"x"}"#).await.unwrap_err(), "unresolved", &[unreadable]);
    let explain = v1::ExplainRequest { keyspace: "k".into(), key: "a0".into(), ..Default::default() };
    let answer = client.conflicts().explain(explain).await.unwrap().answer.unwrap();
    assert!(answer.kind() == Kind::Failed && answer.reason.contains(unreadable), "{answer:?}");

    admin.rollback_keyspace("k").await.unwrap();
    assert_eq!(keys.query("a0", "").await.unwrap().result, "5");
    assert_says(keys.query("a0", "none").await.unwrap_err(), "invalid_argument", &["path"]);
    assert_says(keys.apply("a0", "none").await.unwrap_err(), "invalid_value", &["whole number"]);
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn rollback_checks_newer_states() {
    let (_cluster, client) = start("lattice:pn-counter").await;
    attach(&client, "or-set", true).await.unwrap();
    client.keyspace("k").apply("b", r#"{"add":"x"}"#).await.unwrap();
    let refused = client.admin().rollback_keyspace("k").await.unwrap_err();
    assert_says(
        refused,
        "invalid_argument",
        &["cannot read the state of the key \"b\"", "--force-lattice-change"],
    );
    let forced = client.admin().force_rollback_keyspace("k").await.unwrap();
    assert_eq!(forced.settings.unwrap().policy, "lattice:pn-counter");
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn removal_takes_imported_elements_after_another_write() {
    for (policy, add, left) in
        [("or-set", r#"{"add":"tea"}"#, r#"["jam"]"#), ("lww-map", r#"{"set":{"tea":1}}"#, r#"{"jam":1}"#)]
    {
        let ((_cluster, client), (_other_cluster, other)) = (start_copy(policy).await, start(policy).await);
        let (keys, source) = (client.keyspace("k"), other.keyspace("k"));
        source.apply("a", add).await.unwrap();
        let state = source.get("a").await.unwrap().value().unwrap().unwrap().clone();
        keys.put_blind("a", state.clone()).await.unwrap();
        let read = keys.query("a", "").await.unwrap();
        keys.apply("a", add.replace("tea", "jam")).await.unwrap();
        keys.apply_after("a", r#"{"clear":true}"#, &read.context).await.unwrap();
        assert_eq!(keys.query("a", "").await.unwrap().result, left);

        // The context cannot tell which of two puts brought the tea.
        keys.put_blind("b", state.clone()).await.unwrap();
        let read = keys.query("b", "").await.unwrap();
        keys.put_blind("b", state).await.unwrap();
        let refused = keys.apply_after("b", r#"{"clear":true}"#, &read.context).await.unwrap_err();
        assert_says(refused, "invalid_value", &["read again"]);
    }
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn a_reset_takes_own_increments_or_fails() {
    let mut cluster = Cluster::start(2);
    cluster.formed().await;
    cluster.keyspace("k", "lattice:pn-counter", 2).await;
    let builder = Client::builder().timeout(Duration::from_secs(120));
    let client = builder.connect(cluster.members.iter().map(|it| &it.client_address)).await.unwrap();
    let keys = client.keyspace("k").with_write_level(Level::One);
    cluster.stop_node(1);
    keys.apply("a", "+5").await.unwrap();
    cluster.stop_node(0);
    cluster.start_node(1);
    keys.apply("a", "+1").await.unwrap();
    assert_eq!(keys.apply("a", "reset").await.unwrap_err().code(), "stale");

    cluster.start_node(0);
    cluster.formed().await;
    keys.apply("a", "reset").await.unwrap();
    assert_eq!(keys.query("a", "").await.unwrap().result, "0");
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn a_pushed_module_checks_sizes() {
    let (_cluster, client) = start_copy("automerge").await;
    let data = concat!(env!("CARGO_MANIFEST_DIR"), "/../plugins/automerge/tests/data");
    let [large, more] = ["text-2550000", "nulls-300000-bb"]
        .map(|name| std::fs::read(format!("{data}/{name}.automerge")).unwrap());
    let keys = client.keyspace("k");
    keys.put_blind("a", large).await.unwrap();
    // The key is unresolved until the first put has been validated.
    let refused = loop {
        let error = keys.put_blind("a", more.clone()).await.unwrap_err();
        if error.code() != "unresolved" {
            break error;
        }
    };
    assert_says(refused, "invalid_value", &["the limit is 2700000"]);
}
