//! Stories of members that come and go, told through the door. Faults by chance are the simulator's (`--profile moves`).

use super::Transfer;
use crate::admin::{AdminProblem, AdminReply, AdminRequest, Steer};
use crate::catalog::Policy;
use crate::event::Record;
use crate::id::{KeyspaceId, OpId};
use crate::layout::{Edit, Layout, Phase};
use crate::message::Message;
use crate::request::{Basis, Level};
use crate::ring::PlanVersion;
use crate::storage_key;
use crate::story::{Cluster, values};
use bytes::Bytes;

const KEYS: usize = 40;

fn name(node: usize) -> String {
    format!("n{node}")
}

fn filled(nodes: usize) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    cluster.keyspace("k", Policy::Siblings);
    for key in 0..KEYS {
        cluster.key = key.to_string().into();
        cluster.wrote(0, Level::All, &key.to_string(), Basis::Blind);
    }
    cluster
}

fn commit(cluster: &mut Cluster, edits: Vec<Edit>) -> AdminRequest {
    let AdminReply::Preview(preview) = cluster.operate(0, AdminRequest::Preview(edits)) else {
        panic!("no preview")
    };
    let request = AdminRequest::Commit { edits: preview.edits, digest: preview.digest };
    let reply = cluster.operate(0, request.clone());
    assert!(matches!(reply, AdminReply::Layout(_)), "{reply:?}");
    request
}

fn layout(cluster: &Cluster) -> &Layout {
    &cluster.nodes[0].document().layout
}

/// Time passes until the change is in this phase, or has ended.
fn until(cluster: &mut Cluster, phase: Option<Phase>) {
    for _ in 0..2_000 {
        if layout(cluster).phase() == phase {
            return;
        }
        cluster.pass(50);
    }
    panic!("{:?} lasts", layout(cluster).phase());
}

fn stored(cluster: &Cluster, node: usize) -> usize {
    cluster.disks[node].keys().filter(|key| storage_key::parse_object(key).is_some()).count()
}

fn reads_all(cluster: &mut Cluster, node: usize, level: Level) {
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
    commit(&mut cluster, Vec::new());
    until(&mut cluster, None);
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
    cluster.live(2_000);
    assert_eq!(cluster.left, [1]);
    assert_eq!([0, 1, 2, 3].map(|node| stored(&cluster, node)), [KEYS, 0, KEYS, KEYS]);
    reads_all(&mut cluster, joiner, Level::One);
}

#[test]
fn a_change_waits_for_a_member_that_is_down_until_an_operator_gives_its_disk_up() {
    let mut cluster = filled(3);
    let joiner = cluster.invite(0);
    let alive = cluster.operate(0, AdminRequest::Preview(vec![Edit::Lose(name(2))]));
    assert!(matches!(alive, AdminReply::Failed(AdminProblem::Refused(_))), "{alive:?}");
    cluster.crash(2, true);
    commit(&mut cluster, vec![Edit::Replace(name(2), name(joiner))]);
    cluster.live(20_000);
    assert_eq!(
        (layout(&cluster).phase(), cluster.nodes[0].awaited()),
        (Some(Phase::Copy), Some(vec![cluster.id(2)]))
    );
    reads_all(&mut cluster, 1, Level::Quorum);

    commit(&mut cluster, vec![Edit::Lose(name(2))]);
    until(&mut cluster, None);
    assert_eq!(stored(&cluster, joiner), KEYS);
    // The old disk comes back, and is told that it is no member's.
    cluster.boot(2);
    cluster.live(5_000);
    assert!(!cluster.nodes[2].takes_requests());
    assert!(cluster.left.contains(&2) || cluster.empty.iter().any(|(node, _)| *node == 2));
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
            matches!(cluster.operate(0, AdminRequest::Steer(Steer::Abort)), AdminReply::Layout(_)),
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
    cluster.operate(1, AdminRequest::Steer(Steer::Pause));
    cluster.live(10_000);
    assert_eq!((layout(&cluster).phase(), stored(&cluster, joiner)), (Some(Phase::Copy), 0));
    cluster.operate(2, AdminRequest::Steer(Steer::Resume));
    until(&mut cluster, None);
    assert!(matches!(cluster.operate(0, request), AdminReply::Layout(layout) if layout.moving.is_none()));
}

#[test]
fn a_preview_of_members_that_have_changed_since_is_not_committed() {
    let mut cluster = filled(3);
    let edits = vec![Edit::Weight(name(1), 2.0)];
    let digest = layout(&cluster).digest_of(&edits);
    cluster.invite(1);
    let reply = cluster.operate(0, AdminRequest::Commit { edits, digest });
    assert!(
        matches!(&reply, AdminReply::Failed(AdminProblem::Refused(why)) if why.contains("preview again")),
        "{reply:?}"
    );
}

#[test]
fn a_message_is_read_as_it_was_written_and_never_in_part() {
    let (op, keyspace, key) = (OpId(7), KeyspaceId(9), Bytes::from_static(b"key"));
    let record = Record { head: key.clone(), body: key.clone() };
    let digest = crate::version::KeyState::empty(Policy::Siblings.kind()).digest();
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

#[cfg(feature = "mutants")]
mod known_bugs {
    use super::*;
    use crate::event::{Effect, Event};
    use crate::mutant::Mutant;

    /// At the beginning of Switch, in which n3 replaces n1.
    fn switching(mutant: Option<Mutant>) -> Cluster {
        let mut cluster = filled(3);
        let joiner = cluster.invite(0);
        commit(&mut cluster, vec![Edit::Replace(name(1), name(joiner))]);
        until(&mut cluster, Some(Phase::Switch));
        cluster.nodes.iter_mut().for_each(|node| node.desk.config.mutant = mutant);
        cluster
    }

    #[test]
    fn a_change_is_not_settled_while_a_member_may_still_read_the_old_holders() {
        for mutant in [None, Some(Mutant::SettleBeforeHolders)] {
            let mut cluster = switching(mutant);
            cluster.crash(3, true);
            cluster.live(10_000);
            assert_eq!(layout(&cluster).phase() == Some(Phase::Switch), mutant.is_none());
        }
    }

    #[test]
    fn a_read_by_an_earlier_plan_is_not_answered() {
        for mutant in [None, Some(Mutant::OldStampCounted)] {
            let mut cluster = switching(mutant);
            let (plan, keyspace) =
                (PlanVersion(layout(&cluster).plan.0 - 1), cluster.nodes[0].catalog().keyspaces["k"].id);
            let message = Message::Read {
                plan,
                op: OpId(1),
                keyspace,
                key: "0".into(),
                unless: None,
                as_stand_in: false,
            };
            let (event, mut effects) = (Event::Message { from: cluster.id(2), message }, Vec::new());
            cluster.nodes[0].handle(cluster.now, event, &mut effects);
            assert_eq!(effects.iter().any(|effect| matches!(effect, Effect::Read { .. })), mutant.is_some());
        }
    }
}
