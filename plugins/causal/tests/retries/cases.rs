//! One history for each rule and limit.

use lww_map::LwwMap;
use merganser_causal::{Attempt, RETRIES_MAX, STATE_BYTES_MAX};
use merganser_plugin_sdk::testing::{key, operation};
use merganser_plugin_sdk::{RejectionKind, ReplicatedType};
use or_set::OrSet;
use pn_counter::PnCounter;

use crate::node::{BUSY, Node, Type, first, merge, retry};

const ADD: &str = r#"{"add":["milk","tea"]}"#;
const REMOVE: &str = r#"{"remove":"milk"}"#;

/// Runs `apart` on two sides, which then meet. They must read `expected` from then on, whatever is folded or forgotten.
fn check<T: Type>(expected: &[(&str, &str)], apart: impl Fn(&mut Node<T>, &mut Node<T>)) {
    for (actors, is_busy) in [([1, 2], false), ([2, 1], false), ([1, 2], true), ([2, 1], true)] {
        let mut nodes = actors.map(Node::<T>::new);
        let [left, right] = &mut nodes;
        apart(left, right);
        for node in nodes.iter_mut().filter(|_| is_busy) {
            node.grow_old(false);
            node.work(BUSY);
        }
        let stale = nodes.each_ref().map(|node| node.state.clone());
        let verify = |node: &mut Node<T>| {
            for state in &stale {
                node.join(state);
            }
            for (path, answer) in expected {
                assert_eq!(node.read(path), *answer, "actors {actors:?}, busy: {is_busy}");
            }
        };
        for round in 0..4 {
            nodes.reverse();
            let [node, other] = &mut nodes;
            node.join(&other.state);
            verify(node);
            node.minute = 100 * (round + 1);
            node.grow_old(true);
        }
        nodes[0].retire(&actors);
        verify(&mut nodes[0]);
    }
}

#[test]
fn retried_increments_count_once() {
    check::<PnCounter>(&[("", "10")], |left, right| {
        for id in 0..10 {
            left.apply(id, "+1", first());
            right.apply(id, "+1", retry());
        }
    });
}

#[test]
fn a_reset_takes_all_attempts() {
    for resets in [[true, false], [false, true], [true, true]] {
        check::<PnCounter>(&[("", "7")], |left, right| {
            left.apply(1, "+5", first());
            right.apply(1, "+5", retry());
            for (node, resets) in [&mut *left, right].into_iter().zip(resets) {
                node.work(BUSY);
                node.apply(10 + node.actor, if resets { "reset" } else { "0" }, first());
            }
            left.apply(2, "+7", first());
        });
    }
}

#[test]
fn resets_on_both_sides_subtract_once() {
    for attempts in [[first(), retry()], [retry(), retry()]] {
        for folded in [[0, 0], [0, BUSY], [BUSY, 0]] {
            check::<PnCounter>(&[("detail", r#"{"value":4,"plus":7,"minus":3}"#)], |left, right| {
                for (side, node) in [&mut *left, &mut *right].into_iter().enumerate() {
                    node.apply(1, "+5", attempts[side].clone());
                    node.apply(2, "-2", attempts[1 - side].clone());
                    node.work(folded[side]);
                    node.apply(3, "reset", attempts[side].clone());
                }
                left.apply(4, "+7", first());
                right.apply(5, "-3", first());
            });
        }
    }
}

#[test]
fn a_reset_needs_missing_writes() {
    let [mut left, mut right] = [1, 2].map(Node::<PnCounter>::new);
    left.apply(1, "+5", first());
    right.apply(2, "+1", left.followed());
    let reset = || PnCounter::apply(&key("k"), Some(&right.state), &operation("reset", 2, 2));
    assert_eq!(left.followed().run(reset).unwrap_err().kind, RejectionKind::Forbidden);

    // A node also reports the writes of retired actors as missing, although the state has them.
    right.join(&left.state);
    right.apply(3, "reset", left.followed());
    assert_eq!(right.read(""), "0");
}

#[test]
fn a_removal_takes_all_attempts() {
    for attempts in [[first(), retry()], [retry(), first()], [retry(), retry()]] {
        check::<OrSet>(&[("", r#"["tea"]"#), ("count", "1"), ("has/milk", "false")], |left, right| {
            left.apply(1, ADD, attempts[0].clone());
            right.apply(1, ADD, attempts[1].clone());
            right.apply(2, REMOVE, first());
        });
    }
}

#[test]
fn crossing_attempts_lose_nothing() {
    for second in [retry(), first()] {
        check::<OrSet>(&[("count", "2")], |left, right| {
            left.apply(1, ADD, first());
            right.apply(2, ADD, first());
            right.apply(1, ADD, second.clone());
            left.apply(2, ADD, second.clone());
        });
    }
}

#[test]
fn an_abandoned_attempt_undoes_no_write() {
    check::<LwwMap>(&[("", r#"{"a":2}"#), ("a", "2")], |left, right| {
        left.minute = 50;
        left.apply(1, r#"{"set":{"a":1}}"#, first());
        right.apply(1, r#"{"set":{"a":1}}"#, retry());
        right.apply(2, r#"{"set":{"a":2}}"#, first());
    });
}

#[test]
fn a_retry_outranks_what_it_saw() {
    check::<LwwMap>(&[("a", "2")], |left, right| {
        left.minute = 50;
        left.apply(1, r#"{"set":{"a":1}}"#, first());
        right.join(&left.state);
        right.apply(2, r#"{"set":{"a":2}}"#, retry());
    });
}

#[test]
fn a_marked_write_between_two_attempts_keeps_its_place() {
    for (saw_first_attempt, expected) in [(true, "2"), (false, "1")] {
        check::<LwwMap>(&[("a", expected)], |left, right| {
            left.apply(1, r#"{"set":{"a":1}}"#, first());
            let between = if saw_first_attempt { left } else { &mut *right };
            between.minute = 2;
            between.apply(2, r#"{"set":{"a":2}}"#, retry());
            right.minute = 3;
            right.apply(1, r#"{"set":{"a":1}}"#, retry());
        });
    }
}

#[test]
fn crossing_large_values_lose_nothing() {
    let value = format!(r#""{}""#, "x".repeat(2_000));
    let body = format!(r#"{{"set":{{"a":{value}}}}}"#);
    check::<LwwMap>(&[("a", &value)], |left, right| {
        for (id, attempt) in [(0, first()), (1, first()), (2, retry()), (3, retry())] {
            left.apply(id, &body, attempt.clone());
            right.apply((id + 2) % 4, &body, attempt);
        }
    });
}

#[test]
fn a_removal_waits_for_missing_writes() {
    for (removal, expected) in [(REMOVE, r#"["eggs","tea"]"#), (r#"{"clear":true}"#, r#"["eggs"]"#)] {
        check::<OrSet>(&[("", expected)], |left, right| {
            let mut isolated = Node::<OrSet>::new(3);
            isolated.apply(1, ADD, first());
            left.apply(1, ADD, retry());
            right.apply(2, removal, left.followed());
            left.apply(3, r#"{"add":"eggs"}"#, first());
            left.join(&isolated.state);
        });
    }
}

#[test]
fn a_deferred_removal_uncovers_no_earlier_value() {
    for removal in [r#"{"remove":"a"}"#, r#"{"clear":true}"#] {
        // A fourth node has nothing, another attempt of the earlier write, or a concurrent write.
        for (id, minute, body, expected) in [
            (4, 1, LwwMap::NOTHING, "{}"),
            (1, 9, r#"{"set":{"a":1}}"#, "{}"),
            (4, 0, r#"{"set":{"a":4}}"#, r#"{"a":4}"#),
            (4, 9, r#"{"set":{"a":4}}"#, r#"{"a":4}"#),
        ] {
            check::<LwwMap>(&[("", expected)], |left, right| {
                let [mut earlier, mut fourth] = [3, 4].map(Node::<LwwMap>::new);
                earlier.apply(1, r#"{"set":{"a":1}}"#, first());
                left.join(&earlier.state);
                left.apply(2, r#"{"set":{"a":2}}"#, retry());
                right.apply(3, removal, left.followed());
                fourth.minute = minute;
                fourth.apply(id, body, retry());
                left.join(&fourth.state);
            });
        }
    }
}

#[test]
fn removing_a_concurrent_write_uncovers_nothing() {
    check::<LwwMap>(&[("", "{}")], |left, right| {
        let [mut earlier, mut concurrent] = [3, 4].map(Node::<LwwMap>::new);
        earlier.apply(1, r#"{"set":{"a":1}}"#, first());
        left.join(&earlier.state);
        left.apply(2, r#"{"set":{"a":2}}"#, retry());
        right.apply(3, r#"{"remove":"a"}"#, left.followed());
        concurrent.minute = 9;
        concurrent.apply(4, r#"{"set":{"a":4}}"#, first());
        right.join(&left.state);
        right.join(&concurrent.state);
        right.work(1);
        concurrent.apply(5, r#"{"remove":"a"}"#, first());
        left.join(&concurrent.state);
    });
}

#[test]
fn a_deferred_removal_spares_crossing_attempts() {
    let body = r#"{"set":{"a":1}}"#;
    check::<LwwMap>(&[("a", "1")], |left, right| {
        let mut removed = Node::<LwwMap>::new(3);
        removed.minute = 9;
        removed.apply(3, r#"{"set":{"a":3}}"#, retry());
        right.apply(4, r#"{"remove":"a"}"#, removed.followed());
        left.apply(1, body, first());
        right.apply(2, body, first());
        right.apply(1, body, retry());
        left.apply(2, body, retry());
        left.join(&removed.state);
    });
}

/// Returns a state above the size limit. `write` makes an operation that adds about 50 KB.
fn overfull<T: Type>(write: fn(u64) -> String) -> Vec<u8> {
    let mut sides = [8, 9].map(Node::<T>::new);
    for id in 1_000..1_044 {
        sides[id as usize % 2].apply(id, &write(id), first());
    }
    let state = merge::<T>(&sides[0].state, &sides[1].state);
    assert!(state.len() > STATE_BYTES_MAX);
    state
}

fn many_members(id: u64) -> String {
    let members: Vec<String> = (0..50).map(|member| format!("{id}{member:0996}")).collect();
    format!(r#"{{"add":{members:?}}}"#)
}

#[test]
fn a_full_set_takes_a_member_again() {
    for attempt in [first(), retry()] {
        let mut node = Node::<OrSet>::new(1);
        node.apply(0, ADD, attempt);
        node.join(&overfull::<OrSet>(many_members));
        node.apply(1, ADD, retry());
        assert_eq!(node.read("has/milk"), "true");
        assert_eq!(node.try_apply(2, r#"{"add":"eggs"}"#, retry()), Err(RejectionKind::TooLarge));
    }
}

#[test]
fn a_full_map_takes_an_equally_long_value() {
    let set = |value: u64| format!(r#"{{"set":{{"a":{value}}}}}"#);
    let [mut marked, mut unmarked] = [1, 1].map(Node::<LwwMap>::new);
    let full = overfull::<LwwMap>(|id| format!(r#"{{"set":{{"{id}":"{id:050000}"}}}}"#));
    for (node, attempt) in [(&mut marked, retry()), (&mut unmarked, first())] {
        node.apply(0, &set(0), first());
        node.join(&full);
        for id in [3, 2, 1, 3] {
            node.apply(id, &set(id), attempt.clone());
        }
        assert_eq!(node.read("a"), "1");
        assert_eq!(node.try_apply(10, &set(10), attempt), Err(RejectionKind::TooLarge));
    }
    assert_eq!(marked.state.len(), unmarked.state.len());
}

#[test]
fn crossing_attempts_lose_nothing_in_a_full_set() {
    let full = overfull::<OrSet>(many_members);
    for (attempt, second_retry) in [(first(), Ok(())), (retry(), Err(RejectionKind::TooLarge))] {
        let [mut left, mut right] = [1, 2].map(Node::<OrSet>::new);
        for node in [&mut left, &mut right] {
            node.apply(node.actor, ADD, attempt.clone());
            node.join(&full);
        }
        left.apply(2, ADD, retry());
        assert_eq!(right.try_apply(1, ADD, retry()), second_retry);
        left.join(&right.state);
        assert_eq!(left.read("has/milk"), "true");
    }
}

#[test]
fn ids_expire_only_when_the_node_allows() {
    for attempt in [first(), retry()] {
        for (may_forget, expected) in [(false, "1"), (true, "2")] {
            let mut node = Node::<PnCounter>::new(1);
            node.apply(1, "+1", attempt.clone());
            node.work(BUSY);
            node.grow_old(may_forget);
            node.apply(1, "+1", retry());
            assert_eq!(node.read(""), expected);
        }
    }
}

#[test]
fn the_oldest_retries_go_first() {
    let [mut left, mut right] = [1, 2].map(Node::<PnCounter>::new);
    let retries = RETRIES_MAX as u64 + BUSY;
    for id in 0..retries {
        right.apply(id, if id == 0 { "+100" } else { "+1" }, retry());
    }
    left.apply(0, "+100", first());
    left.apply(BUSY, "+1", first());
    left.work(BUSY);
    left.join(&right.state);
    assert_eq!(left.read(""), (200 + retries - 1).to_string());
}

#[test]
fn retries_do_not_fill_a_map() {
    for length in [1, 50_000] {
        let mut node = Node::<LwwMap>::new(1);
        for id in 0..100 {
            let value = format!(r#""{id}{}""#, "x".repeat(length));
            node.apply(id, &format!(r#"{{"set":{{"a":{value}}}}}"#), retry());
            assert_eq!(node.read("a"), value);
        }
        // Each of the 17 writes that stay lists up to 16 others.
        assert!(node.state.len() < 2 * length + 1_500, "{} bytes", node.state.len());
    }
}

#[test]
fn deferred_removals_are_bounded() {
    let [mut node, mut lost] = [1, 2].map(Node::<OrSet>::new);
    lost.apply(0, ADD, first());
    for id in 1..200 {
        node.apply(id, &format!(r#"{{"remove":"{id:01000}"}}"#), lost.followed());
    }
    assert!((100 << 10..128 << 10).contains(&node.state.len()), "{} bytes", node.state.len());
    let before = node.state.clone();
    node.grow_old(true);
    node.join(&before);
    assert!(node.state.len() < 200, "{} bytes", node.state.len());
}

#[test]
fn damaged_states_are_rejected_or_lawful() {
    let [mut left, mut right, mut lost] = [1, 2, 3].map(Node::<OrSet>::new);
    lost.work(1);
    left.apply(1, ADD, first());
    right.apply(1, ADD, retry());
    right.apply(2, REMOVE, lost.followed());
    left.work(33);
    right.work(33);
    right.apply(3, ADD, retry());
    let valid = merge::<OrSet>(&left.state, &right.state);
    for at in 0..valid.len() {
        for byte in [0, 1, 2, 0x7f, 0x80, valid[at] ^ 1, valid[at] ^ 8] {
            let state = [&valid[..at], &[byte], &valid[at + 1..]].concat();
            let attempt = Attempt { may_forget: true, ..retry() };
            let results = [
                attempt.run(|| OrSet::apply(&key("k"), Some(&state), &operation(ADD, 2, 1 << 52))),
                OrSet::retire(&key("k"), &state, &[1, 2]),
                OrSet::merge(&key("k"), &[valid.clone(), state.clone()]),
            ];
            let answer = OrSet::query(&key("k"), &state, b"");
            if OrSet::validate(&key("k"), &state).is_ok() {
                assert!(answer.is_ok() && merge::<OrSet>(&state, &state) == state, "{state:?}");
                for result in results.map(Result::unwrap) {
                    assert_eq!(OrSet::validate(&key("k"), &result), Ok(()), "{state:?}");
                    assert_eq!(merge::<OrSet>(&state, &result), result);
                }
            }
        }
    }
}
