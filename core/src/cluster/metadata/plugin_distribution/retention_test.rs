//! Tests that modules are kept as long as they may be needed, and then removed from every node.

use crate::base::id::PluginHash;
use crate::cluster::metadata::catalog_edits::keyspaces_test::*;
use crate::model::catalog::{Change, FORMER_PLUGINS_MAX, PLUGIN_BYTES_MAX, PLUGINS_MAX, Settings};
use crate::model::plugin::{MODULE_BYTES_MAX, PluginFacts, World};
use crate::model::storage_key;
use crate::protocol::admin::{AdminProblem, AdminReply, AdminRequest};
use crate::protocol::event::{Effect, Effects, Event};
use crate::protocol::message::Message;
use crate::scenario::*;
use bytes::Bytes;

fn remove(plugin: impl Into<String>) -> AdminRequest {
    AdminRequest::RemovePlugin { plugin: plugin.into() }
}

/// Counts the nodes that have a module on disk, and those that keep it compiled.
fn holders(cluster: &Cluster, hash: PluginHash) -> (usize, usize) {
    let on_disk = cluster.disks.iter().filter(|disk| disk.contains_key(&storage_key::module(hash)));
    (on_disk.count(), cluster.kept_plugins.values().filter(|kept| kept.contains(&hash)).count())
}

fn attach(cluster: &mut Cluster, keyspace: &str, hash: PluginHash) {
    let policy = Some(resolver("cart", hash));
    one(ask(cluster, 1, update(keyspace, Change { policy, ..Change::default() })));
}

/// Whether `node` has heard that a member holds a module.
fn hears_of(node: &crate::Node, member: crate::base::id::NodeId, hash: PluginHash) -> bool {
    node.metadata_service.has_module(&node.node_services.config, &node.membership, member, hash)
}

#[test]
fn a_module_that_is_removed_goes_from_every_node() {
    let mut cluster = Cluster::new(3);
    let stays = push(&mut cluster, 0, "stays", b"v1");
    let goes = push(&mut cluster, 0, "goes", b"v2");
    assert_eq!(holders(&cluster, goes).0, 3);
    assert!(is_done(&ask(&mut cluster, 1, remove("goes"))));
    assert_eq!(holders(&cluster, goes), (0, 0));
    assert_eq!(holders(&cluster, stays), (3, 3));
    // The same bytes may come again.
    assert_eq!(push(&mut cluster, 2, "again", b"v2"), goes);
    assert_eq!(holders(&cluster, goes).0, 3);
}

#[test]
fn what_an_earlier_boot_left_behind_goes_at_the_start() {
    let mut cluster = Cluster::new(3);
    let stays = push(&mut cluster, 0, "stays", b"v1");
    let left = PluginHash([9; 32]);
    let record = cluster.disks[0][&storage_key::module(stays)].clone();
    cluster.disks[0].insert(storage_key::module(left), record);
    cluster.boot(0);
    assert_eq!(holders(&cluster, left), (0, 0));
    assert_eq!(holders(&cluster, stays).0, 3);
}

#[test]
fn at_a_start_the_module_of_a_keyspace_is_compiled_before_those_that_nothing_uses() {
    let modules: [&'static [u8]; 3] = [b"0", b"1", b"2"];
    for used in 0..modules.len() {
        let mut cluster = Cluster::new(3);
        let hashes = modules.map(|module| push(&mut cluster, 0, "cart", module));
        one(ask(&mut cluster, 0, create("k", Settings::new(resolver("cart", hashes[used])))));
        cluster.compiled.clear();
        cluster.boot(1);
        assert_eq!((cluster.compiled[0], cluster.compiled.len()), (hashes[used], 3));
    }
}

#[test]
fn a_module_that_was_refused_leaves_nothing_behind() {
    let mut cluster = Cluster::new(3);
    cluster.module_facts = Some(facts(World::Resolver));
    let module = Bytes::from_static(b"v1");
    let hash = PluginHash(*blake3::hash(&module).as_bytes());
    let refused = ask(
        &mut cluster,
        0,
        AdminRequest::UploadPlugin { name: "no good name".into(), module, law_check: None },
    );
    assert!(
        matches!(&refused, AdminReply::Failed(AdminProblem::InvalidArgument { field: "name", .. })),
        "{refused:?}"
    );
    assert_eq!(holders(&cluster, hash), (0, 0));
}

#[test]
fn a_keyspace_can_go_back_to_its_last_modules_until_it_gives_that_up() {
    let mut cluster = Cluster::new(3);
    let modules: [&'static [u8]; FORMER_PLUGINS_MAX + 2] = [b"0", b"1", b"2", b"3", b"4", b"5"];
    let hashes = modules.map(|module| push(&mut cluster, 0, "cart", module));
    one(ask(&mut cluster, 0, create("k", Settings::new(resolver("cart", hashes[0])))));
    hashes[1..].iter().for_each(|hash| attach(&mut cluster, "k", *hash));

    // The first module has dropped off the rollback list. The others cannot be removed, even by hash.
    assert!(is_done(&ask(&mut cluster, 2, remove(hashes[0].to_string()))));
    for hash in &hashes[1..=FORMER_PLUGINS_MAX] {
        let refused = ask(&mut cluster, 2, remove(hash.to_string()));
        let is_kept =
            |reason: &String| reason.contains("kept for k") && reason.contains("--forget-former-plugins");
        assert!(
            matches!(&refused, AdminReply::Failed(AdminProblem::Refused(reason)) if is_kept(reason)),
            "{refused:?}"
        );
    }
    attach(&mut cluster, "k", hashes[1]);
    let entry = agreed(&cluster).keyspaces["k"].clone();
    let former: Vec<PluginHash> = entry.former.iter().map(|plugin| plugin.hash).collect();
    assert_eq!(former, [hashes[5], hashes[4], hashes[3], hashes[2]]);

    let change = Change { forget_former_plugins: true, ..Change::default() };
    let view = one(ask(&mut cluster, 0, update("k", change)));
    assert_eq!((view.entry.settings.policy, view.entry.epoch), (resolver("cart", hashes[1]), entry.epoch));
    assert!(is_done(&ask(&mut cluster, 2, remove(hashes[5].to_string()))));
    assert_eq!(holders(&cluster, hashes[5]), (0, 0));
}

#[test]
fn a_module_that_a_keyspace_leaves_is_not_removed_at_the_same_moment() {
    for (a, b) in [(0, 1), (1, 0), (1, 1)] {
        let mut cluster = Cluster::new(3);
        let old = push(&mut cluster, 0, "old", b"v1");
        let new = push(&mut cluster, 0, "new", b"v2");
        one(ask(&mut cluster, 0, create("k", Settings::new(resolver("old", old)))));
        let policy = Some(resolver("new", new));
        send(&mut cluster, a, update("k", Change { policy, ..Change::default() }));
        send(&mut cluster, b, remove("old"));
        let replies = replies(&mut cluster);
        assert_eq!(replies.iter().filter(|reply| is_done(reply)).count(), 1, "{replies:?}");
        assert!(agreed(&cluster).live_modules().contains_key(&old));
    }
}

#[test]
fn where_plugins_weigh_too_much_together_those_that_nobody_uses_are_named() {
    let mut cluster = Cluster::new(1);
    cluster.module_facts = Some(PluginFacts { size_bytes: MODULE_BYTES_MAX, ..facts(World::Resolver) });
    let push_large = |cluster: &mut Cluster, index: u64| {
        let module = Bytes::from(index.to_be_bytes().to_vec());
        let hash = PluginHash(*blake3::hash(&module).as_bytes());
        (
            hash,
            ask(
                cluster,
                0,
                AdminRequest::UploadPlugin { name: format!("p{index}"), module, law_check: None },
            ),
        )
    };
    let most = PLUGIN_BYTES_MAX / MODULE_BYTES_MAX;
    let hashes: Vec<PluginHash> = (0..most)
        .map(|index| {
            let (hash, reply) = push_large(&mut cluster, index);
            assert!(is_done(&reply), "{reply:?}");
            hash
        })
        .collect();
    one(ask(&mut cluster, 0, create("k", Settings::new(resolver("p0", hashes[0])))));
    let (refused, reply) = push_large(&mut cluster, most);
    let AdminReply::Failed(AdminProblem::LimitReached { what: "bytes of plugins", limit, unused }) = reply
    else {
        panic!("{reply:?}");
    };
    // The first is in use; the next is the oldest that may go.
    let oldest = format!("{} (p1)", &hashes[1].to_string()[..12]);
    assert_eq!((limit, &unused[0]), (PLUGIN_BYTES_MAX, &oldest));
    assert_eq!(holders(&cluster, refused), (0, 0));
    assert!(is_done(&ask(&mut cluster, 0, remove(&hashes[1].to_string()[..12]))));
    assert!(is_done(&push_large(&mut cluster, most).1));
}

#[test]
#[ignore = "long: announces a thousand modules"]
fn modules_are_announced_however_many_there_are_and_no_more_than_a_thousand_are_taken() {
    let mut cluster = Cluster::new(2);
    let hash_of = |index: usize| PluginHash(*blake3::hash(&index.to_be_bytes()).as_bytes());
    let hashes: Vec<PluginHash> = (0..PLUGINS_MAX + 500).map(hash_of).collect();
    let mut catalog = cluster.nodes[0].catalog().clone();
    for hash in &hashes {
        let mut entry = plugin(*hash, "junk", World::Resolver);
        (entry.built_in, entry.revision.counter) = (false, 1);
        catalog.plugins.insert((*hash, "junk".into()), entry);
    }
    cluster.decree(0, |decree| decree.entries = catalog);
    cluster.run_for(2_000);
    for (node, hash) in (0..2).flat_map(|node| hashes.iter().map(move |hash| (node, *hash))) {
        let result = Ok(facts(World::Resolver));
        cluster.queue.push_back((node, Event::PluginLoaded { hash, result }));
    }
    cluster.run_for(2_000);
    for (node, other) in [(0, cluster.id(1)), (1, cluster.id(0))] {
        let known = hashes.iter().filter(|hash| hears_of(&cluster.nodes[node], other, **hash)).count();
        assert_eq!(known, hashes.len());
    }
    let refused = ask(
        &mut cluster,
        0,
        AdminRequest::UploadPlugin { name: "m".into(), module: Bytes::from_static(b"m"), law_check: None },
    );
    assert!(
        matches!(refused, AdminReply::Failed(AdminProblem::LimitReached { what: "plugins", .. })),
        "{refused:?}"
    );
}

#[test]
fn of_modules_that_become_ready_together_the_others_hear_together() {
    let mut cluster = Cluster::new(2);
    cluster.module_facts = Some(facts(World::Resolver));
    let modules: Vec<&'static [u8]> = vec![b"0", b"1", b"2", b"3", b"4", b"5", b"6", b"7"];
    let hashes: Vec<PluginHash> = modules.iter().map(|module| push(&mut cluster, 0, "m", module)).collect();
    // Node 1 restarts and compiles all of them; one gossip period passes meanwhile.
    cluster.module_facts = None;
    cluster.boot(1);
    cluster.run_for(2_000);
    let (other, mut lists) = (cluster.id(1), Vec::new());
    for (index, hash) in hashes.iter().enumerate() {
        let mut effects = Effects::new();
        cluster.nodes[1].enter_metadata(cluster.now, &mut effects, |service, ctx, membership| {
            service.on_plugin_loaded(ctx, membership, *hash, Ok(facts(World::Resolver)))
        });
        let is_list = |effect: &&Effect| matches!(effect, Effect::Send { message: Message::Gossip(_), .. });
        lists.push(effects.iter().filter(is_list).count());
        effects.into_iter().for_each(|effect| cluster.perform(1, effect));
        if index == 3 {
            cluster.run_for(2_000);
            let known = hashes.iter().filter(|hash| hears_of(&cluster.nodes[0], other, **hash)).count();
            assert_eq!(known, 4, "what is ready is not held back for what is not");
        }
    }
    assert_eq!(lists, [0, 0, 0, 0, 0, 0, 0, 1]);
    cluster.run();
    assert!(hashes.iter().all(|hash| hears_of(&cluster.nodes[0], other, *hash)));
}

#[test]
fn a_module_that_does_not_compile_here_holds_back_no_news_of_others() {
    let mut cluster = Cluster::new(2);
    let (bad, good) = (push(&mut cluster, 0, "bad", b"1"), push(&mut cluster, 0, "good", b"2"));
    cluster.module_facts = None;
    cluster.boot(1);
    let other = cluster.id(1);
    // Whichever is done first.
    cluster.queue.push_back((1, Event::PluginLoaded { hash: good, result: Ok(facts(World::Resolver)) }));
    cluster.run();
    assert!(!hears_of(&cluster.nodes[0], other, good));
    cluster.queue.push_back((1, Event::PluginLoaded { hash: bad, result: Err("out of memory".into()) }));
    cluster.run();
    assert!(hears_of(&cluster.nodes[0], other, good) && !hears_of(&cluster.nodes[0], other, bad));
    let next = PluginHash(*blake3::hash(b"3").as_bytes());
    send(
        &mut cluster,
        0,
        AdminRequest::UploadPlugin { name: "next".into(), module: Bytes::from_static(b"3"), law_check: None },
    );
    cluster.module_facts = Some(facts(World::Resolver));
    cluster.run();
    assert!(hears_of(&cluster.nodes[0], other, next), "at once, without a period");
}
