//! Measures the fuel that the built-in replicated types use on keys that remember a few hundred operations.
//!
//! Fuel is the same on every machine, so the limits can be asserted. To print the measurements, run `cargo
//! test --workspace --test plugin-host costs:: -- --nocapture`.

use bytes::Bytes;
use merganser_plugin_host::{Answer, Call, KeyInfo, Operation};

use crate::built_ins::{HOST, plugin};

/// Whether all operations come from one client, or each from a different one.
#[derive(Debug, Clone, Copy)]
enum Clients {
    One,
    Many,
}
use Clients::{Many, One};

const OPERATIONS: u64 = 400;

/// Spreads small numbers over the whole range, as real client and actor ids are.
fn spread(n: u64) -> u64 {
    n.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn body(name: &str, n: u64) -> String {
    match name {
        "pn-counter" => format!("+{}", n % 7),
        "or-set" => format!(r#"{{"add":"item {}"}}"#, n % 20),
        _ => format!(r#"{{"set":{{"field {}":{n}}}}}"#, n % 20),
    }
}

/// Returns the median fuel, in thousands, of `apply`, `merge`, `validate` and `query` after the first 200
/// operations, and the final size of the state.
fn costs(name: &str, actors: u64, clients: Clients) -> ([u64; 4], usize) {
    let plugin = plugin(name);
    let mut fuel: [Vec<u64>; 4] = Default::default();
    let mut measure = |at: usize, call: Call, counts: bool| {
        let (answer, stats) = HOST.call(&plugin, call);
        if counts {
            fuel[at].push(stats.fuel / 1000);
        }
        answer.expect(name)
    };
    let mut state: Option<Bytes> = None;
    for n in 1..=OPERATIONS {
        let session = if let One = clients { 1 } else { n };
        let operation = Operation {
            body: body(name, n).into(),
            dot: (spread(1 + n % actors), actors + n),
            previous: n,
            millis: 1_700_000_000_000 + 1000 * n,
            logical: 0,
            op_id: [spread(session).to_be_bytes(), n.to_be_bytes()].concat().into(),
            seen: None,
            attempt: Default::default(),
        };
        let (key, counts) = (KeyInfo::default(), n > OPERATIONS / 2);
        let call = Call::Apply { key: key.clone(), state: state.clone(), operation };
        let Answer::Value(after) = measure(0, call, counts) else { panic!("{name} refuses an operation") };
        if let Some(before) = state.filter(|_| counts) {
            let states = vec![before, after.clone()];
            assert_eq!(
                measure(1, Call::Merge { key: key.clone(), states }, true),
                Answer::Value(after.clone())
            );
            measure(2, Call::Validate { key: key.clone(), value: after.clone() }, true);
            measure(3, Call::Query { key, state: after.clone(), path: Bytes::new() }, true);
        }
        state = Some(after);
    }
    let medians = fuel.map(|mut all| {
        all.sort_unstable();
        all[all.len() / 2]
    });
    (medians, state.map_or(0, |state| state.len()))
}

/// The limits are the costs of an implementation that remembered only 32 operations.
#[test]
#[ignore = "long: calls plugins with large values"]
fn a_call_of_a_replicated_type_costs_little() {
    let mut too_much = Vec::new();
    println!("thousand units of fuel       apply merge validate query   bytes");
    for (name, actors, clients, most) in [
        ("pn-counter", 1, One, [126, 253, 148, 111]),
        ("pn-counter", 1, Many, [128, 257, 150, 112]),
        ("pn-counter", 3, One, [356, 741, 435, 336]),
        ("pn-counter", 3, Many, [364, 752, 442, 341]),
        ("or-set", 1, One, [242, 572, 310, 200]),
        ("or-set", 1, Many, [245, 576, 313, 202]),
        ("or-set", 3, One, [435, 970, 545, 331]),
        ("or-set", 3, Many, [442, 981, 552, 336]),
        ("lww-map", 1, One, [273, 593, 339, 296]),
        ("lww-map", 1, Many, [275, 597, 341, 297]),
        ("lww-map", 3, One, [462, 982, 570, 424]),
        ("lww-map", 3, Many, [469, 994, 577, 428]),
    ] {
        let (costs, bytes) = costs(name, actors, clients);
        let [apply, merge, validate, query] = costs;
        let row = format!("{name}, {actors} actors, {clients:?} clients");
        println!("{row:34} {apply:5} {merge:5} {validate:8} {query:5} {bytes:7}");
        if costs.iter().zip(most).any(|(cost, most)| *cost > most) {
            too_much.push(format!("{row}: {costs:?}, at most {most:?}"));
        }
    }
    assert!(too_much.is_empty(), "{too_much:#?}");
}
