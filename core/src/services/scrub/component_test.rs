//! Tests of the scrub component in isolation, through its handlers.

use super::*;
use crate::model::version::codec;
use crate::protocol::event::{Effect, Effects, Notice};
use crate::protocol::message::Message;
use crate::runtime::step::Fixture;

const PEER: NodeId = NodeId(2);

fn record() -> Record {
    codec::record(&Fixture::state())
}

/// Returns the ticket of the only scan in `effects`.
fn scan(effects: &Effects) -> Ticket {
    let scan = |effect: &Effect| match effect {
        Effect::Scan { ticket, .. } => Some(*ticket),
        _ => None,
    };
    effects.iter().find_map(scan).expect("a scan")
}

/// Returns the id of the only fetch in `effects`.
fn fetch(effects: &Effects) -> OpId {
    let fetch = |effect: &Effect| match effect {
        Effect::Send { to: PEER, message: Message::Scrub(_, Check::Fetch { op, .. }) } => Some(*op),
        _ => None,
    };
    effects.iter().find_map(fetch).expect("a fetch")
}

/// Returns the peer's complete reply to a fetch: the key of [`Fixture::target`].
fn fetched(op: OpId, key: &Bytes) -> Check {
    Check::Fetched { op, records: vec![(key.clone(), record())], next: None, found: Found::Whole }
}

#[test]
fn a_record_that_rotted_is_told_of_fetched_and_replaced_with_evidence() {
    let (mut scrub, mut alone, target) = (Scrub::default(), Fixture::new(1, 2), Fixture::target("key"));
    let key = target.storage_key.clone();
    let page = scan(&alone.step(|ctx, place| scrub.woken(ctx, place, true)));
    let rotten = Record { body: Bytes::from_static(b"volue"), ..record() };
    let entries = vec![(key.clone(), rotten.clone())];
    let read = Ok(ScanPage { entries, ..ScanPage::default() });
    let effects = alone.step(|ctx, place| scrub.scanned(ctx, place, page, read));
    let is_reported = |effect: &Effect| matches!(effect, Effect::Notice(Notice::CorruptRecord { .. }));
    assert!(effects.iter().any(is_reported), "{effects:?}");
    let answer = fetched(fetch(&effects), &key);
    let effects = alone.step(|ctx, place| scrub.message(ctx, place, PEER, answer));
    let [Effect::Read { ticket, .. }] = effects[..] else { panic!("{effects:?}") };
    alone.step(|ctx, _| scrub.read(ctx, ticket, Ok(Some(rotten))));
    let Some(Action::Filter { replacement, state, record }) = scrub.take_actions().pop() else {
        panic!("expected the replacement to be filtered")
    };
    let effects = alone.step(|ctx, _| scrub.replace(ctx, *replacement, state, record));
    assert!(matches!(effects[..], [Effect::Write { .. }]), "the evidence: {effects:?}");
    assert!(matches!(scrub.take_actions()[..], [Action::Replace { is_equal: true, .. }]));
}

#[test]
fn a_damaged_range_is_given_up_once_it_is_written_anew_and_its_leaves_are_doubted() {
    let (mut scrub, mut alone, target) = (Scrub::default(), Fixture::new(1, 2), Fixture::target("key"));
    let range = storage_key::objects(target.entry.id);
    alone.step(|ctx, place| scrub.on_damage_reported(ctx, place, vec![range.clone()]));
    let number = scan(&alone.step(|ctx, place| scrub.woken(ctx, place, true)));
    let read = Ok(ScanPage { damage_seen: 7, ..ScanPage::default() });
    let effects = alone.step(|ctx, place| scrub.scanned(ctx, place, number, read));
    let answer = fetched(fetch(&effects), &target.storage_key);
    alone.step(|ctx, place| scrub.message(ctx, place, PEER, answer));
    assert!(matches!(scrub.take_actions()[..], [Action::Merge { .. }]));
    alone.step(|ctx, _| {
        scrub.write_begun(ctx);
    });
    alone.step(|ctx, _| scrub.resume(ctx));
    alone.now = alone.now.after(1_000);
    alone.step(|ctx, place| scrub.woken(ctx, place, true));
    assert!(scrub.take_actions().is_empty(), "what is written is not durable yet");
    alone.step(|ctx, _| scrub.written(ctx, true));
    alone.step(|ctx, place| scrub.woken(ctx, place, true));
    let Some(Action::InvalidateLeaves { last, .. }) = scrub.take_actions().pop() else {
        panic!("expected the leaves to be invalidated first")
    };
    alone.step(|ctx, place| scrub.on_leaves_invalidated(ctx, place, last, false));
    let Some(Action::Excise { from, to, seen: 7, renews: true }) = scrub.take_actions().pop() else {
        panic!("expected the range to be excised")
    };
    assert_eq!((from, to), range);
}

#[test]
fn damage_that_was_removed_with_its_keys_is_repaired_no_more() {
    for has_begun in [false, true] {
        let (mut scrub, mut alone) = (Scrub::default(), Fixture::new(1, 2));
        let ranges = vec![storage_key::objects(Fixture::target("key").entry.id)];
        alone.step(|ctx, place| scrub.on_damage_reported(ctx, place, ranges.clone()));
        if has_begun {
            alone.step(|ctx, place| scrub.woken(ctx, place, true));
            assert!(scrub.rebuild.is_some());
        }
        alone.step(|ctx, _| scrub.ranges_removed(ctx, &ranges));
        alone.now = alone.now.after(60_000);
        alone.step(|ctx, place| scrub.woken(ctx, place, true));
        assert_eq!((scrub.damaged.len(), scrub.rebuild.is_some()), (0, false), "{has_begun}");
    }
}
