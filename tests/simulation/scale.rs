//! Compares the traffic of 140 nodes with that of 14, under load, with one node down and one being replaced.

use merganser_tests::sim::scale::{Measurement, SECONDS, measure};
use merganser_tests::sim::traffic::Kind;

/// The kinds that make up the cost of a forwarded request.
const REQUESTS: [Kind; 3] = [Kind::Forward, Kind::Read, Kind::Replicate];
/// All other kinds, except gossip.
const BACKGROUND: [Kind; 8] = [
    Kind::Consensus,
    Kind::Decree,
    Kind::Snapshot,
    Kind::Transfer,
    Kind::Scrub,
    Kind::Collection,
    Kind::Repair,
    Kind::Other,
];
/// The limit on a ratio that must not depend on the size. It allows for noise: the small run has only about 550
/// requests, of random kinds and sizes.
const CONSTANT: f64 = 1.1;
/// The limit for the number of all background messages. Repair rounds are more frequent with more partners.
const WITH_REPAIR: f64 = 1.25;
/// The limit on a ratio that is proportional to the members.
const LINEAR: f64 = 10.0;
/// The limit for the number of decrees. If the node that was down has missed some, every member sends them to it.
const DECREES: f64 = 2.0;
/// The limit for the bytes of decrees. The one that begins a change has three bytes for each member.
const DELTAS: f64 = 2.0;
const ROUND_MEMBERS_MAX: usize = 32;

/// Returns what a kind is counted for, and how many of those the run had.
fn units(run: &Measurement, kind: Kind) -> (&'static str, f64) {
    match kind {
        // The simulated clients pick any node, which forwards 11 of 14 requests, or 137 of 140.
        Kind::Forward => ("forwarded request", run.traffic.forwarded.len() as f64),
        Kind::Read | Kind::Replicate => ("request", run.requests as f64),
        _ => ("node and second", (run.nodes * SECONDS) as f64),
    }
}

/// Returns the messages and bytes of these kinds together.
fn cost(run: &Measurement, kinds: &[Kind]) -> (f64, f64) {
    let mut total = (0.0, 0.0);
    for kind in kinds {
        let (messages, bytes) = run.traffic.sent.get(kind).copied().unwrap_or_default();
        let (_, units) = units(run, *kind);
        total.0 += messages as f64 / units;
        total.1 += bytes as f64 / units;
    }
    total
}

fn print_table(few: &Measurement, many: &Measurement) {
    println!(
        "| Kind | For each | Messages, {0} nodes | {1} nodes | Bytes, {0} nodes | {1} nodes |",
        few.nodes, many.nodes
    );
    println!("|---|---|---|---|---|---|");
    for kind in REQUESTS.into_iter().chain(BACKGROUND).chain([Kind::Gossip]) {
        let (unit, _) = units(many, kind);
        let (small, large) = (cost(few, &[kind]), cost(many, &[kind]));
        println!("| {kind:?} | {unit} | {:.2} | {:.2} | {:.0} | {:.0} |", small.0, large.0, small.1, large.1);
    }
}

#[test]
#[ignore = "exhaustive: simulates 140 nodes"]
fn exhaustive_traffic_of_140_nodes() {
    let [few, many] = [14, 140].map(|nodes| {
        measure(nodes).unwrap_or_else(|it| panic!("{nodes} nodes, {}: {}", it.property, it.text))
    });
    print_table(&few, &many);
    for run in [&few, &many] {
        println!(
            "{} nodes: {} requests, {} forwarded, {} acknowledged writes",
            run.nodes,
            run.requests,
            run.traffic.forwarded.len(),
            run.acknowledged_writes
        );
        assert!(run.acknowledged_writes > run.requests / 3);
    }
    let check = |kinds: &[Kind], messages_max: f64, bytes_max: f64| {
        let (small, large) = (cost(&few, kinds), cost(&many, kinds));
        let (messages, bytes) = (large.0 / small.0, large.1 / small.1);
        println!("{kinds:?}: {messages:.2} times the messages, {bytes:.2} times the bytes");
        messages <= messages_max && bytes <= bytes_max
    };
    let without_repair: Vec<Kind> = BACKGROUND.into_iter().filter(|kind| *kind != Kind::Repair).collect();
    let are_met = [
        check(&REQUESTS, CONSTANT, CONSTANT),
        // A client that routes by the ring causes only these.
        check(&[Kind::Read, Kind::Replicate], CONSTANT, CONSTANT),
        check(&BACKGROUND, WITH_REPAIR, CONSTANT),
        check(&without_repair, CONSTANT, CONSTANT),
        check(&[Kind::Decree], DECREES, DELTAS),
        // A snapshot lists all members. A run may need none, so they have no ratio of their own.
        check(&[Kind::Decree, Kind::Snapshot], DECREES, LINEAR),
        // A node compares its trees with every partner within six periods, however many there are.
        check(&[Kind::Repair], LINEAR, CONSTANT),
    ];
    assert_eq!(are_met, [true; 7]);
    // Collection alone has no useful ratio, because the two nodes block it for different shares of the keys.
    let members = many.traffic.round_members_max;
    assert!((1..=ROUND_MEMBERS_MAX).contains(&members), "{members}");
}
