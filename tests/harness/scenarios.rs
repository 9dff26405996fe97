//! Scenario tests that replay bug reports from other systems against production nodes.
//!
//! Each scenario must pass, and must fail when its matching mutant is enabled. The random runs in `sim/` look
//! for the same bugs. The tests in `core/src/services/transfer` replay more such reports.

use crate::properties::{Check, violated};
use crate::sim::Options;
use crate::sim::bug::Bug;
use crate::sim::run::catch_panic;
use crate::sim::script::Script;
use merganser_core::base::mutant::Mutant;
use merganser_core::model::request::{Level, Outcome, Problem};

/// Bits of the keyspace mask in `Options`.
const SIBLINGS: u64 = 1;
const LWW: u64 = 1 << 3;

/// A bug report, the scenario that reproduces it, and the mutant that the scenario must detect.
pub struct Scenario {
    /// The project and issue number of the report.
    pub report: &'static str,
    /// The reported symptom.
    pub seen: &'static str,
    nodes: u64,
    keyspaces: u64,
    /// The period of tombstone GC; 0 disables it.
    collect_period_ms: u64,
    /// The mutant that the scenario must detect.
    pub bug: Mutant,
    scenario: fn(&mut Script) -> Check,
}

/// All scenarios.
pub const SCENARIOS: [Scenario; 6] = [
    Scenario {
        report: "riak_kv#679",
        seen: "a coordinator that lost its disk issues a dot again that others have seen, and an \
            acknowledged write vanishes under the old one (doomstone)",
        nodes: 3,
        keyspaces: SIBLINGS,
        collect_period_ms: 0,
        bug: Mutant::StableActor,
        scenario: lost_disk_does_not_reuse_dots,
    },
    Scenario {
        report: "scylladb#7082",
        seen: "a write through a node whose clock is behind is acknowledged and discarded",
        nodes: 3,
        keyspaces: LWW,
        collect_period_ms: 0,
        bug: Mutant::ClockAlone,
        scenario: a_slow_clock_discards_nothing,
    },
    Scenario {
        report: "riak_kv#847",
        seen: "a hint that is replayed long after it was stored overwrites later writes",
        nodes: 4,
        keyspaces: SIBLINGS,
        collect_period_ms: 0,
        bug: Mutant::LateHintOverwrites,
        scenario: a_late_hint_replaces_nothing,
    },
    Scenario {
        report: "riak_kv#1754",
        seen: "writes acknowledged by nodes with a different view of the replicas are lost during hint replay",
        nodes: 4,
        keyspaces: SIBLINGS,
        collect_period_ms: 0,
        bug: Mutant::HintDroppedBeforeAck,
        scenario: two_views_of_who_is_up_lose_nothing,
    },
    Scenario {
        report: "pouchdb#4642",
        seen: "devices with equal data keep sending each other new revisions forever",
        nodes: 3,
        keyspaces: SIBLINGS,
        collect_period_ms: 0,
        bug: Mutant::EqualContextPingPong,
        scenario: equal_replicas_fall_silent,
    },
    Scenario {
        report: "scylladb#23712",
        seen: "a hint that is replayed after the tombstone of its key was collected brings the value back",
        nodes: 4,
        keyspaces: SIBLINGS,
        collect_period_ms: 20,
        bug: Mutant::ReapWithoutHintCheck,
        scenario: late_hint_does_not_resurrect,
    },
];

fn ensure(condition: bool, text: &str) -> Check {
    if condition { Ok(()) } else { violated("scenario", text.into()) }
}

fn lost_disk_does_not_reuse_dots(script: &mut Script) -> Check {
    let first = script.put(0, 0, None)?;
    let deleted = script.delete(0, 0, &first)?;
    ensure(deleted.is_written(), "the delete is acknowledged")?;
    script.run_for_ms(200)?;
    script.lose_disk(0);
    script.start(0)?;
    script.run_for_ms(3_000)?;
    let second = script.put(0, 0, None)?;
    ensure(second.is_written(), "the put after the loss is acknowledged")?;
    script.end()?;
    let shown = script.get(1, 0, Level::All)?;
    ensure(shown.values() == [second.value()], "the put after the loss is there, and nothing else")
}

fn a_slow_clock_discards_nothing(script: &mut Script) -> Check {
    script.set_clock(0, 400);
    script.set_clock(1, -50);
    let first = script.put(0, 0, None)?;
    let shown = script.get(1, 0, Level::Quorum)?;
    ensure(shown.values() == [first.value()], "the first put is read")?;
    let second = script.put(1, 0, Some(&shown))?;
    ensure(second.is_written(), "the second put is acknowledged")?;
    let shown = script.get(2, 0, Level::All)?;
    ensure(shown.values() == [second.value()], "the put that followed the read wins")?;
    // With too much skew, the write is rejected rather than silently discarded.
    script.run_for_ms(1_000)?;
    for far_ms in [3_000, -3_000] {
        script.set_clock(0, far_ms);
        let refused = script.put(0, 0, Some(&shown))?;
        let skew = matches!(refused.outcome, Outcome::Failed(Problem::ClockSkew { .. }));
        ensure(skew, "a node with a skewed clock rejects the put")?;
    }
    script.end()
}

fn a_late_hint_replaces_nothing(script: &mut Script) -> Check {
    let (primaries, others) = script.roles(0);
    let ([a, b, c], fallback) = ([primaries[0], primaries[1], primaries[2]], others[0]);
    script.power_loss(c);
    script.run_for_ms(3_000)?;
    let first = script.put(a, 0, None)?;
    script.run_for_ms(500)?;
    // A network partition holds the hint back while its target restarts.
    script.partition(fallback, &[a, b, c]);
    script.start(c)?;
    script.run_for_ms(3_000)?;
    script.power_loss(b);
    script.run_for_ms(2_000)?;
    let shown = script.get(a, 0, Level::Quorum)?;
    ensure(shown.values() == [first.value()], "the first put is read")?;
    let second = script.put(a, 0, Some(&shown))?;
    ensure(second.is_written(), "the second put is acknowledged by two")?;
    script.heal(fallback, &[a, b, c]);
    // Time enough for a hint, and too little for anti-entropy.
    script.run_for_ms(300)?;
    script.lose_disk(a);
    script.end()?;
    let shown = script.get(b, 0, Level::All)?;
    ensure(shown.values() == [second.value()], "the second put is there, and nothing else")
}

fn two_views_of_who_is_up_lose_nothing(script: &mut Script) -> Check {
    let (primaries, others) = script.roles(0);
    let ([a, b, c], fallback) = ([primaries[0], primaries[1], primaries[2]], others[0]);
    // One side sees only `a` and the fallback replica, the other only `b` and `c`. Both sides acknowledge.
    for node in [a, fallback] {
        script.partition(node, &[b, c]);
    }
    script.run_for_ms(3_000)?;
    let here = script.put(a, 0, None)?;
    let there = script.put(b, 0, None)?;
    ensure(here.is_written() && there.is_written(), "both sides acknowledge")?;
    // One copy is lost. The other is a hint, replayed over a link that drops it for a while.
    script.lose_disk(a);
    for node in [a, fallback] {
        script.heal(node, &[b, c]);
    }
    // Links are reported up within 30 ms. Two heartbeats later the hints would have been replayed.
    script.run_for_ms(31)?;
    script.block_silently(fallback, &[b, c]);
    script.run_for_ms(2_000)?;
    script.end()?;
    let shown = script.get(c, 0, Level::All)?;
    let mut values = shown.values();
    values.sort();
    let mut expected = [here.value(), there.value()];
    expected.sort();
    ensure(values == expected, "both puts are there, as siblings")
}

fn equal_replicas_fall_silent(script: &mut Script) -> Check {
    // Messages and hints from node 0 to node 2 are lost, so the third node has to pass the puts on.
    script.block_silently(0, &[2]);
    ensure(script.put(2, 0, None)?.is_written(), "the first put is acknowledged")?;
    // The puts fall into different phases of anti-entropy, so that states are both pushed and pulled.
    for _ in 0..8 {
        ensure(script.put(0, 0, None)?.is_written(), "the further puts are acknowledged")?;
        script.run_for_ms(190)?;
    }
    script.run_for_ms(3_000)?;
    script.check_quiet()?;
    script.end()?;
    let shown = script.get(2, 0, Level::One)?;
    ensure(shown.values().len() == 9, "the node that missed puts has them all")
}

fn late_hint_does_not_resurrect(script: &mut Script) -> Check {
    let (primaries, others) = script.roles(0);
    let ([a, b, c], fallback) = ([primaries[0], primaries[1], primaries[2]], others[0]);
    script.power_loss(c);
    script.run_for_ms(3_000)?;
    let first = script.put(a, 0, None)?;
    ensure(first.is_written(), "the put is acknowledged")?;
    script.run_for_ms(500)?;
    // Every replay of the hint is lost, but no node considers its holder down.
    script.block_silently(fallback, &[c]);
    script.start(c)?;
    script.run_for_ms(3_000)?;
    let deleted = script.delete(b, 0, &first)?;
    ensure(deleted.is_written(), "the delete is acknowledged")?;
    script.run_for_ms(3_000)?;
    // Restart both nodes, so that their in-memory state is gone when the hint is finally replayed.
    for node in [fallback, c] {
        script.power_loss(node);
        script.start(node)?;
    }
    script.heal(fallback, &[c]);
    script.run_for_ms(3_000)?;
    let shown = script.get(c, 0, Level::One)?;
    ensure(shown.values().is_empty(), "the deleted value stays deleted")?;
    script.end()?;
    script.run_for_ms(3_000)?;
    ensure(!script.is_on_a_disk(0), "the key is on no disk after hint replay")
}

impl Scenario {
    /// Runs the scenario, optionally with a mutant. Returns the result and the trace.
    pub fn run(&self, bug: Option<Mutant>) -> (Check, String) {
        let tune = |options: &mut Options| {
            options.bug = bug.map(Bug::Core);
            options.collect_period_ms = self.collect_period_ms;
            // Repair must not hide what hints do.
            options.anti_entropy_period_ms = if self.nodes > 3 { 20_000 } else { 500 };
        };
        match Script::begin(self.nodes, self.keyspaces, tune) {
            Ok(mut script) => (catch_panic(|| (self.scenario)(&mut script)), script.trace()),
            Err(violation) => (Err(violation), String::new()),
        }
    }
}
