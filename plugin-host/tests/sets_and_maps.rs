//! Tests the counter, set and map against their released modules, and the set and map at large sizes.

use bytes::Bytes;
use merganser_plugin_host::{
    Answer, Call, KeyInfo, Operation, PluginHash, RejectionKind, Span, built_in_of_0_1_0, laws,
};

use crate::built_ins::{HOST, operation, plugin, replaced};

const REPLICAS: usize = 3;
const STEPS: u64 = 200;
const NAMES: [&str; 8] = ["", "a", "ab", "tea", "té", "a long name", "a long name too", "a long nap"];

/// SplitMix64.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound as u64) as usize
    }

    fn uuid(&mut self) -> String {
        format!("{:016x}-{:016x}-00", self.next(), self.next())
    }
}

pub(crate) fn value(module: &PluginHash, call: Call) -> Bytes {
    match HOST.call(module, call).0 {
        Ok(Answer::Value(value)) => value,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn apply(state: Option<&Bytes>, operation: Operation) -> Call {
    Call::Apply { key: KeyInfo::default(), state: state.cloned(), operation }
}

pub(crate) fn merge(states: &[&Bytes]) -> Call {
    Call::Merge { key: KeyInfo::default(), states: states.iter().copied().cloned().collect() }
}

pub(crate) fn query(state: &Bytes, path: &str) -> Call {
    Call::Query { key: KeyInfo::default(), state: state.clone(), path: path.to_owned().into() }
}

fn first_release(name: &str) -> PluginHash {
    let released = built_in_of_0_1_0().into_iter().find(|it| it.name == name).expect(name);
    HOST.load(released.wasm).expect(name).hash
}

/// Returns an operation. Release 0.1.0 knows neither `reset` nor `clear`.
fn random_body(name: &str, random: &mut Random, may_clear: bool) -> String {
    let [one, other] = [(); 2].map(|()| NAMES[random.below(NAMES.len())]);
    let number = random.next() as i16;
    match (name, random.below(20)) {
        ("pn-counter", 0) if may_clear => "reset".into(),
        ("pn-counter", _) => number.to_string(),
        (_, 0) if may_clear => r#"{"clear":true}"#.into(),
        (_, ..6) => format!(r#"{{"remove":["{one}","{other}"]}}"#),
        ("or-set", _) => format!(r#"{{"add":["{one}","{other}"]}}"#),
        _ => {
            format!(
                r#"{{"set":{{"{one}":{number},"{other}2":{{"b":[1e+30,-0.0,"\u0001\t\"é"],"a":null}}}}}}"#
            )
        }
    }
}

/// Lets three replicas apply, retry and merge at random with `module`. Passes each call and its result to `check`.
fn random_history(name: &str, module: &PluginHash, seed: u64, mut check: impl FnMut(Call, &Bytes)) {
    let is_first_release = *module == first_release(name);
    let mut random = Random(seed);
    let actors = [1, random.next() >> 30, random.next()];
    let (mut states, mut last): ([Option<Bytes>; REPLICAS], _) = (Default::default(), [0; REPLICAS]);
    let mut sent: Vec<(String, Bytes)> = Vec::new();
    for step in 1..=STEPS {
        let at = random.below(REPLICAS);
        let others: Vec<&Bytes> =
            (0..1 + random.below(2)).flat_map(|_| &states[random.below(REPLICAS)]).collect();
        let call = match &states[at] {
            Some(own) if random.below(4) == 0 && !others.is_empty() => merge(&[&[own], &others[..]].concat()),
            own => {
                if sent.is_empty() || random.below(8) > 0 {
                    let id = [seed.to_be_bytes(), step.to_be_bytes()].concat();
                    sent.push((random_body(name, &mut random, !is_first_release), id.into()));
                }
                let (body, op_id) = sent[sent.len() - 1].clone();
                // An actor also writes other keys, so its counters have gaps.
                let (previous, counter) = (last[at], last[at] + 1 + random.below(300) as u64);
                last[at] = counter;
                let spans =
                    actors.iter().zip(last).map(|(&actor, last)| Span { actor, after: 0, upto: last / 2 });
                let seen = (random.below(3) == 0).then(|| spans.collect());
                apply(
                    own.as_ref(),
                    Operation { previous, op_id, seen, ..operation(body, (actors[at], counter)) },
                )
            }
        };
        let result = value(module, call.clone());
        check(call, &result);
        states[at] = Some(result);
    }
    if !is_first_release {
        let state = value(module, merge(&states.iter().flatten().collect::<Vec<_>>()));
        let retire = Call::Retire { key: KeyInfo::default(), state, actors: actors[1..].into() };
        check(retire.clone(), &value(module, retire));
    }
}

fn assert_same_answers(name: &str, old: &PluginHash, old_state: &Bytes, new_state: &Bytes) {
    let paths: &[&str] = match name {
        "pn-counter" => &["", "detail"],
        "or-set" => &["", "count", "has/", "has/té", "has/a long name"],
        _ => &["", "a", "a long nap2"],
    };
    let validate = Call::Validate { key: KeyInfo::default(), value: new_state.clone() };
    assert_eq!(HOST.call(&plugin(name), validate).0, Ok(Answer::Valid), "{name}");
    for path in paths {
        assert_eq!(
            value(&plugin(name), query(new_state, path)),
            value(old, query(old_state, path)),
            "{name}"
        );
    }
}

#[test]
#[ignore = "long: compiles several modules"]
fn released_states_are_read_and_continued() {
    for name in ["pn-counter", "or-set", "lww-map"] {
        for (release, seed) in [("0.1.2", 0), ("0.1.3", 1), ("0.1.3", 2)] {
            let released = replaced(name, release);
            random_history(name, &released, seed, |call, result| {
                assert_same_answers(name, &released, result, result);
                assert_same_answers(name, &released, result, &value(&plugin(name), call));
            });
        }
    }
}

#[test]
#[ignore = "long: compiles several modules"]
fn states_of_the_first_release_are_read() {
    for name in ["pn-counter", "or-set", "lww-map"] {
        let (released, mut values) = (first_release(name), Vec::new());
        for seed in 0..3 {
            random_history(name, &released, seed, |call, result| {
                assert_same_answers(name, &released, result, result);
                // The current module continues alike, and recognizes retries. But in its map, a write survives a
                // concurrent removal.
                match call {
                    Call::Apply { ref operation, .. } if operation.seen.is_some() => {}
                    Call::Merge { .. } if name == "lww-map" => {}
                    call => assert_same_answers(name, &released, result, &value(&plugin(name), call)),
                }
                if seed == 0 && values.len() < 20 {
                    values.push(result.clone());
                }
            });
        }
        let corpus = laws::Corpus { values, ..Default::default() };
        let report = laws::check(&HOST, &plugin(name), &corpus, laws::Options::new(1, 10));
        assert!(!report.refused() && report.rejected_samples.is_empty(), "{name}: {report}");
    }
}

#[test]
fn registers_of_the_first_release_are_read() {
    let resolve = |module: &PluginHash, values: [Bytes; 2]| {
        let siblings =
            (1..).zip(values).map(|(actor, value)| crate::built_ins::sibling(actor, 1, value)).collect();
        match HOST.call(module, Call::Resolve { key: KeyInfo::default(), siblings }).0 {
            Ok(Answer::Keep { value, .. }) => value,
            other => panic!("{other:?}"),
        }
    };
    let (released, mut stored) = (first_release("mv-register"), Bytes::from_static(b"\xff"));
    for next in NAMES {
        let values = [stored, next.into()];
        stored = resolve(&released, values.clone());
        assert_eq!(resolve(&plugin("mv-register"), values), stored);
    }
}

/// A replica that adds UUIDs to a set, or to a map as names.
struct Grower {
    name: &'static str,
    random: Random,
    dot: (u64, u64),
    state: Option<Bytes>,
}

impl Grower {
    fn new(name: &'static str, seed: u64) -> Grower {
        // Such an actor and counter take as many bytes as any can.
        Grower { name, random: Random(seed), dot: (u64::MAX - seed, 1 << 52), state: None }
    }

    fn addition(&mut self, count: usize) -> Call {
        let uuids = (0..count).map(|_| self.random.uuid());
        let body = match self.name {
            "or-set" => serde_json::json!({ "add": uuids.collect::<Vec<_>>() }),
            _ => serde_json::json!({ "set": uuids.map(|uuid| (uuid, 1)).collect::<serde_json::Value>() }),
        };
        self.dot.1 += 1;
        apply(self.state.as_ref(), operation(body.to_string(), self.dot))
    }

    fn grow(&mut self, thousands: usize) -> Bytes {
        for _ in 0..thousands {
            self.state = Some(value(&plugin(self.name), self.addition(1_000)));
        }
        self.state.clone().expect("a state")
    }
}

/// Fuel is the same on every machine. `--nocapture` prints the measurements.
#[test]
#[ignore = "long: calls plugins with large values"]
fn large_states_cost_a_tenth() {
    for name in ["or-set", "lww-map"] {
        let mut grower = Grower::new(name, 1);
        let state = grower.grow(10);
        let (add, other_add) = (grower.addition(1), grower.addition(1));
        let sides = [add.clone(), other_add].map(|call| value(&plugin(name), call));
        // The last name is the most expensive to find.
        let path = if name == "or-set" { "has/g" } else { "g" };
        let calls =
            [("add", add), ("lookup", query(&state, path)), ("merge", merge(&[&sides[0], &sides[1]]))];
        for (what, call) in calls {
            let (answer, now) = HOST.call(&plugin(name), call.clone());
            let (released_answer, released) = HOST.call(&replaced(name, "0.1.2"), call);
            println!("{name}, {what}: {} fuel; release 0.1.2: {}", now.fuel, released.fuel);
            assert!(answer == released_answer && matches!(answer, Ok(Answer::Value(_))), "{name}, {what}");
            assert!(10 * now.fuel < released.fuel, "{name}, {what}");
        }
    }
}

#[test]
#[ignore = "long: calls plugins with large values"]
fn two_full_sets_merge() {
    let set = plugin("or-set");
    let sides = [1, 2].map(|seed| {
        let mut grower = Grower::new("or-set", seed);
        assert_eq!(value(&set, query(&grower.grow(35), "count")), "35000");
        // Fill it up to the last element.
        for count in [1_000, 100, 10, 1] {
            loop {
                match HOST.call(&set, grower.addition(count)).0.unwrap() {
                    Answer::Value(state) => grower.state = Some(state),
                    Answer::Rejected { kind: RejectionKind::TooLarge, message } => {
                        break assert!(message.contains("2 MiB"), "{message}");
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
        grower.grow(0)
    });
    let merged = value(&set, merge(&[&sides[0], &sides[1]]));
    let elements =
        |state| serde_json::from_slice::<Vec<String>>(&value(&set, query(state, ""))).unwrap().len();
    assert_eq!(elements(&merged), elements(&sides[0]) + elements(&sides[1]));
}
