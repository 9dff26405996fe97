//! Scenario tests of tombstone GC: deleted data is removed everywhere, and nothing resurrects it.

use super::CollectionView;
use super::walk::PAGE_RECORDS_MAX;
use crate::base::id::{ActorId, Dot, NodeId, OpId, RequestId};
use crate::base::ring::PlanVersion;
use crate::model::catalog::{DeleteSemantics, Policy, Settings};
use crate::model::request::{Basis, Level, Operation, Outcome, Presence};
use crate::model::storage_key;
use crate::model::version::{DotSet, KeyState, codec};
use crate::node::Node;
use crate::protocol::event::{Effect, Effects, Event, Record};
use crate::protocol::message::Message;
use crate::protocol::message::tombstone_gc::{GcAction, GcCandidate, TombstoneGcMessage};
use crate::scenario::{Cluster, named, values};
use crate::services::handoff;
use bytes::Bytes;

const PERIODS: usize = 40;

fn cluster(nodes: usize, settings: Settings) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    cluster.keyspace_with("k", settings);
    cluster
}

fn policies() -> [Policy; 3] {
    [Policy::Siblings, Policy::Lww, Policy::Lattice(named("join"))]
}

/// Advances time by `PERIODS` collection periods.
fn run_periods(cluster: &mut Cluster) {
    (0..PERIODS).for_each(|_| cluster.advance(200));
}

fn put(cluster: &mut Cluster, node: usize, value: &str) -> Bytes {
    let basis = match cluster.get(node, Level::All).context {
        context if context.is_empty() => Basis::Blind,
        context => Basis::Context(context),
    };
    cluster.wrote(node, Level::All, value, basis).context
}

fn delete(cluster: &mut Cluster, node: usize, context: Bytes) -> Bytes {
    let request_id = RequestId(u128::from(cluster.next_ticket).to_be_bytes());
    let basis = Basis::Context(context);
    match cluster.request(node, Level::All, Operation::Delete { basis, request_id }) {
        Outcome::Wrote(reply) => reply.context,
        other => panic!("{other:?}"),
    }
}

/// Returns the key's state on each disk.
fn held(cluster: &Cluster) -> Vec<Option<KeyState>> {
    let object = |disk: &std::collections::BTreeMap<Bytes, Record>| {
        disk.iter().find(|(key, _)| key[..4] != [0; 4]).map(|(_, record)| record.clone())
    };
    let state = |record: Record| codec::state(&record).expect("what is stored decodes");
    cluster.disks.iter().map(|disk| object(disk).map(state)).collect()
}

fn is_collected(cluster: &Cluster) -> bool {
    held(cluster).iter().all(Option::is_none)
}

fn views(cluster: &Cluster) -> Vec<CollectionView> {
    cluster.nodes.iter().map(|node| node.collection(cluster.now)).collect()
}

/// Returns the GC coordinator of the key.
fn owner(cluster: &Cluster) -> usize {
    let target = target(&cluster.nodes[0]);
    cluster
        .nodes
        .iter()
        .position(|node| {
            super::collector(&node.metadata_service, &node.membership, &target)
                == Some(node.node_services.config.node)
        })
        .expect("the key has a GC coordinator")
}

fn target(node: &Node) -> crate::model::target::Target {
    let entry = node.metadata_service.by_name("k").expect("the keyspace is there");
    crate::model::target::Target::new(entry, b"key")
}

/// Delivers a long-delayed message from `from` to `to`.
fn arrives(cluster: &mut Cluster, from: usize, to: usize, state: &KeyState) {
    let keyspace = target(&cluster.nodes[0]).entry.id;
    let (key, record) = (Bytes::from_static(b"key"), codec::record(state));
    let from = cluster.nodes[from].node_services.config.node;
    let message = Message::Replicate { plan: PlanVersion::FIRST, op: None, keyspace, key, record };
    cluster.queue.push_back((to, Event::Message { from, message }));
    cluster.run();
}

#[test]
fn what_is_deleted_is_collected_on_every_replica_and_reads_as_never_written() {
    for policy in policies() {
        let mut cluster = cluster(4, Settings::new(policy.clone()));
        let context = put(&mut cluster, 0, "v");
        delete(&mut cluster, 1, context);
        assert!(!is_collected(&cluster));
        run_periods(&mut cluster);
        assert!(is_collected(&cluster), "{policy:?}: {:?}", held(&cluster));
        let reply = cluster.get(2, Level::All);
        assert_eq!((reply.presence, reply.siblings.len()), (Presence::NotFound, 0));
        let of_owner = &views(&cluster)[owner(&cluster)];
        assert_eq!((of_owner.tombstones_known, of_owner.confirmed), (0, 1));
        assert_eq!(views(&cluster).iter().map(|view| view.reaped).sum::<u64>(), 3);
        assert!(of_owner.waiting_for.is_empty() && of_owner.last_round_ms.is_some());
    }
}

#[test]
fn what_has_expired_is_collected_and_what_has_not_is_not() {
    for policy in [Policy::Siblings, Policy::Lww] {
        let mut cluster = cluster(3, Settings { ttl_ms: Some(20_000), ..Settings::new(policy) });
        put(&mut cluster, 0, "v");
        run_periods(&mut cluster);
        assert_eq!(values(&cluster.get(1, Level::All)), ["v"]);
        cluster.advance(20_000);
        run_periods(&mut cluster);
        assert!(is_collected(&cluster), "{:?}", held(&cluster));
    }
}

#[test]
fn a_delete_from_far_ahead_stays_so_that_a_node_without_its_gc_marker_writes_above_it() {
    let mut cluster = cluster(3, Settings::new(Policy::Lww));
    cluster.ahead_ms.fill(3_600_000);
    run_periods(&mut cluster);
    let context = put(&mut cluster, 0, "v");
    delete(&mut cluster, 0, context);
    cluster.ahead_ms.fill(0);
    run_periods(&mut cluster);
    assert!(!is_collected(&cluster));
    cluster.boot(1);
    run_periods(&mut cluster);
    cluster.wrote(1, Level::All, "later", Basis::Blind);
    assert!(
        held(&cluster).iter().all(|state| state.as_ref().is_some_and(|state| state.is_live(cluster.now)))
    );
}

#[test]
fn nothing_older_comes_back_however_late_it_arrives() {
    for policy in policies() {
        let mut cluster = cluster(4, Settings::new(policy));
        let context = put(&mut cluster, 0, "v");
        let old = held(&cluster).into_iter().flatten().next().expect("it is stored");
        delete(&mut cluster, 1, context);
        run_periods(&mut cluster);
        for to in 0..4 {
            for from in (0..4).filter(|from| *from != to) {
                arrives(&mut cluster, from, to, &old);
            }
        }
        cluster.advance(100_000);
        for to in 0..4 {
            arrives(&mut cluster, (to + 1) % 4, to, &old);
        }
        assert!(is_collected(&cluster), "{:?}", held(&cluster));
        assert_eq!(cluster.get(0, Level::All).presence, Presence::NotFound);
    }
}

#[test]
fn a_key_that_was_collected_is_written_anew_as_if_nothing_had_been() {
    for policy in policies() {
        let mut cluster = cluster(3, Settings::new(policy.clone()));
        let context = put(&mut cluster, 0, "v");
        let deleted = delete(&mut cluster, 1, context.clone());
        run_periods(&mut cluster);
        assert!(is_collected(&cluster));
        // Write once with a context from before the collection, and once with none.
        cluster.wrote(0, Level::All, "w", Basis::Context(deleted));
        run_periods(&mut cluster);
        assert_eq!(values(&cluster.get(2, Level::All)), ["w"], "{policy:?}");
        let again = cluster.get(2, Level::All).context;
        delete(&mut cluster, 2, again);
        run_periods(&mut cluster);
        assert!(is_collected(&cluster), "{policy:?}: {:?}", held(&cluster));
        cluster.wrote(1, Level::All, "x", Basis::Blind);
        run_periods(&mut cluster);
        assert_eq!(values(&cluster.get(0, Level::All)), ["x"]);
        let states: Vec<_> = held(&cluster).into_iter().flatten().collect();
        assert_eq!(states.len(), 3);
        assert!(states.iter().all(|state| state.digest() == states[0].digest()), "{states:?}");
        assert!(!cluster.notices.iter().any(|notice| format!("{notice:?}").contains("Amnesia")));
    }
}

#[test]
fn a_member_that_is_away_holds_collection_up_and_is_named() {
    let mut cluster = cluster(4, Settings::new(Policy::Siblings));
    let context = put(&mut cluster, 0, "v");
    delete(&mut cluster, 1, context);
    let owner = owner(&cluster);
    let away = (owner + 1) % 4;
    cluster.isolate(away);
    run_periods(&mut cluster);
    assert!(held(&cluster)[owner].is_some());
    let view = &views(&cluster)[owner];
    assert_eq!(view.waiting_for, [cluster.nodes[away].node_services.config.node]);
    assert!(view.blocked > 0 && view.tombstones_known == 1 && view.oldest_ms > Some(0));
    cluster.blocked_links.clear();
    run_periods(&mut cluster);
    assert!(is_collected(&cluster));
    assert!(views(&cluster)[owner].waiting_for.is_empty());
}

#[test]
fn a_replica_that_holds_something_else_keeps_all_of_them_from_collecting() {
    let mut cluster = cluster(3, Settings::new(Policy::Siblings));
    let context = put(&mut cluster, 0, "v");
    let behind = (owner(&cluster) + 1) % 3;
    let old = held(&cluster)[behind].clone().expect("it is stored");
    delete(&mut cluster, 1, context);
    cluster.disks[behind].insert(target(&cluster.nodes[0]).storage_key, codec::record(&old));
    run_periods(&mut cluster);
    assert!(!is_collected(&cluster), "one replica still has the value");
    assert_eq!(cluster.get(behind, Level::All).presence, Presence::Deleted, "and is repaired by a read");
    run_periods(&mut cluster);
    assert!(is_collected(&cluster), "{:?}", held(&cluster));
}

#[test]
fn a_hint_stays_whole_while_a_primary_lacks_the_proposed_state() {
    let mut cluster = cluster(4, Settings::new(Policy::Siblings));
    put(&mut cluster, 0, "v");
    let (before, owner) = (held(&cluster), owner(&cluster));
    let fallback = before.iter().position(Option::is_none).expect("one node is no primary");
    let behind = (0..4).find(|node| ![owner, fallback].contains(node)).expect("there are three primaries");
    let (old, target) = (before[behind].clone().expect("it is stored"), target(&cluster.nodes[0]));
    let context = cluster.get(owner, Level::All).context;
    delete(&mut cluster, owner, context);
    cluster.disks[behind].insert(target.storage_key.clone(), codec::record(&old));
    run_periods(&mut cluster);
    assert_eq!(views(&cluster)[fallback].gc_markers, 1, "the fallback replica has confirmed");

    let KeyState::Causal(mut hinted) = old else { panic!("the keyspace keeps siblings") };
    let (last, version) = hinted.iter().next().cloned().expect("it has a version");
    hinted.write(&DotSet::new(), Dot { actor: ActorId(!last.actor.0), counter: 1 }, 0, version);
    let hinted = KeyState::Causal(hinted);
    assert_eq!(send_hint(&mut cluster, fallback, behind, &hinted), Some(codec::record(&hinted)));
}

/// Sends a hint for `primary` to a fallback replica, and returns what that has stored.
fn send_hint(cluster: &mut Cluster, fallback: usize, primary: usize, state: &KeyState) -> Option<Record> {
    let target = target(&cluster.nodes[0]);
    let message = Message::Hint {
        plan: PlanVersion::FIRST,
        op: OpId(1),
        target: cluster.id(primary),
        keyspace: target.entry.id,
        key: target.key.clone(),
        record: codec::record(state),
    };
    cluster.queue.push_back((fallback, Event::Message { from: cluster.id(owner(cluster)), message }));
    cluster.run();
    let (_, hint) = cluster.disks[fallback].iter().find(|(key, _)| storage_key::is_hint(key))?;
    handoff::hint(hint).unwrap().state
}

#[test]
fn late_hint_cannot_outlive_its_tombstone() {
    let is_hold: fn(usize, &Message) -> bool =
        |_, message| matches!(message, Message::TombstoneGc(_, TombstoneGcMessage::Hold { .. }));
    let is_close: fn(usize, &Message) -> bool =
        |_, message| matches!(message, Message::TombstoneGc(_, TombstoneGcMessage::Close { .. }));
    for (delays, has_held) in [(is_hold, false), (is_close, true)] {
        let mut cluster = cluster(4, Settings::new(Policy::Siblings));
        put(&mut cluster, 0, "v");
        let (before, owner) = (held(&cluster), owner(&cluster));
        let fallback = before.iter().position(Option::is_none).expect("one node is no primary");
        let other = (0..4).find(|node| ![owner, fallback].contains(node)).expect("there are three primaries");
        let context = cluster.get(owner, Level::All).context;
        delete(&mut cluster, owner, context.clone());
        // This version stands for one that the other tombstone hides.
        let first = held(&cluster)[owner].clone().expect("it is stored");
        let delete = Operation::Delete { basis: Basis::Context(context), request_id: RequestId([77; 16]) };
        cluster.request(other, Level::All, delete);
        cluster.holds = delays;
        while cluster.held.is_empty() {
            cluster.advance(50);
        }

        let hint = send_hint(&mut cluster, fallback, other, &first);
        // A member that has not held can still end the round.
        assert_eq!(hint.is_some(), !has_held);
        assert_eq!(views(&cluster)[fallback].gc_markers, u64::from(has_held));
    }
}

#[test]
fn a_put_that_meets_a_round_survives_it() {
    for policy in policies() {
        let mut cluster = cluster(3, Settings::new(policy.clone()));
        let context = put(&mut cluster, 0, "v");
        delete(&mut cluster, 1, context);
        // Start the round, and insert a put between any two of its steps.
        for step in 0..40 {
            let node = step % 3;
            (0..3).for_each(|node| cluster.queue.push_back((node, Event::TimerFired)));
            cluster.now = cluster.now.after(200);
            for _ in 0..step {
                let Some((to, event)) = cluster.queue.pop_front() else { break };
                let mut effects = Effects::new();
                cluster.nodes[to].handle(cluster.now, event, &mut effects);
                effects.into_iter().for_each(|effect| cluster.perform(to, effect));
            }
            let value = format!("w{step}");
            cluster.wrote(node, Level::All, &value, Basis::Blind);
            run_periods(&mut cluster);
            let reply = cluster.get((node + 1) % 3, Level::All);
            assert_eq!(values(&reply), [value], "{policy:?}, step {step}");
            delete(&mut cluster, node, reply.context);
        }
        run_periods(&mut cluster);
        assert!(is_collected(&cluster), "{policy:?}: {:?}", held(&cluster));
    }
}

/// Returns a cluster in which a deleted key was collected everywhere except on one primary, not the GC
/// coordinator, which still has the tombstone.
fn left_behind(policy: Policy) -> (Cluster, usize, KeyState) {
    let mut cluster = cluster(3, Settings::new(policy));
    let context = put(&mut cluster, 0, "v");
    delete(&mut cluster, 1, context);
    let tombstone = held(&cluster)[0].clone().expect("it is stored");
    run_periods(&mut cluster);
    assert!(is_collected(&cluster));
    let late = (owner(&cluster) + 1) % 3;
    let storage_key = target(&cluster.nodes[0]).storage_key;
    cluster.disks[late].insert(storage_key, codec::record(&tombstone));
    (cluster, late, tombstone)
}

/// Delivers a node's state to both other nodes.
fn offers(cluster: &mut Cluster, from: usize, state: &KeyState) {
    (0..3).filter(|to| *to != from).for_each(|to| arrives(cluster, from, to, state));
}

#[test]
fn a_primary_that_missed_the_end_of_a_round_is_told_when_it_offers_what_it_holds() {
    for policy in policies() {
        let (mut cluster, late, tombstone) = left_behind(policy.clone());
        // As after a crash: the record exists, but the GC marker does not.
        cluster.nodes[late].tombstone_gc.gc_markers = super::GcMarkers::default();
        offers(&mut cluster, late, &tombstone);
        assert!(is_collected(&cluster), "{policy:?}: {:?}", held(&cluster));
    }
}

#[test]
fn a_primary_whose_disk_was_full_when_a_register_was_to_go_lets_go_when_told_again() {
    let (mut cluster, late, tombstone) = left_behind(Policy::Lww);
    // The failed removal itself counts as a write of the key.
    let storage_key = target(&cluster.nodes[0]).storage_key;
    cluster.nodes[late].tombstone_gc.gc_markers.touch(&storage_key);
    offers(&mut cluster, late, &tombstone);
    assert!(is_collected(&cluster), "{:?}", held(&cluster));
}

#[test]
fn a_primary_that_could_not_shorten_a_context_says_so_and_is_told_again() {
    let mut cluster = cluster(3, Settings::new(Policy::Siblings));
    let context = put(&mut cluster, 0, "v");
    cluster.wrote(1, Level::All, "w", Basis::Context(context));
    let whole = held(&cluster)[0].clone().expect("it is stored");
    let actors = whole.retirable(|_| true);
    let departure = whole.departure(&actors).expect("the first has no live version");
    let short = whole.departed(&departure).expect("it leaves");
    assert_eq!(actors.len(), 1);
    // All members agreed, but one had a full disk when the round closed.
    let (late, target) = (2, target(&cluster.nodes[0]));
    for node in 0..3 {
        let outline = codec::record(&whole.outline());
        let fate = super::GcAction::Retire(actors.clone());
        let mut gc_marker = super::gc_marker::GcMarker::new(OpId(1), whole.outline(), outline, fate, None);
        gc_marker.closed = true;
        cluster.nodes[node].tombstone_gc.gc_markers.insert(
            target.storage_key.clone(),
            gc_marker,
            Vec::new(),
            1_000_000,
        );
        let record = codec::record(if node == late { &whole } else { &short });
        cluster.disks[node].insert(target.storage_key.clone(), record);
    }
    let of = (target.entry.id, target.key.clone(), codec::record(&whole));
    let message =
        Message::Replicate { plan: PlanVersion::FIRST, op: None, keyspace: of.0, key: of.1, record: of.2 };
    let mut leaving = Effects::new();
    leaving.push(Effect::Send { to: cluster.nodes[0].node_services.config.node, message });
    cluster.nodes[late].tombstone_gc.gc_markers.gate(&mut leaving, 0);
    leaving.into_iter().for_each(|effect| cluster.perform(late, effect));
    cluster.run();
    assert_eq!(held(&cluster), vec![Some(short); 3]);
}

#[test]
fn keys_from_before_a_boot_are_found() {
    let mut cluster = cluster(3, Settings::new(Policy::Siblings));
    let context = put(&mut cluster, 0, "v");
    // Clear the index, as after a restart.
    delete(&mut cluster, 1, context);
    for node in &mut cluster.nodes {
        node.tombstone_gc.index = super::Index::default();
        node.walk_all();
    }
    assert_eq!(views(&cluster)[owner(&cluster)].tombstones_known, 0);
    assert!(views(&cluster)[0].looking_back);
    run_periods(&mut cluster);
    assert!(is_collected(&cluster));
    assert!(!views(&cluster)[0].looking_back);
}

/// Returns, for each replica, how many dead actors the key's context names.
fn dead_and_named(cluster: &Cluster) -> Vec<usize> {
    let dead = |state: &KeyState| state.retirable(|actor| cluster.nodes[0].is_dead_actor(actor)).len();
    held(cluster).iter().flatten().map(dead).collect()
}

/// Makes the key's context name the actors of two nodes other than its GC coordinator. One of those actors is
/// dead.
fn written_by_others(cluster: &mut Cluster) -> (usize, [usize; 2]) {
    let owner = owner(cluster);
    let others = [(owner + 1) % 3, (owner + 2) % 3];
    put(cluster, others[0], "a");
    put(cluster, others[1], "b");
    cluster.boot(others[0]);
    cluster.run_for(5_000);
    put(cluster, others[0], "c");
    (owner, others)
}

#[test]
fn a_key_that_could_not_be_read_when_its_actors_died_is_looked_at_after_its_repair() {
    let mut cluster = cluster(3, Settings::new(Policy::Siblings));
    let (owner, others) = written_by_others(&mut cluster);
    let keyspace = cluster.nodes[0].catalog().keyspaces["k"].id;
    let (from, to) = storage_key::objects(keyspace);
    cluster.disks[owner].retain(|key, _| !(from <= *key && *key < to));
    cluster.damage[owner].push((from, to));
    cluster.boot(others[1]);
    cluster.run_for(60_000);
    assert_eq!(cluster.damage[owner], [], "the walk found the damage and reported it");
    assert_eq!(dead_and_named(&cluster), [0; 3]);
}

#[test]
fn actors_that_die_during_a_walk_do_not_make_it_begin_again() {
    let mut cluster = cluster(3, Settings::new(Policy::Siblings));
    let (owner, others) = written_by_others(&mut cluster);
    let keyspace = cluster.nodes[0].catalog().keyspaces["k"].id;
    let (at, pages) = (storage_key::object(keyspace, b"key"), 10);
    for disk in &mut cluster.disks {
        let record = disk[&at].clone();
        let more = (0..pages * PAGE_RECORDS_MAX).map(|i| format!("other {i}"));
        disk.extend(more.map(|key| (storage_key::object(keyspace, key.as_bytes()), record.clone())));
    }
    let read = |cluster: &Cluster| cluster.heads_read.get(&(owner, PAGE_RECORDS_MAX)).copied().unwrap_or(0);
    let before = read(&cluster);
    // The walk must still be in progress when the actor dies.
    cluster.nodes[owner].node_services.config.collect_period_ms = 1_600;
    cluster.nodes[owner].walk_all();
    (0..3).for_each(|_| cluster.advance(200));
    cluster.boot(others[1]);
    while views(&cluster)[owner].looking_back {
        cluster.advance(200);
    }
    let pages_read = (read(&cluster) - before).div_ceil(PAGE_RECORDS_MAX);
    assert!((pages + 2..pages + 8).contains(&pages_read), "{pages_read} pages of {pages}");
}

#[test]
fn a_lattice_that_was_reset_keeps_its_epoch() {
    let settings = Settings {
        delete_semantics: DeleteSemantics::DeleteWins,
        ..Settings::new(Policy::Lattice(named("join")))
    };
    let mut cluster = cluster(3, settings);
    let context = put(&mut cluster, 0, "v");
    delete(&mut cluster, 1, context);
    run_periods(&mut cluster);
    assert!(held(&cluster).iter().all(Option::is_some));
    assert_eq!(cluster.get(2, Level::All).presence, Presence::Deleted);
}

#[test]
fn many_keys_are_collected_in_few_rounds() {
    let mut cluster = cluster(3, Settings::new(Policy::Siblings));
    for key in 0..600u32 {
        let key = Bytes::from(format!("key {key}"));
        let request = |operation| crate::model::request::Request {
            keyspace: "k".into(),
            key: key.clone(),
            level: Level::All,
            timeout_ms: None,
            until: None,
            retry_of_ms_ago: None,
            may_be_retry: false,
            lead_ms: None,
            store_by_ms: None,
            entry: None,
            session: None,
            sloppiness: crate::model::request::Sloppiness::Keyspace,
            operation,
        };
        let ticket = crate::base::id::ClientTicket(1_000_000);
        let (value, request_id) = (Bytes::from_static(b"v"), RequestId([7; 16]));
        let operation = Operation::Put {
            value,
            content_type: None,
            basis: Basis::Blind,
            request_id,
            ttl_ms: Some(10),
            base: None,
            merge: Default::default(),
        };
        cluster.queue.push_back((0, Event::Client { ticket, request: request(operation) }));
        cluster.run();
        assert!(matches!(cluster.outcomes.remove(&ticket), Some(Outcome::Wrote(_))));
    }
    cluster.advance(1_000);
    run_periods(&mut cluster);
    assert!(is_collected(&cluster));
    let rounds: u64 = views(&cluster).iter().map(|view| view.rounds).sum();
    assert!(rounds < 60, "{rounds} rounds for 600 keys");
}

#[test]
fn only_members_are_asked_and_believed() {
    let mut cluster = cluster(3, Settings::new(Policy::Siblings));
    let context = put(&mut cluster, 0, "v");
    delete(&mut cluster, 1, context);
    let confirmed =
        super::TombstoneGcMessage::Confirmed { round: OpId(1), confirmed: vec![true; 9], tick: 9 };
    let non_member = NodeId(1);
    cluster.queue.push_back((
        0,
        Event::Message { from: non_member, message: Message::TombstoneGc(PlanVersion::FIRST, confirmed) },
    ));
    cluster.run();
    assert!(held(&cluster).iter().all(Option::is_some));
}

#[test]
fn a_member_confirms_nothing_to_a_node_that_does_not_own_the_key() {
    let mut cluster = cluster(3, Settings::new(Policy::Siblings));
    let context = put(&mut cluster, 0, "v");
    delete(&mut cluster, 1, context);
    let (owner, target) = (owner(&cluster), target(&cluster.nodes[0]));
    let outline = codec::record(held(&cluster)[0].as_ref().expect("the tombstone is there"));
    let members: Vec<NodeId> = (0..3).map(|node| cluster.id(node)).collect();
    for from in 0..3 {
        let at = (from + 1) % 3;
        let round = OpId(7_000 + from as u64);
        let subject =
            GcCandidate { key: target.key.clone(), outline: outline.clone(), action: GcAction::Agree };
        let (members, keyspace, subjects) = (members.clone(), target.entry.id, vec![subject]);
        let message = Message::TombstoneGc(
            PlanVersion::FIRST,
            TombstoneGcMessage::Confirm { round, members, keyspace, subjects },
        );
        let from_id = cluster.id(from);
        cluster.queue.push_back((at, Event::Message { from: from_id, message }));
        cluster.run();
        let answer = cluster.nodes[at].tombstone_gc.member.last_answer(from_id);
        assert_eq!(
            answer,
            Some((round, vec![from == owner])),
            "node {from} requests, node {owner} is the GC coordinator"
        );
    }
}
