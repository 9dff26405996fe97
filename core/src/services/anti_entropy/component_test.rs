//! Tests of the anti-entropy component in isolation, through its handlers.

use super::*;
use crate::model::version::codec;
use crate::protocol::event::{Effect, Effects};
use crate::protocol::message::Message;
use crate::runtime::step::Fixture;
use leaf::Share;

/// One of two replicas: the component and its environment.
struct Replica {
    component: AntiEntropy,
    alone: Fixture,
}

impl Replica {
    /// Creates a replica with an empty disk and its leaves loaded.
    fn new(own: u64) -> Replica {
        let mut replica = Replica { component: AntiEntropy::default(), alone: Fixture::new(own, 2) };
        let effects = replica.step(|component, ctx, _| component.load(ctx));
        let [Effect::Scan { ticket, .. }] = effects[..] else { panic!("{effects:?}") };
        replica.step(|component, ctx, place| component.scanned(ctx, place, ticket, Ok(ScanPage::default())));
        replica
    }

    fn step(&mut self, visit: impl FnOnce(&mut AntiEntropy, &mut StepContext, &Placement)) -> Effects {
        let component = &mut self.component;
        self.alone.step(|ctx, place| visit(component, ctx, place))
    }

    /// Delivers a message from the other replica and returns the messages sent in response.
    fn receive(&mut self, exchange: Exchange) -> Vec<Exchange> {
        let from = self.alone.members.reachable[0];
        messages(self.step(|component, ctx, place| component.message(ctx, place, from, exchange)))
    }

    fn writes(&mut self, key: &str) {
        let (_, write) = self.component.change(
            &Fixture::target(key),
            Share::NONE,
            Share::of(b"key", &Fixture::state(), 0),
        );
        self.component.written(&self.alone.node_services.config, write, true);
    }

    fn is_proven(&mut self) -> bool {
        let (component, now) = (&mut self.component, self.alone.now);
        let mut views = Vec::new();
        self.alone.step(|_, place| views = component.views(now, place));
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

fn begin_round(trees: &mut AntiEntropy, ctx: &mut StepContext, place: &Placement) {
    trees.begin_rounds(ctx, place, &[]);
}

#[test]
fn a_round_between_equals_is_a_question_and_its_answer_and_proves_both() {
    let [mut one, mut other] = [1, 2].map(Replica::new);
    one.writes("key");
    other.writes("key");
    let mut asked = messages(one.step(begin_round));
    assert!(matches!(asked[..], [Exchange::Root { stale: false, .. }]), "{asked:?}");
    let mut answered = other.receive(asked.remove(0));
    assert!(matches!(answered[..], [Exchange::Same { .. }]), "{answered:?}");
    assert_eq!(one.receive(answered.remove(0)), []);
    assert!(one.is_proven() && other.is_proven());
    other.writes("another");
    let question = messages(one.step(begin_round)).remove(0);
    assert!(matches!(other.receive(question)[..], [Exchange::Branches { .. }]));
}

#[test]
fn states_of_a_peer_are_asked_to_be_taken_in_and_acknowledged_once_they_are_durable() {
    let mut replica = Replica::new(1);
    let target = Fixture::target("key");
    let record = codec::record(&Fixture::state());
    let states = vec![(target.key.clone(), record.clone()), (Bytes::new(), record)];
    let take = Exchange::Take { op: OpId(7), keyspace: target.entry.id, states };
    assert_eq!(replica.receive(take), []);
    let actions = replica.component.take_actions();
    let [Action::Ingest { from: NodeId(2), target: asked, batch, .. }] = &actions[..] else {
        panic!("an empty key must be skipped: {} actions", actions.len())
    };
    assert_eq!(asked.storage_key, target.storage_key);
    assert!(replica.component.is_waiting());
    assert!(replica.step(AntiEntropy::resume).is_empty(), "the state is not durable yet");
    replica.component.on_ingested(*batch, true);
    assert_eq!(messages(replica.step(AntiEntropy::resume)), [Exchange::Taken { op: OpId(7), stored: 1 }]);
    assert!(!replica.component.is_waiting());
}

#[test]
fn a_new_disk_is_full_once_it_was_found_equal_to_everybody() {
    let [mut new, mut other] = [1, 2].map(Replica::new);
    new.alone.members.is_rebuilding = true;
    let question = messages(new.step(begin_round)).remove(0);
    let answer = other.receive(question).remove(0);
    assert!(new.component.take_actions().is_empty());
    new.receive(answer);
    assert!(matches!(new.component.take_actions()[..], [Action::RangesRebuilt(_), Action::Rebuilt]));
}

/// Returns whether a round ends after two passes that each repaired many keys, as happens under a steady
/// stream of writes.
fn ends_after_two_passes(mut replica: Replica) -> bool {
    let mut asked = messages(replica.step(begin_round));
    for _ in 0..2 {
        let [Exchange::Root { op, .. }] = asked[..] else { panic!("{asked:?}") };
        replica
            .component
            .rounds
            .values_mut()
            .next()
            .and_then(|round| round.pass.as_mut())
            .expect("a pass")
            .repaired = 1_000;
        asked = replica.receive(Exchange::Same { op });
    }
    asked.is_empty() && replica.component.rounds.is_empty()
}

#[test]
fn a_round_ends_though_each_of_its_passes_repairs_much() {
    assert!(ends_after_two_passes(Replica::new(1)));
}
