//! The room by itself: what comes of what is said at its door.

use super::*;
use crate::event::{Effect, Effects};
use crate::message::Message;
use crate::turn::Alone;
use crate::version::codec;
use leaf::Share;

/// A replica among two: the room, and what it is handed.
struct Replica {
    room: AntiEntropy,
    alone: Alone,
}

impl Replica {
    /// With an empty disk, whose leaves it has read.
    fn new(own: u64) -> Replica {
        let mut replica = Replica { room: AntiEntropy::default(), alone: Alone::new(own, 2) };
        let effects = replica.does(|room, turn, _| room.load(turn));
        let [Effect::Scan { ticket, .. }] = effects[..] else { panic!("{effects:?}") };
        replica.does(|room, turn, place| room.scanned(turn, place, ticket, Ok(ScanPage::default())));
        replica
    }

    fn does(&mut self, visit: impl FnOnce(&mut AntiEntropy, &mut Turn, &Placement)) -> Effects {
        let room = &mut self.room;
        self.alone.turn(|turn, place| visit(room, turn, place))
    }

    /// The messages that a message of the other replica leads to.
    fn hears(&mut self, exchange: Exchange) -> Vec<Exchange> {
        let from = self.alone.members.reachable[0];
        messages(self.does(|room, turn, place| room.message(turn, place, from, exchange)))
    }

    fn writes(&mut self, key: &str) {
        let (_, write) =
            self.room.change(&Alone::target(key), Share::NONE, Share::of(b"key", &Alone::state(), 0));
        self.room.written(&self.alone.desk.config, write, true);
    }

    fn is_proven(&mut self) -> bool {
        let (room, now) = (&mut self.room, self.alone.now);
        let mut views = Vec::new();
        self.alone.turn(|_, place| views = room.views(now, place));
        views.iter().all(|view| view.proven_equal_ms_ago == Some(0))
    }
}

fn messages(effects: Effects) -> Vec<Exchange> {
    let exchange = |effect| match effect {
        Effect::Send { message: Message::Tree(_, exchange), .. } => Some(exchange),
        _ => None,
    };
    effects.into_iter().filter_map(exchange).collect()
}

#[test]
fn a_round_between_equals_is_a_question_and_its_answer_and_proves_both() {
    let [mut one, mut other] = [1, 2].map(Replica::new);
    one.writes("key");
    other.writes("key");
    let mut asked = messages(one.does(AntiEntropy::begin_round));
    assert!(matches!(asked[..], [Exchange::Root { stale: false, .. }]), "{asked:?}");
    let mut answered = other.hears(asked.remove(0));
    assert!(matches!(answered[..], [Exchange::Same { .. }]), "{answered:?}");
    assert_eq!(one.hears(answered.remove(0)), []);
    assert!(one.is_proven() && other.is_proven());
    other.writes("another");
    let question = messages(one.does(AntiEntropy::begin_round)).remove(0);
    assert!(matches!(other.hears(question)[..], [Exchange::Branches { .. }]));
}

#[test]
fn states_of_a_peer_are_asked_to_be_taken_in_and_acknowledged_once_they_are_durable() {
    let mut replica = Replica::new(1);
    let target = Alone::target("key");
    let record = codec::record(&Alone::state());
    let states = vec![(target.key.clone(), record.clone()), (Bytes::new(), record)];
    let take = Exchange::Take { op: OpId(7), keyspace: target.entry.id, states };
    assert_eq!(replica.hears(take), []);
    let asks = replica.room.asks();
    let [Ask::TakeIn { from: NodeId(2), target: asked, batch, .. }] = &asks[..] else {
        panic!("a key without a name is none: {} asks", asks.len())
    };
    assert_eq!(asked.storage_key, target.storage_key);
    assert!(replica.room.is_waiting());
    assert!(replica.does(AntiEntropy::go_on).is_empty(), "it is on its way to the disk");
    replica.room.taken(*batch, true);
    assert_eq!(messages(replica.does(AntiEntropy::go_on)), [Exchange::Taken { op: OpId(7), stored: 1 }]);
    assert!(!replica.room.is_waiting());
}

#[test]
fn a_new_disk_is_full_once_it_was_found_equal_to_everybody() {
    let [mut new, mut other] = [1, 2].map(Replica::new);
    new.alone.members.is_refilling = true;
    let question = messages(new.does(AntiEntropy::begin_round)).remove(0);
    let answer = other.hears(question).remove(0);
    assert!(new.room.asks().is_empty());
    new.hears(answer);
    assert!(matches!(new.room.asks()[..], [Ask::Refilled]));
}

/// Whether a round is over after two passes that both repaired much, as under a stream of writes to many keys.
fn ends_after_two_passes(mut replica: Replica) -> bool {
    let mut asked = messages(replica.does(AntiEntropy::begin_round));
    for _ in 0..2 {
        let [Exchange::Root { op, .. }] = asked[..] else { panic!("{asked:?}") };
        replica.room.round.as_mut().and_then(|round| round.pass.as_mut()).expect("a pass").repaired = 1_000;
        asked = replica.hears(Exchange::Same { op });
    }
    asked.is_empty() && replica.room.round.is_none()
}

#[test]
fn a_round_ends_though_each_of_its_passes_repairs_much() {
    assert!(ends_after_two_passes(Replica::new(1)));
}

#[cfg(feature = "mutants")]
#[test]
fn passes_without_end_are_noticed() {
    let mut replica = Replica::new(1);
    replica.alone.desk.config.mutant = Some(crate::mutant::Mutant::PassesWithoutEnd);
    assert!(!ends_after_two_passes(replica));
}
