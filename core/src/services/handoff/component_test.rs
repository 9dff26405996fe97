//! Tests of the hinted handoff component in isolation, through its handlers.

use super::*;
use crate::model::version::codec;
use crate::protocol::event::{Effect, Effects, Notice, WriteOp};
use crate::protocol::message::Message;
use crate::runtime::step::Fixture;

const AWAY: NodeId = NodeId(2);

/// Returns a key whose primaries are members 2 to 4.
fn target(alone: &mut Fixture) -> Target {
    let mut of_others = |target: &Target| {
        let mut primaries = Vec::new();
        alone.step(|_, place| primaries = place.replica_map(&target.entry).primaries(target.token).to_vec());
        !primaries.contains(&NodeId(1))
    };
    (0..).map(|i| Fixture::target(&format!("key {i}"))).find(|target| of_others(target)).expect("one in four")
}

/// Returns member 1 after it has counted the hints of its empty disk, and has stored one for an unreachable
/// member.
fn fallback() -> (Hints, Fixture, Target, WriteOp) {
    let (mut hints, mut alone) = (Hints::default(), Fixture::new(1, 4));
    let target = target(&mut alone);
    let effects = alone.step(|ctx, _| hints.count(ctx, None));
    let [Effect::Scan { ticket, .. }] = effects[..] else { panic!("{effects:?}") };
    alone.step(|ctx, place| hints.scanned(ctx, place, ticket, Ok(ScanPage::default())));
    assert!(matches!(&hints.take_actions()[..], [Action::Damaged(ranges)] if ranges.is_empty()));
    alone.members.reachable.retain(|node| *node != AWAY);
    let mut kept = (Vec::new(), Vec::new());
    let record = codec::record(&Fixture::state());
    alone.step(|ctx, _| kept = hints.keep(ctx, &target, &[AWAY], Some(&record)));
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
fn a_hint_is_replayed_once_its_target_is_reachable_and_removed_after_delivery() {
    let (mut hints, mut alone, target, op) = fallback();
    assert!(alone.step(|ctx, place| hints.woken(ctx, place)).is_empty(), "the target is unreachable");
    alone.members.reachable.push(AWAY);
    let page = ticket(&alone.step(|ctx, place| hints.woken(ctx, place)));
    let WriteOp::Merge { key, record } = op else { panic!("{op:?}") };
    let read = Ok(ScanPage { entries: vec![(key, record)], ..ScanPage::default() });
    let effects = alone.step(|ctx, place| hints.scanned(ctx, place, page, read));
    let [Effect::Send { to: AWAY, message: Message::Replicate { op: Some(op), .. } }] = effects[..] else {
        panic!("{effects:?}")
    };
    assert!(hints.is_replaying(op) && hints.holds(&target.storage_key));
    let removal = ticket(&alone.step(|ctx, place| hints.answered(ctx, place, AWAY, op, Ok(()))));
    assert_eq!(hints.totals().0, 1, "the hint counts until its removal is durable");
    let effects = alone.step(|ctx, _| hints.written(ctx, removal, true));
    assert!(matches!(effects[..], [Effect::Notice(Notice::HintsReplayed { target: AWAY })]), "{effects:?}");
    assert_eq!(hints.totals(), (0, 0));
    assert!(matches!(hints.take_actions()[..], [Action::PassFinished(AWAY)]));
}

#[test]
fn what_is_kept_of_a_key_is_joined_for_whoever_asks() {
    let (mut hints, mut alone, target, op) = fallback();
    let WriteOp::Merge { key: kept, record } = op else { panic!("{op:?}") };
    let wanted = Recipient::Read(OpId(7));
    let effects = alone.step(|ctx, place| hints.gather(ctx, place, &target, wanted));
    assert_eq!(effects.len(), 3, "a hint for each primary");
    for effect in effects {
        let Effect::Read { ticket, key } = effect else { panic!("{effect:?}") };
        assert!(hints.take_actions().is_empty(), "not all are read");
        let read = Ok((key == kept).then(|| record.clone()));
        alone.step(|ctx, place| hints.read(ctx, place, ticket, read));
    }
    let Some(Action::Gathered(Recipient::Read(OpId(7)), Ok(gathered))) = hints.take_actions().pop() else {
        panic!("expected the gathered state")
    };
    assert_eq!(gathered.digest(), Fixture::state().digest());
}

#[test]
fn a_hint_for_a_former_primary_is_joined_too() {
    let (mut hints, mut alone, target, _) = fallback();
    let (former, record) = (NodeId(9), codec::record(&Fixture::state()));
    alone.step(|ctx, _| drop(hints.keep(ctx, &target, &[former], Some(&record))));
    let effects = alone.step(|ctx, place| hints.gather(ctx, place, &target, Recipient::Read(OpId(7))));
    let hint = storage_key::hint(former, &target.storage_key);
    assert!(effects.iter().any(|it| matches!(it, Effect::Read { key, .. } if *key == hint)), "{effects:?}");
}

#[test]
fn a_busy_node_replays_a_large_backlog_faster() {
    let mut alone = Fixture::new(1, 3);
    alone.node_services.client_work.note(alone.now);
    for (backlog, mib_per_s) in [(1, 4), (1_500_000, 16), (u64::MAX, 32)] {
        alone.step(|ctx, _| assert_eq!(replay::replay_rate(ctx, backlog), mib_per_s << 20));
    }
}

#[test]
fn a_large_store_is_searched_rarely_but_replayed_at_once() {
    let (mut hints, mut alone, target, op) = fallback();
    let WriteOp::Merge { key, record } = op else { panic!("{op:?}") };
    hints.stores.get_mut(&AWAY).unwrap().count_in(HintId::of(&target.storage_key), 256 << 20, alone.now);
    // Without the other primaries, the hint cannot be given up.
    alone.members.reachable.clear();
    alone.now = alone.now.after(alone.node_services.config.hint_age_ms_max);
    let mut searches = Vec::new();
    for minute in 0..40 {
        alone.now = alone.now.after(60_000);
        let effects = alone.step(|ctx, place| hints.woken(ctx, place));
        if !effects.is_empty() {
            searches.push(minute);
            let page = ScanPage { entries: vec![(key.clone(), record.clone())], ..ScanPage::default() };
            alone.step(|ctx, place| hints.scanned(ctx, place, ticket(&effects), Ok(page)));
        }
    }
    assert_eq!(searches, [0, 16, 32]);
    alone.members.reachable.push(AWAY);
    alone.step(|ctx, place| hints.woken(ctx, place));
    assert_eq!(hints.replaying_to(), [AWAY]);
}

#[test]
fn a_former_copy_is_joined_while_it_is_handed_over() {
    let (mut hints, mut alone, target, _) = fallback();
    alone.members.is_handing_over = true;
    for effect in alone.step(|ctx, place| hints.gather(ctx, place, &target, Recipient::Read(OpId(7)))) {
        let Effect::Read { ticket, key } = effect else { panic!("{effect:?}") };
        let read = Ok((key == target.storage_key).then(|| codec::record(&Fixture::state())));
        alone.step(|ctx, place| hints.read(ctx, place, ticket, read));
    }
    let Some(Action::Gathered(_, Ok(gathered))) = hints.take_actions().pop() else { panic!("not gathered") };
    assert_eq!(gathered.digest(), Fixture::state().digest());
}
