//! Compares the history with a plain list of operations.

use std::collections::BTreeMap;

use merganser_plugin_sdk::testing::{Choices, operation};
use merganser_plugin_sdk::{Rejection, Stamp};

use super::*;
use crate::{IDS_MAX, RETENTION_MS, Reader, Writer};

/// A plain sum with a low limit on unfolded operations.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Sum(u64);

impl Tally for Sum {
    type One = Sum;
    const ONE_BY_ONE_MAX: usize = 100;
    fn add(&mut self, other: &Sum) {
        self.0 = self.0.saturating_add(other.0);
    }
}

impl Encoded for Sum {
    fn write(&self, writer: &mut Writer) {
        writer.number(self.0.into());
    }
    fn read(reader: &mut Reader<'_>) -> Result<Sum, Rejection> {
        reader.number64().map(Sum)
    }
}

type State = History<Sum>;

impl State {
    fn value(&self) -> u64 {
        let (total, off) = self.totals();
        total.0 - off.0
    }

    fn bytes(&self) -> Vec<u8> {
        let mut writer = Writer::new(b"TST1");
        self.write(&mut writer);
        writer.finish()
    }

    fn kept(&self) -> usize {
        self.actors.values().map(Spans::len).sum()
    }
}

fn joined(a: &State, b: &State) -> State {
    let mut joined = a.clone();
    joined.join(b);
    joined
}

/// A node whose counter keeps increasing even after it drops its state.
struct Node {
    actor: u64,
    counter: u64,
    /// The counter of the last operation that this node recorded.
    last: u64,
    state: State,
}

impl Node {
    fn new(actor: u64) -> Node {
        Node { actor, counter: 0, last: 0, state: State::default() }
    }

    fn add(&mut self, id: &[u8], millis: u64, sum: u64) -> Outcome {
        self.counter += 1;
        let held = self.state.actors.get(&self.actor).map_or(0, Spans::upto);
        let previous = if self.last > 0 && held >= self.last { held } else { self.counter - 1 };
        let mut operation = operation("", self.actor, self.counter);
        (operation.previous, operation.op_id) = (previous, id.to_vec());
        operation.at = Stamp { millis, logical: 0 };
        let outcome = self.state.record(&operation, Sum(sum)).unwrap();
        if outcome == Outcome::New {
            self.last = self.counter;
        }
        outcome
    }

    /// Drops and returns the state, as a fallback replica does after hint replay.
    fn forget(&mut self) -> State {
        std::mem::take(&mut self.state)
    }
}

fn id(session: u64, sequence: u64) -> Vec<u8> {
    [session.to_be_bytes(), sequence.to_be_bytes()].concat()
}

/// A fallback replica that starts again from an empty state must not absorb its earlier additions.
#[test]
fn a_fallback_replica_that_begins_from_nothing_loses_nothing() {
    for rounds in [[40, 40], [80, 1], [1, 80], [1, 1]] {
        let mut fallback = Node::new(7);
        let mut primary = State::default();
        let mut others = Vec::new();
        for (round, adds) in (1..).zip(rounds) {
            (0..adds).for_each(|n| _ = fallback.add(&id(round, n), 0, 1));
            others.push(fallback.forget());
        }
        others.iter().for_each(|hint| primary.join(hint));
        assert_eq!(primary.value(), rounds.iter().sum::<u64>(), "{rounds:?}");
        others.reverse();
        let mut backwards = State::default();
        others.iter().for_each(|hint| backwards.join(hint));
        assert_eq!(backwards, primary);
    }
}

/// With N=1, a fallback replica restarts twice. Each boot is a new actor and starts from an empty state.
#[test]
fn restarts_of_a_fallback_replica_lose_nothing() {
    let mut primary = Node::new(1);
    for boot in 0..3 {
        let mut fallback = Node::new(100 + boot);
        (0..40).for_each(|n| _ = fallback.add(&id(boot, n), 0, 1));
        primary.state.join(&fallback.forget());
        (0..40).for_each(|n| _ = primary.add(&id(50 + boot, n), 0, 1));
    }
    assert_eq!(primary.state.value(), 240);
}

/// Adds 100, then 38 times 1, then retries the first at another node. The sum must be 138, not 238.
#[test]
fn a_retry_at_another_node_is_known_whatever_came_between() {
    let mut first = Node::new(1);
    first.add(&id(9, 1), 0, 100);
    (0..38).for_each(|n| _ = first.add(&id(8, n), 0, 1));
    let mut other = Node::new(2);
    other.state.join(&first.state);
    assert_eq!(other.add(&id(9, 1), 3_000, 100), Outcome::Known);
    assert_eq!(other.state.value(), 138);
    // The same holds after the first node has folded the operation.
    (38..1000).for_each(|n| _ = first.add(&id(8, n), 0, 1));
    assert!(first.state.kept() < 200);
    other.state.join(&first.state);
    assert_eq!(other.add(&id(9, 1), 3_000, 100), Outcome::Known);
    assert_eq!(other.add(&id(8, 5), 3_000, 1), Outcome::Known);
    assert_eq!(other.state.value(), 1100);
}

#[test]
fn ids_in_sequence_take_a_few_bytes_and_go_by_age() {
    let mut node = Node::new(1);
    (0..5_000).for_each(|n| _ = node.add(&id(77, n), 1_000 * 60, 1));
    let bytes = node.state.bytes().len();
    assert!(bytes < 2_000, "{bytes} bytes");
    assert!(node.state.knows(OpId { session: 77, sequence: 3 }));
    // Within the retention period all ids are known; after it, only those of unfolded operations.
    let minutes = RETENTION_MS / 60_000;
    (0..50 * minutes).for_each(|n| _ = node.add(&id(78, n), (2 + n / 50) * 60_000, 1));
    assert!(node.state.knows(OpId { session: 77, sequence: 3 }));
    (50 * minutes..1_000).for_each(|n| _ = node.add(&id(78, n), (2 + n / 50) * 60_000, 1));
    assert!(!node.state.knows(OpId { session: 77, sequence: 3 }));
    assert_eq!(node.state.value(), 6_000);
}

/// C15: an operation recorded while the clock showed 1970 must not expire early, or its retry counts twice.
#[test]
fn what_was_just_done_is_known_whatever_the_clock_said() {
    const YEAR_MS: u64 = 365 * 24 * 3_600_000;
    for (case, years) in [("back once", [57, 0, 57]), ("right at last", [0, 57, 57]), ("ahead", [57, 99, 57])]
    {
        for before in [0, 40, 600] {
            let (mut node, mut next) = (Node::new(1), Node::new(3));
            // Sixty minutes, so that many ids have expired.
            (0..before).for_each(|n| _ = node.add(&id(7, n), years[0] * YEAR_MS + n * 6_000, 1));
            for (at, year) in (0..).zip(years) {
                node.add(&id(8 + at, 0), year * YEAR_MS + 3_600_000, 100);
                (1..300).for_each(|n| _ = node.add(&id(8 + at, n), year * YEAR_MS + 3_600_000, 1));
            }
            // The node restarts with the same clock.
            next.state = node.state;
            next.add(&id(11, 0), years[1] * YEAR_MS, 100);
            next.state.retire(&[1]);
            for at in 0..4 {
                let mut other = Node::new(2);
                other.state.join(&next.state);
                let again = other.add(&id(8 + at, 0), 57 * YEAR_MS + 3_600_000, 100);
                assert_eq!(again, Outcome::Known, "{case}, {before} before, operation {at}");
            }
            assert_eq!(next.state.value(), before + 3 * 399 + 100);
        }
    }
}

#[test]
fn a_copy_of_an_actor_that_is_gone_counts_once_for_ever() {
    for alive in [1, 20] {
        let (mut node, mut gone) = (Node::new(alive), Node::new(9));
        node.add(b"same", 0, 100);
        gone.add(b"same", 0, 100);
        node.state.join(&gone.state);
        for n in 1..500 {
            node.add(&id(1, n), n * 60_000, 1);
            assert_eq!(node.state.value(), 100 + n, "actor {alive}");
        }
        assert_eq!(node.add(b"same", 0, 100), Outcome::Known);
        let before = node.state.clone();
        node.state.join(&gone.state);
        assert_eq!(node.state, before);
        // Retiring the actor discards the copy.
        let mut retired = before.clone();
        retired.retire(&[9]);
        assert_eq!(retired.value(), before.value());
        assert_eq!(joined(&before, &retired), retired);
    }
}

#[test]
fn what_dead_actors_did_folds_to_one_span() {
    let mut dead = Node::new(3);
    let mut primary = State::default();
    for round in 0..20 {
        (0..3).for_each(|n| _ = dead.add(&id(round, n), 0, 1));
        primary.join(&dead.forget());
    }
    let mut alive = Node::new(4);
    alive.state = primary.clone();
    (1..=12).for_each(|n| _ = alive.add(&id(99, n), n * RETENTION_MS, 1));
    let before = alive.state.clone();
    alive.state.retire(&[3, 55]);
    assert_eq!((alive.state.value(), alive.state.actors[&3].len()), (72, 1));
    assert_eq!(joined(&alive.state, &before), alive.state);
    assert!(alive.state.bytes().len() < before.bytes().len() / 4);
}

#[test]
fn a_forged_claim_is_refused_or_harmless() {
    let mut forged = Node::new(1);
    forged.counter = 1 << 52;
    forged.add(b"", 0, 1);
    let mut node = Node::new(1);
    node.add(b"a", 0, 1);
    node.state.join(&forged.state);
    // The operation fails with an explanation instead of being lost. Other actors are unaffected.
    let refused = node.state.clone().record(&operation("", 1, 2), Sum(1)).unwrap_err();
    assert!(refused.message.contains("claims later operations"), "{refused:?}");
    let mut other = Node::new(2);
    other.state.join(&node.state);
    other.add(b"b", 0, 5);
    assert_eq!(other.state.value(), 7);
    assert!(forged.state.record(&operation("", 3, u64::MAX), Sum(1)).is_err());
    let mut writer = Writer::new(b"TST1");
    [1, 1, 1, u128::from(u64::MAX) & !7, 1, 0].iter().for_each(|&n| writer.number(n));
    let bytes = writer.finish();
    assert!(State::read(&mut Reader::new(&bytes, b"TST1").unwrap()).is_err());
}

/// An operation concurrent with a delete keeps the whole value, whatever follows the delete.
#[test]
fn a_delete_against_a_concurrent_operation_has_one_outcome() {
    for after_delete in [0, 1, 10, 40, 400] {
        let mut node = Node::new(1);
        (0..40).for_each(|n| _ = node.add(&id(1, n), 0, 1));
        let mut other = Node::new(2);
        other.state.join(&node.state);
        other.add(&id(2, 0), 0, 1);
        node.forget();
        node.counter += 1;
        (0..after_delete).for_each(|n| _ = node.add(&id(3, n), 0, 1));
        assert_eq!(joined(&node.state, &other.state).value(), 41 + after_delete);
    }
}

#[test]
fn a_reset_takes_off_what_it_saw_once() {
    let (mut left, mut right) = (Node::new(1), Node::new(2));
    (0..300).for_each(|n| _ = left.add(&id(1, n), 0, 1));
    right.state.join(&left.state);
    right.add(&id(2, 0), 0, 5);
    for node in [&mut left, &mut right] {
        node.add(b"", 0, 0);
        node.state.clear();
        assert_eq!(node.state.value(), 0);
    }
    left.add(&id(1, 1000), 0, 7);
    let both = joined(&left.state, &right.state);
    assert_eq!((both.value(), joined(&right.state, &left.state)), (7, both.clone()));
    left.state = both;
    (2000..2500).for_each(|n| _ = left.add(&id(1, n), 0, 1));
    left.state.join(&right.state);
    assert_eq!(left.state.value(), 507);
    left.state.clear();
    assert_eq!(left.state.value(), 0);
}

/// Each acknowledged operation counts exactly once, across network partitions, hint replay, retries, folds and
/// joins in any order. A retry and its original always meet before either is folded for exceeding the limit.
#[test]
fn every_acknowledged_operation_counts_exactly_once() {
    for seed in 0..80u64 {
        let mut choices = Choices::new(&seed.to_le_bytes());
        let mut nodes: Vec<Node> = (1..=4).map(Node::new).collect();
        // Hints that await replay, and snapshots of earlier states.
        let (mut hints, mut states): (Vec<State>, Vec<State>) = Default::default();
        let mut worth: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
        let mut millis = 0;
        for round in 0..6u64 {
            millis += choices.below(RETENTION_MS);
            for step in 0..choices.below(120) {
                let at = choices.below(4) as usize;
                match choices.below(20) {
                    0 => {
                        let from = nodes[choices.below(4) as usize].state.clone();
                        nodes[at].state.join(&from);
                    }
                    // The last node is a fallback replica.
                    1 => hints.push(nodes[3].forget()),
                    2 if !hints.is_empty() => {
                        let hint = hints.swap_remove(choices.below(hints.len() as u64) as usize);
                        nodes[at.min(2)].state.join(&hint);
                    }
                    _ => {
                        let (op, sum) = (id(round, step), 1 + choices.below(100));
                        worth.insert(op.clone(), sum);
                        let copies = if choices.below(6) == 0 { 1 + choices.below(3) } else { 1 };
                        (0..copies).for_each(|copy| {
                            let at = (at + copy as usize) % 4;
                            nodes[at].add(&op, millis + step, sum);
                        });
                    }
                }
                if choices.below(30) == 0 {
                    states.push(nodes[at].state.clone());
                }
            }
            let mut all = State::default();
            hints.push(nodes[3].forget());
            hints.drain(..).for_each(|hint| all.join(&hint));
            nodes[..3].iter().for_each(|node| all.join(&node.state));
            nodes[..3].iter_mut().for_each(|node| node.state = all.clone());
            let expected: u64 = worth.values().sum();
            assert_eq!(all.value(), expected, "seed {seed}, round {round}");
            let of_round = worth.keys().filter_map(|op| OpId::of(op)).filter(|op| op.session == round);
            assert!(of_round.into_iter().all(|op| all.knows(op)), "seed {seed}, round {round}");
            let bytes = all.bytes();
            let mut reader = Reader::new(&bytes, b"TST1").unwrap();
            assert_eq!((State::read(&mut reader).as_ref(), reader.finish()), (Ok(&all), Ok(())));
            states.push(all);
        }
        for _ in 0..30 {
            let [a, b, c] = [(); 3].map(|()| choices.pick(&states).clone());
            assert_eq!(joined(&a, &a), a);
            assert_eq!(joined(&a, &b), joined(&b, &a));
            assert_eq!(joined(&joined(&a, &b), &c), joined(&a, &joined(&b, &c)), "seed {seed}");
        }
    }
}

/// Each state has one encoding, and states that `check` rejects can be summed and folded without a panic.
#[test]
fn whatever_is_accepted_is_written_as_it_was_read() {
    let mut choices = Choices::new(b"encodings");
    let mut states = Vec::new();
    for clients in [1, 3, 70, 1000] {
        let (mut node, mut other) = (Node::new(choices.next()), Node::new(choices.next()));
        for n in 0..300 {
            let client = choices.below(clients).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let id = match n % 11 {
                0 => Vec::new(),
                1 => id(client, choices.next()),
                _ => id(client, n),
            };
            let at = if choices.below(3) == 0 { &mut other } else { &mut node };
            at.add(&id, 2_000 * n, choices.below(300));
            if choices.below(50) == 0 {
                node.state.clear();
            }
        }
        node.state.join(&other.state);
        states.push(node.state);
    }
    let (mut accepted, mut unchecked) = (0, 0);
    for round in 0..10_000 {
        let mut bytes = choices.pick(&states).bytes();
        let at = 4 + choices.below(bytes.len() as u64 - 4) as usize;
        match choices.below(4) {
            _ if round < 100 => {}
            0 => _ = bytes.remove(at),
            1 => bytes.insert(at, choices.below(256) as u8),
            2 => bytes[at] = bytes[at].wrapping_add(1),
            _ => bytes[at] ^= 1 << choices.below(8),
        }
        let mut reader = Reader::new(&bytes, b"TST1").unwrap();
        let Ok(mut state) = State::read(&mut reader) else { continue };
        if reader.finish().is_err() {
            continue;
        }
        assert!(state.bytes() == bytes, "round {round}");
        if state.check().is_ok() {
            accepted += 1;
        } else {
            unchecked += 1;
            state.totals();
            let actors: Vec<u64> = state.actors.keys().copied().collect();
            state.retire(&actors);
            // Folding writes valid ids, but leaves the spans that a reset saw as they are.
            state.cleared.clear();
            state.check().unwrap();
        }
    }
    assert!(accepted > 1_000 && unchecked > 50, "{accepted} {unchecked}");
}

#[test]
fn a_burst_keeps_the_newest_ids() {
    let random_id = |n: usize| format!("request {n}").into_bytes();
    // All in one minute, and spread over three.
    for millis_apart in [0, 30] {
        let mut node = Node::new(1);
        for n in 0..IDS_MAX + 700 {
            node.add(&random_id(n), n as u64 * millis_apart, 1);
        }
        assert_eq!(node.state.check(), Ok(()));
        let mut other = Node { state: node.state, ..Node::new(2) };
        for n in (700..IDS_MAX + 700).step_by(13) {
            assert_eq!(other.add(&random_id(n), 0, 1), Outcome::Known, "{n}");
        }
        assert_eq!(other.add(&random_id(300), 0, 1), Outcome::New, "the state must stay bounded");
    }
}
