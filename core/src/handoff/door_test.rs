//! The room by itself: what comes of what is said at its door.

use super::*;
use crate::event::{Effect, Effects, Notice, WriteOp};
use crate::message::Message;
use crate::turn::Alone;
use crate::version::codec;

const AWAY: NodeId = NodeId(2);

/// A key whose primaries are the members 2 to 4.
fn target(alone: &mut Alone) -> Target {
    let mut of_others = |target: &Target| {
        let mut primaries = Vec::new();
        alone.turn(|_, place| primaries = place.ring.primaries(target.token, target.n()).to_vec());
        !primaries.contains(&NodeId(1))
    };
    (0..).map(|i| Alone::target(&format!("key {i}"))).find(|target| of_others(target)).expect("one in four")
}

/// Member 1, which has counted the hints of its empty disk and keeps one since, for a member that is away.
fn stand_in() -> (Hints, Alone, Target, WriteOp) {
    let (mut hints, mut alone) = (Hints::default(), Alone::new(1, 4));
    let target = target(&mut alone);
    let effects = alone.turn(|turn, _| hints.count(turn, None));
    let [Effect::Scan { ticket, .. }] = effects[..] else { panic!("{effects:?}") };
    alone.turn(|turn, place| hints.scanned(turn, place, ticket, Ok(ScanPage::default())));
    assert!(matches!(&hints.asks()[..], [Ask::Damaged(ranges)] if ranges.is_empty()));
    alone.members.reachable.retain(|node| *node != AWAY);
    let mut kept = (Vec::new(), Vec::new());
    let record = codec::record(&Alone::state());
    alone.turn(|turn, _| kept = hints.keep(turn, &target, &[AWAY], Some(&record)));
    kept.1.into_iter().for_each(|kept| hints.stored(kept));
    (hints, alone, target, kept.0.remove(0))
}

fn ticket(effects: &Effects) -> Ticket {
    match effects[..] {
        [Effect::Scan { ticket, .. } | Effect::Write { ticket, .. }] => ticket,
        _ => panic!("{effects:?}"),
    }
}

#[test]
fn a_hint_goes_home_once_its_target_can_be_reached_and_is_removed_once_it_has_arrived() {
    let (mut hints, mut alone, target, op) = stand_in();
    assert!(alone.turn(|turn, place| hints.woken(turn, place)).is_empty(), "its target is away");
    alone.members.reachable.push(AWAY);
    let page = ticket(&alone.turn(|turn, place| hints.woken(turn, place)));
    let WriteOp::Merge { key, record } = op else { panic!("{op:?}") };
    let read = Ok(ScanPage { entries: vec![(key, record)], ..ScanPage::default() });
    let effects = alone.turn(|turn, place| hints.scanned(turn, place, page, read));
    let [Effect::Send { to: AWAY, message: Message::Replicate { op: Some(op), .. } }] = effects[..] else {
        panic!("{effects:?}")
    };
    assert!(hints.is_leaving(op) && hints.holds(&target.storage_key));
    let removal = ticket(&alone.turn(|turn, place| hints.answered(turn, place, AWAY, op, Ok(()))));
    assert_eq!(hints.totals().0, 1, "until that is durable");
    let effects = alone.turn(|turn, _| hints.written(turn, removal, true));
    assert!(matches!(effects[..], [Effect::Notice(Notice::HintsHome { target: AWAY })]), "{effects:?}");
    assert_eq!(hints.totals(), (0, 0));
    assert!(matches!(hints.asks()[..], [Ask::LookedThrough(AWAY)]));
}

#[test]
fn what_is_kept_of_a_key_is_joined_for_whoever_asks() {
    let (mut hints, mut alone, target, op) = stand_in();
    let WriteOp::Merge { key: kept, record } = op else { panic!("{op:?}") };
    let wanted = Recipient::Read(OpId(7));
    let effects = alone.turn(|turn, place| hints.gather(turn, place, &target, wanted));
    assert_eq!(effects.len(), 3, "a hint for each primary");
    for effect in effects {
        let Effect::Read { ticket, key } = effect else { panic!("{effect:?}") };
        assert!(hints.asks().is_empty(), "not all are read");
        let read = Ok((key == kept).then(|| record.clone()));
        alone.turn(|turn, place| hints.read(turn, place, ticket, read));
    }
    let Some(Ask::Gathered(Recipient::Read(OpId(7)), Ok(gathered))) = hints.asks().pop() else {
        panic!("it is known")
    };
    assert_eq!(gathered.digest(), Alone::state().digest());
}
