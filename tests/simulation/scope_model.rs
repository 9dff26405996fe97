//! An exhaustive model check of one delete, its garbage collection, one membership change and its abort: the
//! deleted value never comes back.
//!
//! Before the change, nodes 0 and 1 are the key's primaries, 2 is its fallback replica, and 3 is outside its scope.
//!
//! It models the rules in `docs/decisions/repair.md`; the simulator tests the code (`--profile
//! scopes`). Each node acts on its own metadata. `Copy`, `Join` and `Switch` are one phase here, because
//! tombstone GC treats them alike. One message may be late, and one node may crash. Lost writes, which
//! the phases prevent, and lost disks are not modelled.

use std::collections::{BTreeSet, HashSet};

const NODES: usize = 4;

/// The complete rules, or the rules with one of them left out.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Rules {
    All,
    StrayNotAsked,
    HintOutlivesScope,
    CollectsWhileMoving,
    EndsBeforeDrops,
    ComparesOnlyPrimaries,
    ResumesBeforeDrops,
    IgnoresReplacedChange,
    IgnoresRecordOnFallback,
    EvictsMarkersWhenFull,
}

/// What the membership change means for the key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Change {
    /// Node 3 becomes the first primary, and 1 the fallback replica.
    #[default]
    ShiftsScope,
    /// Node 3 replaces 1.
    MovesPrimary,
    /// Node 3 replaces 2.
    MovesFallback,
    KeepsScope,
    /// The scope stays, but node 3 has a former copy from a change that this one has replaced.
    ReplacesAnother,
    /// The scope stays, but the fallback replica has a former copy that it has not swept yet.
    InterruptsSweep,
}

/// A node's state of the key. A later variant replaces an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum State {
    #[default]
    Nothing,
    Value,
    Tombstone,
}

/// The versions of the metadata, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Plan {
    #[default]
    Before,
    Moving,
    Settled,
    Ended,
}

impl Plan {
    fn is_changing(self) -> bool {
        matches!(self, Plan::Moving | Plan::Settled)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    plan: Plan,
    copy: State,
    /// Whether the node has a hint with the value.
    has_hint: bool,
    has_gc_marker: bool,
}

/// A GC round under its coordinator's plan. `confirmed` and `held` are bit masks of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Round {
    plan: Plan,
    confirmed: u8,
    held: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Model {
    nodes: [Node; NODES],
    change: Change,
    chosen: Plan,
    is_aborted: bool,
    /// A delayed message with the value: its sender, receiver and plan.
    late: Option<(usize, usize, Plan)>,
    round: Option<Round>,
    has_deleted: bool,
    has_crashed: bool,
    has_collected: bool,
}

impl Model {
    fn first(change: Change, rules: Rules) -> Model {
        // No counterexample needs the crash, and they are found sooner without it.
        let mut first = Model { change, has_crashed: rules != Rules::All, ..Model::default() };
        first.nodes[0].copy = State::Value;
        match change {
            Change::ShiftsScope | Change::KeepsScope => return first,
            Change::MovesPrimary | Change::MovesFallback => {}
            Change::ReplacesAnother => first.nodes[3].copy = State::Value,
            Change::InterruptsSweep => first.nodes[2].copy = State::Value,
        }
        // Before these changes, nothing is collected or nothing differs from the cases above.
        first.chosen = Plan::Moving;
        for node in &mut first.nodes {
            node.plan = Plan::Moving;
        }
        first
    }

    fn may_collect(&self, rules: Rules, plan: Plan) -> bool {
        if !plan.is_changing() || rules == Rules::CollectsWhileMoving {
            return true;
        }
        match self.change {
            Change::KeepsScope | Change::InterruptsSweep => true,
            Change::ShiftsScope | Change::MovesPrimary => {
                plan == Plan::Settled && rules == Rules::ResumesBeforeDrops
            }
            Change::MovesFallback => rules == Rules::ComparesOnlyPrimaries,
            Change::ReplacesAnother => rules == Rules::IgnoresReplacedChange,
        }
    }

    /// Returns the primaries of the key under a plan, the owner first, and the fallback replica.
    fn roles(&self, plan: Plan) -> (&'static [usize], usize) {
        let has_moved = plan >= Plan::Settled && !self.is_aborted;
        match self.change {
            Change::ShiftsScope | Change::MovesPrimary if plan == Plan::Moving => (&[0, 1, 3], 2),
            Change::ShiftsScope if has_moved => (&[3, 0], 1),
            Change::MovesPrimary if has_moved => (&[0, 3], 2),
            Change::MovesFallback if has_moved => (&[0, 1], 3),
            _ => (&[0, 1], 2),
        }
    }

    fn with(&self, change: impl FnOnce(&mut Model)) -> Model {
        let mut next = *self;
        change(&mut next);
        next
    }

    /// Delivers a state that was sent under `plan`.
    fn arrives(&mut self, to: usize, plan: Plan, state: State) {
        let ((holders, fallback), node) = (self.roles(plan), &mut self.nodes[to]);
        if node.plan == plan && !(node.has_gc_marker && state == State::Value) {
            node.copy = if holders.contains(&to) { node.copy.max(state) } else { node.copy };
            node.has_hint |= to == fallback && state == State::Value;
        }
    }

    /// Appends a node's steps: replication, repair, hints, verification scans, deletes, crashes and timeouts.
    fn steps_of_node(&self, rules: Rules, at: usize, next: &mut Vec<Model>) {
        let node = self.nodes[at];
        let (holders, fallback) = self.roles(node.plan);
        let has_value = (node.copy == State::Value || node.has_hint) && !node.has_gc_marker;
        for &to in holders.iter().chain([&fallback]).filter(|to| **to != at) {
            if has_value {
                next.push(self.with(|it| it.arrives(to, node.plan, State::Value)));
                next.extend(self.late.is_none().then(|| self.with(|it| it.late = Some((at, to, node.plan)))));
            }
            if node.copy == State::Tombstone {
                next.push(self.with(|it| it.arrives(to, node.plan, State::Tombstone)));
            }
        }
        let all_have = |state| holders.iter().all(|holder| self.nodes[*holder].copy >= state);
        if all_have(State::Value) {
            next.push(self.with(|it| it.nodes[at].has_hint = false));
        }
        if node.plan >= Plan::Settled && !holders.contains(&at) && all_have(node.copy) {
            next.push(self.with(|it| it.nodes[at].copy = State::Nothing));
        }
        if !self.has_deleted && holders.contains(&at) && node.copy == State::Value {
            next.push(self.with(|it| (it.nodes[at].copy, it.has_deleted) = (State::Tombstone, true)));
        }
        if node.plan < self.chosen {
            let has_gc_marker =
                node.has_gc_marker && (self.has_collected || self.may_collect(rules, self.chosen));
            next.push(self.with(|it| it.nodes[at] = Node { plan: self.chosen, has_gc_marker, ..node }));
        }
        if !self.has_crashed {
            let late = self.late.filter(|(from, to, _)| ![*from, *to].contains(&at));
            next.push(
                self.with(|it| (it.nodes[at].has_gc_marker, it.late, it.has_crashed) = (false, late, true)),
            );
        }
        // A GC marker outlasts every message and every round.
        if (self.late.is_none() || rules == Rules::EvictsMarkersWhenFull) && self.round.is_none() {
            next.push(self.with(|it| it.nodes[at].has_gc_marker = false));
        }
    }

    fn steps_of_metadata_log(&self, rules: Rules, next: &mut Vec<Model>) {
        let all_know = self.nodes.iter().all(|node| node.plan == self.chosen);
        let (holders, fallback) = self.roles(self.chosen);
        let is_done = |(at, node): (usize, &Node)| {
            let has_dropped = node.copy == State::Nothing || rules == Rules::EndsBeforeDrops;
            let may_hint = !node.has_hint || at == fallback || rules == Rules::HintOutlivesScope;
            holders.contains(&at) || (has_dropped && may_hint)
        };
        let choose = |plan, is_aborted| self.with(|it| (it.chosen, it.is_aborted) = (plan, is_aborted));
        match self.chosen {
            Plan::Before => next.push(choose(Plan::Moving, false)),
            Plan::Moving => {
                next.push(choose(Plan::Settled, true));
                next.extend(all_know.then(|| choose(Plan::Settled, false)));
            }
            Plan::Settled if all_know && self.nodes.iter().enumerate().all(is_done) => {
                next.push(choose(Plan::Ended, self.is_aborted));
            }
            Plan::Settled | Plan::Ended => {}
        }
    }

    fn steps_of_tombstone_gc(&self, rules: Rules, next: &mut Vec<Model>) {
        let Some(round) = self.round else {
            let owners = (0..NODES).filter(|at| self.roles(self.nodes[*at].plan).0[0] == *at);
            let plans = owners
                .map(|at| self.nodes[at].plan)
                .filter(|plan| self.may_collect(rules, *plan) && !self.has_collected);
            return next.extend(
                plans.map(|plan| self.with(|it| it.round = Some(Round { plan, confirmed: 0, held: 0 }))),
            );
        };
        let (holders, fallback) = self.roles(round.plan);
        let fallback = (rules != Rules::StrayNotAsked).then_some(fallback);
        let scope = || holders.iter().copied().chain(fallback);
        let all: u8 = scope().map(|at| 1 << at).sum();
        next.push(self.with(|it| it.round = None));
        for at in scope().filter(|at| self.nodes[*at].plan == round.plan) {
            let node = self.nodes[at];
            let has_agreed_record = if holders.contains(&at) {
                node.copy == State::Tombstone
            } else {
                node.copy == State::Nothing
                    || !round.plan.is_changing()
                    || rules == Rules::IgnoresRecordOnFallback
            };
            if round.held == all && node.copy == State::Tombstone {
                let closed = Node { copy: State::Nothing, has_gc_marker: true, ..node };
                next.push(self.with(|it| (it.nodes[at], it.has_collected) = (closed, true)));
            } else if round.confirmed == all && node.has_gc_marker {
                next.push(self.with(|it| it.round = Some(Round { held: round.held | 1 << at, ..round })));
            } else if round.confirmed >> at & 1 == 0 && !node.has_hint && has_agreed_record {
                let round = Some(Round { confirmed: round.confirmed | 1 << at, ..round });
                next.push(self.with(|it| (it.round, it.nodes[at].has_gc_marker) = (round, true)));
            }
        }
    }

    /// Returns whether a primary holds the value after its tombstone was collected.
    fn has_resurrected(&self) -> bool {
        let shows =
            |(at, node): (usize, &Node)| node.copy == State::Value && self.roles(node.plan).0.contains(&at);
        self.has_collected && self.nodes.iter().enumerate().any(shows)
    }
}

/// Returns all reachable states. Fails with a state in which the value is back.
fn search(change: Change, rules: Rules) -> Result<HashSet<Model>, Model> {
    let first = Model::first(change, rules);
    let (mut known, mut open) = (HashSet::from([first]), vec![first]);
    while let Some(model) = open.pop() {
        if model.has_resurrected() {
            return Err(model);
        }
        let mut next = Vec::new();
        (0..NODES).for_each(|at| model.steps_of_node(rules, at, &mut next));
        model.steps_of_metadata_log(rules, &mut next);
        model.steps_of_tombstone_gc(rules, &mut next);
        if let Some((_, to, plan)) = model.late {
            next.extend([
                model.with(|it| it.arrives(to, plan, State::Value)),
                model.with(|it| it.late = None),
            ]);
        }
        open.extend(next.into_iter().filter(|model| known.insert(*model)));
    }
    Ok(known)
}

#[test]
#[ignore = "exhaustive: searches a model"]
fn exhaustive_no_order_of_a_collection_a_change_of_members_and_an_abort_brings_a_value_back() {
    let cases: [(Change, &[Plan]); 6] = [
        (Change::ShiftsScope, &[Plan::Before, Plan::Ended]),
        (Change::MovesPrimary, &[Plan::Ended]),
        (Change::MovesFallback, &[Plan::Ended]),
        (Change::KeepsScope, &[Plan::Before, Plan::Moving, Plan::Settled, Plan::Ended]),
        (Change::ReplacesAnother, &[Plan::Ended]),
        (Change::InterruptsSweep, &[Plan::Settled, Plan::Ended]),
    ];
    for (change, expected) in cases {
        let states = search(change, Rules::All).expect("the value stays deleted");
        println!("{change:?}: {} states", states.len());
        for is_aborted in [false, true] {
            let collected = states.iter().filter(|it| it.has_collected && it.is_aborted == is_aborted);
            let plans: BTreeSet<Plan> = collected.filter_map(|it| it.round).map(|round| round.plan).collect();
            assert!(plans.iter().eq(expected), "{change:?} collects in {plans:?}; aborted: {is_aborted}");
        }
    }
}

#[test]
#[ignore = "exhaustive: searches a model"]
fn exhaustive_each_rule_of_the_scope_is_needed() {
    for (change, rules) in [
        (Change::ShiftsScope, Rules::StrayNotAsked),
        (Change::ShiftsScope, Rules::HintOutlivesScope),
        (Change::ShiftsScope, Rules::CollectsWhileMoving),
        (Change::ShiftsScope, Rules::EndsBeforeDrops),
        (Change::MovesFallback, Rules::ComparesOnlyPrimaries),
        (Change::MovesPrimary, Rules::ResumesBeforeDrops),
        (Change::ReplacesAnother, Rules::IgnoresReplacedChange),
        (Change::InterruptsSweep, Rules::IgnoresRecordOnFallback),
        (Change::KeepsScope, Rules::EvictsMarkersWhenFull),
    ] {
        assert!(search(change, rules).is_err(), "{rules:?}");
    }
}
