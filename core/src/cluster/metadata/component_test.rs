//! Tests of `MetadataService` in isolation, with only a `Membership` beside it.

use super::*;
use crate::base::id::ClientTicket;
use crate::model::catalog::{Policy, Settings};
use crate::protocol::admin::{AdminReply, AdminRequest};
use crate::protocol::event::{Effect, Effects};
use crate::runtime::step::Fixture;

/// Returns the service of one member that hears from no other, after an operator has requested a keyspace.
fn asked_to_create(members: u64) -> (Fixture, Membership, MetadataService, Effects) {
    let mut alone = Fixture::new(1, members);
    let ledger = Fixture::ledger(&alone.node_services.config, Catalog::default());
    let (mut membership, mut service) =
        (alone.booted(), MetadataService::new(ledger, &alone.node_services.config));
    let settings = Settings { r: 1, w: 1, ..Settings::new(Policy::Siblings) };
    let request = AdminRequest::CreateKeyspace { name: "k".into(), settings, allow_unlawful_plugin: false };
    let effects = alone.step(|ctx, _| service.admin(ctx, &mut membership, ClientTicket(1), request));
    (alone, membership, service, effects)
}

/// Returns the reply to the operator, if there is one.
fn operator_reply(effects: &Effects) -> Option<Result<(), AdminProblem>> {
    effects.iter().find_map(|effect| match effect {
        Effect::AdminReply { reply: AdminReply::Failed(problem), .. } => Some(Err(problem.clone())),
        Effect::AdminReply { .. } => Some(Ok(())),
        _ => None,
    })
}

/// Completes the storage writes among `effects`.
fn stored(
    alone: &mut Fixture,
    membership: &mut Membership,
    service: &mut MetadataService,
    effects: &Effects,
    is_ok: bool,
) -> Effects {
    alone.step(|ctx, _| {
        for ticket in Fixture::tickets(effects) {
            membership.on_written(ctx, ticket, true);
            service.on_written(ctx, membership, ticket, is_ok);
            service.send_votes(ctx, membership);
        }
    })
}

#[test]
fn an_operator_is_told_once_the_promise_the_acceptance_and_the_metadata_are_durable() {
    let (mut alone, mut membership, mut service, mut effects) = asked_to_create(1);
    let first = service.metadata().head.digest;
    for is_chosen in [false, false, true] {
        assert_eq!((operator_reply(&effects), service.by_name("k").is_some()), (None, is_chosen));
        assert_eq!(membership.catalog_of(NodeId(1)), Some(first), "gossip announces only durable metadata");
        effects = stored(&mut alone, &mut membership, &mut service, &effects, true);
    }
    assert_eq!(operator_reply(&effects), Some(Ok(())));
    assert_eq!(membership.catalog_of(NodeId(1)), Some(service.metadata().head.digest));
}

#[test]
fn each_write_that_storage_refuses_is_made_again_in_the_next_period() {
    let (mut alone, mut membership, mut service, mut effects) = asked_to_create(1);
    for _ in 0..3 {
        assert!(stored(&mut alone, &mut membership, &mut service, &effects, false).is_empty());
        let again = alone.step(|ctx, _| service.on_period(ctx, &mut membership, false));
        effects = stored(&mut alone, &mut membership, &mut service, &again, true);
    }
    assert_eq!(operator_reply(&effects), Some(Ok(())));
}

#[test]
fn without_a_majority_nothing_is_written() {
    let (_, _, service, effects) = asked_to_create(3);
    assert_eq!(operator_reply(&effects), Some(Err(AdminProblem::NoMajority { reachable: 1, needed: 3 })));
    assert!(Fixture::tickets(&effects).is_empty() && service.by_name("k").is_none());
}
