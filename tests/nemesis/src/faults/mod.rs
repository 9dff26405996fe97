//! The fault plan: an endless sequence of faults, each with its target, its duration and the pause after it.
//!
//! The plan depends only on the seed, not on how the cluster behaves. `inflict` carries it out.
//!
//! Faults stay within what N = 3 and W = 2 tolerate, because data loss beyond that is not a bug. There is one
//! fault at a time, so it affects one node, or a minority that stays connected internally. No disk is lost or
//! rolled back until the previous one is rebuilt, although other faults continue during the rebuild. A
//! membership change does not count as a node fault, so one other fault may accompany it. The same goes for the
//! loss of a second datacenter. `full_disks` and `voters` affect most members, but cost no acknowledged write.
//! `administration` and `users` run other commands beside all of them.

mod administration;
mod datacenter;
mod full_disks;
pub(crate) mod inflict;
mod members;
mod operator;
pub(crate) mod partitions;
pub(crate) mod rebuild;
mod users;
mod voters;

use crate::{
    cluster::{Capabilities, network::Direction},
    history::Micros,
};
use clap::ValueEnum;
use members::{Change, Disturbance, PHASES, Role};
use merganser_client::proto::Phase;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom, seq::SliceRandom};
use std::time::Duration;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Kind {
    /// SIGKILL, then a restart.
    Kill,
    /// SIGSTOP, then SIGCONT.
    Pause,
    /// Packets between a node and one or all peers are dropped, in one direction or both.
    Cut,
    /// A minority of the nodes is partitioned from the others, in both directions.
    Part,
    /// Syncs fail with EIO. The process must exit, and is restarted.
    FailedSync,
    /// The node's disk is filled completely.
    FullDisk,
    /// The disks of all members, or of all but one, are filled at once.
    FullDisks,
    /// The data directory is removed while the node is stopped.
    LostDisk,
    /// The data directory is restored from an old copy.
    OldDisk,
    /// Bytes of a table are corrupted while the node is stopped.
    Rot,
    /// The node's clock is shifted.
    Clock,
    /// A second datacenter is added and destroyed, and the operator follows the cluster's advice, usually during
    /// another fault.
    LostDatacenter,
    /// Two of three voters lose their disks, and the operator follows the cluster's advice.
    LostVoters,
    /// A member joins, leaves, is replaced or changes its weight, usually together with another fault, an
    /// abort or a competing change.
    Members,
}

impl Kind {
    pub(crate) const ALL: [Kind; 14] = [
        Kind::Kill,
        Kind::Pause,
        Kind::Cut,
        Kind::Part,
        Kind::FailedSync,
        Kind::FullDisk,
        Kind::FullDisks,
        Kind::LostDisk,
        Kind::OldDisk,
        Kind::Rot,
        Kind::Clock,
        Kind::LostDatacenter,
        Kind::LostVoters,
        Kind::Members,
    ];

    /// Returns the name used on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Kill => "kill",
            Kind::Pause => "pause",
            Kind::Cut => "cut",
            Kind::Part => "part",
            Kind::FailedSync => "failed-sync",
            Kind::FullDisk => "full-disk",
            Kind::FullDisks => "full-disks",
            Kind::LostDisk => "lost-disk",
            Kind::OldDisk => "old-disk",
            Kind::Rot => "rot",
            Kind::Clock => "clock",
            Kind::LostDatacenter => "lost-datacenter",
            Kind::LostVoters => "lost-voters",
            Kind::Members => "members",
        }
    }

    /// Returns whether the target may lack acknowledged writes afterwards.
    pub(crate) fn loses_data(self) -> bool {
        matches!(self, Kind::LostDisk | Kind::OldDisk | Kind::Rot)
    }

    /// Returns whether this kind changes the members, and so needs spare machines.
    pub(crate) fn changes_members(self) -> bool {
        matches!(self, Kind::LostDatacenter | Kind::Members)
    }

    /// Returns whether this kind may occur during a membership change.
    fn may_accompany(self) -> bool {
        !self.changes_members() && self != Kind::LostVoters
    }

    fn possible(self, capabilities: &Capabilities) -> bool {
        match self {
            Kind::Kill | Kind::Pause | Kind::LostDisk | Kind::OldDisk | Kind::Rot => true,
            Kind::LostDatacenter | Kind::LostVoters | Kind::Members => true,
            Kind::Cut | Kind::Part => capabilities.partition,
            Kind::FailedSync => capabilities.trace,
            Kind::FullDisk | Kind::FullDisks => capabilities.fill,
            Kind::Clock => capabilities.clock.is_some(),
        }
    }
}

/// Returns the `wanted` kinds that are possible on this machine. An empty list means all kinds.
pub(crate) fn possible(wanted: &[Kind], capabilities: &Capabilities) -> Vec<Kind> {
    let wanted = if wanted.is_empty() { Kind::ALL.as_slice() } else { wanted };
    let mut kinds: Vec<Kind> = wanted.iter().copied().filter(|kind| kind.possible(capabilities)).collect();
    kinds.sort();
    kinds.dedup();
    kinds
}

/// A fault's kind together with its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Kill,
    Pause,
    Cut {
        peers: Vec<usize>,
        direction: Direction,
    },
    Part {
        /// The nodes of the minority, including the target.
        minority: Vec<usize>,
    },
    FailedSync,
    FullDisk,
    FullDisks {
        spares_one: bool,
    },
    LostDisk,
    /// The copy is taken after a clean shutdown, or after a kill.
    OldDisk {
        clean: bool,
    },
    /// `random` determines which bytes are corrupted.
    Rot {
        random: u64,
    },
    Clock {
        offset_ms: i64,
    },
    /// The datacenter is destroyed in this phase of its addition.
    LostDatacenter {
        phase: Phase,
        beside: Option<Box<Fault>>,
    },
    /// The victims restart on empty disks before the recovery, or else after it.
    LostVoters {
        restarts_first: bool,
    },
    Members(Change),
}

/// One planned fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) kind: Kind,
    /// The target. In the plan, it is an index into the list of members.
    pub(crate) node: usize,
    pub(crate) action: Action,
    pub(crate) length: Duration,
    /// The time without faults that follows.
    pub(crate) pause: Duration,
}

/// The largest clock offset, in either direction.
const CLOCK_OFFSET_MS_MAX: i64 = 2_000;

/// The largest resulting skew between two clocks, plus one second.
pub(crate) const CLOCK_SKEW_US_MAX: Micros = CLOCK_OFFSET_MS_MAX as Micros * 2_000 + 1_000_000;

/// An endless iterator of faults.
#[derive(Debug)]
pub(crate) struct Plan {
    rng: StdRng,
    kinds: Vec<Kind>,
    nodes: usize,
    /// The kinds left in the current round. Each kind occurs once per round, and membership changes half as
    /// often as all others together.
    round: Vec<Kind>,
    /// The targets left in the current round of membership changes. Each role gets a fault once in each
    /// phase.
    targets: Vec<(Role, Phase)>,
    /// The current number of members, followed by the number after each change.
    sizes: Vec<usize>,
    short_run: bool,
}

impl Plan {
    /// Creates a plan. `short_run` shortens all faults and pauses.
    pub(crate) fn new(seed: u64, kinds: Vec<Kind>, nodes: usize, short_run: bool) -> Plan {
        Plan {
            rng: StdRng::seed_from_u64(seed),
            kinds,
            nodes,
            round: Vec::new(),
            targets: Vec::new(),
            sizes: Vec::new(),
            short_run,
        }
    }

    /// Makes membership changes cycle through these cluster sizes.
    pub(crate) fn through(self, sizes: &[u8]) -> Plan {
        Plan { sizes: sizes.iter().copied().map(usize::from).collect(), ..self }
    }

    fn change(&mut self) -> Change {
        let turned = self.sizes.len().min(1);
        self.sizes.rotate_left(turned);
        let disturbance = match self.rng.random_range(0..11) {
            0 => Disturbance::None,
            1 => Disturbance::Abort(PHASES[self.rng.random_range(0..PHASES.len())]),
            2 => Disturbance::Rival,
            3 => Disturbance::Death,
            4 => Disturbance::Queue,
            _ => {
                if self.targets.is_empty() {
                    self.targets =
                        Role::ALL.iter().flat_map(|role| PHASES.map(|phase| (*role, phase))).collect();
                    self.targets.shuffle(&mut self.rng);
                }
                let (role, phase) = self.targets.swap_remove(0);
                let others: Vec<Kind> =
                    self.kinds.iter().copied().filter(|kind| kind.may_accompany()).collect();
                let kind = others.choose(&mut self.rng).copied().unwrap_or(Kind::Kill);
                Disturbance::Fault(role, phase, Box::new(self.fault(kind)))
            }
        };
        Change { size: self.sizes.first().copied(), disturbance, seed: self.rng.random() }
    }

    fn fault(&mut self, kind: Kind) -> Fault {
        let node = self.rng.random_range(0..self.nodes);
        let action = self.action(kind, node);
        let (shortest, longest) = match (kind, self.short_run) {
            (_, true) => (1_000, 3_000),
            // Some restarts are too quick for the failure detector.
            (Kind::Kill, _) => (0, 12_000),
            (Kind::Pause, _) => (500, 15_000),
            (Kind::Cut | Kind::Part | Kind::FullDisk | Kind::FullDisks, _) => (3_000, 25_000),
            (Kind::Clock, _) => (10_000, 25_000),
            (Kind::FailedSync | Kind::Rot | Kind::LostDatacenter | Kind::Members, _) => (0, 5_000),
            (Kind::LostDisk | Kind::OldDisk | Kind::LostVoters, _) => (2_000, 12_000),
        };
        let length = Duration::from_millis(self.rng.random_range(shortest..=longest));
        let pauses = if self.short_run { 500..=2_000 } else { 2_000..=10_000 };
        let pause = Duration::from_millis(self.rng.random_range(pauses));
        Fault { kind, node, action, length, pause }
    }

    fn action(&mut self, kind: Kind, node: usize) -> Action {
        let rng = &mut self.rng;
        match kind {
            Kind::Members => Action::Members(self.change()),
            Kind::LostDatacenter => {
                let phase = PHASES[rng.random_range(0..PHASES.len())];
                // A second lost disk could be the last voter's.
                let mut kinds = self.kinds.clone();
                kinds.retain(|kind| kind.may_accompany() && !kind.loses_data());
                let beside = kinds.choose(rng).copied().map(|kind| Box::new(self.fault(kind)));
                Action::LostDatacenter { phase, beside }
            }
            Kind::Kill => Action::Kill,
            Kind::Pause => Action::Pause,
            Kind::FailedSync => Action::FailedSync,
            Kind::FullDisk => Action::FullDisk,
            Kind::FullDisks => Action::FullDisks { spares_one: rng.random() },
            Kind::LostVoters => Action::LostVoters { restarts_first: rng.random() },
            Kind::LostDisk => Action::LostDisk,
            Kind::OldDisk => Action::OldDisk { clean: rng.random() },
            Kind::Rot => Action::Rot { random: rng.random() },
            Kind::Cut => {
                let mut peers: Vec<usize> = (0..self.nodes).filter(|peer| *peer != node).collect();
                if rng.random_bool(0.4) {
                    peers = vec![peers[rng.random_range(0..peers.len())]];
                }
                let directions = [Direction::Inbound, Direction::Outbound, Direction::Both];
                Action::Cut { peers, direction: directions[rng.random_range(0..directions.len())] }
            }
            Kind::Part => {
                let mut others: Vec<usize> = (0..self.nodes).filter(|other| *other != node).collect();
                others.shuffle(rng);
                others.truncate((self.nodes - 1) / 2 - 1);
                others.push(node);
                others.sort_unstable();
                Action::Part { minority: others }
            }
            Kind::Clock => {
                let size = rng.random_range(100..=CLOCK_OFFSET_MS_MAX);
                Action::Clock { offset_ms: if rng.random() { size } else { -size } }
            }
        }
    }
}

impl Iterator for Plan {
    type Item = Fault;

    /// Returns `None` only if no kind of fault is possible.
    fn next(&mut self) -> Option<Fault> {
        if self.round.is_empty() {
            self.round.clone_from(&self.kinds);
            if self.kinds.contains(&Kind::Members) {
                self.round.extend(vec![Kind::Members; (self.kinds.len() / 2).saturating_sub(1)]);
            }
            self.round.shuffle(&mut self.rng);
        }
        let kind = self.round.pop()?;
        Some(self.fault(kind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_a_plan() {
        let plan = |seed| Plan::new(seed, Kind::ALL.to_vec(), 3, false).take(100).collect::<Vec<_>>();
        assert_eq!(plan(7), plan(7));
        assert_ne!(plan(7), plan(8));
    }

    #[test]
    fn each_round_has_each_kind_and_victims_are_nodes() {
        let plan: Vec<Fault> = Plan::new(1, Kind::ALL.to_vec(), 5, false).take(120).collect();
        for round in plan.chunks(20) {
            let mut kinds: Vec<Kind> = round.iter().map(|fault| fault.kind).collect();
            kinds.sort();
            assert_eq!((&kinds[..14], &kinds[13..]), (&Kind::ALL[..], &[Kind::Members; 7][..]));
        }
        for fault in plan {
            assert!(fault.node < 5);
            if let Action::Cut { peers, .. } = &fault.action {
                assert!(!peers.is_empty() && !peers.contains(&fault.node), "{fault:?}");
            }
            if let Action::Part { minority } = &fault.action {
                assert!(minority.len() == 2 && minority.contains(&fault.node), "{fault:?}");
            }
        }
    }

    #[test]
    fn faults_without_the_needed_privileges_are_skipped() {
        let none = possible(&[], &Capabilities::default());
        assert_eq!(
            none,
            [
                Kind::Kill,
                Kind::Pause,
                Kind::LostDisk,
                Kind::OldDisk,
                Kind::Rot,
                Kind::LostDatacenter,
                Kind::LostVoters,
                Kind::Members
            ]
        );
        let all = Capabilities {
            partition: true,
            fill: true,
            trace: true,
            clock: Some("x".into()),
            missing: Vec::new(),
        };
        assert_eq!(possible(&[], &all), Kind::ALL);
        assert_eq!(possible(&[Kind::Cut, Kind::Cut], &all), [Kind::Cut]);
        assert!(possible(&[Kind::Cut], &Capabilities::default()).is_empty());
        assert_eq!(Plan::new(1, Vec::new(), 3, false).next(), None);
    }
}
