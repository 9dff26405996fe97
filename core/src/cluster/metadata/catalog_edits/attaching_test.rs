//! Tests of which plugins may be attached to a keyspace.

use super::keyspaces_test::{ask, create, facts, one, resolver, update};
use crate::base::id::PluginHash;
use crate::model::catalog::{ANCESTORS_DEFAULT, Change, Policy, Restore, Settings};
use crate::model::plugin::{LAW_REPORT_BYTES_MAX, LawCheck, LawOutcome, World};
use crate::protocol::admin::{AdminProblem, AdminReply, AdminRequest};
use crate::scenario::Cluster;
use bytes::Bytes;

fn upload(
    cluster: &mut Cluster,
    name: &str,
    module: &str,
    world: World,
    outcome: Option<LawOutcome>,
) -> Policy {
    cluster.module_facts = Some(facts(world));
    let report = format!("L3 is broken\n{}", "é".repeat(LAW_REPORT_BYTES_MAX));
    let law_check = outcome.map(|outcome| LawCheck { outcome, report });
    let module = Bytes::copy_from_slice(module.as_bytes());
    let hash = PluginHash(*blake3::hash(&module).as_bytes());
    let reply = ask(cluster, 0, AdminRequest::UploadPlugin { name: name.into(), module, law_check });
    assert!(matches!(reply, AdminReply::Plugins(_)), "{reply:?}");
    resolver(name, hash)
}

fn attach(policy: &Policy, allow_unlawful_plugin: bool) -> AdminRequest {
    update("k", Change { policy: Some(policy.clone()), allow_unlawful_plugin, ..Change::default() })
}

fn assert_refused(reply: AdminReply) {
    let is_refused =
        matches!(&reply, AdminReply::Failed(AdminProblem::Refused(why)) if why.contains("(L3 is broken)"));
    assert!(is_refused, "{reply:?}");
}

#[test]
fn an_unlawful_plugin_is_attached_only_with_the_override() {
    let cluster = &mut Cluster::new(3);
    let broken = upload(cluster, "broken", "v1", World::Resolver, Some(LawOutcome::Failed));
    assert_refused(ask(cluster, 1, create("k", Settings::new(broken.clone()))));
    one(ask(cluster, 1, create("k", Settings::new(Policy::Siblings))));
    assert_refused(ask(cluster, 2, attach(&broken, false)));
    let renamed = upload(cluster, "renamed", "v1", World::Resolver, Some(LawOutcome::Incomplete));
    assert_refused(ask(cluster, 2, attach(&renamed, false)));
    assert_eq!(one(ask(cluster, 2, attach(&broken, true))).entry.settings.policy, broken);

    let report =
        &cluster.nodes[2].catalog().plugins.values().find_map(|it| it.law_check.clone()).unwrap().report;
    assert_eq!(report.len(), LAW_REPORT_BYTES_MAX - 1);
}

#[test]
fn a_plugin_that_loses_data_is_attached_only_by_a_restore() {
    let cluster = &mut Cluster::new(3);
    let lossy = Settings::new(upload(cluster, "lossy", "v1", World::Resolver, Some(LawOutcome::Lossy)));
    cluster.boot(1);
    assert_refused(ask(cluster, 1, create("k", lossy.clone())));
    let restore = Some(Restore { source: "backup".into(), epoch: 1, is_complete: false });
    one(ask(cluster, 1, create("k", Settings { restore, ..lossy })));
}

#[test]
fn a_keyspace_can_still_be_changed_after_its_plugin_failed_a_check() {
    let cluster = &mut Cluster::new(3);
    let policy = upload(cluster, "old", "v1", World::Resolver, None);
    one(ask(cluster, 1, create("k", Settings::new(policy.clone()))));
    upload(cluster, "again", "v1", World::Resolver, Some(LawOutcome::Failed));
    let change = Change { policy: Some(policy), siblings_max: Some(9), ..Change::default() };
    assert_eq!(one(ask(cluster, 2, update("k", change))).entry.settings.siblings_max, 9);
}

#[test]
fn a_three_way_plugin_brings_ancestors_and_cannot_do_without() {
    let cluster = &mut Cluster::new(3);
    let policy = upload(cluster, "merge", "v1", World::ThreeWay, Some(LawOutcome::Passed));
    one(ask(cluster, 1, create("k", Settings::new(Policy::Siblings))));
    assert_eq!(one(ask(cluster, 1, attach(&policy, false))).entry.settings.ancestors, ANCESTORS_DEFAULT);
    let reply = ask(cluster, 1, update("k", Change { ancestors: Some(0), ..Change::default() }));
    assert!(
        matches!(reply, AdminReply::Failed(AdminProblem::InvalidArgument { field: "ancestors", .. })),
        "{reply:?}"
    );
}

#[test]
fn uploading_again_replaces_an_incomplete_check_and_no_other() {
    use LawOutcome::{Failed, Incomplete, Passed};
    let cluster = &mut Cluster::new(3);
    for (found, kept) in [(Incomplete, Incomplete), (Failed, Failed), (Incomplete, Failed), (Passed, Failed)]
    {
        upload(cluster, "slow", "v1", World::Resolver, Some(found));
        let checks = cluster.nodes[1].catalog().plugins.values().filter_map(|it| it.law_check.as_ref());
        assert_eq!(checks.map(|check| check.outcome).collect::<Vec<_>>(), [kept]);
    }
}
