//! The plan of `--partitions`: isolations, splits and one-way partitions in turn, with short pauses.

use super::{Action, Fault, Kind};
use crate::cluster::network::Direction;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use std::{ops::Range, time::Duration};

/// Longer than a client's attempt of three seconds, so that it retries elsewhere and builds on the retry.
const CUT_MS: Range<u64> = 4_500..7_000;
/// Long enough for clients to change sides more than once.
const SPLIT_MS: Range<u64> = 8_000..15_000;
/// Sometimes too short for repair, so that a partition meets the remains of the one before.
const PAUSE_MS: Range<u64> = 1_500..4_000;

/// Returns an endless sequence of network partitions.
pub(crate) fn plan(seed: u64, nodes: usize) -> impl Iterator<Item = Fault> {
    let mut rng = StdRng::seed_from_u64(seed);
    (0..3).cycle().map(move |turn| {
        let mut order: Vec<usize> = (0..nodes).collect();
        order.shuffle(&mut rng);
        let cut = |direction| (Kind::Cut, Action::Cut { peers: order[1..].to_vec(), direction }, CUT_MS);
        let (kind, action, length_ms) = match turn {
            0 => cut(Direction::Both),
            1 => (Kind::Part, Action::Part { minority: order[..(nodes - 1) / 2].to_vec() }, SPLIT_MS),
            _ => cut(if rng.random() { Direction::Inbound } else { Direction::Outbound }),
        };
        let length = Duration::from_millis(rng.random_range(length_ms));
        let pause = Duration::from_millis(rng.random_range(PAUSE_MS));
        Fault { kind, node: order[0], action, length, pause }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_three_kinds_take_turns() {
        for (number, fault) in plan(1, 5).take(30).enumerate() {
            match (number % 3, fault.among(&[0, 1, 2, 3, 4]).action) {
                (1, Action::Part { minority }) => assert_eq!(minority.len(), 2),
                (turn @ (0 | 2), Action::Cut { peers, direction }) => {
                    assert_eq!((peers.len(), direction == Direction::Both), (4, turn == 0));
                }
                other => panic!("{other:?}"),
            }
        }
    }
}
