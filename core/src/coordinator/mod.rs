//! The room where a client's request arrives: it is checked, weighed, and sent to whoever coordinates its key.
//!
//! ```text
//!   begin ─▶ checks ─▶ a primary of the key? ── no ─▶ forward, once, to one that can be reached
//!                         │ yes                          └ none can: a stand-in coordinates, if sloppy
//!                         ▼
//!               `Ask::Read`, `Ask::Write`
//! ```
//!
//! The coordinator is always a replica of the key, or stands in for one with its own actor. In: requests. Out: refusals,
//! forwarded requests, admitted requests, pages of scans. Absent: what happens to an admitted request (`reads`, `writes`).

mod check;
mod forward;
mod scan;

use crate::admitted::{Admitted, Goal};
use crate::catalog::Protocol;
use crate::hot_keys::{HotKeyView, HotKeys};
use crate::id::{Millis, OpId};
use crate::key;
use crate::mutant::Mutant;
use crate::origin::Origin;
use crate::quorum::Need;
use crate::recent::ForwardedHere;
use crate::request::{Operation, Outcome, Problem, Request, Sloppiness, WriteId};
use crate::scan::Wanted;
use crate::sight::Sight;
use crate::target::Target;
use crate::turn::load;
use crate::turn::{Asks, Turn};
use crate::version::{Context, Kind};
use forward::Forwarding;
use std::collections::BTreeMap;

/// What the coordinator wants of other rooms.
pub(crate) enum Ask {
    /// Read a key until `at_least` is found. Reads of a hot key may share an answer.
    Read { admitted: Admitted, goal: Goal, at_least: Context, is_hot: bool },
    /// Write a key.
    Write { admitted: Admitted, request: Request },
    /// Find the keys of a page, for [`Coordinator::page_found`].
    Scan(OpId, Wanted),
    /// Call [`Coordinator::coordinate`] for a get that a page needs, once the gets before it have begun.
    Get { origin: Origin, request: Request, deadline: Millis },
    /// Call [`Coordinator::page_goes_on`] once all gets of the page have begun.
    PageGoesOn(OpId),
}

/// See the head of this file.
#[derive(Default)]
pub(crate) struct Coordinator {
    forwarding: BTreeMap<OpId, Forwarding>,
    forwarded_here: ForwardedHere,
    hot_keys: HotKeys,
    pages: scan::ScanPages,
    pub(crate) asks: Asks<Ask>,
}

impl Coordinator {
    /// A request arrives.
    pub(crate) fn begin(&mut self, turn: &mut Turn, sight: &Sight, origin: Origin, request: Request) {
        match take_on(turn, sight, &request) {
            Ok((cost, deadline)) => self.coordinate(turn, sight, origin.costing(cost), request, deadline),
            Err(problem) => self.refuse(turn, sight, origin, problem),
        }
    }

    /// A request that was taken on, or is a part of one.
    pub(crate) fn coordinate(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        origin: Origin,
        request: Request,
        deadline: Millis,
    ) {
        if let Err(problem) = self.route(turn, sight, origin, request, deadline) {
            self.refuse(turn, sight, origin, problem);
        }
    }

    fn route(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        origin: Origin,
        request: Request,
        deadline: Millis,
    ) -> Result<(), Problem> {
        let Some(entry) = sight.keyspaces.by_name(&request.keyspace) else {
            return Err(sight.keyspaces.unknown(sight.config, sight.membership, request.keyspace));
        };
        let need = Need::of_level(&entry.settings, request.level, request.operation.is_write())?;
        if !key::parts(&request.key).1.is_empty() && knows_older_member(sight) {
            let reason =
                "there is a member of an earlier release, which knows no sort keys; upgrade it first";
            return Err(Problem::InvalidArgument { field: "sort_key", reason: reason.into() });
        }
        if let Operation::Scan(scan) = request.operation {
            let asked =
                scan::Asked { entry, partition: request.key, scan, level: request.level, need, deadline };
            self.scan(turn, sight, origin, asked);
            return Ok(());
        }
        let target = Target::new(entry, &request.key);
        let primaries = sight.primaries(&target).clone();
        let origin = origin.with_copies(primaries.len(), target.n());
        let sloppy = match request.sloppiness {
            Sloppiness::Keyspace => target.entry.settings.sloppy,
            Sloppiness::Strict => false,
            Sloppiness::Sloppy => true,
        };
        let admitted = Admitted { origin, target, need, sloppy, deadline, primaries };
        match forward::candidates(sight, &admitted, request.operation.is_write())? {
            Some(candidates) => self.forward(turn, sight, &admitted, request, &candidates),
            None => self.admit(turn, sight, admitted, request),
        }
    }

    /// This node coordinates the request, unless its key is too hot.
    fn admit(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        admitted: Admitted,
        request: Request,
    ) -> Result<(), Problem> {
        let target = &admitted.target;
        debug_assert!(
            admitted.sloppy || admitted.primaries.contains(&turn.config.node),
            "only a primary coordinates a strict request"
        );
        self.hot_keys
            .note(turn.now, target, request.operation.is_write())
            .inspect_err(|_| turn.counters.too_hot += 1)?;
        let (goal, tokens) = match request.operation {
            Operation::Get { want, at_least } => (Goal::Get(want), at_least),
            Operation::Query { path, at_least } => (Goal::Query { path }, at_least),
            Operation::GetOutcome(WriteId::Request(_))
                if target.entry.settings.policy.kind() == Kind::Lattice =>
            {
                let reason =
                    "a lattice is asked by the dot; or send the write again, it counts once".to_owned();
                return Err(Problem::InvalidArgument { field: "request_id", reason });
            }
            Operation::GetOutcome(write) => (Goal::Outcome(write), Vec::new()),
            _ => {
                self.asks.push(Ask::Write { admitted, request });
                return Ok(());
            }
        };
        let mut at_least = Context::default();
        for token in tokens.iter().filter(|_| !turn.mutant(Mutant::SessionIgnored)) {
            let context = sight.opened(target, token)?;
            at_least.seen.join(&context.seen);
            at_least.stamp = at_least.stamp.max(context.stamp);
        }
        if matches!(goal, Goal::Query { .. }) && target.entry.settings.policy.kind() != Kind::Lattice {
            let reason = "queries need a lattice keyspace with a replicated type".to_owned();
            return Err(Problem::InvalidArgument { field: "path", reason });
        }
        let is_hot = self.hot_keys.is_read_often(turn.now, target, turn.config.shared_reads_per_s);
        self.asks.push(Ask::Read { admitted, goal, at_least, is_hot });
        Ok(())
    }

    /// Tells whoever asked, be it a page of a scan.
    pub(crate) fn answer(&mut self, turn: &mut Turn, sight: &Sight, origin: Origin, outcome: Outcome) {
        let Origin::Scan { page, place } = origin else { return origin.answer(turn, sight, outcome) };
        turn.counters.refused += u64::from(matches!(outcome, Outcome::Failed(_)));
        self.item_got(turn, sight, page, place, outcome);
    }

    fn refuse(&mut self, turn: &mut Turn, sight: &Sight, origin: Origin, problem: Problem) {
        self.answer(turn, sight, origin, Outcome::Failed(problem));
    }

    /// The keys that are asked for most, the hottest first.
    pub(crate) fn hot_keys(&self, now: Millis) -> Vec<HotKeyView> {
        self.hot_keys.top(now)
    }
}

/// Takes a request on if it is sound, in time, and there is room. Answers its cost and its deadline.
fn take_on(turn: &mut Turn, sight: &Sight, request: &Request) -> Result<(u32, Millis), Problem> {
    check::check(request)?;
    let (now, config) = (turn.now, turn.config);
    let patience = request.timeout_ms.unwrap_or(config.timeout_ms).clamp(1, config.timeout_ms_max);
    let patience =
        sight.membership.patience_left(request.until, patience).inspect_err(|_| turn.counters.late += 1)?;
    let cost = load::cost(&request.operation);
    turn.load().admit(now, cost, config).inspect_err(|_| turn.counters.shed += 1)?;
    Ok((cost, now.after(patience)))
}

/// Whether this node, or one that is linked, does not speak protocol 4.
fn knows_older_member(sight: &Sight) -> bool {
    sight.config.protocol < Protocol::V4 || sight.membership.linked().any(|node| !sight.speaks_v4(node))
}
