//! Random histories on five nodes, compared with a ledger that knows calls but no dots.
//!
//! The network splits at random, and calls overlap. A call's attempts follow each other until one is acknowledged.

use std::collections::BTreeSet;

use lww_map::LwwMap;
use merganser_causal::Attempt;
use merganser_plugin_sdk::testing::Choices;
use or_set::OrSet;
use pn_counter::PnCounter;

use crate::node::{BUSY, Node, Type, first, merge};

const NODES: usize = 5;
/// Few enough that each increment has a bit of its own.
const STEPS_MAX: u64 = 40;

type Calls = BTreeSet<u64>;

/// What the calls did, which are named by the step in which they began.
#[derive(Default)]
struct Ledger {
    writes: Calls,
    /// The calls that a removal saw.
    removed: Calls,
    /// The calls that an unmarked write saw.
    replaced: Calls,
}

impl Ledger {
    fn live_writes(&self) -> Calls {
        &(&self.writes - &self.removed) - &self.replaced
    }
}

struct Cluster<T> {
    nodes: [Node<T>; NODES],
    known: [Calls; NODES],
    sides: [u64; NODES],
    ledger: Ledger,
    write: fn(u64) -> String,
    removal: &'static str,
}

impl<T: Type> Cluster<T> {
    fn send(&mut self, from: usize, to: usize) {
        if self.sides[from] == self.sides[to] {
            self.nodes[to].join(&self.nodes[from].state.clone());
            self.known[to] = &self.known[to] | &self.known[from];
        }
    }

    fn gather(&mut self, at: usize) {
        for from in 0..NODES {
            self.send(from, at);
        }
    }

    fn attempt(&mut self, at: usize, call: u64, is_retry: bool) {
        self.gather(at);
        let is_write = self.ledger.writes.contains(&call);
        if !self.known[at].contains(&call) {
            if !is_write {
                self.ledger.removed.extend(&self.known[at]);
            } else if !is_retry {
                self.ledger.replaced.extend(&self.known[at]);
            }
            self.known[at].insert(call);
        }
        let body = if is_write { (self.write)(call) } else { self.removal.into() };
        self.nodes[at].apply(call, &body, Attempt { is_retry, ..first() });
    }

    /// Runs a history, and returns the states that occurred in it.
    fn run(&mut self, choices: &mut Choices) -> Vec<Vec<u8>> {
        let (mut pending, mut states) = (Vec::new(), Vec::new());
        for step in 0..STEPS_MAX - choices.below(30) {
            let at = choices.below(NODES as u64) as usize;
            let before = self.nodes[at].state.clone();
            self.nodes[at].minute = 20 * (step + 1);
            match choices.below(20) {
                0 => self.sides = [(); NODES].map(|()| choices.below(3)),
                1 => self.sides = [0; NODES],
                2 | 3 => self.nodes[at].work(BUSY),
                4..=7 => {
                    self.gather(at);
                    self.nodes[at].grow_old(self.sides == [0; NODES] && pending.is_empty());
                }
                event => {
                    let is_retry = event < 16 && !pending.is_empty();
                    let call = if is_retry { pending.remove(0) } else { step };
                    if !is_retry && choices.below(3) > 0 {
                        self.ledger.writes.insert(call);
                    }
                    // A client that saves its ids cannot tell which attempt is the first.
                    self.attempt(at, call, is_retry || choices.below(8) == 0);
                    for to in 0..choices.below(NODES as u64 + 1) {
                        self.send(at, to as usize);
                    }
                    if choices.below(2) == 0 {
                        pending.push(call);
                    }
                }
            }
            let after = &self.nodes[at].state;
            assert_eq!(merge::<T>(&before, after), *after);
            states.push(after.clone());
        }
        states
    }
}

/// Checks the laws on random histories, and passes each final answer to `is_right`.
fn check<T: Type>(write: fn(u64) -> String, removal: &'static str, is_right: fn(&str, &Ledger) -> bool) {
    let cases: u64 = if std::env::var_os("MERGANSER_LONG_TESTS").is_some() { 1_500 } else { 40 };
    let mut choices = Choices::new(&[]);
    for case in 0..cases {
        let (nodes, sides) = ([1, 2, 3, 4, 5].map(Node::<T>::new), [0, 0, 1, 1, 2]);
        let mut cluster =
            Cluster { nodes, sides, known: Default::default(), ledger: Ledger::default(), write, removal };
        let states = cluster.run(&mut choices);
        for _ in 0..10 {
            let [a, b, c] = [(); 3].map(|()| choices.pick(&states));
            assert_eq!(merge::<T>(&merge::<T>(a, b), c), merge::<T>(&merge::<T>(c, b), a), "case {case}");
        }
        cluster.sides = [0; NODES];
        cluster.gather(0);
        let answer = cluster.nodes[0].read("");
        assert!(is_right(&answer, &cluster.ledger), "case {case}: {answer}");
        for at in 0..NODES {
            cluster.gather(at);
            let node = &mut cluster.nodes[at];
            node.minute = 1_000 * (at as u64 + 1);
            if choices.below(2) == 0 {
                node.grow_old(true);
            }
            node.retire(&[node.actor]);
            assert_eq!(node.read(""), answer, "case {case}");
        }
    }
}

#[test]
fn counters_are_exact() {
    check::<PnCounter>(
        |call| (1u64 << call).to_string(),
        "reset",
        |answer, ledger| {
            answer.parse() == Ok(ledger.writes.difference(&ledger.removed).map(|call| 1 << call).sum::<u64>())
        },
    );
}

#[test]
fn members_neither_return_nor_vanish() {
    check::<OrSet>(
        |_| r#"{"add":"a"}"#.into(),
        r#"{"remove":"a"}"#,
        |answer, ledger| (answer == "[]") == ledger.live_writes().is_empty(),
    );
}

#[test]
fn fields_show_a_live_write() {
    check::<LwwMap>(
        |call| format!(r#"{{"set":{{"a":{call}}}}}"#),
        r#"{"clear":true}"#,
        |answer, ledger| {
            let live = ledger.live_writes();
            (answer == "{}" && live.is_empty())
                || live.iter().any(|call| answer == format!(r#"{{"a":{call}}}"#))
        },
    );
}
