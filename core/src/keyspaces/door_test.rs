//! The keyspaces by themselves, on a membership: what goes in at their door, and what comes out.

use super::*;
use crate::admin::{AdminReply, AdminRequest};
use crate::catalog::{Policy, Settings};
use crate::event::Effects;
use crate::id::ClientTicket;
use crate::turn::Alone;

/// The room of one of so many members, which hears of no other, after an operator has asked for a keyspace.
fn asked_to_create(members: u64) -> (Alone, Membership, Keyspaces, Effects) {
    let mut alone = Alone::new(1, members);
    let (mut membership, mut room) = (alone.booted(), Keyspaces::new(Catalog::default(), &alone.config));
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

#[test]
fn an_operator_is_told_only_once_the_disk_has_answered() {
    let uncertain = AdminProblem::Uncertain { name: "k".into(), stored: 0, members: 1 };
    for (is_written, expected) in [(true, Ok(())), (false, Err(uncertain))] {
        let (mut alone, mut membership, mut room, asked) = asked_to_create(1);
        assert_eq!(told(&asked), None);
        assert_eq!(membership.catalog_of(NodeId(1)), Some(room.catalog().digest()));
        let ticket = Alone::tickets(&asked)[0];
        let effects = alone.turn(|turn, _| room.written(turn, &mut membership, ticket, is_written));
        assert_eq!(told(&effects), Some(expected));
    }
}

#[test]
fn a_catalog_that_storage_refuses_is_written_again_until_it_is_stored() {
    let (mut alone, mut membership, mut room, mut effects) = asked_to_create(1);
    for (is_written, again) in [(false, 1), (false, 1), (true, 0)] {
        let meanwhile = alone.turn(|turn, _| room.write_again(turn));
        assert!(Alone::tickets(&meanwhile).is_empty(), "one write at a time");
        let ticket = Alone::tickets(&effects)[0];
        alone.turn(|turn, _| room.written(turn, &mut membership, ticket, is_written));
        effects = alone.turn(|turn, _| room.write_again(turn));
        assert_eq!(Alone::tickets(&effects).len(), again);
    }
}

#[test]
fn without_a_majority_nothing_is_written() {
    let (_, _, room, effects) = asked_to_create(3);
    assert_eq!(told(&effects), Some(Err(AdminProblem::NoMajority { reachable: 1, members: 3 })));
    assert!(Alone::tickets(&effects).is_empty() && room.by_name("k").is_none());
}
