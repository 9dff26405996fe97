//! Tests of `Membership` in isolation.

use super::*;
use crate::base::id::Dot;
use crate::protocol::event::Effect;
use crate::runtime::step::Fixture;
use bytes::Bytes;

#[test]
fn no_dot_is_issued_until_the_disk_says_that_contexts_may_name_the_actor() {
    for (is_written, dot, released) in
        [(false, None, 0), (true, Some(Dot { actor: ActorId(1), counter: 1 }), 1)]
    {
        let mut alone = Fixture::new(1, 1);
        let mut membership = alone.booted();
        let asked = alone.step(|ctx, _| assert_eq!(membership.issue_dot(ctx), None));
        membership.hold(Bytes::from_static(b"key"));
        alone.step(|ctx, _| membership.on_written(ctx, Fixture::tickets(&asked)[0], is_written));
        assert_eq!(membership.take_actions().contains(&Action::IdentityIsDurable), is_written);
        assert_eq!(membership.release_held().len(), released);
        alone.step(|ctx, _| assert_eq!(membership.issue_dot(ctx), dot));
    }
}

#[test]
fn a_disk_is_given_up_when_a_majority_knows_a_later_boot_of_it() {
    for (members, say_so, is_given_up) in
        [(2, 1, true), (3, 1, false), (3, 2, true), (5, 2, false), (5, 3, true)]
    {
        let mut alone = Fixture::new(1, members);
        let mut membership = alone.booted();
        membership.peers.values_mut().for_each(|peer| peer.is_intact = true);
        let mut later = membership.own.clone();
        (later.boot_info.boots, later.boot_info.boot_id) = (2, 77);
        let effects = alone.step(|ctx, _| {
            for from in (2..).take(say_so) {
                membership.on_gossip(ctx, NodeId(from), Gossip::News { news: vec![later.clone()] });
            }
        });
        let rejoins = effects.iter().any(|effect| matches!(effect, Effect::RejoinEmpty { .. }));
        assert_eq!((rejoins, membership.is_serving()), (is_given_up, false), "{say_so} of {members}");
    }
}

#[test]
fn other_components_are_notified_once_of_each_change_to_a_member() {
    let mut alone = Fixture::new(1, 3);
    let mut membership = alone.booted();
    let first = Fixture::new(2, 3).booted().own;
    let boot_info = BootInfo {
        disk: DiskId(9),
        boots: 2,
        boot_id: 9,
        former_disks: vec![first.boot_info.disk],
        ..first.boot_info.clone()
    };
    let replaced = Entry { boot_info, ..first.clone() };
    for (entry, asks) in [
        (&first, vec![Action::EntriesChanged]),
        (&first, vec![]),
        (&replaced, vec![Action::DiskIsNew(NodeId(2)), Action::EntriesChanged]),
        (&first, vec![]),
    ] {
        alone.step(|ctx, _| membership.on_gossip(ctx, NodeId(3), Gossip::News { news: vec![entry.clone()] }));
        assert_eq!(membership.take_actions(), asks);
    }
}
