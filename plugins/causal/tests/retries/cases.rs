//! One history for each rule and limit.

use lww_map::LwwMap;
use merganser_causal::{Attempt, RETRIES_MAX};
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
        assert!(node.state.len() < 2 * length + 1_000, "{} bytes", node.state.len());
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
