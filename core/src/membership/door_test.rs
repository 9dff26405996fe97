//! The membership by itself: what goes in at its door, and what comes out.

use super::*;
use crate::event::Effect;
use crate::id::Dot;
use crate::turn::Alone;
use bytes::Bytes;

#[test]
fn no_dot_is_issued_until_the_disk_says_that_contexts_may_name_the_actor() {
    for (is_written, dot, released) in
        [(false, None, 0), (true, Some(Dot { actor: ActorId(1), counter: 1 }), 1)]
    {
        let mut alone = Alone::new(1, 1);
        let mut room = alone.booted();
        let asked = alone.turn(|turn, _| assert_eq!(room.mint(turn), None));
        room.hold(Bytes::from_static(b"key"));
        alone.turn(|turn, _| room.written(turn, Alone::tickets(&asked)[0], is_written));
        assert_eq!(room.asks().contains(&Ask::IdentityIsDurable), is_written);
        assert_eq!(room.release_held().len(), released);
        alone.turn(|turn, _| assert_eq!(room.mint(turn), dot));
    }
}

#[test]
fn a_disk_is_given_up_when_a_majority_knows_a_later_boot_of_it() {
    for (members, say_so, is_given_up) in
        [(2, 1, true), (3, 1, false), (3, 2, true), (5, 2, false), (5, 3, true)]
    {
        let mut alone = Alone::new(1, members);
        let mut room = alone.booted();
        room.peers.values_mut().for_each(|peer| peer.is_intact = true);
        let mut later = room.own.clone();
        (later.life.boots, later.life.session) = (2, 77);
        let effects = alone.turn(|turn, _| {
            for from in (2..).take(say_so) {
                room.gossip(turn, NodeId(from), Gossip::News { news: vec![later.clone()] });
            }
        });
        let rejoins = effects.iter().any(|effect| matches!(effect, Effect::RejoinEmpty { .. }));
        assert_eq!((rejoins, room.is_serving()), (is_given_up, false), "{say_so} of {members}");
    }
}

#[test]
fn other_rooms_hear_once_of_what_is_new_about_a_member() {
    let mut alone = Alone::new(1, 3);
    let mut room = alone.booted();
    let first = Alone::new(2, 3).booted().own;
    let life = Life {
        disk: DiskId(9),
        boots: 2,
        session: 9,
        former_disks: vec![first.life.disk],
        ..first.life.clone()
    };
    let replaced = Entry { life, ..first.clone() };
    for (entry, asks) in [
        (&first, vec![Ask::Learned]),
        (&first, vec![]),
        (&replaced, vec![Ask::DiskIsNew(NodeId(2)), Ask::Learned]),
        (&first, vec![]),
    ] {
        alone.turn(|turn, _| room.gossip(turn, NodeId(3), Gossip::News { news: vec![entry.clone()] }));
        assert_eq!(room.asks(), asks);
    }
}
