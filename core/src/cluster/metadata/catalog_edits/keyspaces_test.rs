//! Tests of concurrent keyspace and plugin changes through several nodes.

use crate::base::id::{ClientTicket, PluginHash};
use crate::model::catalog::{Catalog, Change, PLUGIN_BUDGET_MAX, PluginEntry, PluginRef, Policy, Settings};
use crate::model::plugin::{PluginAnswer, PluginFacts, World};
use crate::model::request::{Basis, Level, Outcome, Problem};
use crate::model::target::Target;
use crate::protocol::admin::{AdminProblem, AdminReply, AdminRequest, KeyspaceView};
use crate::protocol::event::Event;
use crate::scenario::*;
use bytes::Bytes;
use std::sync::Arc;

pub(in crate::cluster::metadata) fn send(cluster: &mut Cluster, node: usize, request: AdminRequest) {
    let ticket = ClientTicket(cluster.next_ticket);
    cluster.next_ticket += 1;
    cluster.queue.push_back((node, Event::Admin { ticket, request }));
}

pub(in crate::cluster::metadata) fn replies(cluster: &mut Cluster) -> Vec<AdminReply> {
    cluster.run_for(12_000);
    std::mem::take(&mut cluster.admin)
}

pub(in crate::cluster::metadata) fn ask(
    cluster: &mut Cluster,
    node: usize,
    request: AdminRequest,
) -> AdminReply {
    send(cluster, node, request);
    let mut replies = replies(cluster);
    assert_eq!(replies.len(), 1, "{replies:?}");
    replies.remove(0)
}

pub(in crate::cluster::metadata) fn create(name: &str, settings: Settings) -> AdminRequest {
    AdminRequest::CreateKeyspace { name: name.into(), settings, allow_unlawful_plugin: false }
}

pub(in crate::cluster::metadata) fn update(name: &str, change: Change) -> AdminRequest {
    AdminRequest::UpdateKeyspace { name: name.into(), change, if_revision: None }
}

fn siblings_max(most: u32) -> Change {
    Change { siblings_max: Some(most), ..Change::default() }
}

pub(in crate::cluster::metadata) fn one(reply: AdminReply) -> KeyspaceView {
    match reply {
        AdminReply::Keyspaces(mut views) => views.remove(0),
        other => panic!("{other:?}"),
    }
}

pub(in crate::cluster::metadata) fn is_done(reply: &AdminReply) -> bool {
    !matches!(reply, AdminReply::Failed(_))
}

/// Pushes a module through a node, and waits until all nodes have compiled it.
pub(in crate::cluster::metadata) fn push(
    cluster: &mut Cluster,
    node: usize,
    name: &str,
    module: &'static [u8],
) -> PluginHash {
    cluster.module_facts = Some(facts(World::Resolver));
    let hash = PluginHash(*blake3::hash(module).as_bytes());
    let module = Bytes::from_static(module);
    let reply = ask(cluster, node, AdminRequest::UploadPlugin { name: name.into(), module, law_check: None });
    assert!(matches!(&reply, AdminReply::Plugins(views) if views[0].waiting.is_empty()), "{reply:?}");
    hash
}

pub(in crate::cluster::metadata) fn facts(world: World) -> PluginFacts {
    PluginFacts {
        world,
        name: "own".into(),
        version: "1".into(),
        summary: String::new(),
        size_bytes: 2,
        checks_size: false,
    }
}

pub(in crate::cluster::metadata) fn resolver(name: &str, hash: PluginHash) -> Policy {
    Policy::Resolver(PluginRef { name: name.into(), hash })
}

pub(in crate::cluster::metadata) fn agreed(cluster: &Cluster) -> &Catalog {
    let first = cluster.nodes[0].catalog();
    assert!(cluster.nodes.iter().all(|node| node.catalog() == first), "the nodes know different catalogs");
    first
}

#[test]
fn what_a_lost_disk_had_agreed_to_is_not_undone_through_the_one_that_came_after() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    cluster.run_for(1_000);
    cluster.isolate(2);
    // Nodes 0 and 1 agree.
    send(&mut cluster, 0, update("k", siblings_max(11)));
    cluster.run_for(12_000);
    cluster.admin.clear();
    let of = |node: &crate::node::Node| node.catalog().keyspaces["k"].settings.siblings_max;
    assert_eq!(cluster.nodes.iter().map(of).collect::<Vec<_>>()[..2], [11, 11]);
    // Node 1 loses its disk, and hears node 2 alone.
    cluster.blocked_links.clear();
    cluster.isolate(0);
    cluster.disks[1].clear();
    cluster.boot(1);
    cluster.run_for(3_000);
    let reply = ask(&mut cluster, 2, update("k", siblings_max(12)));
    assert!(matches!(&reply, AdminReply::Failed(_)), "{reply:?}");
    cluster.blocked_links.clear();
    cluster.run_for(3_000);
    assert_eq!(agreed(&cluster).keyspaces["k"].settings.siblings_max, 11);
    one(ask(&mut cluster, 2, update("k", siblings_max(12))));
}

#[test]
fn of_two_creations_of_one_name_at_once_one_is_told_that_the_name_is_taken() {
    for (a, b) in [(0, 1), (0, 2), (2, 0), (1, 1)] {
        let mut cluster = Cluster::new(3);
        send(&mut cluster, a, create("x", Settings::new(Policy::Siblings)));
        send(&mut cluster, b, create("x", Settings::new(Policy::Lww)));
        let replies = replies(&mut cluster);
        let done: Vec<&AdminReply> = replies.iter().filter(|reply| is_done(reply)).collect();
        assert_eq!((replies.len(), done.len()), (2, 1), "{replies:?}");
        let entry = agreed(&cluster).keyspaces["x"].clone();
        assert!(matches!(done[0], AdminReply::Keyspaces(views) if views[0].entry == entry));
        let taken = AdminProblem::AlreadyExists { what: "keyspace", name: "x".into() };
        assert!(replies.contains(&AdminReply::Failed(taken)));
    }
}

#[test]
fn of_two_updates_at_once_both_hold_or_one_is_told_of_the_conflict() {
    for (a, b) in [(0, 1), (1, 2), (2, 0), (1, 1)] {
        let mut cluster = Cluster::new(3);
        cluster.keyspace("x", Policy::Siblings);
        send(&mut cluster, a, update("x", Change { ttl_ms: Some(Some(7)), ..Change::default() }));
        send(&mut cluster, b, update("x", siblings_max(11)));
        let replies = replies(&mut cluster);
        let settings = agreed(&cluster).keyspaces["x"].settings.clone();
        let held = [settings.ttl_ms == Some(7), settings.siblings_max == 11];
        let done = replies.iter().filter(|reply| is_done(reply)).count();
        assert_eq!(held.iter().filter(|held| **held).count(), done, "{replies:?}");
        assert!(done >= 1 && replies.len() == 2);
        for reply in replies.iter().filter(|reply| !is_done(reply)) {
            let problem = AdminReply::Failed(AdminProblem::Conflict {
                what: "keyspace",
                name: "x".into(),
                revision: Some(agreed(&cluster).keyspaces["x"].revision),
            });
            assert_eq!(reply, &problem);
        }
    }
}

#[test]
fn a_change_through_a_node_whose_clock_is_behind_holds() {
    let mut cluster = Cluster::new(3);
    let now = cluster.now;
    cluster.now = now.after(3_600_000);
    cluster.keyspace("x", Policy::Siblings);
    cluster.now = now;
    let view = one(ask(&mut cluster, 1, update("x", siblings_max(11))));
    assert_eq!(view.entry.settings.siblings_max, 11);
    assert_eq!(agreed(&cluster).keyspaces["x"].settings.siblings_max, 11);
}

#[test]
fn an_update_for_a_revision_that_is_not_the_present_one_changes_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("x", Policy::Siblings);
    let seen = agreed(&cluster).keyspaces["x"].revision;
    one(ask(&mut cluster, 1, update("x", siblings_max(11))));
    let now = agreed(&cluster).keyspaces["x"].revision;
    let late =
        AdminRequest::UpdateKeyspace { name: "x".into(), change: siblings_max(12), if_revision: Some(seen) };
    match ask(&mut cluster, 2, late) {
        AdminReply::Failed(AdminProblem::Conflict { revision, .. }) => assert_eq!(revision, Some(now)),
        other => panic!("{other:?}"),
    }
    assert_eq!(agreed(&cluster).keyspaces["x"].settings.siblings_max, 11);
}

#[test]
fn a_minority_changes_nothing_and_says_so() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("x", Policy::Siblings);
    cluster.isolate(0);
    for request in [update("x", siblings_max(11)), create("y", Settings::new(Policy::Lww))] {
        let reply = ask(&mut cluster, 0, request);
        let is_refused = matches!(&reply, AdminReply::Failed(AdminProblem::NoMajority { needed: 2, .. }));
        assert!(is_refused, "{reply:?}");
    }
    one(ask(&mut cluster, 1, update("x", siblings_max(12))));
    cluster.blocked_links.clear();
    cluster.run_for(5_000);
    assert_eq!(agreed(&cluster).keyspaces["x"].settings.siblings_max, 12);
}

#[test]
fn a_member_that_has_promised_and_fallen_silent_keeps_nobody_waiting_for_long() {
    let mut cluster = Cluster::new(5);
    cluster.keyspace("first", Policy::Siblings);
    // The voters receive node 0's messages, but it receives none of theirs.
    cluster.blocked_links.extend((1..5).map(|other| (other, 0)));
    send(&mut cluster, 0, create("x", Settings::new(Policy::Siblings)));
    cluster.run_for(1_000);
    cluster.crash(0, true);
    let view = one(ask(&mut cluster, 1, create("x", Settings::new(Policy::Lww))));
    assert_eq!(view.entry.settings.policy, Policy::Lww);
}

#[test]
fn no_change_of_a_keyspace_moves_its_plugin_and_going_back_is_attaching_the_old_one() {
    let mut cluster = Cluster::new(3);
    let old = push(&mut cluster, 0, "cart", b"v1");
    one(ask(&mut cluster, 0, create("k", Settings::new(resolver("cart", old)))));
    let new = push(&mut cluster, 1, "cart", b"v2");
    let view = one(ask(&mut cluster, 2, update("k", siblings_max(11))));
    assert_eq!((view.entry.settings.policy, view.entry.epoch), (resolver("cart", old), 1));
    // A name selects its latest push; a hash or hash prefix selects exactly that module.
    for (said, hash) in [("cart", new), (&old.to_string()[..12], old), (&new.to_string()[..], new)] {
        match ask(&mut cluster, 1, AdminRequest::GetPlugin { plugin: said.into() }) {
            AdminReply::Plugins(views) => assert_eq!(views[0].entry.hash, hash, "{said}"),
            other => panic!("{other:?}"),
        }
    }
    for (epoch, hash) in [(2, new), (3, old)] {
        let policy = Some(resolver("cart", hash));
        let view = one(ask(&mut cluster, 1, update("k", Change { policy, ..Change::default() })));
        assert_eq!((view.entry.settings.policy, view.entry.epoch), (resolver("cart", hash), epoch));
    }
}

#[test]
fn the_beginning_of_a_hash_means_a_plugin_only_if_it_is_long_enough_and_begins_no_other() {
    let mut cluster = Cluster::new(1);
    cluster.decree(0, |decree| {
        for (name, fourth) in [("one", 0x10), ("other", 0x20)] {
            let mut hash = PluginHash([0xab; 32]);
            hash.0[3] = fourth;
            let entry =
                PluginEntry { built_in: false, ..crate::scenario::plugin(hash, name, World::Resolver) };
            decree.entries.plugins.insert((hash, name.to_owned()), entry);
        }
    });
    for (said, expected) in
        [("ababa", "NotFound"), ("ababab", "matches several hashes"), ("ababab2", "\"other\"")]
    {
        let reply = format!("{:?}", ask(&mut cluster, 0, AdminRequest::GetPlugin { plugin: said.into() }));
        assert!(reply.contains(expected), "{said}: {reply}");
    }
}

#[test]
fn pushing_an_earlier_module_again_makes_its_name_mean_it() {
    for name in ["", "own"] {
        let mut cluster = Cluster::new(3);
        for module in [b"first", b"fault", b"first", b"first"] {
            let hash = push(&mut cluster, 0, name, module);
            let reply = cluster.admin_request(1, AdminRequest::GetPlugin { plugin: "own".into() });
            assert!(matches!(&reply, AdminReply::Plugins(views) if views[0].entry.hash == hash), "{reply:?}");
        }
    }
}

#[test]
fn pushed_plugin_keeps_a_name_that_became_built_in() {
    let mut cluster = Cluster::new(1);
    let meant =
        |cluster: &mut Cluster| match ask(cluster, 0, AdminRequest::GetPlugin { plugin: "union".into() }) {
            AdminReply::Plugins(views) => views[0].entry.hash,
            other => panic!("{other:?}"),
        };
    cluster.module_facts = Some(facts(World::Resolver));
    let module = Bytes::from_static(b"v1");
    let upload = AdminRequest::UploadPlugin { name: "union".into(), module, law_check: None };
    let refusal = format!("{:?}", ask(&mut cluster, 0, upload));
    assert!(refusal.contains("is built in"), "{refusal}");

    // This is the entry that a release without the built-in plugin left.
    let earlier = PluginHash([0xab; 32]);
    cluster.decree(0, |decree| {
        let entry = crate::scenario::plugin(earlier, "union", World::Resolver);
        decree
            .entries
            .plugins
            .insert((earlier, "union".to_owned()), PluginEntry { built_in: false, ..entry });
    });
    assert_eq!(meant(&mut cluster), earlier);
    let later = push(&mut cluster, 0, "union", b"v2");
    assert_eq!(meant(&mut cluster), later);
}

/// P8: a call that runs out of fuel on one node does so on all, and a value that was validated under one
/// budget is validated again under another.
#[test]
fn another_budget_is_another_policy_epoch_and_comes_with_every_call() {
    let mut cluster = Cluster::new(3);
    let cart = push(&mut cluster, 0, "cart", b"v1");
    one(ask(&mut cluster, 0, create("k", Settings::new(resolver("cart", cart)))));
    for (epoch, plugin_budget) in [(2, Some(9)), (2, Some(9)), (3, None)] {
        let change = Change { plugin_budget: Some(plugin_budget), ..Change::default() };
        let entry = one(ask(&mut cluster, 1, update("k", change))).entry;
        assert_eq!((entry.epoch, entry.settings.plugin_budget), (epoch, plugin_budget));
        let target = Target::new(Arc::new(entry), b"key");
        assert_eq!(crate::runtime::plugin_calls::key_info(&target).budget, plugin_budget);
    }
    for wrong in [0, PLUGIN_BUDGET_MAX + 1] {
        let change = Change { plugin_budget: Some(Some(wrong)), ..Change::default() };
        let reply = ask(&mut cluster, 1, update("k", change));
        let AdminReply::Failed(AdminProblem::InvalidArgument { field, .. }) = reply else {
            panic!("{reply:?}");
        };
        assert_eq!(field, "plugin_budget");
    }
}

#[test]
fn the_same_bytes_under_a_second_name_rename_nothing() {
    let mut cluster = Cluster::new(3);
    let hash = push(&mut cluster, 0, "cart", b"v1");
    one(ask(&mut cluster, 0, create("k", Settings::new(resolver("cart", hash)))));
    assert_eq!(push(&mut cluster, 1, "alias", b"v1"), hash);
    let names: Vec<&str> = agreed(&cluster).names_of(hash).map(|entry| entry.name.as_str()).collect();
    assert_eq!(names, ["alias", "cart"]);
    one(ask(&mut cluster, 2, update("k", siblings_max(11))));
    // A module in use can lose a name, but not its last one.
    let gone = ask(&mut cluster, 2, AdminRequest::RemovePlugin { plugin: "alias".into() });
    assert!(is_done(&gone), "{gone:?}");
    let last = ask(&mut cluster, 2, AdminRequest::RemovePlugin { plugin: "cart".into() });
    assert!(
        matches!(&last, AdminReply::Failed(AdminProblem::Refused(reason)) if reason.contains("in use by k"))
    );
}

#[test]
fn a_plugin_is_not_removed_while_a_keyspace_attaches_it() {
    for (a, b) in [(0, 1), (1, 0), (2, 1), (1, 1)] {
        let mut cluster = Cluster::new(3);
        let hash = push(&mut cluster, 0, "cart", b"v1");
        send(&mut cluster, a, create("k", Settings::new(resolver("cart", hash))));
        send(&mut cluster, b, AdminRequest::RemovePlugin { plugin: "cart".into() });
        let replies = replies(&mut cluster);
        assert_eq!(replies.iter().filter(|reply| is_done(reply)).count(), 1, "{replies:?}");
        let catalog = agreed(&cluster);
        let is_live = catalog.live_plugins().any(|plugin| plugin.hash == hash);
        assert_eq!(
            is_live,
            catalog.keyspaces.contains_key("k"),
            "exactly one of the two changes took effect"
        );
    }
}

#[test]
fn what_was_removed_by_a_node_whose_clock_is_ahead_can_be_pushed_again() {
    let mut cluster = Cluster::new(3);
    let now = cluster.now;
    cluster.now = now.after(3_600_000);
    let hash = push(&mut cluster, 0, "q", b"v1");
    assert!(is_done(&ask(&mut cluster, 0, AdminRequest::RemovePlugin { plugin: "q".into() })));
    assert_eq!(agreed(&cluster).live_plugins().count(), 0);
    cluster.now = now;
    assert_eq!(push(&mut cluster, 1, "q", b"v1"), hash);
    assert_eq!(agreed(&cluster).live_plugins().count(), 1);
}

#[test]
fn whoever_waits_for_a_plugin_that_vanishes_is_told() {
    let mut cluster = Cluster::new(3);
    let module = Bytes::from_static(b"v1");
    let hash = PluginHash(*blake3::hash(&module).as_bytes());
    send(&mut cluster, 0, AdminRequest::UploadPlugin { name: "q".into(), module, law_check: None });
    cluster.run();
    // Compiled on one node alone: the operator waits for the others.
    let result = Ok(facts(World::Resolver));
    cluster.queue.push_back((0, Event::PluginLoaded { hash, result }));
    cluster.run_for(1_000);
    assert!(cluster.admin.is_empty());
    send(&mut cluster, 1, AdminRequest::RemovePlugin { plugin: hash.to_string() });
    let replies = replies(&mut cluster);
    assert_eq!(replies.len(), 2, "{replies:?}");
    let vanished = AdminProblem::NotFound { what: "plugin", name: hash.to_string() };
    assert!(replies.contains(&AdminReply::Failed(vanished)));
}

#[test]
fn another_lattice_on_live_data_wants_to_be_forced() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("l", Policy::Lattice(named("join")));
    cluster.module_facts = Some(facts(World::Lattice));
    let module = Bytes::from_static(b"l2");
    let hash = PluginHash(*blake3::hash(&module).as_bytes());
    let pushed =
        ask(&mut cluster, 0, AdminRequest::UploadPlugin { name: "other".into(), module, law_check: None });
    assert!(is_done(&pushed), "{pushed:?}");
    let policy = Some(Policy::Lattice(PluginRef { name: "other".into(), hash }));
    let change = Change { policy, ..Change::default() };
    let refused = ask(&mut cluster, 0, update("l", change.clone()));
    assert!(
        matches!(&refused, AdminReply::Failed(AdminProblem::InvalidArgument { field: "policy", .. })),
        "{refused:?}"
    );
    let forced = Change { force_lattice_change: true, ..change };
    assert_eq!(one(ask(&mut cluster, 0, update("l", forced))).entry.epoch, 2);
}

#[test]
fn a_restart_skips_no_size_check() {
    for (module, checks_size) in [(&b"merganser:lattice/size-check@1.0.0#fits"[..], true), (b"merge", false)]
    {
        let mut cluster = Cluster::new(3);
        cluster.module_facts = Some(PluginFacts { checks_size, ..facts(World::Lattice) });
        let (hash, module) = (PluginHash(*blake3::hash(module).as_bytes()), Bytes::from_static(module));
        ask(&mut cluster, 0, AdminRequest::UploadPlugin { name: "own".into(), module, law_check: None });
        cluster.keyspace("k", Policy::Lattice(PluginRef { name: "own".into(), hash }));
        cluster.wrote(0, Level::All, "a", Basis::Blind);

        cluster.module_facts = None;
        cluster.plugin_override = |_| Some(MockReply::Answer(PluginAnswer::Failed("not compiled".into())));
        for node in 0..3 {
            cluster.boot(node);
            cluster.run_for(1_000);
        }
        match cluster.put(0, Level::All, "b", Basis::Blind) {
            Outcome::Failed(Problem::Unresolved { .. }) => assert!(checks_size),
            Outcome::Wrote(reply) => assert!(!checks_size && reply.unvalidated.is_some()),
            other => panic!("{other:?}"),
        }
    }
}
