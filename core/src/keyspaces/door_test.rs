//! The keyspaces by themselves, on a membership: what goes in at their door, and what comes out.

use super::*;
use crate::admin::{AdminReply, AdminRequest};
use crate::catalog::{Policy, Settings};
use crate::event::{Effect, Effects};
use crate::id::ClientTicket;
use crate::turn::Alone;

/// The room of one of so many members, which hears of no other, after an operator has asked for a keyspace.
fn asked_to_create(members: u64) -> (Alone, Membership, Keyspaces, Effects) {
    let mut alone = Alone::new(1, members);
    let ledger = Alone::ledger(&alone.desk.config, Catalog::default());
    let (mut membership, mut room) = (alone.booted(), Keyspaces::new(ledger, &alone.desk.config));
    let settings = Settings { r: 1, w: 1, ..Settings::new(Policy::Siblings) };
    let request = AdminRequest::CreateKeyspace { name: "k".into(), settings };
    let effects = alone.turn(|turn, _| room.admin(turn, &mut membership, ClientTicket(1), request));
    (alone, membership, room, effects)
}

/// What the operator is told, if anything.
fn told(effects: &Effects) -> Option<Result<(), AdminProblem>> {
    effects.iter().find_map(|effect| match effect {
        Effect::AdminReply { reply: AdminReply::Failed(problem), .. } => Some(Err(problem.clone())),
        Effect::AdminReply { .. } => Some(Ok(())),
        _ => None,
    })
}

/// Storage is done with the writes among `effects`.
fn stored(
    alone: &mut Alone,
    membership: &mut Membership,
    room: &mut Keyspaces,
    effects: &Effects,
    is_ok: bool,
) -> Effects {
    alone.turn(|turn, _| {
        for ticket in Alone::tickets(effects) {
            membership.written(turn, ticket, true);
            room.written(turn, membership, ticket, is_ok);
            room.say_votes(turn, membership);
        }
    })
}

#[test]
fn an_operator_is_told_once_the_promise_the_acceptance_and_the_document_are_durable() {
    let (mut alone, mut membership, mut room, mut effects) = asked_to_create(1);
    let first = room.document().head.digest;
    for is_chosen in [false, false, true] {
        assert_eq!((told(&effects), room.by_name("k").is_some()), (None, is_chosen));
        assert_eq!(membership.catalog_of(NodeId(1)), Some(first), "members hear only of what is durable");
        effects = stored(&mut alone, &mut membership, &mut room, &effects, true);
    }
    assert_eq!(told(&effects), Some(Ok(())));
    assert_eq!(membership.catalog_of(NodeId(1)), Some(room.document().head.digest));
}

#[test]
fn each_write_that_storage_refuses_is_made_again_in_the_next_period() {
    let (mut alone, mut membership, mut room, mut effects) = asked_to_create(1);
    for _ in 0..3 {
        assert!(stored(&mut alone, &mut membership, &mut room, &effects, false).is_empty());
        let again = alone.turn(|turn, _| room.period(turn, &mut membership, false));
        effects = stored(&mut alone, &mut membership, &mut room, &again, true);
    }
    assert_eq!(told(&effects), Some(Ok(())));
}

#[test]
fn without_a_majority_nothing_is_written() {
    let (_, _, room, effects) = asked_to_create(3);
    assert_eq!(told(&effects), Some(Err(AdminProblem::NoMajority { reachable: 1, needed: 3 })));
    assert!(Alone::tickets(&effects).is_empty() && room.by_name("k").is_none());
}
