//! Tests of how GC markers are packed, aged and dropped.

use super::*;
use crate::base::id::{ActorId, Dot, Millis};
use crate::model::version::causal::done::RETRY_WINDOW_MS;
use crate::model::version::{Content, Register, RequestMark, Siblings, Stamp, Version, codec};
use crate::services::tombstone_gc::gc_marker::Filtered;

const NOW_MS: u64 = 1_800_000_000_000;
const ACTIVE_MS: u64 = 10;
const LIFETIME_MS: u64 = 300_000;

/// Returns the `nth` write of a key, which has an actor of its own.
fn write(nth: u8, content: Content) -> (Dot, Version) {
    let version = Version {
        expires_at: content.value().map(|_| Millis(NOW_MS)),
        content,
        stamp: Stamp { millis: NOW_MS + u64::from(nth), logical: 0 },
        content_type: None,
        request: Some(RequestMark([nth; 16])),
        receipt: None,
        created: Default::default(),
        ancestry: None,
        log: None,
    };
    (Dot { actor: ActorId(u64::MAX / 7 * u64::from(nth)), counter: 100_000_000 }, version)
}

/// Returns an expired and a deleted state for `siblings`, and then for `lww`.
fn states() -> [KeyState; 4] {
    let (put, delete) = (write(1, Content::Value(Bytes::new())), write(2, Content::Tombstone));
    let mut expired = Siblings::default();
    expired.write(&DotSet::new(), put.0, 0, put.1.clone());
    let mut deleted = expired.clone();
    deleted.write(expired.seen(), delete.0, 0, delete.1.clone());
    let lww = |(dot, version)| KeyState::Lww(Register::of(dot, version));
    [KeyState::Causal(expired), KeyState::Causal(deleted), lww(put), lww(delete)]
}

fn marker(state: &KeyState, fate: GcAction, closed: bool, older: Option<&GcMarker>) -> GcMarker {
    let mut marker = GcMarker::new(OpId(1), state.clone(), codec::record(state), fate, older);
    marker.closed = closed;
    marker
}

fn retirement() -> GcAction {
    GcAction::Retire(vec![write(1, Content::Tombstone).0.actor])
}

fn key(number: u32) -> Bytes {
    storage_key::object(KeyspaceId(1 + number % 2), &number.to_be_bytes())
}

fn insert(markers: &mut GcMarkers, number: u32, marker: GcMarker) {
    propose(markers, number, marker);
    markers.agree(&key(number));
}

fn propose(markers: &mut GcMarkers, number: u32, marker: GcMarker) {
    markers.insert(key(number), marker, vec![NodeId(1)], ACTIVE_MS);
}

#[test]
fn proposed_marker_ends_with_its_round() {
    let [expired, deleted, ..] = states();
    let ends: [fn(&mut GcMarkers); 3] = [
        |markers| markers.withdraw_proposed(&key(0)),
        |markers| markers.age(ACTIVE_MS, &[], LIFETIME_MS),
        |markers| markers.forget_unclosed(|_, _| false),
    ];
    for end in ends {
        let mut markers = GcMarkers::default();
        propose(&mut markers, 0, marker(&expired, GcAction::Remove, false, None));
        end(&mut markers);
        assert!(markers.is_empty());

        let agreed = marker(&expired, GcAction::Remove, false, None);
        insert(&mut markers, 0, agreed.clone());
        propose(&mut markers, 0, marker(&deleted, GcAction::Remove, false, Some(&agreed)));
        for _ in 0..2 {
            end(&mut markers);
            assert!(markers.get(&key(0)).unwrap().is_packed_form_of(&agreed));
            assert!(!markers.holds(&key(0), OpId(1)));
        }
    }
}

#[test]
fn packing_loses_nothing() {
    let [expired, deleted, ..] = states();
    let retired = marker(&deleted, retirement(), true, None);
    let reaped = marker(&deleted, GcAction::Remove, true, Some(&retired));
    let late = marker(&expired, GcAction::Remove, false, Some(&reaped));
    let mut markers = GcMarkers::default();
    for active in [retired, reaped, late] {
        insert(&mut markers, 0, active.clone());
        assert!(markers.holds(&key(0), OpId(1)));
        markers.age(ACTIVE_MS, &[], LIFETIME_MS);
        assert!(!markers.holds(&key(0), OpId(1)));
        assert!(markers.get(&key(0)).unwrap().is_packed_form_of(&active));
        assert_eq!(markers.len(), 1);
    }
}

#[test]
fn markers_shrink_after_the_retry_window() {
    const KEYS: usize = 1_000;
    let states = states();
    for (state, older) in [(0, 0), (1, 0), (2, 2), (3, 2)].map(|(a, b)| (&states[a], &states[b])) {
        let (mut markers, active) = (GcMarkers::default(), marker(state, GcAction::Remove, true, None));
        for number in 0..KEYS as u32 {
            insert(&mut markers, number, active.clone());
        }
        markers.age(RETRY_WINDOW_MS - 1, &[], LIFETIME_MS);
        assert_eq!(markers.get(&key(7)).unwrap().remains(), active.remains());
        assert!(markers.bytes() <= 105 * KEYS, "{}", markers.bytes());

        markers.age(RETRY_WINDOW_MS, &[], LIFETIME_MS);
        assert!(markers.bytes() <= 56 * KEYS, "{}", markers.bytes());
        for number in 0..KEYS as u32 {
            let shrunk = markers.get(&key(number)).unwrap();
            assert!(shrunk.is_of(state));
            assert_eq!(shrunk.accept(older), Filtered::Covered);
            assert_eq!(shrunk.collected_dots(), active.collected_dots());
            assert_eq!(shrunk.remains().digest(), active.remains().digest());
            assert!(markers.get(&key(KEYS as u32 + number)).is_none());
        }
        markers.age(LIFETIME_MS, &[], LIFETIME_MS);
        assert_eq!((markers.len(), markers.bytes()), (0, 0));
    }
}

#[test]
fn retirement_has_a_quarter() {
    let mut markers = GcMarkers::default();
    insert(&mut markers, 0, marker(&states()[1], retirement(), true, None));
    markers.pack_closed(&key(0));
    assert!(markers.has_room_for(&retirement(), 5 * markers.bytes()));
    assert!(!markers.has_room_for(&retirement(), 4 * markers.bytes()));
    assert!(markers.has_room_for(&GcAction::Remove, 4 * markers.bytes()));
}

#[test]
fn dropping_an_unclosed_marker_restores_the_closed_one() {
    for age_ms in [0, ACTIVE_MS] {
        let mut markers = GcMarkers::default();
        for (number, closed) in [(0, true), (0, false), (0, false), (1, false), (2, false)] {
            insert(&mut markers, number, marker(&states()[1], GcAction::Remove, closed, None));
            markers.age(age_ms, &[], LIFETIME_MS);
        }
        markers.forget_unclosed(|keyspace, _| keyspace == KeyspaceId(1));
        let closed = [0, 1, 2].map(|number| markers.get(&key(number)).map(|marker| marker.closed));
        assert_eq!(closed, [Some(true), Some(false), None]);
    }
}

#[test]
fn markers_age_only_while_their_scope_is_up() {
    let mut markers = GcMarkers::default();
    for (number, scope) in [(0, [1, 2]), (1, [1, 3])] {
        let unclosed = marker(&states()[1], GcAction::Remove, false, None);
        markers.insert(key(number), unclosed, scope.map(NodeId).to_vec(), ACTIVE_MS);
        markers.agree(&key(number));
    }
    let rows: [(u64, &[NodeId], _); 4] = [
        (60, &[], [true, true]),
        (1_000, &[NodeId(2)], [true, false]),
        (39, &[], [true, false]),
        (4, &[], [false; 2]),
    ];
    for (by_ms, away, left) in rows {
        markers.age(by_ms, away, 100);
        assert_eq!([0, 1].map(|number| markers.get(&key(number)).is_some()), left, "{by_ms}");
    }
}
