//! Scenario tests of ancestors: which base a three-way plugin gets (R20).

use crate::base::id::{PluginHash, RequestId};
use crate::model::catalog::{Change, PluginRef, Policy, Settings};
use crate::model::plugin::{Base, PluginAnswer, PluginCall, PluginSibling};
use crate::model::request::{Basis, Level, Operation, Outcome, Problem, Request, Resolution};
use crate::model::three_way::fold;
use crate::model::version::Context;
use crate::protocol::admin::AdminRequest;
use crate::protocol::event::Event;
use crate::scenario::{Cluster, MockReply, named, values};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::convert::Infallible;

fn words(value: &[u8]) -> BTreeSet<String> {
    String::from_utf8_lossy(value).split(' ').map(str::to_owned).collect()
}

fn text(words: BTreeSet<String>) -> String {
    words.into_iter().collect::<Vec<_>>().join(" ")
}

/// A three-way merge of sets of words, which declines without a base.
fn three_way(call: &PluginCall) -> Option<MockReply> {
    let PluginCall::Resolve { siblings, bases, .. } = call else { return None };
    let mut merge = |base, left: &PluginSibling, right: &PluginSibling| {
        let base = match base {
            Base::Value { value, .. } => words(&value),
            Base::None => BTreeSet::new(),
            _ => return Ok::<_, Infallible>(PluginAnswer::Unresolved("lost".into())),
        };
        let [left, right] = [left, right].map(|side| words(side.content.as_ref().unwrap()));
        let stays = |word: &&String| !base.contains(*word) || (left.contains(*word) && right.contains(*word));
        let value = text(left.union(&right).filter(stays).cloned().collect()).into();
        Ok(PluginAnswer::Keep { value, content_type: None, report: None })
    };
    Some(MockReply::Answer(fold(siblings, bases, &mut merge).unwrap()))
}

fn settings(ancestors: u32) -> Settings {
    Settings { ancestors, write_back_delay_ms: None, ..Settings::new(Policy::Resolver(named("union"))) }
}

fn cluster_with(settings: Settings) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.keyspace_with("k", settings);
    cluster.plugin_override = three_way;
    cluster
}

/// What a client has read.
#[derive(Clone)]
struct Copy(BTreeSet<String>, Bytes);

fn read(cluster: &mut Cluster, node: usize, level: Level) -> Copy {
    let reply = cluster.get(node, level);
    let [value] = &values(&reply)[..] else { panic!("{reply:?}") };
    Copy(words(value.as_bytes()), reply.context)
}

impl Copy {
    /// Writes the copy with `+word` added and `-word` removed.
    fn edit(&self, cluster: &mut Cluster, node: usize, edit: &str) -> Copy {
        let mut words = self.0.clone();
        for (sign, word) in edit.split(' ').map(|change| change.split_at(1)) {
            assert!(if sign == "+" { words.insert(word.into()) } else { words.remove(word) });
        }
        cluster.advance(3);
        let wrote = cluster.wrote(node, Level::One, &text(words.clone()), Basis::Context(self.1.clone()));
        Copy(words, wrote.context)
    }
}

fn create(cluster: &mut Cluster, value: &str) -> Copy {
    cluster.wrote(0, Level::All, value, Basis::Blind);
    read(cluster, 0, Level::All)
}

fn merged(cluster: &mut Cluster) -> String {
    let all = [0, 1, 2].map(|node| text(read(cluster, node, Level::All).0));
    assert!(all[0] == all[1] && all[1] == all[2], "{all:?}");
    all[0].clone()
}

fn is_lost(cluster: &mut Cluster) -> bool {
    matches!(cluster.get(0, Level::All).resolution, Resolution::Unresolved { reason, .. } if reason == "lost")
}

fn put_with_base(cluster: &mut Cluster, node: usize, value: &str, basis: Basis, base: &str) -> Outcome {
    let request_id =
        RequestId(*blake3::hash(format!("{value}/{base}").as_bytes()).as_bytes().first_chunk().unwrap());
    let (value, base) = (value.to_owned().into(), Some(base.to_owned().into()));
    let put = Operation::Put {
        value,
        content_type: None,
        basis,
        request_id,
        ttl_ms: None,
        base,
        merge: Default::default(),
    };
    cluster.request(node, Level::All, put)
}

/// Sends one edit to both sides of a network partition, between other writes. The first side also undoes it.
fn resend_across_partition(retry_of_ms_ago: Option<u64>) -> Cluster {
    let policy = Policy::Resolver(named("three-way"));
    let mut cluster = cluster_with(Settings { policy, merge_at_write: true, ..settings(2) });
    let cart = create(&mut cluster, "milk");
    cluster.isolate(0);
    cluster.crash(2, true);
    cluster.link(0, 1, false);
    for (node, retry_of_ms_ago, undo) in [(0, None, "-tea"), (1, retry_of_ms_ago, "+x")] {
        cluster.advance(50);
        let mut copy = cart.clone();
        for edit in ["+y", "-y", "+z", "-z"] {
            copy = copy.edit(&mut cluster, node, edit);
        }
        let put = Operation::Put {
            value: "milk tea".into(),
            content_type: None,
            basis: Basis::Context(cart.1.clone()),
            request_id: RequestId([7; 16]),
            ttl_ms: None,
            base: Some("milk".into()),
            merge: Default::default(),
        };
        let put = Request::strict("k".into(), cluster.key.clone(), Level::One, put);
        assert!(matches!(cluster.call(node, Request { retry_of_ms_ago, ..put }), Outcome::Wrote(_)));
        copy = read(&mut cluster, node, Level::One);
        for edit in [undo, "+y", "-y", "+z", "-z"] {
            copy = copy.edit(&mut cluster, node, edit);
        }
    }
    cluster.blocked_links.clear();
    cluster.link(0, 1, true);
    cluster.boot(2);
    cluster.run_for(5_000);
    cluster
}

#[test]
fn replay_leaves_out_a_retry() {
    assert_eq!(merged(&mut resend_across_partition(Some(50))), "milk x");
}

#[test]
fn replay_leaves_out_an_unmarked_resend() {
    assert_eq!(merged(&mut resend_across_partition(None)), "milk x");
}

#[test]
fn merge_keeps_the_ids_of_a_lost_input() {
    let policy = Policy::Resolver(named("three-way"));
    let cluster = &mut cluster_with(Settings { policy, merge_at_write: true, ..settings(2) });
    let cart = create(cluster, "milk");
    let earlier_disks = cluster.disks.clone();
    cart.edit(cluster, 0, "+tea");

    cluster.plugin_override = |call| matches!(call, PluginCall::Resolve { .. }).then_some(MockReply::Hang);
    let put = Operation::Put {
        value: "eggs milk".into(),
        content_type: None,
        basis: Basis::Context(cart.1.clone()),
        request_id: RequestId([7; 16]),
        ttl_ms: None,
        base: None,
        merge: Default::default(),
    };
    cluster.send(0, Request::strict("k".into(), cluster.key.clone(), Level::All, put));
    let (coordinator, ticket, call) = cluster.unanswered.pop().unwrap();
    // This is what a failed disk write leaves, after the merge has read the new version from memory.
    cluster.disks[coordinator].clone_from(&earlier_disks[coordinator]);
    cluster.plugin_override = three_way;
    let Some(MockReply::Answer(answer)) = three_way(&call) else { panic!("{call:?}") };
    cluster.queue.push_back((coordinator, Event::PluginDone { ticket, answer }));
    cluster.run();

    read(cluster, 0, Level::All).edit(cluster, 0, "-tea");
    let resent = cluster.wrote(0, Level::All, "milk tea", Basis::Context(cart.1));
    assert!(resent.merge.is_some_and(|merge| merge.is_duplicate));
    assert_eq!(merged(cluster), "eggs milk");
}

#[test]
fn a_removal_and_an_addition_both_survive() {
    let cluster = &mut cluster_with(settings(8));
    let cart = create(cluster, "milk tea");
    cart.edit(cluster, 0, "-tea");
    cart.edit(cluster, 1, "+eggs");
    assert_eq!(merged(cluster), "eggs milk");
}

#[test]
fn each_of_three_siblings_is_merged_with_its_own_ancestor() {
    let cluster = &mut cluster_with(settings(8));
    let first = create(cluster, "a b");
    let second = first.edit(cluster, 0, "+c");
    second.edit(cluster, 1, "-c");
    second.edit(cluster, 2, "-a");
    first.edit(cluster, 0, "+d");
    assert_eq!(merged(cluster), "b d");
}

#[test]
fn clients_that_keep_racing_lose_no_edit_wherever_they_read_and_write() {
    for (reads_at, write_back_delay_ms) in [(0, None), (2, None), (0, Some(1))] {
        let cluster = &mut cluster_with(Settings { write_back_delay_ms, ..settings(8) });
        create(cluster, "x0 y0");
        for round in 0..40 {
            // One client writes where the view was computed, or the other sends it as its base.
            let copy = read(cluster, reads_at, Level::All);
            cluster.run_for(200 * (round % 2));
            copy.edit(cluster, 0, &format!("-x{round} +x{}", round + 1));
            let (base, value) = (format!("x{round} y{round}"), format!("x{round} y{}", round + 1));
            match reads_at {
                0 => drop(copy.edit(cluster, 1, &format!("-y{round} +y{}", round + 1))),
                _ => assert!(matches!(
                    put_with_base(cluster, 1, &value, Basis::Context(copy.1), &base),
                    Outcome::Wrote(_)
                )),
            }
        }
        assert_eq!(merged(cluster), "x40 y40");
    }
}

#[test]
fn a_view_that_no_writer_kept_is_merged_again_from_its_siblings() {
    let cluster = &mut cluster_with(settings(8));
    let first = create(cluster, "a b c");
    first.edit(cluster, 0, "-a +d");
    first.edit(cluster, 1, "+e");
    let view = read(cluster, 2, Level::All);
    view.edit(cluster, 0, "-d");
    view.edit(cluster, 1, "-e +a");
    assert_eq!(merged(cluster), "a b c");
}

#[test]
fn the_fork_outlasts_many_writes_on_both_sides_of_a_network_partition() {
    for ancestors in [1, 8] {
        let cluster = &mut cluster_with(settings(ancestors));
        let mut copy = create(cluster, "w0 x0 y0");
        for round in 0..12 {
            copy = copy.edit(cluster, round % 3, &format!("-w{round} +w{}", round + 1));
        }
        cluster.isolate(2);
        for (node, name) in (0..60).map(|turn| [(0, 'x'), (2, 'y'), (1, 'x'), (2, 'y')][turn % 4]) {
            let copy = read(cluster, node, Level::One);
            let old = copy.0.iter().find(|word| word.starts_with(name)).unwrap();
            copy.edit(cluster, node, &format!("-{old} +{name}{}", old[1..].parse::<u32>().unwrap() + 1));
        }
        cluster.blocked_links.clear();
        assert_eq!(merged(cluster), "w12 x30 y30");
    }
}

#[test]
fn an_ancestor_that_is_no_longer_kept_is_lost_unless_the_client_sends_it() {
    for sends_base in [false, true] {
        let cluster = &mut cluster_with(settings(2));
        let old = create(cluster, "a b");
        (0..6).fold(old.clone(), |copy, round| copy.edit(cluster, 0, &format!("+{round}")));
        if sends_base {
            assert!(Context::names_value(&old.1));
            put_with_base(cluster, 1, "b", Basis::Context(old.1), "a b");
            assert_eq!(merged(cluster), "0 1 2 3 4 5 b");
        } else {
            old.edit(cluster, 1, "-a");
            assert!(is_lost(cluster));
            assert_eq!(cluster.nodes[0].node_services.counters.bases_lost, 1);
        }
    }
}

#[test]
fn a_forged_base_is_refused_and_stores_nothing() {
    let cluster = &mut cluster_with(settings(8));
    let copy = create(cluster, "a b");
    for (basis, base) in
        [(Basis::Context(copy.1.clone()), "a"), (Basis::Unchanged(copy.1), "b"), (Basis::Blind, "a b")]
    {
        let outcome = put_with_base(cluster, 1, "c", basis, base);
        assert!(
            matches!(outcome, Outcome::Failed(Problem::InvalidArgument { field: "base", .. })),
            "{outcome:?}"
        );
    }
    assert_eq!(merged(cluster), "a b");
}

#[test]
fn concurrent_creations_have_no_base_even_after_a_delete() {
    let cluster = &mut cluster_with(settings(8));
    cluster.wrote(0, Level::All, "a", Basis::Blind);
    cluster.wrote(1, Level::All, "b", Basis::Blind);
    assert_eq!(merged(cluster), "a b");
    let basis = Basis::Context(read(cluster, 0, Level::All).1);
    cluster.request(0, Level::All, Operation::Delete { basis, request_id: RequestId([7; 16]) });
    let deleted = Copy(BTreeSet::new(), cluster.get(0, Level::All).context);
    deleted.edit(cluster, 0, "+a");
    deleted.edit(cluster, 1, "+c");
    assert_eq!(merged(cluster), "a c");
}

#[test]
fn a_value_that_was_garbage_collected_is_no_ancestor_of_a_new_one() {
    let cluster = &mut cluster_with(settings(8));
    for node in &mut cluster.nodes {
        node.node_services.config.gc_marker_ms = 1_000;
    }
    let old = create(cluster, "a");
    let basis = Basis::Context(old.1.clone());
    cluster.request(0, Level::All, Operation::Delete { basis, request_id: RequestId([7; 16]) });
    (0..100).for_each(|_| cluster.advance(200));
    assert!(cluster.disks.iter().flat_map(|disk| disk.keys()).all(|key| key[..4] == [0; 4]));
    // A client that never saw the first value creates the key again, and another edits its old copy.
    cluster.wrote(0, Level::All, "b", Basis::Blind);
    cluster.advance(3);
    put_with_base(cluster, 1, "a c", Basis::Context(old.1), "a");
    assert_eq!(values(&cluster.get(0, Level::All)), ["a b c"]);
}

#[test]
fn a_version_from_before_the_keyspace_kept_ancestors_is_a_base_for_those_who_read_it_afterwards() {
    let cluster = &mut cluster_with(settings(0));
    let early = create(cluster, "a b");
    assert!(!Context::names_value(&early.1));
    let change = Change { ancestors: Some(8), ..Change::default() };
    cluster.admin_request(0, AdminRequest::UpdateKeyspace { name: "k".into(), change, if_revision: None });
    let late = read(cluster, 0, Level::All);
    late.edit(cluster, 0, "-a");
    late.edit(cluster, 1, "+c");
    assert_eq!(merged(cluster), "b c");
    early.edit(cluster, 2, "+d");
    assert!(is_lost(cluster));
}

#[test]
fn a_lineage_with_many_gaps_begins_an_era_in_which_merges_go_on() {
    let cluster = &mut cluster_with(settings(8));
    let first = create(cluster, "a b");
    // Two clients interleave their writes at one node, and never read.
    let (mut one, mut other) = (first.clone(), first);
    for round in 0..100 {
        one = one.edit(cluster, 0, &format!("+x{round}"));
        other = other.edit(cluster, 0, &format!("+y{round}"));
    }
    assert!(one.1.len() < 1_000, "{} bytes", one.1.len());
    let context = cluster.get(0, Level::All).context;
    let settled = Copy(words(b"a b"), context).edit(cluster, 0, "+c");
    settled.edit(cluster, 0, "-a");
    settled.edit(cluster, 1, "-b");
    assert_eq!(merged(cluster), "c");
}

#[test]
fn history_is_small_for_small_edits_and_bounded_for_rewrites() {
    let cluster = &mut cluster_with(settings(8));
    let many = |seed: u64| {
        (0..600u64)
            .map(|word| blake3::hash(&(seed << 32 | word).to_be_bytes()).to_hex()[..16].to_owned())
            .collect()
    };
    let stored_bytes =
        |cluster: &Cluster| cluster.disks[0].values().map(|record| record.body.len()).max().unwrap();
    let mut copy = create(cluster, &text(many(0)));
    for round in 0..30 {
        copy = copy.edit(cluster, round % 3, &format!("+{}", round * 7));
    }
    let value_bytes = text(copy.0.clone()).len();
    assert!(
        (value_bytes + 8 * 20..value_bytes + 8 * 120).contains(&stored_bytes(cluster)),
        "{}",
        stored_bytes(cluster)
    );
    for round in 1..10 {
        copy = Copy(many(round), copy.1).edit(cluster, 0, "+a");
    }
    assert!(stored_bytes(cluster) < 2 * value_bytes + 200, "{}", stored_bytes(cluster));
}

#[test]
fn only_keyspaces_with_siblings_keep_ancestors() {
    let lattice = Policy::Lattice(PluginRef { name: "join".into(), hash: PluginHash([1; 32]) });
    for (policy, ancestors) in [(Policy::Lww, 1), (lattice, 1), (Policy::Siblings, 33)] {
        assert_eq!(Settings { ancestors, ..Settings::new(policy) }.check().unwrap_err().0, "ancestors");
    }
}
