//! The room by itself: what comes of what is said at its door.

use super::*;
use crate::event::{Effect, Effects, Notice};
use crate::message::Message;
use crate::turn::Alone;
use crate::version::codec;

const PEER: NodeId = NodeId(2);

fn record() -> Record {
    codec::record(&Alone::state())
}

/// The only page that is asked for.
fn scan(effects: &Effects) -> Ticket {
    let scan = |effect: &Effect| match effect {
        Effect::Scan { ticket, .. } => Some(*ticket),
        _ => None,
    };
    effects.iter().find_map(scan).expect("a scan")
}

/// The only fetch that is sent.
fn fetch(effects: &Effects) -> OpId {
    let fetch = |effect: &Effect| match effect {
        Effect::Send { to: PEER, message: Message::Scrub(_, Check::Fetch { op, .. }) } => Some(*op),
        _ => None,
    };
    effects.iter().find_map(fetch).expect("a fetch")
}

/// The peer gives the whole of what it holds: the key of [`Alone::target`].
fn fetched(op: OpId, key: &Bytes) -> Check {
    Check::Fetched { op, records: vec![(key.clone(), record())], next: None, found: Found::Whole }
}

#[test]
fn a_record_that_rotted_is_told_of_fetched_and_replaced_with_evidence() {
    let (mut scrub, mut alone, target) = (Scrub::default(), Alone::new(1, 2), Alone::target("key"));
    let key = target.storage_key.clone();
    let page = scan(&alone.turn(|turn, place| scrub.woken(turn, place, true)));
    let rotten = Record { body: Bytes::from_static(b"volue"), ..record() };
    let entries = vec![(key.clone(), rotten.clone())];
    let read = Ok(ScanPage { entries, ..ScanPage::default() });
    let effects = alone.turn(|turn, place| scrub.scanned(turn, place, page, read));
    let is_told = |effect: &Effect| matches!(effect, Effect::Notice(Notice::CorruptRecord { .. }));
    assert!(effects.iter().any(is_told), "{effects:?}");
    let answer = fetched(fetch(&effects), &key);
    let effects = alone.turn(|turn, place| scrub.message(turn, place, PEER, answer));
    let [Effect::Read { ticket, .. }] = effects[..] else { panic!("{effects:?}") };
    scrub.read(ticket, Ok(Some(rotten)));
    let Some(Ask::Sift { replacement, state, record }) = scrub.asks().pop() else { panic!("it is sifted") };
    let effects = alone.turn(|turn, _| scrub.replace(turn, *replacement, state, record));
    assert!(matches!(effects[..], [Effect::Write { .. }]), "the evidence: {effects:?}");
    assert!(matches!(scrub.asks()[..], [Ask::Replace { is_equal: true, .. }]));
}

#[test]
fn a_damaged_range_is_given_up_once_it_is_written_anew_and_its_leaves_are_doubted() {
    let (mut scrub, mut alone, target) = (Scrub::default(), Alone::new(1, 2), Alone::target("key"));
    let range = storage_key::objects(target.entry.id);
    alone.turn(|turn, place| scrub.damage_told(turn, place, vec![range.clone()]));
    let number = scan(&alone.turn(|turn, place| scrub.woken(turn, place, true)));
    let read = Ok(ScanPage { damage_seen: 7, ..ScanPage::default() });
    let effects = alone.turn(|turn, place| scrub.scanned(turn, place, number, read));
    let answer = fetched(fetch(&effects), &target.storage_key);
    alone.turn(|turn, place| scrub.message(turn, place, PEER, answer));
    assert!(matches!(scrub.asks()[..], [Ask::Merge { .. }]));
    alone.turn(|turn, _| {
        scrub.write_begun(turn);
    });
    alone.turn(|turn, _| scrub.go_on(turn));
    alone.now = alone.now.after(1_000);
    alone.turn(|turn, place| scrub.woken(turn, place, true));
    assert!(scrub.asks().is_empty(), "what is written is not durable yet");
    alone.turn(|turn, _| scrub.written(turn, true));
    alone.turn(|turn, place| scrub.woken(turn, place, true));
    let Some(Ask::DoubtLeaves { last, .. }) = scrub.asks().pop() else { panic!("leaves first") };
    alone.turn(|turn, place| scrub.leaves_doubted(turn, place, last, false));
    let Some(Ask::Excise { from, to, seen: 7, renews: true }) = scrub.asks().pop() else { panic!("it ends") };
    assert_eq!((from, to), range);
}

#[test]
fn damage_that_was_removed_with_its_keys_is_repaired_no_more() {
    for has_begun in [false, true] {
        let (mut scrub, mut alone) = (Scrub::default(), Alone::new(1, 2));
        let ranges = vec![storage_key::objects(Alone::target("key").entry.id)];
        alone.turn(|turn, place| scrub.damage_told(turn, place, ranges.clone()));
        if has_begun {
            alone.turn(|turn, place| scrub.woken(turn, place, true));
            assert!(scrub.refill.is_some());
        }
        alone.turn(|turn, _| scrub.ranges_removed(turn, &ranges));
        alone.now = alone.now.after(60_000);
        alone.turn(|turn, place| scrub.woken(turn, place, true));
        assert_eq!((scrub.damaged.len(), scrub.refill.is_some()), (0, false), "{has_begun}");
    }
}
