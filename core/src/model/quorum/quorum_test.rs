//! Runs the cases in `write_cases.txt` and `read_cases.txt`. Each file's header describes its format.

use super::read::{self, ReadQuorum};
use super::write::{self, WriteQuorum};
use super::{QuorumTracker, Verdict};
use crate::base::id::{Millis, NodeId, OpId};
use crate::model::request::Acks;
use crate::model::version::{KeyState, Kind};

const PRIMARIES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Runs each case. `begin` creates the quorum, and `answer` applies one reply and describes the result.
fn play<Q>(
    text: &str,
    begin: fn(NodeId, Vec<QuorumTracker>) -> Q,
    answer: fn(&mut Q, NodeId, &str) -> Vec<String>,
) {
    let node = |word: &str| NodeId(word.parse().expect("a node is a number"));
    let tracker = |words: &str| match words.split_once(' ') {
        Some((needed, sort @ ("strict" | "sloppy"))) => {
            QuorumTracker::new(needed.parse().unwrap(), sort == "sloppy")
        }
        _ => panic!("no quorum: {words}"),
    };
    let cases: Vec<&str> = text.split("\n\n").skip(1).collect();
    assert!(!cases.is_empty());
    for case in cases {
        let lines: Vec<&str> = case.lines().collect();
        let (own, trackers) = lines[1].trim_start_matches("at ").split_once(": ").expect(case);
        let mut quorum = begin(node(own), trackers.split(", ").map(tracker).collect());
        for line in &lines[2..] {
            let (said, expected) = line.split_once(" -> ").expect(line);
            let (from, said) = said.split_once(' ').expect(line);
            assert_eq!(answer(&mut quorum, node(from), said).join(", "), expected, "`{line}` in:\n{case}");
        }
    }
}

fn met(acks: Acks) -> String {
    let name = |node: &NodeId| format!(" {}{}", node.0, if acks.fallbacks.contains(node) { "*" } else { "" });
    format!("met{}", acks.replicas.iter().map(name).collect::<String>())
}

fn words(verdict: Verdict) -> String {
    match verdict {
        Verdict::Ask(node) => format!("ask {}", node.0),
        other => format!("{other:?}").to_lowercase(),
    }
}

#[test]
fn writes_go_as_their_cases_say() {
    let begin = |own, trackers| WriteQuorum::new(own, &PRIMARIES, (1..).map(OpId).zip(trackers).collect());
    play(include_str!("write_cases.txt"), begin, |quorum, from, said| {
        let answer = match said {
            "durable" => write::Answer::Durable,
            "missing" => write::Answer::Missing { fallbacks: &[NodeId(8), NodeId(9)] },
            other => panic!("no answer: {other}"),
        };
        match quorum.add_result(from, answer) {
            Verdict::Met => quorum.take_met().map(|(_, acks)| met(acks)).collect(),
            other => vec![words(other)],
        }
    });
}

#[test]
fn reads_go_as_their_cases_say() {
    let begin = |own, mut trackers: Vec<QuorumTracker>| {
        let mut quorum = ReadQuorum::new(own, PRIMARIES.into(), trackers.remove(0).with_primary());
        let all = PRIMARIES.into_iter().chain(quorum.tracker.is_sloppy().then_some(NodeId(9)));
        quorum.set_candidates(all.filter(|node| *node != own).rev().collect());
        (own, quorum)
    };
    play(include_str!("read_cases.txt"), begin, |(own, quorum), from, said| {
        let (now, digest) = (Millis(0), KeyState::empty(Kind::Lattice).digest());
        let (said, what) = said.split_once(' ').unwrap_or((said, ""));
        let has_value = what == "a value" || (quorum.tracker.has_value && what != "its delete");
        let answer = match said {
            "holds" => read::Answer::Holds(digest),
            "refilling" => read::Answer::Rebuilding(digest),
            "refused" => read::Answer::Refused,
            other => panic!("no answer: {other}"),
        };
        let verdicts = if from == *own {
            quorum.add_own(answer, has_value);
            match quorum.tracker.missing() {
                0 => vec![Verdict::Met],
                missing => (0..missing).filter_map(|_| quorum.ask_best(now)).map(Verdict::Ask).collect(),
            }
        } else {
            vec![quorum.add_result(now, from, answer, has_value)]
        };
        match verdicts[..] {
            [Verdict::Met] => vec![met(quorum.tracker.clone().into_acks())],
            _ => verdicts.into_iter().map(words).collect(),
        }
    });
}
