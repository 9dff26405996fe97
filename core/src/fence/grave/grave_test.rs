//! What a grave leaves of the states that come late.

use super::*;
use crate::id::{ActorId, Millis};
use crate::version::{Content, Register, Stamp, Standing, Version, codec};
use bytes::Bytes;

fn dot(actor: u64, counter: u64) -> Dot {
    Dot { actor: ActorId(actor), counter }
}

fn version(millis: u64, value: Option<&'static str>) -> Version {
    let content =
        value.map_or(Content::Tombstone, |value| Content::Value(Bytes::from_static(value.as_bytes())));
    let stamp = Stamp { millis, logical: 0 };
    Version { content, stamp, content_type: None, request: None, receipt: None, expires_at: None::<Millis> }
}

fn grave(state: KeyState, fate: Fate) -> Grave {
    let outline = codec::record(&state.outline());
    let mut grave = Grave::new(OpId(1), state.outline(), outline, fate, None);
    grave.closed = true;
    grave
}

fn rest(sifted: Sifted) -> KeyState {
    match sifted {
        Sifted::Rest(rest) => *rest,
        other => panic!("something is new and something is not: {other:?}"),
    }
}

/// A value that was deleted: before, and after.
fn deleted() -> (Siblings, Siblings) {
    let mut before = Siblings::default();
    before.write(&DotSet::new(), dot(1, 1), 0, version(1, Some("old")));
    let mut after = before.clone();
    after.write(before.seen(), dot(2, 1), 0, version(2, None));
    (before, after)
}

#[test]
fn nothing_that_a_grave_covers_comes_back() {
    let (before, after) = deleted();
    let grave = grave(KeyState::Causal(after.clone()), Fate::Reap);
    for old in [before, after, Siblings::default()] {
        assert_eq!(grave.sift(&KeyState::Causal(old)), Sifted::Covered);
    }
}

#[test]
fn what_a_grave_does_not_cover_comes_in_without_the_rest() {
    let (mut before, after) = deleted();
    let grave = grave(KeyState::Causal(after.clone()), Fate::Reap);
    before.write(&DotSet::new(), dot(3, 1), 0, version(3, Some("new")));
    let KeyState::Causal(rest) = rest(grave.sift(&KeyState::Causal(before))) else {
        panic!("something is new and something is not");
    };
    assert_eq!(rest.iter().map(|(dot, _)| *dot).collect::<Vec<_>>(), [dot(3, 1)]);
    assert!(after.seen().within(rest.seen()));
    assert_eq!(grave.sift(&KeyState::Causal(rest)), Sifted::News);
}

#[test]
fn until_a_round_is_closed_tombstones_are_not_taken_from_what_comes_in() {
    let (_, mut after) = deleted();
    let mut grave = grave(KeyState::Causal(after.clone()), Fate::Reap);
    grave.closed = false;
    after.write(&DotSet::new(), dot(3, 1), 0, version(3, Some("new")));
    assert_eq!(grave.sift(&KeyState::Causal(after)), Sifted::News);
}

#[test]
fn a_register_that_was_reaped_takes_what_is_higher_and_nothing_else() {
    let of = |millis, value| KeyState::Lww(Register::of(dot(1, millis), version(millis, value)));
    let grave = grave(of(50, None), Fate::Reap);
    assert_eq!(grave.sift(&of(49, Some("late"))), Sifted::Covered);
    assert_eq!(grave.sift(&of(50, None)), Sifted::Covered);
    assert_eq!(grave.sift(&of(51, Some("new"))), Sifted::News);
}

#[test]
fn a_lattice_that_was_reaped_takes_only_puts_that_the_delete_had_not_seen() {
    let stamp = Stamp { millis: 1, logical: 0 };
    let mut before = Fragments::default();
    before.put(dot(1, 1), 0, stamp, Bytes::from_static(b"old"), Standing::valid(1));
    let mut after = before.clone();
    after.delete(&before.seen(), dot(2, 1), 0, stamp, false);
    let grave = grave(KeyState::Lattice(after), Fate::Reap);
    assert_eq!(grave.sift(&KeyState::Lattice(before.clone())), Sifted::Covered);
    before.put(dot(3, 1), 0, stamp, Bytes::from_static(b"new"), Standing::valid(1));
    let KeyState::Lattice(rest) = rest(grave.sift(&KeyState::Lattice(before.clone()))) else {
        panic!("something is new and something is not");
    };
    assert_eq!(rest.iter().map(|fragment| fragment.value.clone()).collect::<Vec<_>>(), ["new"]);
    // A later delete is news, though it leaves nothing.
    before.delete(&before.seen(), dot(3, 2), 1, stamp, false);
    assert_ne!(grave.sift(&KeyState::Lattice(before)), Sifted::Covered);
}

#[test]
fn a_lattice_whose_dead_actors_retire_keeps_its_value_and_what_deletes_removed_stays_away() {
    let stamp = Stamp { millis: 1, logical: 0 };
    let (bytes, valid) = (Bytes::from_static, Standing::valid(1));
    let mut deleted = Fragments::default();
    deleted.put(dot(1, 1), 0, stamp, bytes(b"deleted"), valid.clone());
    let mut state = deleted.clone();
    state.delete(&deleted.seen(), dot(2, 1), 0, stamp, false);
    state.applied(None, dot(1, 2), 1, stamp, bytes(b"a"), valid.clone());
    let written = DotSet::single(dot(1, 2), 1);
    let unsealed = grave(KeyState::Lattice(state.clone()), retire());
    assert_eq!(unsealed.shortened(&KeyState::Lattice(state.clone())), None, "there is no seal");
    state.seal(&written, dot(3, 1), 0, stamp, bytes(b"a"), valid.clone());
    let whole = KeyState::Lattice(state.clone());
    let grave = grave(whole.clone(), retire());
    let left = grave.shortened(&whole).expect("the value is left");
    let KeyState::Lattice(short) = &left else { panic!("a lattice stays a lattice") };
    assert_eq!(short.iter().map(|fragment| fragment.value.clone()).collect::<Vec<_>>(), ["a"]);
    assert_eq!(short.seen(), DotSet::single(dot(3, 1), 0));
    assert_eq!(grave.take(&KeyState::Lattice(deleted)), Sifted::Covered);
    assert_eq!(grave.sift(&left), Sifted::News, "a replica whose copy was lost gets it again");
    assert_eq!(rest(grave.take(&whole)), left, "and no long claim comes back with it");
    // What is written meanwhile is news, and as short.
    let long = state.seen();
    state.applied(Some(&long), dot(3, 2), 1, stamp, bytes(b"ab"), valid);
    let KeyState::Lattice(next) = rest(grave.take(&KeyState::Lattice(state))) else { panic!() };
    assert_eq!(next.seen(), DotSet::single(dot(3, 2), 0));
    assert_eq!(next.iter().map(|fragment| fragment.value.clone()).collect::<Vec<_>>(), ["ab"]);
    assert_eq!(grave.widened(&written), Some(DotSet::union([&written, &short.seen()].into_iter())));
    assert!(written.within(&grave.left()));
}

fn retire() -> Fate {
    Fate::Retire(vec![ActorId(1), ActorId(2)])
}

#[test]
fn what_comes_late_and_was_sealed_does_not_outlive_a_delete_of_the_value() {
    let stamp = Stamp { millis: 1, logical: 0 };
    let mut state = Fragments::default();
    state.put(dot(1, 1), 0, stamp, Bytes::from_static(b"dead"), Standing::valid(1));
    let straggler = KeyState::Lattice(state.clone());
    let base = state.seen();
    state.applied(Some(&base), dot(3, 1), 0, stamp, Bytes::from_static(b"lives"), Standing::valid(1));
    state.seal(&state.seen(), dot(3, 2), 1, stamp, Bytes::from_static(b"lives"), Standing::valid(1));
    let grave = grave(KeyState::Lattice(state), retire());
    assert_eq!(grave.take(&straggler), Sifted::Covered);
    assert_eq!(grave.shortened(&straggler), None, "a replica that holds it apart keeps it");
}

#[test]
fn a_reaped_lattice_refuses_what_an_older_grave_of_the_key_had_seen() {
    let stamp = Stamp { millis: 1, logical: 0 };
    let mut old = Fragments::default();
    old.put(dot(1, 1), 0, stamp, Bytes::from_static(b"old"), Standing::valid(1));
    let mut state = old.clone();
    state.seal(&old.seen(), dot(3, 1), 0, stamp, Bytes::from_static(b"old"), Standing::valid(1));
    let older = grave(KeyState::Lattice(state.clone()), Fate::Retire(vec![ActorId(1)]));
    let KeyState::Lattice(mut state) = older.shortened(&KeyState::Lattice(state)).unwrap() else { panic!() };
    let seen = state.seen();
    state.delete(&seen, dot(3, 2), 1, stamp, false);
    let state = KeyState::Lattice(state);
    let record = codec::record(&state.outline());
    let mut grave = Grave::new(OpId(2), state.outline(), record, Fate::Reap, Some(&older));
    grave.closed = true;
    assert_eq!(grave.sift(&KeyState::Lattice(old)), Sifted::Covered);
}

#[test]
fn a_reap_that_comes_late_takes_nothing_from_a_value_that_was_written_since() {
    let stamp = Stamp { millis: 1, logical: 0 };
    let (bytes, valid) = (Bytes::from_static, Standing::valid(1));
    // The second row's value is the work of dead actors alone: only its seal names it afterwards.
    for writer in [dot(3, 1), dot(2, 1)] {
        let mut state = Fragments::default();
        state.put(dot(1, 1), 0, stamp, bytes(b"old"), valid.clone());
        state.delete(&state.seen(), dot(1, 2), 1, stamp, false);
        let reaped = KeyState::Lattice(state.clone()).outline();
        state.put(writer, 0, stamp, bytes(b"new"), valid.clone());
        state.seal(&DotSet::single(writer, 0), dot(4, 1), 0, stamp, bytes(b"new"), valid.clone());
        let whole = KeyState::Lattice(state);
        let newer = grave(whole.clone(), retire());
        let short = newer.shortened(&whole).expect("dead actors leave");
        for closed in [false, true] {
            let record = codec::record(&reaped);
            let mut late = Grave::new(OpId(0), reaped.clone(), record, Fate::Reap, Some(&newer));
            late.closed = closed;
            assert_eq!(rest(late.take(&whole)), short);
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
    let grave = grave(whole.clone(), Fate::Retire(vec![ActorId(1)]));
    let left = grave.shortened(&whole).expect("a value is left");
    assert!(!left.seen().contains(dot(1, 1)));
    assert_eq!(grave.sift(&KeyState::Causal(old.clone())), Sifted::Covered);
    assert_eq!(grave.sift(&left), Sifted::News, "a replica whose copy was lost gets it again");
    assert_eq!(rest(grave.take(&whole)), left, "and no long context comes back with it");
    let mut part = Siblings::default();
    part.write(&DotSet::new(), dot(2, 1), 0, version(2, Some("now")));
    assert_eq!(grave.sift(&KeyState::Causal(part)), Sifted::News, "and nothing claims more than it holds");
    let mut news = old;
    news.write(&DotSet::new(), dot(3, 1), 0, version(3, Some("new")));
    let KeyState::Causal(rest) = rest(grave.sift(&KeyState::Causal(news))) else {
        panic!("something is new and something is not");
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
    // A put that knows the old version only comes before the end of the round.
    let mut written = agreed.clone();
    written.write(old.seen(), dot(3, 1), 0, version(3, Some("new")));
    let grave = grave(KeyState::Causal(agreed), Fate::Retire(vec![ActorId(1)]));
    let written = KeyState::Causal(written);
    assert!(!grave.is_of(&written) && grave.told(&written).len() == 1);
    let short = grave.shortened(&written).expect("two versions are left");
    assert_eq!(short.live_dots(), written.live_dots());
    assert_eq!(short.seen().actors(), 2);
    assert_eq!(rest(grave.take(&written)), short);
    assert!(grave.told(&short).is_empty() && grave.take(&short) == Sifted::News);
    // A disk that was put back may hold the old version as live; its context stays as long as that needs.
    assert_eq!(grave.shortened(&KeyState::Causal(old)), None);
}

#[test]
fn what_comes_late_brings_no_span_back_by_a_version_that_has_died_since() {
    let mut old = Siblings::default();
    old.write(&DotSet::new(), dot(1, 1), 0, version(1, Some("died")));
    old.write(&DotSet::new(), dot(2, 1), 0, version(1, Some("lives")));
    let mut state = old.clone();
    state.write(&DotSet::single(dot(1, 1), 0), dot(3, 1), 0, version(2, Some("now")));
    let grave = grave(KeyState::Causal(state), Fate::Retire(vec![ActorId(1)]));
    let mut part = Siblings::default();
    part.write(&DotSet::new(), dot(2, 1), 0, version(1, Some("lives")));
    assert_eq!(rest(grave.take(&KeyState::Causal(old))), KeyState::Causal(part));
}

#[test]
fn a_context_that_was_retired_does_not_come_back_while_the_next_round_is_under_way() {
    let mut old = Siblings::default();
    old.write(&DotSet::new(), dot(1, 1), 0, version(1, Some("old")));
    let mut state = old.clone();
    state.write(old.seen(), dot(2, 1), 0, version(2, Some("expires")));
    let whole = KeyState::Causal(state);
    let first = grave(whole.clone(), Fate::Retire(vec![ActorId(1)]));
    let short = first.shortened(&whole).expect("a value is left");
    let outline = codec::record(&short.outline());
    let mut second = Grave::new(OpId(2), short.outline(), outline, Fate::Reap, Some(&first));
    assert_eq!(rest(second.take(&whole)), short);
    // Should it be there all the same, it goes with what it is a longer form of.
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
    let grave = grave(whole.clone(), Fate::Retire(vec![ActorId(1)]));
    assert_eq!(grave.without_dead(&old), None);
    // What one replica held before, and another after its context was shortened.
    let Some(KeyState::Causal(mut both)) = grave.shortened(&whole) else { panic!("a value is left") };
    let _ = both.sync(&old);
    assert_eq!(both.len(), 2);
    let left = grave.without_dead(&both).expect("one of two is dead");
    assert_eq!(left.iter().map(|(dot, _)| *dot).collect::<Vec<_>>(), [dot(2, 1)]);
    assert_eq!(left.seen(), both.seen());
}

#[test]
fn a_second_grave_of_a_key_takes_nothing_from_what_lives_in_both() {
    let mut state = Siblings::default();
    state.write(&DotSet::new(), dot(2, 1), 0, version(1, Some("lives")));
    let whole = KeyState::Causal(state.clone());
    let fate = || Fate::Retire(vec![ActorId(1)]);
    for closed in [false, true] {
        let mut first = grave(whole.clone(), fate());
        first.closed = closed;
        let outline = codec::record(&whole.outline());
        let second = Grave::new(OpId(2), whole.outline(), outline, fate(), Some(&first));
        let mut news = state.clone();
        news.write(&DotSet::new(), dot(3, 1), 0, version(2, Some("new")));
        assert_eq!(second.sift(&KeyState::Causal(news)), Sifted::News);
    }
}

#[test]
fn a_second_grave_of_a_key_covers_what_the_first_did() {
    let (before, after) = deleted();
    let first = grave(KeyState::Causal(after), Fate::Reap);
    let mut again = Siblings::default();
    again.write(&DotSet::new(), dot(3, 1), 0, version(3, None));
    let outline = codec::record(&KeyState::Causal(again.clone()));
    let mut second = Grave::new(OpId(2), KeyState::Causal(again.clone()), outline, Fate::Reap, Some(&first));
    second.closed = true;
    assert!(second.is_of(&KeyState::Causal(again)));
    assert_eq!(second.sift(&KeyState::Causal(before)), Sifted::Covered);
}

/// A value that `actor` wrote and the next actor sealed, and the fate by which `actor` leaves.
fn sealed_work_of(actor: u64) -> (Fragments, Fate) {
    let (stamp, value) = (Stamp { millis: 1, logical: 0 }, Bytes::from_static(b"v"));
    let mut state = Fragments::default();
    state.put(dot(actor, 1), 0, stamp, value.clone(), Standing::valid(1));
    state.seal(&state.seen(), dot(actor + 1, 1), 0, stamp, value, Standing::valid(1));
    (state, Fate::Retire(vec![ActorId(actor)]))
}

fn closed_over(older: Option<&Grave>, state: &Fragments, fate: Fate) -> Grave {
    let outline = KeyState::Lattice(state.clone()).outline();
    let record = codec::record(&outline);
    Grave { closed: true, ..Grave::new(OpId(0), outline, record, fate, older) }
}

#[test]
fn a_grave_of_a_deleted_lattice_brings_no_retired_actor_back_into_a_context() {
    let (value, fate) = sealed_work_of(10);
    let retired = closed_over(None, &value, fate);
    let deleted = Fragments::default().removing(&DotSet::single(dot(11, 1), 0));
    let reaped = closed_over(Some(&retired), &deleted, Fate::Reap);
    let (written, _) = sealed_work_of(20);
    let leaves = rest(reaped.sift(&KeyState::Lattice(written))).seen();
    assert_eq!([10, 11, 20].map(|actor| leaves.contains(dot(actor, 1))), [false, true, true]);
    assert_eq!(reaped.sift(&KeyState::Lattice(value)), Sifted::Covered);
}

#[test]
fn a_peer_hears_of_every_retirement_that_it_may_have_missed_and_remembers_them_all() {
    let grave_of = |actors: &[u64]| {
        let works = actors.iter().map(|actor| sealed_work_of(*actor));
        works
            .fold(None, |older: Option<Grave>, (state, fate)| Some(closed_over(older.as_ref(), &state, fate)))
    };
    let actors = [10, 20, 30, 40, 50];
    let dots = actors.map(|actor| DotSet::single(dot(actor, 1), 0));
    let long = KeyState::Lattice(sealed_work_of(90).0.removing(&DotSet::union(dots.iter())));
    let teller = grave_of(&actors).expect("five rounds");
    // The peer shares one round with the teller: its oldest, which it would forget first.
    let mut peer = grave_of(&[10, 60, 70, 80]).expect("four rounds");
    for (outline, fate) in teller.told(&long) {
        let Ok(KeyState::Lattice(state)) = codec::outline(&outline.head) else { panic!("a lattice") };
        peer = closed_over(Some(&peer), &state, fate);
    }
    let seen = peer.shortened(&long).expect("dead actors leave").seen();
    assert_eq!(actors.map(|actor| seen.contains(dot(actor, 1))), [false; 5]);
}
