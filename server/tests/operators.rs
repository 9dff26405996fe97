//! Tests of the APIs for operators and tools: reflection, health, status, keyspaces and plugins.

use crate::cluster::{Cluster, metric, problem, put, single};
use merganser_proto::v1::keyspaces_client::KeyspacesClient;
use merganser_proto::v1::plugins_client::PluginsClient;
use merganser_proto::v1::{
    ApplyRequest, CreateKeyspaceRequest, GetPluginRequest, KeyspaceSettings, ListPluginsRequest,
    QueryRequest, Quorums, RemovePluginRequest, UpdateKeyspaceRequest, node_status::Link,
};
use tonic::Code;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus};
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

#[tokio::test]
async fn reflection_lists_the_public_services_and_health_says_serving() {
    let cluster = Cluster::start(1);
    let channel = cluster.channel(0).await;
    let request = ServerReflectionRequest {
        message_request: Some(MessageRequest::ListServices(String::new())),
        ..Default::default()
    };
    let mut reflection = ServerReflectionClient::new(channel.clone());
    let mut replies =
        reflection.server_reflection_info(tokio_stream::once(request)).await.unwrap().into_inner();
    let Some(MessageResponse::ListServicesResponse(list)) =
        replies.message().await.unwrap().unwrap().message_response
    else {
        panic!("not a list");
    };
    let names: Vec<_> = list.service.iter().map(|service| service.name.as_str()).collect();
    for name in ["Kv", "Keyspaces", "Plugins", "Principals", "Cluster"] {
        assert!(names.contains(&format!("merganser.v1.{name}").as_str()), "{name} is not in {names:?}");
    }
    assert!(!names.iter().any(|name| name.contains("internal")));
    let mut health = HealthClient::new(channel);
    for service in ["", "merganser.v1.Kv"] {
        let request = HealthCheckRequest { service: service.into() };
        // A node listens before it has joined.
        let mut changes = health.watch(request.clone()).await.unwrap().into_inner();
        let joined =
            async { while changes.message().await.unwrap().unwrap().status() != ServingStatus::Serving {} };
        tokio::time::timeout(std::time::Duration::from_secs(30), joined).await.expect("the node joins");
        let reply = health.check(request).await.unwrap().into_inner();
        assert_eq!(reply.status(), ServingStatus::Serving);
    }
}

#[tokio::test]
async fn status_shows_shares_links_and_metrics() {
    let cluster = Cluster::start(2);
    cluster.formed().await;
    let status = cluster.status(0).await;
    assert_eq!((status.cluster.as_str(), status.node.as_str()), ("test", "node-0"));
    let links: Vec<_> = status.nodes.iter().map(|node| (node.name.as_str(), node.link())).collect();
    assert!(links.contains(&("node-0", Link::Self_)) && links.contains(&("node-1", Link::Up)));
    let shares: f64 = status.nodes.iter().map(|node| node.share).sum();
    assert!((shares - 1.0).abs() < 1e-9);
    assert!(metric(&status, "driver_turns") > 0.0);
    assert_eq!(metric(&status, "links"), 1.0);
    let mut names: Vec<_> = status.metrics.iter().map(|metric| &metric.name).collect();
    names.sort();
    names.dedup();
    assert_eq!(names.len(), status.metrics.len(), "two metrics share a name");
}

#[tokio::test]
async fn keyspaces_are_created_once_changed_in_part_and_refused_with_the_field() {
    let cluster = single("siblings").await;
    let mut keyspaces = KeyspacesClient::new(cluster.channel(0).await);
    let create = |name: &str, settings| CreateKeyspaceRequest {
        name: name.into(),
        settings: Some(settings),
        allow_unlawful_plugin: false,
    };
    let settings = |policy: &str| KeyspaceSettings { policy: policy.into(), n: 1, ..Default::default() };
    let taken = keyspaces.create(create("k", settings("siblings"))).await.unwrap_err();
    assert_eq!(taken.code(), Code::AlreadyExists);
    for (settings, said) in [
        (settings("newest"), "resolver:<plugin>"),
        (settings("resolver:"), "resolver:<plugin>"),
        (KeyspaceSettings { w: 2, ..settings("siblings") }, "w: must be 1 to n"),
    ] {
        let status = keyspaces.create(create("x", settings)).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument);
        assert!(problem(&status).message.contains(said), "{:?} does not say {said:?}", status.message());
    }
    // With the default of three replicas, a keyspace on a single node is created as under-replicated, so that
    // it is writable.
    for (n, copies, is_under_replicated) in [(0, 3, true), (1, 1, false)] {
        let settings = KeyspaceSettings { n, r: 1, w: 1, ..settings("siblings") };
        let made = keyspaces.create(create(&format!("n{n}"), settings)).await.unwrap().into_inner();
        let made = made.keyspace.unwrap();
        assert_eq!(
            (made.settings.unwrap().n, made.thin, made.warnings.len()),
            (copies, is_under_replicated, is_under_replicated.into())
        );
    }
    let unknown = keyspaces.create(create("x", settings("resolver:none"))).await.unwrap_err();
    assert_eq!(unknown.code(), Code::NotFound);
    let change = KeyspaceSettings {
        siblings_max: 7,
        write_back_never: true,
        ttl_ms: Some(60_000),
        quorums: Quorums::Strict.into(),
        ..Default::default()
    };
    let request = UpdateKeyspaceRequest { name: "k".into(), settings: Some(change), ..Default::default() };
    let updated = keyspaces.update(request.clone()).await.unwrap().into_inner().keyspace.unwrap();
    let now = updated.settings.unwrap();
    assert_eq!((now.ttl_ms, now.quorums()), (Some(60_000), Quorums::Strict));
    let unknown = UpdateKeyspaceRequest { reset: vec!["policy".into()], ..request };
    let status = keyspaces.update(unknown).await.unwrap_err();
    assert!(
        problem(&status).message.contains("ttl_ms"),
        "{:?} should list the settings that can be reset",
        status.message()
    );
    let reset = vec!["ttl_ms".into(), "quorums".into()];
    let request = UpdateKeyspaceRequest { name: "k".into(), reset, ..Default::default() };
    let updated = keyspaces.update(request).await.unwrap().into_inner().keyspace.unwrap();
    assert_eq!(
        updated.settings.as_ref().map(|now| (now.ttl_ms, now.quorums())),
        Some((Some(0), Quorums::Sloppy))
    );
    let now = updated.settings.unwrap();
    assert_eq!(
        (now.n, now.siblings_max, now.policy.as_str(), now.write_back_never),
        (1, 7, "siblings", true)
    );
}

/// The document's 246 bytes hold 40,000 typed letters. Once it is acknowledged, it must be readable with the
/// plugin's own budget.
#[tokio::test]
#[ignore = "long: compiles the Automerge plugin"]
async fn an_ordinary_document_is_read_unless_the_keyspace_says_that_it_costs_too_much() {
    let cluster = single("lattice:automerge").await;
    let mut kv = cluster.kv(0).await;
    let mut keyspaces = KeyspacesClient::new(cluster.channel(0).await);
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../plugins/automerge/tests/data/typed-40000.automerge");
    kv.put(put(b"letters", std::fs::read(file).unwrap())).await.unwrap();
    let query = QueryRequest {
        keyspace: "k".into(),
        key: "letters".into(),
        path: "text".into(),
        ..Default::default()
    };
    // First the plugin's budget, then the keyspace's, and then the plugin's again.
    for (plugin_budget, is_read) in [(0, true), (1, false), (100, true), (0, true)] {
        let reset = if plugin_budget == 0 { vec!["plugin_budget".into()] } else { Vec::new() };
        let settings = Some(KeyspaceSettings { plugin_budget, ..Default::default() });
        let request = UpdateKeyspaceRequest { name: "k".into(), settings, reset, ..Default::default() };
        let keyspace = keyspaces.update(request).await.unwrap().into_inner().keyspace.unwrap();
        assert_eq!(keyspace.settings.unwrap().plugin_budget, plugin_budget);
        // On a slow machine, the put may be acknowledged before the document is validated.
        let answer = loop {
            match kv.query(query.clone()).await {
                Err(status) if status.message().contains("not validated yet") => {
                    tokio::task::yield_now().await
                }
                answer => break answer,
            }
        };
        match answer {
            Ok(reply) => assert!(is_read && reply.into_inner().result.len() == 40_000, "{plugin_budget}"),
            Err(status) => assert!(!is_read && status.message().contains("out of fuel"), "{status:?}"),
        }
    }
}

#[tokio::test]
async fn a_built_in_plugin_settles_conflicts_and_cannot_be_removed() {
    let cluster = single("lattice:pn-counter").await;
    let mut kv = cluster.kv(0).await;
    let mut plugins = PluginsClient::new(cluster.channel(0).await);
    let all = plugins.list(ListPluginsRequest {}).await.unwrap().into_inner().plugins;
    let counter = all.iter().find(|plugin| plugin.name == "pn-counter").unwrap();
    assert!(counter.built_in && counter.keyspaces == ["k"]);
    // Plugins that have not been compiled yet report no version.
    let is_silent = |plugin: &&merganser_proto::v1::Plugin| plugin.summary == "ships with every node";
    assert!(all.iter().filter(is_silent).all(|plugin| plugin.version.is_empty()), "{all:?}");
    // An unknown operation is rejected by the plugin, and is not a failure of the node.
    let apply = ApplyRequest {
        keyspace: "k".into(),
        key: "hits".into(),
        op: "no such operation".into(),
        ..Default::default()
    };
    let status = kv.apply(apply).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    assert!(matches!(problem(&status).detail, Some(merganser_proto::v1::problem::Detail::InvalidValue(_))));
    let poison = kv.put(put(b"hits", "not a state")).await.unwrap_err();
    assert_eq!(poison.code(), Code::InvalidArgument, "{poison:?}");
    let remove = RemovePluginRequest { plugin: "pn-counter".into() };
    assert_eq!(plugins.remove(remove).await.unwrap_err().code(), Code::FailedPrecondition);
    let by_hash = counter.hash.iter().map(|byte| format!("{byte:02x}")).collect();
    let found = plugins.get(GetPluginRequest { plugin: by_hash }).await.unwrap().into_inner().plugin.unwrap();
    assert_eq!(found.name, "pn-counter");
    // The plugin has been compiled by now, so it has its own description.
    assert!(found.summary != "ships with every node", "{found:?}");
    assert!(metric(&cluster.status(0).await, "plugin_calls") >= 1.0);
}
