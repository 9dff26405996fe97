//! Tests the algebraic laws of key states over random *reachable* histories. Replicas rely on these laws when
//! they merge states in any order and any number of times.
//!
//! In a history, a few replicas write with contexts, some of them stale, and sync with each other or with old
//! states. The tests check the laws of `sync`, that a write dominates what it saw, and that encoding
//! round-trips. Quorums and time are not modelled.

use bytes::Bytes;
use merganser_core::base::id::{ActorId, Dot, Millis};
use merganser_core::model::version::{
    Acceptor, Ballot, Content, DotSet, FragmentValue, Fragments, KeyState, Kind, Register, Siblings, Stamp,
    ValidationStatus, Version, codec,
};
use std::collections::{BTreeMap, BTreeSet};

const HISTORIES: u64 = 400;
const STEPS: u64 = 40;
const REPLICAS: u64 = 3;

/// splitmix64.
struct SeededRng(u64);

impl SeededRng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound
    }
}

struct Replica {
    state: KeyState,
    actor: u64,
    /// The actor's counter. It is shared by all keys, so this key sees gaps.
    counter: u64,
}

/// States that occurred in a history, and the value of each issued dot.
struct History {
    states: Vec<KeyState>,
    issued: BTreeMap<Dot, Bytes>,
}

fn version(dot: Dot, stamp: Stamp, tombstone: bool) -> Version {
    let value = Bytes::from(format!("{}", dot.counter % 5));
    let content = if tombstone { Content::Tombstone } else { Content::Value(value) };
    // Some versions expire, so that some replicas drop their bytes.
    let expires_at = (!tombstone && dot.counter.is_multiple_of(3)).then_some(Millis(dot.counter));
    Version {
        content,
        stamp,
        content_type: None,
        request: None,
        receipt: None,
        expires_at,
        created: Default::default(),
        ancestry: None,
        log: None,
    }
}

fn ids(value: &Bytes) -> BTreeSet<u8> {
    value.iter().copied().collect()
}

fn union(values: impl Iterator<Item = Bytes>) -> Bytes {
    values.flat_map(|value| ids(&value)).collect::<BTreeSet<u8>>().into_iter().collect()
}

fn history(kind: Kind, seed: u64) -> History {
    let mut rng = SeededRng(seed);
    let new = |actor| Replica { state: KeyState::empty(kind), actor, counter: 0 };
    let mut replicas: Vec<Replica> = (0..REPLICAS).map(|index| new(index + 1)).collect();
    let mut history = History { states: vec![KeyState::empty(kind)], issued: BTreeMap::new() };
    let mut contexts: Vec<DotSet> = vec![DotSet::new()];
    let resets = seed.is_multiple_of(3);
    for step in 0..STEPS {
        let at = rng.below(REPLICAS) as usize;
        match rng.below(10) {
            0..=4 => {
                let replica = &mut replicas[at];
                replica.counter += 1 + rng.below(3);
                let dot = Dot { actor: ActorId(replica.actor), counter: replica.counter };
                // The client's context may be old, from another replica, or empty.
                let context = contexts[rng.below(contexts.len() as u64) as usize].clone();
                let stamp = Stamp { millis: 100 + rng.below(8), logical: 0 };
                let seen = replica.state.seen();
                write(&mut replica.state, &context, dot, stamp, &mut rng, resets);
                assert!(replica.state.covers(dot, stamp), "a write is in the state that it made");
                if kind == Kind::Causal {
                    let after = replica.state.seen();
                    assert!(seen.within(&after) && context.within(&after), "a write dominates what it saw");
                }
                let value = Bytes::copy_from_slice(&[(dot.actor.0 * 64 + dot.counter) as u8]);
                history.issued.insert(dot, value);
                let mut own = context;
                own.join(&DotSet::single(dot, seen.last(dot.actor)));
                contexts.push(own);
            }
            // Receive a current or old state, possibly for the second time.
            5..=8 => {
                let sent = history.states[rng.below(history.states.len() as u64) as usize].clone();
                let reused = replicas[at].state.sync(&sent);
                assert_eq!(reused, []);
            }
            // Drop the bytes of expired versions.
            9 if rng.below(2) == 0 => {
                replicas[at].state.drop_expired(Millis(u64::MAX));
            }
            // A new incarnation, as after a crash.
            _ => {
                replicas[at].actor = 100 + step * REPLICAS + at as u64;
                replicas[at].counter = 0;
            }
        }
        let state = replicas[at].state.clone();
        contexts.push(state.seen());
        history.states.push(state);
    }
    history
}

fn write(state: &mut KeyState, context: &DotSet, dot: Dot, stamp: Stamp, rng: &mut SeededRng, resets: bool) {
    let previous = state.seen().last(dot.actor);
    match state {
        KeyState::Causal(siblings) => {
            siblings.write(context, dot, previous, version(dot, stamp, rng.below(4) == 0))
        }
        KeyState::Lww(register) => register.sync(&Register::of(dot, version(dot, stamp, rng.below(4) == 0))),
        KeyState::Atomic(acceptor) => {
            let ballot = Ballot::of_dot(dot);
            // A later round may have got a promise already.
            let mut round = Acceptor::of_promise(Ballot { number: ballot.number + rng.below(3), ..ballot });
            round.accepted = ballot;
            round.register = Register::of(dot, version(dot, stamp, rng.below(4) == 0));
            acceptor.sync(&round)
        }
        KeyState::Lattice(fragments) => match rng.below(6) {
            0 => fragments.delete(context, dot, previous, stamp, resets),
            put => {
                fragments.put(
                    dot,
                    previous,
                    stamp,
                    FragmentValue::new(
                        Bytes::copy_from_slice(&[(dot.actor.0 * 64 + dot.counter) as u8]),
                        if rng.below(4) == 0 {
                            ValidationStatus::UNVALIDATED
                        } else {
                            ValidationStatus::valid(1)
                        },
                    ),
                );
                let unjoined: Vec<DotSet> =
                    fragments.unjoined().map(|fragment| fragment.claim.clone()).collect();
                for claim in unjoined {
                    match rng.below(5) {
                        0 => {
                            fragments.set_validation_status(&claim, ValidationStatus::valid(1 + rng.below(2)))
                        }
                        1 => fragments.set_validation_status(
                            &claim,
                            ValidationStatus::quarantined(1 + rng.below(2), "poison"),
                        ),
                        _ => false,
                    };
                }
                let claims: Vec<DotSet> = fragments.valid().map(|fragment| fragment.claim.clone()).collect();
                if put > 2 && claims.len() > 1 {
                    let joined = union(fragments.valid().map(|fragment| fragment.value.clone()));
                    fragments.joined(&claims, FragmentValue::new(joined, ValidationStatus::valid(1)));
                }
            }
        },
    }
}

fn synced(left: &KeyState, right: &KeyState) -> KeyState {
    let mut joined = left.clone();
    assert_eq!(joined.sync(right), []);
    joined
}

/// Compares two states. Fragments that were merged in a different order need equal causality and content, but
/// not equal grouping. All other states must be byte-equal.
fn same(left: &KeyState, right: &KeyState) -> bool {
    match (left, right) {
        (KeyState::Lattice(a), KeyState::Lattice(b)) => {
            let all = |f: &Fragments| union(f.iter().map(|fragment| fragment.value.clone()));
            left.digest() == right.digest() && all(a) == all(b)
        }
        _ => left == right,
    }
}

fn laws(kind: Kind) {
    for seed in 0..HISTORIES {
        let History { states, issued } = history(kind, seed);
        let mut rng = SeededRng(seed ^ 0xa15e);
        for _ in 0..30 {
            let mut pick = || &states[rng.below(states.len() as u64) as usize];
            let (a, b, c) = (pick(), pick(), pick());
            assert_eq!(synced(a, a), *a, "sync is idempotent (seed {seed})");
            let ab = synced(a, b);
            assert!(same(&ab, &synced(b, a)), "sync commutes (seed {seed}):\n{a:?}\n{b:?}");
            assert!(same(&synced(&ab, b), &ab), "syncing a contained state changes nothing (seed {seed})");
            let (left, right) = (synced(&ab, c), synced(a, &synced(b, c)));
            assert!(
                same(&left, &right),
                "sync is associative (seed {seed}):\n{a:?}\n{b:?}\n{c:?}\n{left:?}\n{right:?}"
            );
            if !matches!(kind, Kind::Lww | Kind::Atomic) {
                assert!(a.seen().within(&ab.seen()) && b.seen().within(&ab.seen()), "sync dominates both");
            }
            if let KeyState::Lattice(fragments) = &ab {
                for fragment in fragments.iter() {
                    let claimed = issued.iter().filter(|(dot, _)| fragment.claim.contains(**dot));
                    let deletes_too = union(claimed.map(|(_, value)| value.clone()));
                    assert!(
                        ids(&fragment.value).is_subset(&ids(&deletes_too)),
                        "content without a claim (seed {seed})"
                    );
                }
            }
            let record = codec::record(&ab);
            assert_eq!(codec::state(&record).as_ref(), Ok(&ab), "encoding round-trips (seed {seed})");
            assert_eq!(
                codec::record(&codec::state(&record).expect("decodes")),
                record,
                "the encoding is canonical"
            );
            assert_eq!(ab.digest(), synced(b, a).digest(), "equal causality, equal digest");
        }
    }
}

#[test]
fn siblings_join_in_any_order_and_any_number_of_times() {
    laws(Kind::Causal);
}

#[test]
fn registers_join_in_any_order_and_any_number_of_times() {
    laws(Kind::Lww);
}

#[test]
fn acceptors_join_in_any_order_and_any_number_of_times() {
    laws(Kind::Atomic);
}

#[test]
fn fragments_join_in_any_order_and_any_number_of_times() {
    laws(Kind::Lattice);
}

#[test]
fn siblings_are_exactly_the_writes_that_no_other_known_write_had_seen() {
    // The model: a set of known writes, each with the set of writes that it had seen, transitively.
    for seed in 0..HISTORIES {
        let mut rng = SeededRng(seed);
        let mut states: Vec<(Siblings, BTreeSet<Dot>)> = vec![Default::default(); REPLICAS as usize];
        let mut saw: BTreeMap<Dot, BTreeSet<Dot>> = BTreeMap::new();
        let mut sent: Vec<(Siblings, BTreeSet<Dot>)> = vec![Default::default()];
        for counter in 1..=STEPS {
            let at = rng.below(REPLICAS) as usize;
            if rng.below(2) == 0 {
                let dot = Dot { actor: ActorId(at as u64 + 1), counter };
                let (context, known) = sent[rng.below(sent.len() as u64) as usize].clone();
                let stamp = Stamp { millis: counter, logical: 0 };
                let previous = states[at].0.seen().last(dot.actor);
                states[at].0.write(context.seen(), dot, previous, version(dot, stamp, false));
                saw.insert(dot, known.clone());
                states[at].1.extend(known);
                states[at].1.insert(dot);
            } else {
                let (state, known) = sent[rng.below(sent.len() as u64) as usize].clone();
                assert_eq!(states[at].0.sync(&state), []);
                states[at].1.extend(known);
            }
            let (state, known) = &states[at];
            let expected: BTreeSet<Dot> = known
                .iter()
                .filter(|dot| !known.iter().any(|later| saw[later].contains(dot)))
                .copied()
                .collect();
            let live: BTreeSet<Dot> = state.iter().map(|(dot, _)| *dot).collect();
            assert_eq!(live, expected, "seed {seed}, step {counter}");
            assert!(known.iter().all(|dot| state.seen().contains(*dot)));
            let issued = saw.keys().filter(|dot| state.seen().contains(**dot)).count();
            assert_eq!(issued, known.len(), "nothing is claimed that was not seen (seed {seed})");
            sent.push(states[at].clone());
        }
    }
}

#[test]
fn a_dot_set_is_a_set_of_dots() {
    // Compares with a plain set, using dots of one key whose actors know their own earlier dots.
    for seed in 0..HISTORIES {
        let mut rng = SeededRng(seed);
        let mut counters = [0u64; 3];
        let mut previous: BTreeMap<Dot, u64> = BTreeMap::new();
        let mut sets: Vec<(DotSet, BTreeSet<Dot>)> = vec![Default::default()];
        for _ in 0..STEPS {
            let actor = rng.below(3) as usize;
            let before = counters[actor];
            counters[actor] += 1 + rng.below(4);
            let dot = Dot { actor: ActorId(actor as u64), counter: counters[actor] };
            previous.insert(dot, before);
            let mut pick = || sets[rng.below(sets.len() as u64) as usize].clone();
            let (mut set, mut model) = pick();
            let (other, others) = pick();
            set.join(&DotSet::single(dot, before));
            model.insert(dot);
            let within = others.is_subset(&model);
            assert_eq!(other.within(&set), within, "seed {seed}: {other:?} in {set:?}");
            set.join(&other);
            model.extend(others);
            assert!(
                previous.keys().all(|dot| set.contains(*dot) == model.contains(dot)),
                "seed {seed}: {set:?}"
            );
            assert_eq!(
                DotSet::from_spans(set.spans().to_vec()).as_ref(),
                Some(&set),
                "canonical (seed {seed})"
            );
            sets.push((set, model));
        }
    }
}
