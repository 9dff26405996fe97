//! Scenario tests of members that join and leave. The simulator covers random faults (`--profile moves`).

use super::Transfer;
use crate::base::id::{KeyspaceId, OpId};
use crate::base::ring::PlanVersion;
use crate::model::catalog::{Policy, Settings};
use crate::model::layout::{Edit, Layout, Phase};
use crate::model::request::{Basis, Level, UnderReplicated};
use crate::model::storage_key;
use crate::protocol::admin::{AdminProblem, AdminReply, AdminRequest, ChangeControl, When};
use crate::protocol::event::Record;
use crate::protocol::message::Message;
use crate::scenario::{Cluster, values};
use bytes::Bytes;

pub(super) const KEYS: usize = 40;

pub(super) fn name(node: usize) -> String {
    format!("n{node}")
}

pub(super) fn filled(nodes: usize) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    cluster.keyspace("k", Policy::Siblings);
    for key in 0..KEYS {
        cluster.key = key.to_string().into();
        cluster.wrote(0, Level::All, &key.to_string(), Basis::Blind);
    }
    cluster
}

pub(super) fn commit(cluster: &mut Cluster, edits: Vec<Edit>) -> AdminRequest {
    commit_when(cluster, edits, When::Now)
}

fn commit_when(cluster: &mut Cluster, edits: Vec<Edit>, when: When) -> AdminRequest {
    let AdminReply::Preview(preview) = cluster.admin_request(0, AdminRequest::Preview(edits, when)) else {
        panic!("no preview")
    };
    let request = AdminRequest::Commit { edits: preview.edits, digest: preview.digest, when };
    let reply = cluster.admin_request(0, request.clone());
    assert!(matches!(reply, AdminReply::Layout(_)), "{reply:?}");
    request
}

pub(super) fn layout(cluster: &Cluster) -> &Layout {
    &cluster.nodes[0].metadata().layout
}

/// Advances time until the change is in this phase, or has ended if `phase` is `None`.
pub(super) fn until(cluster: &mut Cluster, phase: Option<Phase>) {
    for _ in 0..2_000 {
        if layout(cluster).phase() == phase {
            return;
        }
        cluster.advance(50);
    }
    panic!("stuck in phase {:?}", layout(cluster).phase());
}

/// Returns three nodes with a strict keyspace, and the joiner that replaces n1.
fn strict_in_join() -> (Cluster, usize) {
    let mut cluster = Cluster::new(3);
    cluster.keyspace_with("k", Settings { sloppy: false, ..Settings::new(Policy::Siblings) });
    let joiner = cluster.invite(0);
    commit(&mut cluster, vec![Edit::Replace(name(1), name(joiner))]);
    until(&mut cluster, Some(Phase::Join));
    (cluster, joiner)
}

pub(super) fn stored(cluster: &Cluster, node: usize) -> usize {
    cluster.disks[node].keys().filter(|key| storage_key::parse_object(key).is_some()).count()
}

pub(super) fn reads_all(cluster: &mut Cluster, node: usize, level: Level) {
    for key in 0..KEYS {
        cluster.key = key.to_string().into();
        assert_eq!(values(&cluster.get(node, level)), [key.to_string()]);
    }
}

#[test]
fn one_node_grows_to_three_and_each_key_gets_the_copies_that_its_keyspace_wants() {
    let mut cluster = filled(1);
    let joiners = [cluster.invite(0), cluster.invite(0)];
    assert_eq!(joiners.map(|node| stored(&cluster, node)), [0, 0]);
    // A candidate forwards its requests.
    let under_replicated =
        |cluster: &mut Cluster| [0, 1].map(|node| cluster.get(node, Level::Quorum).acks.under_replicated);
    assert_eq!(under_replicated(&mut cluster), [Some(UnderReplicated { copies: 1, wanted: 3 }); 2]);
    commit(&mut cluster, Vec::new());
    until(&mut cluster, None);
    assert_eq!(under_replicated(&mut cluster), [None; 2]);
    assert_eq!([0, 1, 2].map(|node| stored(&cluster, node)), [KEYS; 3]);
    assert_eq!(layout(&cluster).voters.len(), 3);
    cluster.crash(0, true);
    reads_all(&mut cluster, 2, Level::Quorum);
}

#[test]
fn after_a_change_each_key_is_on_its_primaries_and_nowhere_else() {
    let mut cluster = filled(3);
    let joiner = cluster.invite(0);
    commit(&mut cluster, vec![Edit::Add(name(joiner))]);
    until(&mut cluster, None);
    assert_eq!((0..4).map(|node| stored(&cluster, node)).sum::<usize>(), 3 * KEYS);
    assert!(stored(&cluster, joiner) > KEYS / 2);

    commit(&mut cluster, vec![Edit::Leave(name(1))]);
    until(&mut cluster, None);
    cluster.run_for(2_000);
    assert_eq!(cluster.left, [1]);
    assert_eq!([0, 1, 2, 3].map(|node| stored(&cluster, node)), [KEYS, 0, KEYS, KEYS]);
    reads_all(&mut cluster, joiner, Level::One);
}

/// cockroach#18029.
#[test]
fn the_third_of_three_leaves_and_the_preview_has_said_what_is_under_replicated_then() {
    let mut cluster = filled(3);
    let preview = cluster.admin_request(0, AdminRequest::Preview(vec![Edit::Leave(name(2))], When::Now));
    assert!(
        matches!(&preview, AdminReply::Preview(preview) if preview.under_replicated == [("k".to_owned(), 3)]),
        "{preview:?}"
    );
    commit(&mut cluster, vec![Edit::Leave(name(2))]);
    until(&mut cluster, None);
    assert_eq!(
        cluster.get(0, Level::All).acks.under_replicated,
        Some(UnderReplicated { copies: 2, wanted: 3 })
    );
}

/// CASSANDRA-17805: a live node must not be replaced as if it were dead.
#[test]
fn a_change_waits_for_a_member_that_is_down_until_an_operator_gives_its_disk_up() {
    let mut cluster = filled(3);
    let joiner = cluster.invite(0);
    let alive = cluster.admin_request(0, AdminRequest::Preview(vec![Edit::Lose(name(2))], When::Now));
    assert!(matches!(alive, AdminReply::Failed(AdminProblem::Refused(_))), "{alive:?}");
    cluster.crash(2, true);
    commit(&mut cluster, vec![Edit::Replace(name(2), name(joiner))]);
    cluster.run_for(20_000);
    assert_eq!(
        (layout(&cluster).phase(), cluster.nodes[0].awaited()),
        (Some(Phase::Copy), Some(vec![cluster.id(2)]))
    );
    reads_all(&mut cluster, 1, Level::Quorum);

    commit(&mut cluster, vec![Edit::Lose(name(2))]);
    until(&mut cluster, None);
    assert_eq!(stored(&cluster, joiner), KEYS);
    // The old disk comes back, and learns that it no longer belongs to a member.
    cluster.boot(2);
    cluster.run_for(5_000);
    assert!(!cluster.nodes[2].accepts_requests());
    assert!(cluster.left.contains(&2) || cluster.empty.iter().any(|(node, _)| *node == 2));
}

#[test]
fn a_joiner_that_dies_in_join_fails_writes_to_all_for_three_seconds_at_most() {
    for is_noticed in [true, false] {
        let (mut cluster, joiner) = strict_in_join();
        cluster.crash(joiner, is_noticed);
        let died = cluster.now;
        until(&mut cluster, Some(Phase::Copy));
        let took_ms = cluster.now.since(died);
        assert!(took_ms <= 3_000, "{took_ms} ms; its links are closed: {is_noticed}");
        cluster.wrote(0, Level::All, "all of the old set", Basis::Blind);
    }
}

#[test]
fn an_abort_in_any_phase_keeps_what_was_written_meanwhile_and_leaves_nothing_on_the_joiner() {
    for phase in [Phase::Copy, Phase::Join, Phase::Switch] {
        let mut cluster = filled(3);
        let joiner = cluster.invite(0);
        commit(&mut cluster, vec![Edit::Replace(name(1), name(joiner))]);
        until(&mut cluster, Some(phase));
        cluster.key = "meanwhile".into();
        cluster.wrote(joiner, Level::Quorum, "kept", Basis::Blind);
        assert!(
            matches!(
                cluster.admin_request(0, AdminRequest::Control(ChangeControl::Abort)),
                AdminReply::Layout(_)
            ),
            "{phase:?}"
        );
        until(&mut cluster, None);
        assert_eq!(
            [0, 1, 2, 3].map(|node| stored(&cluster, node)),
            [KEYS + 1, KEYS + 1, KEYS + 1, 0],
            "{phase:?}"
        );
    }
}

#[test]
fn a_paused_change_copies_nothing_and_the_same_commit_again_begins_no_other() {
    let mut cluster = filled(3);
    let joiner = cluster.invite(0);
    let request = commit(&mut cluster, Vec::new());
    cluster.admin_request(1, AdminRequest::Control(ChangeControl::Pause));
    cluster.run_for(10_000);
    assert_eq!((layout(&cluster).phase(), stored(&cluster, joiner)), (Some(Phase::Copy), 0));
    cluster.admin_request(2, AdminRequest::Control(ChangeControl::Resume));
    until(&mut cluster, None);
    assert!(
        matches!(cluster.admin_request(0, request), AdminReply::Layout(layout) if layout.moving.is_none())
    );
}

#[test]
fn a_preview_of_members_that_have_changed_since_is_not_committed() {
    let mut cluster = filled(3);
    let edits = vec![Edit::Weight(name(1), 2.0)];
    let digest = layout(&cluster).digest_of(&edits);
    cluster.invite(1);
    let reply = cluster.admin_request(0, AdminRequest::Commit { edits, digest, when: When::Now });
    assert!(
        matches!(&reply, AdminReply::Failed(AdminProblem::Refused(why)) if why.contains("preview again")),
        "{reply:?}"
    );
}

#[test]
fn a_message_is_read_as_it_was_written_and_never_in_part() {
    let (op, keyspace, key) = (OpId(7), KeyspaceId(9), Bytes::from_static(b"key"));
    let record = Record { head: key.clone(), body: key.clone() };
    let digest = crate::model::version::KeyState::empty(Policy::Siblings.kind()).digest();
    let messages = [
        Transfer::Offer { op, keyspace, keys: vec![(key.clone(), digest)] },
        Transfer::Wanted { op, wanted: (0..11).map(|place| place % 3 == 0).collect() },
        Transfer::Give { op, keyspace, states: vec![(key, record)] },
        Transfer::Taken { op },
        Transfer::Unable { op },
    ];
    for message in messages.map(|message| Message::Transfer(PlanVersion(5), message)) {
        let bytes = message.encode();
        assert_eq!(Message::decode(bytes.clone()), Ok(message));
        // Without its last byte it is a message of the first plan.
        assert!((0..bytes.len() - 1).all(|length| Message::decode(bytes.slice(..length)).is_err()));
    }
}

mod hazards {
    use super::*;
    use crate::base::id::ClientTicket;
    use crate::base::ring::token;
    use crate::model::request::Outcome;
    use crate::protocol::event::{Effect, Event};

    /// Returns a cluster at the start of the `Switch` phase, in which n3 replaces n1.
    fn switching() -> Cluster {
        let mut cluster = filled(3);
        let joiner = cluster.invite(0);
        commit(&mut cluster, vec![Edit::Replace(name(1), name(joiner))]);
        until(&mut cluster, Some(Phase::Switch));
        cluster
    }

    #[test]
    fn a_change_is_not_settled_while_a_member_may_still_read_the_old_holders() {
        let mut cluster = switching();
        cluster.crash(3, true);
        cluster.run_for(10_000);
        assert_eq!(layout(&cluster).phase(), Some(Phase::Switch));
    }

    /// From Garage's manual: one layout version is applied on both sides of a network partition.
    #[test]
    fn of_two_commits_across_a_network_partition_one_holds_and_the_other_is_refused() {
        let mut cluster = filled(3);
        let [first, second] = [0, 2].map(|node| {
            let preview = AdminRequest::Preview(vec![Edit::Weight(name(node), 2.0)], When::Now);
            let AdminReply::Preview(preview) = cluster.admin_request(node, preview) else {
                panic!("no preview")
            };
            AdminRequest::Commit { edits: preview.edits, digest: preview.digest, when: When::Now }
        });
        // Partition the network when only n0 knows that its change was chosen.
        let before = cluster.nodes[0].metadata().head;
        cluster.queue.push_back((0, Event::Admin { ticket: ClientTicket(1), request: first }));
        cluster.run_until(|cluster| cluster.nodes[0].metadata().head != before);
        cluster.queue.retain(|(_, event)| !matches!(event, Event::Message { .. }));
        cluster.isolate(0);
        cluster.advance(10);
        assert_eq!(cluster.nodes[2].metadata().head, before);

        let reply = cluster.admin_request(2, second);
        assert!(matches!(reply, AdminReply::Failed(_)), "{reply:?}");
        cluster.blocked_links.clear();
        cluster.run_for(30_000);
        assert_eq!(cluster.nodes[2].metadata().head, cluster.nodes[0].metadata().head);
    }

    /// CASSANDRA-2434.
    #[test]
    fn a_joiner_is_given_what_its_leaver_acknowledged_though_another_replica_missed_it() {
        let mut cluster = filled(3);
        let joiner = cluster.invite(0);
        cluster.disks[2].retain(|key, _| storage_key::parse_object(key).is_none());
        commit(&mut cluster, vec![Edit::Replace(name(1), name(joiner))]);
        until(&mut cluster, Some(Phase::Switch));
        assert_eq!(stored(&cluster, joiner), KEYS);
    }

    /// CASSANDRA-833, CASSANDRA-21200.
    #[test]
    fn a_joiner_that_hangs_costs_no_write_and_one_that_answers_in_copy_makes_up_for_no_replica() {
        let (mut cluster, joiner) = strict_in_join();
        cluster.crash(joiner, false);
        cluster.wrote(0, Level::Quorum, "two of each set", Basis::Blind);
        cluster.admin_request(0, AdminRequest::Control(ChangeControl::Pause));
        cluster.boot(joiner);
        cluster.run_for(3_000);
        cluster.blocked_links.extend([(0, 1), (0, 2)]);
        let outcome = cluster.put(0, Level::Quorum, "one that is read", Basis::Blind);
        assert!(!matches!(outcome, Outcome::Wrote(_)), "{outcome:?}");
    }

    /// CASSANDRA-16418, scylladb#5045.
    #[test]
    fn a_former_holder_removes_nothing_that_only_it_has() {
        let mut cluster = switching();
        for node in [0, 2, 3] {
            cluster.disks[node].retain(|key, _| storage_key::parse_object(key).is_none());
        }
        until(&mut cluster, None);
        assert_eq!(stored(&cluster, 0), KEYS);
    }

    /// scylladb#20558, scylladb#24980.
    #[test]
    fn a_member_leaves_only_after_its_hints() {
        let mut cluster = Cluster::new(4);
        cluster.keyspace_with("k", Settings { n: 1, r: 1, w: 1, ..Settings::new(Policy::Siblings) });
        let (token, ring) =
            (token(cluster.nodes[0].catalog().keyspaces["k"].id, &cluster.key), cluster.nodes[0].ring());
        let (holder, leaver) =
            (cluster.index(ring.primaries(token, 1)[0]), cluster.index(ring.fallbacks(token, 1)[0]));
        cluster.crash(holder, true);
        cluster.isolate(leaver);
        cluster.wrote(leaver, Level::One, "hinted", Basis::Blind);
        cluster.run_for(1_000);
        cluster.blocked_links.clear();
        // The holder comes back, but cannot read the hinted key.
        let key = storage_key::object(cluster.nodes[0].catalog().keyspaces["k"].id, &cluster.key);
        cluster.disks[holder].insert(key.clone(), Record::default());
        cluster.boot(holder);
        cluster.run_for(5_000);
        commit(&mut cluster, vec![Edit::Leave(name(leaver))]);
        cluster.run_for(20_000);
        assert!(cluster.left.is_empty());
        cluster.disks[holder].remove(&key);
        cluster.run_for(20_000);
        assert_eq!((values(&cluster.get(holder, Level::One)).len(), &cluster.left[..]), (1, &[leaver][..]));
    }

    #[test]
    fn a_fallback_that_becomes_the_primary_does_not_claim_its_write_that_is_still_a_hint() {
        let mut cluster = Cluster::new(2);
        cluster.keyspace_with("k", Settings { n: 1, r: 1, w: 1, ..Settings::new(Policy::Siblings) });
        let holder = cluster.get(0, Level::One).acks.replicas[0];
        let (primary, other) = (cluster.index(holder), 1 - cluster.index(holder));
        cluster.crash(primary, true);
        cluster.wrote(other, Level::One, "one", Basis::Blind);
        // Delay the replay of the hint.
        let (from, to) = storage_key::hints_all();
        let hints: Vec<_> = cluster.disks[other].extract_if(from..to, |_, _| true).collect();
        cluster.boot(primary);
        cluster.run_for(10_000);
        commit(&mut cluster, vec![Edit::Weight(name(primary), 0.0)]);
        until(&mut cluster, None);
        cluster.wrote(other, Level::One, "two", Basis::Blind);
        cluster.disks[other].extend(hints);
        cluster.boot(other);
        cluster.run_for(60_000);
        let is_kept = values(&cluster.get(other, Level::One)).contains(&"one".to_owned());
        assert!(is_kept);
    }

    #[test]
    fn a_read_by_an_earlier_plan_is_not_answered() {
        let mut cluster = switching();
        let (plan, keyspace) =
            (PlanVersion(layout(&cluster).plan.0 - 1), cluster.nodes[0].catalog().keyspaces["k"].id);
        let message = Message::Read {
            plan,
            op: OpId(1),
            keyspace,
            key: "0".into(),
            unless: None,
            as_fallback: false,
            is_local: false,
            is_durable: false,
        };
        let (event, mut effects) = (Event::Message { from: cluster.id(2), message }, Vec::new());
        cluster.nodes[0].handle(cluster.now, event, &mut effects);
        assert!(
            !effects.iter().any(|effect| matches!(effect, Effect::Read { .. } | Effect::ReadHead { .. }))
        );
    }
}

/// Advances time until no change is pending. Returns the outcomes of the recent changes, oldest first.
fn until_idle(cluster: &mut Cluster) -> Vec<(String, Option<String>)> {
    for _ in 0..2_000 {
        if layout(cluster).pending().next().is_none() {
            let ended = layout(cluster).ended.iter().rev();
            return ended.map(|record| (record.summary.clone(), record.refusal.clone())).collect();
        }
        cluster.advance(50);
    }
    panic!("changes are still pending: {:?}", layout(cluster).pending().collect::<Vec<_>>());
}

#[test]
fn changes_that_wait_begin_in_their_order_and_each_once() {
    let mut cluster = filled(3);
    let joiner = cluster.invite(0);
    commit_when(&mut cluster, Vec::new(), When::Queued);
    assert_eq!((layout(&cluster).phase(), layout(&cluster).queued.len()), (Some(Phase::Copy), 0));
    // The joiner becomes a member only through the previous change.
    let again = commit_when(&mut cluster, vec![Edit::Weight(name(joiner), 2.0)], When::Queued);
    commit_when(&mut cluster, vec![Edit::Leave(name(1))], When::Queued);
    let twice = cluster.admin_request(0, AdminRequest::Preview(vec![Edit::Leave(name(1))], When::Queued));
    assert!(matches!(twice, AdminReply::Failed(AdminProblem::Refused(why)) if why.contains("no member")));
    cluster.admin_request(2, again.clone());
    let ended = until_idle(&mut cluster);
    assert_eq!(ended, ["add n3", "weight n3=2", "leave n1"].map(|summary| (summary.to_owned(), None)));
    cluster.admin_request(2, again);
    assert_eq!(until_idle(&mut cluster), ended);
    reads_all(&mut cluster, joiner, Level::All);
}

#[test]
fn a_change_that_cannot_be_any_more_is_shown_as_refused_and_an_abort_begins_none() {
    for steer in [None, Some(ChangeControl::Abort), Some(ChangeControl::ClearQueue)] {
        let mut cluster = filled(4);
        commit(&mut cluster, vec![Edit::Weight(name(0), 2.0)]);
        cluster.admin_request(0, AdminRequest::Control(ChangeControl::Pause));
        commit_when(&mut cluster, vec![Edit::Weight(name(1), 3.0)], When::Queued);
        if let Some(steer) = steer {
            cluster.admin_request(0, AdminRequest::Control(steer));
        } else {
            cluster.crash(3, true);
            cluster.run_for(30_000);
            commit(&mut cluster, vec![Edit::Lose(name(3))]);
        }
        cluster.admin_request(0, AdminRequest::Control(ChangeControl::Resume));
        let ended = until_idle(&mut cluster);
        let refusal = ended.into_iter().find(|(summary, _)| summary == "weight n1=3").unwrap().1.unwrap();
        assert!(refusal.contains(if steer.is_none() { "n3 is lost" } else { "aborted" }), "{refusal}");
        let weights = [0, 1].map(|node| layout(&cluster).member(&name(node)).unwrap().ring.weight);
        assert_eq!(weights, [if steer == Some(ChangeControl::Abort) { 1.0 } else { 2.0 }, 1.0]);
    }
}

#[test]
fn edits_that_were_aborted_while_they_waited_can_be_queued_again() {
    let mut cluster = filled(3);
    commit(&mut cluster, vec![Edit::Weight(name(0), 2.0)]);
    cluster.admin_request(0, AdminRequest::Control(ChangeControl::Pause));
    for _ in 0..3 {
        commit_when(&mut cluster, vec![Edit::Weight(name(1), 3.0)], When::Queued);
        assert_eq!(layout(&cluster).queued.len(), 1);
        cluster.admin_request(0, AdminRequest::Control(ChangeControl::ClearQueue));
    }
}

#[test]
fn an_image_from_before_a_member_gave_its_keys_away_is_refused() {
    let mut cluster = filled(4);
    cluster.run_for(15_000);
    commit(&mut cluster, vec![Edit::Weight(name(3), 0.0)]);
    until(&mut cluster, Some(Phase::Switch));
    let image = cluster.disks[3].clone();
    until(&mut cluster, None);
    cluster.run_for(2_000);
    assert_eq!(stored(&cluster, 3), 0);
    cluster.disks[3] = image;
    cluster.boot(3);
    cluster.run_for(2_000);
    assert_eq!(cluster.empty, [(3, crate::cluster::membership::RejoinReason::OldDisk)]);
}
