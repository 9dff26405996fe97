//! Tests of protocol finalization and context key rotation.

use super::conflict_logs::start_conflict_logs;
use super::keyspaces_test::{agreed, ask, create, is_done, update};
use crate::base::id::KeyspaceId;
use crate::model::catalog::{
    CONFLICT_LOG_MS_DEFAULT, Catalog, Change, ClusterSettings, KeyspaceEntry, Policy, Protocol, Settings,
};
use crate::model::request::{Basis, Level, Operation, Request, Session, Want};
use crate::model::version::Context;
use crate::protocol::admin::{AdminProblem, AdminReply, AdminRequest, ClusterSettingsView};
use crate::protocol::event::Event;
use crate::protocol::message::Message;
use crate::scenario::*;
use bytes::Bytes;

const FORMER: AdminRequest = AdminRequest::RenewContextKey { forget_former: false };

fn keyspace(name: &str) -> AdminRequest {
    create(name, Settings::new(Policy::Siblings))
}

fn cluster_settings(cluster: &Cluster) -> ClusterSettings {
    agreed(cluster).cluster_settings.clone().expect("the cluster was finalized")
}

fn keys(cluster: &Cluster) -> Vec<u32> {
    cluster_settings(cluster).context_keys.iter().map(|key| key.id).collect()
}

fn refused(reply: AdminReply) -> String {
    match reply {
        AdminReply::Failed(AdminProblem::Refused(reason)) => reason,
        reply => panic!("it was not refused: {reply:?}"),
    }
}

fn sign(cluster: &Cluster, node: usize) -> Bytes {
    cluster.nodes[node].metadata_service.token_signer().sign(KeyspaceId(7), b"k", &Context::default())
}

fn verifies(cluster: &Cluster, token: &Bytes) -> bool {
    cluster
        .nodes
        .iter()
        .all(|node| node.metadata_service.token_signer().open(KeyspaceId(7), b"k", token).is_ok())
}

#[test]
fn a_new_cluster_has_a_key_for_contexts_from_its_first_change_on() {
    let mut cluster = Cluster::new(3);
    assert!(is_done(&ask(&mut cluster, 0, keyspace("x"))));
    let founded = cluster_settings(&cluster);
    assert_eq!((founded.protocol, keys(&cluster)), (Protocol::NEWEST, vec![1]));
    assert!(is_done(&ask(&mut cluster, 1, keyspace("y"))));
    assert_eq!(cluster_settings(&cluster), founded, "the initial settings are created only once");
}

#[test]
fn a_session_is_forwarded_as_at_least_until_the_cluster_is_finalized() {
    let mut cluster = Cluster::unfinalized();
    cluster.keyspace_with("k", Settings { n: 1, r: 1, w: 1, ..Settings::new(Policy::Siblings) });
    let written = cluster.wrote(0, Level::One, "v", Basis::Blind);
    let get = |at_least| Operation::Get { want: Want::Resolved, at_least };
    let contexts = vec![written.context.clone(), "invalid".into()];
    let session = Some(Box::new(Session { contexts, primary_copies: 1 }));
    let request =
        Request { session, ..Request::strict("k".into(), "key".into(), Level::One, get(Vec::new())) };
    cluster.holds = |_, message| matches!(message, Message::Forward { .. });
    cluster.send((cluster.index(written.acks.replicas[0]) + 1) % 3, request);
    let Some((_, Event::Message { message: Message::Forward { request, .. }, .. })) = cluster.held.pop()
    else {
        panic!("nothing was forwarded")
    };
    assert_eq!((request.session, request.operation), (None, get(vec![written.context])));
}

#[test]
fn as_long_as_one_node_is_older_nothing_is_kept_that_it_does_not_read() {
    let mut cluster = Cluster::unfinalized();
    assert!(is_done(&ask(&mut cluster, 0, keyspace("x"))));
    assert!(is_done(&ask(&mut cluster, 2, keyspace("y"))));
    assert_eq!(agreed(&cluster).protocol(), Protocol::OLDEST);
    assert!(refused(ask(&mut cluster, 0, AdminRequest::Finalize)).ends_with("upgrade n2 first"));
    assert!(refused(ask(&mut cluster, 2, AdminRequest::Finalize)).ends_with("upgrade n2 first"));

    let before = sign(&cluster, 0);
    cluster.speaks(2, Protocol::NEWEST);
    cluster.crash(1, true);
    assert!(refused(ask(&mut cluster, 0, AdminRequest::Finalize)).ends_with("start n1 first"));
    cluster.boot(1);
    cluster.run_for(2_000);
    let AdminReply::ClusterSettings(view) = ask(&mut cluster, 2, AdminRequest::Finalize) else {
        panic!("refused")
    };
    let ready = (0..3).map(|node| cluster.id(node)).collect();
    let expected =
        ClusterSettingsView { protocol: Protocol::NEWEST, context_keys: vec![1], ready, waiting: Vec::new() };
    assert_eq!(&view, &expected);
    assert!(verifies(&cluster, &before) && verifies(&cluster, &sign(&cluster, 0)));
    assert_eq!(ask(&mut cluster, 0, AdminRequest::Finalize), AdminReply::ClusterSettings(expected));
}

#[test]
fn a_new_key_signs_once_every_member_knows_it() {
    let mut cluster = Cluster::new(3);
    assert!(is_done(&ask(&mut cluster, 0, keyspace("x"))));
    let first = sign(&cluster, 0);
    cluster.crash(2, true);
    let AdminReply::ClusterSettings(view) = ask(&mut cluster, 0, FORMER) else { panic!("refused") };
    assert_eq!((view.context_keys, view.waiting), (vec![2, 1], vec![cluster.id(2)]));
    cluster.run_for(2_000);
    assert_eq!(sign(&cluster, 0), first, "the offline node could not verify a token of the new key");
    cluster.boot(2);
    cluster.run_for(2_000);
    assert_eq!(keys(&cluster), [2, 1]);
    for node in 0..3 {
        assert!(sign(&cluster, node) != first && verifies(&cluster, &sign(&cluster, node)));
    }
    assert!(verifies(&cluster, &first));

    cluster.crash(2, true);
    assert!(
        is_done(&ask(&mut cluster, 0, FORMER)) && verifies(&cluster, &first),
        "the first key was signing until just now"
    );
    assert!(refused(ask(&mut cluster, 0, FORMER)).contains("not all nodes know the newest key"));
    cluster.boot(2);
    cluster.run_for(2_000);

    let forget = AdminRequest::RenewContextKey { forget_former: true };
    assert!(is_done(&ask(&mut cluster, 1, forget)));
    assert!(keys(&cluster) == [4] && !verifies(&cluster, &first) && verifies(&cluster, &sign(&cluster, 2)));
}

#[test]
fn finalization_starts_the_conflict_logs_which_can_then_be_turned_off() {
    let mut cluster = Cluster::unfinalized();
    assert!(is_done(&ask(&mut cluster, 0, keyspace("carts"))));
    assert!(is_done(&ask(&mut cluster, 0, create("cache", Settings::new(Policy::Lww)))));
    cluster.speaks(2, Protocol::NEWEST);
    let reply = ask(&mut cluster, 0, AdminRequest::Finalize);
    assert!(matches!(reply, AdminReply::ClusterSettings(_)), "{reply:?}");
    let retention = |cluster: &Cluster, name: &str| {
        agreed(cluster).keyspaces.get(&KeyspaceEntry::log_name(name)).and_then(|log| log.settings.ttl_ms)
    };
    assert_eq!(retention(&cluster, "carts"), Some(CONFLICT_LOG_MS_DEFAULT));
    assert_eq!(retention(&cluster, "cache"), None);
    ask(&mut cluster, 0, update("carts", Change { conflict_log_ms: Some(None), ..Change::default() }));
    assert_eq!(retention(&cluster, "carts"), None);
}

#[test]
fn finalization_gives_dropped_keyspaces_a_log_and_each_log_its_own_id() {
    let mut by_id = std::collections::BTreeMap::new();
    let collides = |name: String| {
        let other = by_id.insert(KeyspaceEntry::id_of(&KeyspaceEntry::log_name(&name)), name.clone())?;
        Some([name, other])
    };
    let names = (0u32..).map(|nth| format!("k{nth}")).find_map(collides).unwrap();
    let mut cluster = Cluster::new(3);
    names.iter().for_each(|name| assert!(is_done(&ask(&mut cluster, 0, keyspace(name)))));
    let name = names[0].clone();
    ask(&mut cluster, 0, AdminRequest::DropKeyspace { name, keep_ms: 60_000, force: false });

    let mut catalog = agreed(&cluster).clone();
    catalog.cluster_settings.as_mut().unwrap().protocol = Protocol::OLDEST;
    let (mut entries, revision) = (Catalog::default(), cluster_settings(&cluster).revision);
    start_conflict_logs(&catalog, &mut entries, revision);
    cluster.nodes[0].metadata_service.plan_conflict_logs(&mut entries, revision).unwrap();
    assert!(entries.dropped[&names[0]].entry.settings.conflict_log_ms.is_some());
    let [one, other] = names.map(|name| entries.keyspaces[&KeyspaceEntry::log_name(&name)].id);
    assert_ne!(one, other);
}
