//! Tests of nodes that start on the metadata of an earlier release.

use super::keyspaces_test::{agreed, ask, create, is_done, one, push, update};
use crate::base::id::{KeyspaceId, Millis};
use crate::model::catalog::{
    Catalog, Change, KeyspaceEntry, PluginRef, Policy, PreviousPolicy, Protocol, Settings,
};
use crate::model::layout::Ledger;
use crate::model::plugin::{LawCheck, LawOutcome};
use crate::model::version::Context;
use crate::protocol::admin::{AdminReply, AdminRequest};
use crate::protocol::event::{Event, WriteOp};
use crate::scenario::*;
use bytes::Bytes;
use std::cell::Cell;

fn join() -> Policy {
    Policy::Lattice(PluginRef { name: "join".into(), hash: JOIN })
}

fn changed(releases_ago: usize) -> Policy {
    Policy::Resolver(PluginRef { name: "changed".into(), hash: CHANGED[releases_ago] })
}

fn replaced() -> PluginRef {
    PluginRef { name: "join-earlier".into(), hash: REPLACED_JOIN }
}

/// Returns three stopped nodes of a cluster at this protocol. The keyspace `used` has a replaced module, `moved` can roll
/// back to one, and `dropped` can be restored with one. The plugin of `oldest` has changed twice since.
fn stopped_at(protocol: Protocol) -> Cluster {
    let mut cluster = Cluster::new(3);
    assert!(is_done(&ask(&mut cluster, 0, create("plain", Settings::new(Policy::Siblings)))));
    let other = Policy::Lattice(PluginRef { name: "plain".into(), hash: PLAIN });
    for (name, policy) in [("used", join()), ("moved", other), ("dropped", join()), ("oldest", changed(0))] {
        assert!(is_done(&ask(&mut cluster, 0, create(name, Settings::new(policy)))));
    }
    ask(
        &mut cluster,
        0,
        AdminRequest::DropKeyspace { name: "dropped".into(), keep_ms: 1 << 30, force: false },
    );
    push(&mut cluster, 0, "lossy", b"lossy");
    push(&mut cluster, 0, "declared", b"declared");
    let mut metadata = cluster.nodes[0].metadata().clone();
    let Catalog { keyspaces, plugins, dropped, cluster_settings, .. } = &mut metadata.catalog;
    for plugin in plugins.values_mut() {
        let verdict = if plugin.name == "lossy" { "warn   " } else { "allowed" };
        let report = format!("passed 700 cases, with warnings for L7, L11\n  {verdict} L11 it loses no edit");
        plugin.law_check = Some(LawCheck { outcome: LawOutcome::Passed, report });
    }
    cluster_settings.as_mut().unwrap().protocol = protocol;
    keyspaces.get_mut("used").unwrap().settings.policy = Policy::Lattice(replaced());
    keyspaces.get_mut("oldest").unwrap().settings.policy = changed(2);
    dropped.get_mut("dropped").unwrap().entry.settings.policy = Policy::Lattice(replaced());
    let moved = keyspaces.get_mut("moved").unwrap();
    let policy = Policy::Lattice(replaced());
    moved.previous = Some(PreviousPolicy { policy, plugin_config: Bytes::new(), plugin_budget: None });
    moved.former = vec![replaced()];
    for node in 0..3 {
        cluster.crash(node, true);
        let disk = cluster.nodes[node].metadata_service.ledger().disk();
        for op in Ledger::new(metadata.clone(), disk).full_write() {
            let WriteOp::Put { key, record } = op else { unreachable!("a ledger only puts") };
            cluster.disks[node].insert(key, record);
        }
    }
    cluster
}

fn assert_current(catalog: &Catalog, protocol: Protocol) {
    assert!(catalog.finalized().is_some() && catalog.protocol() == protocol, "{catalog:?}");
    assert_eq!((&catalog.keyspaces["used"].settings.policy, catalog.keyspaces["used"].epoch), (&join(), 2));
    assert!(!catalog.retained_modules().contains(&REPLACED_JOIN));
    let oldest = &catalog.keyspaces["oldest"];
    assert_eq!(
        (&oldest.settings.policy, oldest.epoch),
        (&changed(usize::from(protocol < Protocol::NEWEST)), 2)
    );
    let has_log = catalog.keyspaces.contains_key(&KeyspaceEntry::log_name("plain"));
    assert_eq!(has_log, protocol == Protocol::NEWEST);
    for plugin in catalog.plugins.values() {
        let is_lossy = plugin.law_check.as_ref().unwrap().outcome == LawOutcome::Lossy;
        assert_eq!(is_lossy, plugin.name == "lossy" && protocol == Protocol::NEWEST);
    }
}

#[test]
fn a_majority_migrates_an_unfinalized_cluster_and_contexts_stay_valid() {
    let mut cluster = stopped_at(Protocol(8));
    let signer = |cluster: &Cluster| cluster.nodes[0].metadata_service.token_signer().clone();
    let token = signer(&cluster).sign(KeyspaceId(7), b"k", &Context::default());
    cluster.boot(0);
    cluster.run_for(10_000);
    assert!(cluster.nodes[0].catalog().finalized().is_none());
    cluster.boot(1);
    cluster.run_for(10_000);
    assert_current(cluster.nodes[1].catalog(), Protocol::NEWEST);
    let version = cluster.nodes[1].metadata().head.version;
    cluster.boot(2);
    cluster.run_for(10_000);
    assert_current(agreed(&cluster), Protocol::NEWEST);
    assert_eq!(cluster.nodes[2].metadata().head.version, version, "it migrates once");
    assert!(signer(&cluster).open(KeyspaceId(7), b"k", &token).is_ok());
}

#[test]
fn a_migration_survives_a_crash_after_each_event() {
    let is_over = |cluster: &Cluster| cluster.nodes.iter().all(|node| node.catalog().finalized().is_some());
    for events in 0u32.. {
        let mut cluster = stopped_at(Protocol(8));
        (0..3).for_each(|node| cluster.boot(node));
        let left = Cell::new(events);
        while left.get() > 0 && !is_over(&cluster) {
            cluster.now = cluster.now.after(50);
            cluster.queue.extend((0..3).map(|node| (node, Event::TimerFired)));
            cluster.run_until(|cluster| {
                cluster.queue.is_empty() || left.replace(left.get().saturating_sub(1)) == 0
            });
        }
        let was_over = is_over(&cluster);
        cluster.queue.clear();
        (0..3).for_each(|node| cluster.crash(node, false));
        (0..3).for_each(|node| cluster.boot(node));
        cluster.run_for(10_000);
        assert_current(agreed(&cluster), Protocol::NEWEST);
        if was_over {
            return assert!(events > 10);
        }
    }
}

#[test]
fn a_cluster_that_may_go_back_gets_only_the_current_modules() {
    let mut cluster = stopped_at(Protocol::OLDEST);
    (0..3).for_each(|node| cluster.boot(node));
    cluster.run_for(10_000);
    assert_current(agreed(&cluster), Protocol::OLDEST);
    assert!(agreed(&cluster).restorable("dropped", Millis(0)).is_some());

    let rollback = Change { rollback: true, force_lattice_change: true, ..Change::default() };
    assert_eq!(one(ask(&mut cluster, 0, update("moved", rollback))).entry.settings.policy, join());
    let restored = one(ask(&mut cluster, 1, AdminRequest::RestoreKeyspace { name: "dropped".into() })).entry;
    assert_eq!((restored.settings.policy, restored.epoch), (join(), 2));
    let by_hash = ask(&mut cluster, 2, AdminRequest::GetPlugin { plugin: REPLACED_JOIN.to_string() });
    assert!(matches!(&by_hash, AdminReply::Plugins(views) if views[0].entry.hash == JOIN), "{by_hash:?}");
}

#[test]
fn a_changed_plugin_has_the_previous_module_until_the_upgrade_is_finalized() {
    let mut cluster = stopped_at(Protocol::OLDEST);
    (0..3).for_each(|node| cluster.boot(node));
    cluster.run_for(10_000);
    let assert_module = |cluster: &mut Cluster, releases_ago: usize| {
        let name = format!("new-{releases_ago}");
        let created = one(ask(cluster, 0, create(&name, Settings::new(changed(0)))));
        assert_eq!(created.entry.settings.policy, changed(releases_ago));
        for keyspace in ["oldest", "new-1"] {
            assert_eq!(agreed(cluster).keyspaces[keyspace].settings.policy, changed(releases_ago));
        }
        for plugin in CHANGED.iter().map(ToString::to_string).chain(["changed".to_owned()]) {
            let found = ask(cluster, 2, AdminRequest::GetPlugin { plugin });
            assert!(
                matches!(&found, AdminReply::Plugins(views) if views[0].entry.hash == CHANGED[releases_ago])
            );
        }
    };
    assert_module(&mut cluster, 1);
    let version = agreed_version(&cluster);
    ask(&mut cluster, 1, AdminRequest::Finalize);
    cluster.run_for(10_000);
    assert_eq!(agreed_version(&cluster), version + 1, "one decree finalizes and attaches");
    assert_module(&mut cluster, 0);
}

fn agreed_version(cluster: &Cluster) -> u64 {
    agreed(cluster);
    cluster.nodes[0].metadata().head.version
}
