//! Tests of how a GC marker filters states that arrive late.

use super::*;
use crate::base::id::{ActorId, Millis};
use crate::model::version::{Content, FragmentValue, Register, Stamp, ValidationStatus, Version, codec};
use bytes::Bytes;

fn dot(actor: u64, counter: u64) -> Dot {
    Dot { actor: ActorId(actor), counter }
}

fn version(millis: u64, value: Option<&'static str>) -> Version {
    let content =
        value.map_or(Content::Tombstone, |value| Content::Value(Bytes::from_static(value.as_bytes())));
    let stamp = Stamp { millis, logical: 0 };
    Version {
        content,
        stamp,
        content_type: None,
        request: None,
        receipt: None,
        expires_at: None::<Millis>,
        created: Millis(0),
        ancestry: None,
        log: None,
    }
}

fn gc_marker(state: KeyState, fate: GcAction) -> GcMarker {
    let outline = codec::record(&state.outline());
    let mut gc_marker = GcMarker::new(OpId(1), state.outline(), outline, fate, None);
    gc_marker.closed = true;
    gc_marker
}

fn rest(sifted: Filtered) -> KeyState {
    match sifted {
        Filtered::Rest(rest) => *rest,
        other => panic!("expected a partly covered state: {other:?}"),
    }
}

/// Returns a key's state before and after a delete.
fn deleted() -> (Siblings, Siblings) {
    let mut before = Siblings::default();
    before.write(&DotSet::new(), dot(1, 1), 0, version(1, Some("old")));
    let mut after = before.clone();
    after.write(before.seen(), dot(2, 1), 0, version(2, None));
    (before, after)
}

#[test]
fn nothing_that_a_gc_marker_covers_comes_back() {
    let (before, after) = deleted();
    let gc_marker = gc_marker(KeyState::Causal(after.clone()), GcAction::Remove);
    for old in [before, after, Siblings::default()] {
        assert_eq!(gc_marker.filter(&KeyState::Causal(old)), Filtered::Covered);
    }
}

#[test]
fn expired_value_remains_the_same_write() {
    let expired = Version { expires_at: Some(Millis(5)), ..version(1, Some("old")) };
    let gc_marker = gc_marker(KeyState::Lww(Register::of(dot(1, 1), expired.clone())), GcAction::Remove);
    let KeyState::Lww(Register { winner: Some((_, remains)), .. }) = gc_marker.remains() else { panic!() };
    assert!(remains.is_same_write(&expired));
}

#[test]
fn what_a_gc_marker_does_not_cover_comes_in_without_the_rest() {
    let (mut before, after) = deleted();
    let gc_marker = gc_marker(KeyState::Causal(after.clone()), GcAction::Remove);
    before.write(&DotSet::new(), dot(3, 1), 0, version(3, Some("new")));
    let KeyState::Causal(rest) = rest(gc_marker.filter(&KeyState::Causal(before))) else {
        panic!("expected a partly covered state");
    };
    assert_eq!(rest.iter().map(|(dot, _)| *dot).collect::<Vec<_>>(), [dot(3, 1)]);
    assert!(after.seen().within(rest.seen()));
    assert_eq!(gc_marker.filter(&KeyState::Causal(rest)), Filtered::Unchanged);
}

#[test]
fn until_a_round_is_closed_tombstones_are_not_taken_from_what_comes_in() {
    let (_, mut after) = deleted();
    let mut gc_marker = gc_marker(KeyState::Causal(after.clone()), GcAction::Remove);
    gc_marker.closed = false;
    after.write(&DotSet::new(), dot(3, 1), 0, version(3, Some("new")));
    assert_eq!(gc_marker.filter(&KeyState::Causal(after)), Filtered::Unchanged);
}

#[test]
fn a_register_that_was_reaped_takes_what_is_higher_and_nothing_else() {
    let of = |millis, value| KeyState::Lww(Register::of(dot(1, millis), version(millis, value)));
    let gc_marker = gc_marker(of(50, None), GcAction::Remove);
    assert_eq!(gc_marker.filter(&of(49, Some("late"))), Filtered::Covered);
    assert_eq!(gc_marker.filter(&of(50, None)), Filtered::Covered);
    assert_eq!(gc_marker.filter(&of(51, Some("new"))), Filtered::Unchanged);
}

#[test]
fn a_lattice_that_was_reaped_takes_only_puts_that_the_delete_had_not_seen() {
    let stamp = Stamp { millis: 1, logical: 0 };
    let mut before = Fragments::default();
    before.put(
        dot(1, 1),
        0,
        stamp,
        FragmentValue::new(Bytes::from_static(b"old"), ValidationStatus::valid(1)),
    );
    let mut after = before.clone();
    after.delete(&before.seen(), dot(2, 1), 0, stamp, false);
    let gc_marker = gc_marker(KeyState::Lattice(after), GcAction::Remove);
    assert_eq!(gc_marker.filter(&KeyState::Lattice(before.clone())), Filtered::Covered);
    before.put(
        dot(3, 1),
        0,
        stamp,
        FragmentValue::new(Bytes::from_static(b"new"), ValidationStatus::valid(1)),
    );
    let KeyState::Lattice(rest) = rest(gc_marker.filter(&KeyState::Lattice(before.clone()))) else {
        panic!("expected a partly covered state");
    };
    assert_eq!(rest.iter().map(|fragment| fragment.value.clone()).collect::<Vec<_>>(), ["new"]);
    // A later delete is new information, although it leaves no value.
    before.delete(&before.seen(), dot(3, 2), 1, stamp, false);
    assert_ne!(gc_marker.filter(&KeyState::Lattice(before)), Filtered::Covered);
}

#[test]
fn a_lattice_whose_dead_actors_retire_keeps_its_value_and_what_deletes_removed_stays_away() {
    let stamp = Stamp { millis: 1, logical: 0 };
    let (bytes, valid) = (Bytes::from_static, ValidationStatus::valid(1));
    let mut deleted = Fragments::default();
    deleted.put(dot(1, 1), 0, stamp, FragmentValue::new(bytes(b"deleted"), valid.clone()));
    let mut state = deleted.clone();
    state.delete(&deleted.seen(), dot(2, 1), 0, stamp, false);
    state.applied(None, dot(1, 2), 1, stamp, FragmentValue::new(bytes(b"a"), valid.clone()));
    let written = DotSet::single(dot(1, 2), 1);
    let without_checkpoint = gc_marker(KeyState::Lattice(state.clone()), retire());
    assert_eq!(
        without_checkpoint.shortened(&KeyState::Lattice(state.clone())),
        None,
        "there is no checkpoint"
    );
    state.checkpoint(&written, dot(3, 1), 0, stamp, FragmentValue::new(bytes(b"a"), valid.clone()));
    let whole = KeyState::Lattice(state.clone());
    let gc_marker = gc_marker(whole.clone(), retire());
    let left = gc_marker.shortened(&whole).expect("the value is left");
    let KeyState::Lattice(short) = &left else { panic!("a lattice stays a lattice") };
    assert_eq!(short.iter().map(|fragment| fragment.value.clone()).collect::<Vec<_>>(), ["a"]);
    assert_eq!(short.seen(), DotSet::single(dot(3, 1), 0));
    assert_eq!(gc_marker.accept(&KeyState::Lattice(deleted)), Filtered::Covered);
    assert_eq!(gc_marker.filter(&left), Filtered::Unchanged, "a replica whose copy was lost gets it again");
    assert_eq!(rest(gc_marker.accept(&whole)), left, "and no long claim comes back with it");
    // A write made in the meantime is accepted, with the same short context.
    let long = state.seen();
    state.applied(Some(&long), dot(3, 2), 1, stamp, FragmentValue::new(bytes(b"ab"), valid));
    let KeyState::Lattice(next) = rest(gc_marker.accept(&KeyState::Lattice(state))) else { panic!() };
    assert_eq!(next.seen(), DotSet::single(dot(3, 2), 0));
    assert_eq!(next.iter().map(|fragment| fragment.value.clone()).collect::<Vec<_>>(), ["ab"]);
    assert_eq!(gc_marker.widened(&written), Some(DotSet::union([&written, &short.seen()].into_iter())));
    assert!(written.within(&gc_marker.collected_dots()));
}

fn retire() -> GcAction {
    GcAction::Retire(vec![ActorId(1), ActorId(2)])
}

#[test]
fn a_late_checkpointed_operand_does_not_outlive_a_delete_of_the_value() {
    let stamp = Stamp { millis: 1, logical: 0 };
    let mut state = Fragments::default();
    state.put(
        dot(1, 1),
        0,
        stamp,
        FragmentValue::new(Bytes::from_static(b"dead"), ValidationStatus::valid(1)),
    );
    let straggler = KeyState::Lattice(state.clone());
    let base = state.seen();
    state.applied(
        Some(&base),
        dot(3, 1),
        0,
        stamp,
        FragmentValue::new(Bytes::from_static(b"lives"), ValidationStatus::valid(1)),
    );
    state.checkpoint(
        &state.seen(),
        dot(3, 2),
        1,
        stamp,
        FragmentValue::new(Bytes::from_static(b"lives"), ValidationStatus::valid(1)),
    );
    let gc_marker = gc_marker(KeyState::Lattice(state), retire());
    assert_eq!(gc_marker.accept(&straggler), Filtered::Covered);
    assert_eq!(gc_marker.shortened(&straggler), None, "a replica that holds it unmerged keeps it");
}

#[test]
fn a_reaped_lattice_refuses_what_an_older_gc_marker_of_the_key_had_seen() {
    let stamp = Stamp { millis: 1, logical: 0 };
    let mut old = Fragments::default();
    old.put(dot(1, 1), 0, stamp, FragmentValue::new(Bytes::from_static(b"old"), ValidationStatus::valid(1)));
    let mut state = old.clone();
    state.checkpoint(
        &old.seen(),
        dot(3, 1),
        0,
        stamp,
        FragmentValue::new(Bytes::from_static(b"old"), ValidationStatus::valid(1)),
    );
    let older = gc_marker(KeyState::Lattice(state.clone()), GcAction::Retire(vec![ActorId(1)]));
    let KeyState::Lattice(mut state) = older.shortened(&KeyState::Lattice(state)).unwrap() else { panic!() };
    let seen = state.seen();
    state.delete(&seen, dot(3, 2), 1, stamp, false);
    let state = KeyState::Lattice(state);
    let record = codec::record(&state.outline());
    let mut gc_marker = GcMarker::new(OpId(2), state.outline(), record, GcAction::Remove, Some(&older));
    gc_marker.closed = true;
    assert_eq!(gc_marker.filter(&KeyState::Lattice(old)), Filtered::Covered);
}

#[test]
fn a_reap_that_comes_late_takes_nothing_from_a_value_that_was_written_since() {
    let stamp = Stamp { millis: 1, logical: 0 };
    let (bytes, valid) = (Bytes::from_static, ValidationStatus::valid(1));
    // In the second case only dead actors wrote the value, so afterwards only its checkpoint names it.
    for writer in [dot(3, 1), dot(2, 1)] {
        let mut state = Fragments::default();
        state.put(dot(1, 1), 0, stamp, FragmentValue::new(bytes(b"old"), valid.clone()));
        state.delete(&state.seen(), dot(1, 2), 1, stamp, false);
        let reaped = KeyState::Lattice(state.clone()).outline();
        state.put(writer, 0, stamp, FragmentValue::new(bytes(b"new"), valid.clone()));
        state.checkpoint(
            &DotSet::single(writer, 0),
            dot(4, 1),
            0,
            stamp,
            FragmentValue::new(bytes(b"new"), valid.clone()),
        );
        let whole = KeyState::Lattice(state);
        let newer = gc_marker(whole.clone(), retire());
        let short = newer.shortened(&whole).expect("dead actors leave");
        for closed in [false, true] {
            let record = codec::record(&reaped);
            let mut late = GcMarker::new(OpId(0), reaped.clone(), record, GcAction::Remove, Some(&newer));
            late.closed = closed;
            assert_eq!(rest(late.accept(&whole)), short);
            assert!(!late.is_gone(&short));
        }
    }
}

#[test]
fn a_retired_context_still_covers_what_it_did_and_lets_its_live_versions_in() {
    let mut old = Siblings::default();
    old.write(&DotSet::new(), dot(1, 1), 0, version(1, Some("old")));
    let mut state = old.clone();
    state.write(old.seen(), dot(2, 1), 0, version(2, Some("now")));
    let whole = KeyState::Causal(state.clone());
    let gc_marker = gc_marker(whole.clone(), GcAction::Retire(vec![ActorId(1)]));
    let left = gc_marker.shortened(&whole).expect("a value is left");
    assert!(!left.seen().contains(dot(1, 1)));
    assert_eq!(gc_marker.filter(&KeyState::Causal(old.clone())), Filtered::Covered);
    assert_eq!(gc_marker.filter(&left), Filtered::Unchanged, "a replica whose copy was lost gets it again");
    assert_eq!(rest(gc_marker.accept(&whole)), left, "and no long context comes back with it");
    let mut part = Siblings::default();
    part.write(&DotSet::new(), dot(2, 1), 0, version(2, Some("now")));
    assert_eq!(
        gc_marker.filter(&KeyState::Causal(part)),
        Filtered::Unchanged,
        "and nothing claims more than it holds"
    );
    let mut news = old;
    news.write(&DotSet::new(), dot(3, 1), 0, version(3, Some("new")));
    let KeyState::Causal(rest) = rest(gc_marker.filter(&KeyState::Causal(news))) else {
        panic!("expected a partly covered state");
    };
    assert_eq!(rest.iter().map(|(dot, _)| *dot).collect::<Vec<_>>(), [dot(3, 1)]);
    assert!(rest.seen().contains(dot(1, 1)) && !rest.seen().contains(dot(2, 1)));
}

#[test]
fn a_state_that_was_written_since_it_was_agreed_upon_gets_shorter_too() {
    let mut old = Siblings::default();
    old.write(&DotSet::new(), dot(1, 2), 0, version(1, Some("old")));
    let mut agreed = old.clone();
    agreed.write(old.seen(), dot(2, 1), 0, version(2, Some("now")));
    // A put that has seen only the old version arrives before the round ends.
    let mut written = agreed.clone();
    written.write(old.seen(), dot(3, 1), 0, version(3, Some("new")));
    let gc_marker = gc_marker(KeyState::Causal(agreed), GcAction::Retire(vec![ActorId(1)]));
    let written = KeyState::Causal(written);
    assert!(!gc_marker.is_of(&written) && gc_marker.rounds_affecting(&written).len() == 1);
    let short = gc_marker.shortened(&written).expect("two versions are left");
    assert_eq!(short.live_dots(), written.live_dots());
    assert_eq!(short.seen().actors(), 2);
    assert_eq!(rest(gc_marker.accept(&written)), short);
    assert!(gc_marker.rounds_affecting(&short).is_empty() && gc_marker.accept(&short) == Filtered::Unchanged);
    // A rolled-back disk may hold the old version as live. Its context is then not shortened.
    assert_eq!(gc_marker.shortened(&KeyState::Causal(old)), None);
}

#[test]
fn what_comes_late_brings_no_span_back_by_a_version_that_has_died_since() {
    let mut old = Siblings::default();
    old.write(&DotSet::new(), dot(1, 1), 0, version(1, Some("died")));
    old.write(&DotSet::new(), dot(2, 1), 0, version(1, Some("lives")));
    let mut state = old.clone();
    state.write(&DotSet::single(dot(1, 1), 0), dot(3, 1), 0, version(2, Some("now")));
    let gc_marker = gc_marker(KeyState::Causal(state), GcAction::Retire(vec![ActorId(1)]));
    let mut part = Siblings::default();
    part.write(&DotSet::new(), dot(2, 1), 0, version(1, Some("lives")));
    assert_eq!(rest(gc_marker.accept(&KeyState::Causal(old))), KeyState::Causal(part));
}

#[test]
fn a_context_that_was_retired_does_not_come_back_while_the_next_round_is_under_way() {
    let mut old = Siblings::default();
    old.write(&DotSet::new(), dot(1, 1), 0, version(1, Some("old")));
    let mut state = old.clone();
    state.write(old.seen(), dot(2, 1), 0, version(2, Some("expires")));
    let whole = KeyState::Causal(state);
    let first = gc_marker(whole.clone(), GcAction::Retire(vec![ActorId(1)]));
    let short = first.shortened(&whole).expect("a value is left");
    let outline = codec::record(&short.outline());
    let mut second = GcMarker::new(OpId(2), short.outline(), outline, GcAction::Remove, Some(&first));
    assert_eq!(rest(second.accept(&whole)), short);
    // If the longer state is stored anyway, it is reaped like the shorter one.
    second.closed = true;
    assert!(!second.is_of(&whole) && second.is_gone(&whole) && second.is_gone(&short));
    let mut news = Siblings::default();
    news.write(&DotSet::new(), dot(3, 1), 0, version(3, Some("new")));
    assert!(!second.is_gone(&KeyState::Causal(news)));
}

#[test]
fn a_slow_read_shows_what_is_dead_only_where_it_does_not_know_what_took_its_place() {
    let mut old = Siblings::default();
    old.write(&DotSet::new(), dot(1, 1), 0, version(1, Some("old")));
    let mut state = old.clone();
    state.write(old.seen(), dot(2, 1), 0, version(2, Some("now")));
    let whole = KeyState::Causal(state);
    let gc_marker = gc_marker(whole.clone(), GcAction::Retire(vec![ActorId(1)]));
    assert_eq!(gc_marker.without_dead(&old), None);
    // Merge one replica's state from before with another's after its context was shortened.
    let Some(KeyState::Causal(mut both)) = gc_marker.shortened(&whole) else { panic!("a value is left") };
    let _ = both.sync(&old);
    assert_eq!(both.len(), 2);
    let left = gc_marker.without_dead(&both).expect("one of two is dead");
    assert_eq!(left.iter().map(|(dot, _)| *dot).collect::<Vec<_>>(), [dot(2, 1)]);
    assert_eq!(left.seen(), both.seen());
}

#[test]
fn a_second_gc_marker_of_a_key_takes_nothing_from_what_lives_in_both() {
    let mut state = Siblings::default();
    state.write(&DotSet::new(), dot(2, 1), 0, version(1, Some("lives")));
    let whole = KeyState::Causal(state.clone());
    let fate = || GcAction::Retire(vec![ActorId(1)]);
    for closed in [false, true] {
        let mut first = gc_marker(whole.clone(), fate());
        first.closed = closed;
        let outline = codec::record(&whole.outline());
        let second = GcMarker::new(OpId(2), whole.outline(), outline, fate(), Some(&first));
        let mut news = state.clone();
        news.write(&DotSet::new(), dot(3, 1), 0, version(2, Some("new")));
        assert_eq!(second.filter(&KeyState::Causal(news)), Filtered::Unchanged);
    }
}

#[test]
fn a_second_gc_marker_of_a_key_covers_what_the_first_did() {
    let (before, after) = deleted();
    let first = gc_marker(KeyState::Causal(after), GcAction::Remove);
    let mut again = Siblings::default();
    again.write(&DotSet::new(), dot(3, 1), 0, version(3, None));
    let outline = codec::record(&KeyState::Causal(again.clone()));
    let mut second =
        GcMarker::new(OpId(2), KeyState::Causal(again.clone()), outline, GcAction::Remove, Some(&first));
    second.closed = true;
    assert!(second.is_of(&KeyState::Causal(again)));
    assert_eq!(second.filter(&KeyState::Causal(before)), Filtered::Covered);
}

/// Returns a value that `actor` wrote and the next actor checkpointed, and the fate that retires `actor`.
fn checkpointed_value_of(actor: u64) -> (Fragments, GcAction) {
    let (stamp, value) = (Stamp { millis: 1, logical: 0 }, Bytes::from_static(b"v"));
    let mut state = Fragments::default();
    state.put(dot(actor, 1), 0, stamp, FragmentValue::new(value.clone(), ValidationStatus::valid(1)));
    state.checkpoint(
        &state.seen(),
        dot(actor + 1, 1),
        0,
        stamp,
        FragmentValue::new(value, ValidationStatus::valid(1)),
    );
    (state, GcAction::Retire(vec![ActorId(actor)]))
}

fn closed_over(older: Option<&GcMarker>, state: &Fragments, fate: GcAction) -> GcMarker {
    let outline = KeyState::Lattice(state.clone()).outline();
    let record = codec::record(&outline);
    GcMarker { closed: true, ..GcMarker::new(OpId(0), outline, record, fate, older) }
}

#[test]
fn a_gc_marker_of_a_deleted_lattice_brings_no_retired_actor_back_into_a_context() {
    let (value, fate) = checkpointed_value_of(10);
    let retired = closed_over(None, &value, fate);
    let deleted = Fragments::default().removing(&DotSet::single(dot(11, 1), 0));
    let reaped = closed_over(Some(&retired), &deleted, GcAction::Remove);
    let (written, _) = checkpointed_value_of(20);
    let leaves = rest(reaped.filter(&KeyState::Lattice(written))).seen();
    assert_eq!([10, 11, 20].map(|actor| leaves.contains(dot(actor, 1))), [false, true, true]);
    assert_eq!(reaped.filter(&KeyState::Lattice(value)), Filtered::Covered);
}

#[test]
fn a_peer_hears_of_every_retirement_that_it_may_have_missed_and_remembers_them_all() {
    let gc_marker_of = |actors: &[u64]| {
        let works = actors.iter().map(|actor| checkpointed_value_of(*actor));
        works.fold(None, |older: Option<GcMarker>, (state, fate)| {
            Some(closed_over(older.as_ref(), &state, fate))
        })
    };
    let actors = [10, 20, 30, 40, 50];
    let dots = actors.map(|actor| DotSet::single(dot(actor, 1), 0));
    let long = KeyState::Lattice(checkpointed_value_of(90).0.removing(&DotSet::union(dots.iter())));
    let sender = gc_marker_of(&actors).expect("five rounds");
    // The peer shares one round with the sender: its oldest, which it would forget first.
    let mut peer = gc_marker_of(&[10, 60, 70, 80]).expect("four rounds");
    for (outline, fate) in sender.rounds_affecting(&long) {
        let Ok(KeyState::Lattice(state)) = codec::outline(&outline.head) else { panic!("a lattice") };
        peer = closed_over(Some(&peer), &state, fate);
    }
    let seen = peer.shortened(&long).expect("dead actors leave").seen();
    assert_eq!(actors.map(|actor| seen.contains(dot(actor, 1))), [false; 5]);
}
