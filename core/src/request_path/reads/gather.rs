//! Gathers the replies for a read's quorum and joins them into one state.
//!
//! ```text
//!   local copy ─▶ digests of R-1 others ─▶ enough ─▶ `at_least` is covered ─▶ `repair`
//!                   │ differs: whole state ─▶ joined  └ not covered: ask all reachable replicas
//!                   │ late: one more replica (hedge)
//! ```

use super::latency::Latencies;
use super::{Action, Awaits, Read, Reads, Task, quorum_of};
use crate::base::id::{Dot, Millis, NodeId, OpId, Ticket};
use crate::base::mutant::mutant;
use crate::cluster::placement::Copies;
use crate::model::quorum::read::Answer;
use crate::model::quorum::{Scope, Verdict};
use crate::model::request::Problem;
use crate::model::version::{KeyState, codec};
use crate::protocol::event::{Effect, Record, StorageFailure};
use crate::protocol::message::{Message, ReadAnswer};
use crate::request_path::admitted::Goal;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::{StepContext, Timer};
use crate::services::tombstone_gc::GcMarkers;

impl Reads {
    /// Starts a read by fetching the local copy.
    pub(crate) fn start(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        copies: &dyn Copies,
        op: OpId,
    ) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        debug_assert_eq!(read.awaits, Awaits::Start, "a read starts once");
        read.awaits = Awaits::Replicas;
        read.is_local =
            read.need.scope == Scope::Local && cluster_view.replica_map(&read.target).spans_datacenters();
        let slot = (read.target.entry.id, read.target.token.slot());
        read.began_incomplete = !cluster_view.has_complete_data(slot, read.is_local);
        let mut candidates = read.order(cluster_view, &self.latencies);
        read.prefer_loggers(cluster_view, &mut candidates);
        read.quorum.set_candidates(candidates);
        if read.is_orphaned {
            return self.on_local_copy(
                ctx,
                cluster_view,
                op,
                Err("this node no longer replicates the key".to_owned()),
            );
        }
        if !read.quorum.primaries.contains(&ctx.config.node) {
            return self.actions.push(Action::Gather(op, read.target.clone()));
        }
        if let Some(state) = copies.state(&read.target.storage_key).filter(|_| !read.needs_stored_copies()) {
            return self.on_local_copy(ctx, cluster_view, op, Ok(state.clone()));
        }
        // Other replicas may have acknowledged a write of this node that its own disk still lacks. A condition must see
        // it, whatever R is.
        if matches!((&read.goal, &read.merged), (Goal::PreRead { .. }, KeyState::Lww(_)))
            && let Some(register) = copies.unstored_register(&read.target.storage_key)
        {
            read.merged = register;
        }
        let ticket = self.tasks.ticket(ctx, Task(op));
        ctx.effects.push(Effect::Read { ticket, key: read.target.storage_key.clone() });
    }

    /// Handles the storage read of the local copy.
    pub(crate) fn read(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        ticket: Ticket,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let Some(Task(op)) = self.tasks.remove(ticket) else { return };
        let Some(read) = self.reads.get(&op) else { return };
        let mut state =
            ctx.state_of(read.target.entry.settings.policy.kind(), &read.target.storage_key, result);
        if let Ok(state) = &mut state
            && !read.merged.is_empty()
        {
            ctx.dots_reused(state.sync(&read.merged), &read.target.storage_key);
        }
        self.on_local_copy(ctx, cluster_view, op, state);
    }

    /// Records the local copy, or the failure to read it, and contacts as many other replicas as are still
    /// needed.
    pub(crate) fn on_local_copy(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        state: Result<KeyState, String>,
    ) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        let state = match state {
            _ if !read.is_for_watch() => state,
            _ if mutant!(ctx, WatchSkipsOwnCopy) => Err(String::new()),
            // This copy may hold a write that the others lack, and no further notification would come for it.
            Err(reason) if !read.is_orphaned => return self.fail(ctx, op, Problem::Storage { reason }),
            state => state,
        };
        let state = state.map(KeyState::without_consensus);
        let slot = (read.target.entry.id, read.target.token.slot());
        let counts = !read.began_incomplete && cluster_view.has_complete_data(slot, read.is_local);
        let answer = match &state {
            Ok(state) if counts => Answer::Holds(state.digest()),
            Ok(state) => Answer::Rebuilding(state.digest()),
            // A damaged copy must not count as "not found". Other replicas are asked instead.
            Err(_) => Answer::Refused,
        };
        if let Ok(state) = state {
            read.merged = state;
        }
        read.quorum.add_own(answer, read.has_value());
        let unread_loggers = read.unread_loggers().count();
        if read.quorum.tracker.is_met() {
            for _ in 0..unread_loggers {
                read.ask_best(ctx, op);
            }
            return self.on_quorum_met(ctx, cluster_view, op);
        }
        let missing = read.quorum.tracker.missing() as usize + read.moving_loggers().len();
        for _ in 0..missing.max(unread_loggers) {
            read.ask_best(ctx, op);
        }
        // Occasionally probe the slowest replica, which would otherwise never be measured again.
        let probes = self.latencies.record_read() && read.quorum.has_unasked() && self.latencies.spend();
        if probes && let Some(slowest) = read.quorum.ask_worst(ctx.now) {
            read.ask(ctx, op, slowest);
            ctx.counters.probes += 1;
        }
        read.arm_hedge(ctx, &self.latencies, op);
        self.fail_if_hopeless(ctx, cluster_view, op);
    }

    /// Contacts one more replica because replies are late, if the budget allows.
    pub(crate) fn hedge(&mut self, ctx: &mut StepContext, op: OpId) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        debug_assert_eq!(read.awaits, Awaits::Replicas, "a hedge timer fires only while gathering");
        read.hedge_at = None;
        if read.hedge_was_refused || self.latencies.spend() {
            read.ask_best(ctx, op);
            ctx.counters.hedges += 1;
        } else {
            read.hedge_was_refused = true;
            ctx.counters.hedges_refused += 1;
        }
        read.arm_hedge(ctx, &self.latencies, op);
    }

    /// Handles a replica's reply.
    pub(crate) fn on_reply(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        from: NodeId,
        op: OpId,
        answer: ReadAnswer,
    ) {
        let now = ctx.now;
        let Some(read) = self.reads.get_mut(&op) else {
            return self.latencies.record_late_reply(from, op, now);
        };
        let Some(asked_at) = read.quorum.awaited_since(from) else { return };
        if read.awaits != Awaits::Replicas {
            return self.latencies.record_late_reply(from, op, now);
        }
        // A refusal counts as slow, however fast it came.
        let least_ms = if matches!(answer, ReadAnswer::Refused(_)) { ctx.config.hedge_ms } else { 0 };
        self.latencies.record_reply(from, now.since(asked_at).max(least_ms));
        let (answer, reused) = read.merge(ctx.config.node, answer);
        let verdict = read.quorum.add_result(now, from, answer, read.has_value());
        if let Verdict::Ask(next) = verdict {
            read.ask(ctx, op, next);
        }
        ctx.dots_reused(reused, &read.target.storage_key);
        if verdict == Verdict::Met {
            self.on_quorum_met(ctx, cluster_view, op);
        } else {
            self.fail_if_hopeless(ctx, cluster_view, op);
        }
    }

    /// Fails a read whose quorum is not met although every reachable replica has replied. Admission cannot
    /// foresee that, because only its reply shows that a replica is being rebuilt or cannot read its copy.
    fn fail_if_hopeless(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(read) = self.reads.get(&op) else { return };
        if !read.quorum.outstanding().any(|node| cluster_view.is_reachable(node))
            && let Err(problem) = read.quorum.result()
        {
            self.fail(ctx, op, problem);
        }
    }

    /// Continues once R replicas have replied. If their state does not cover `at_least` and the session, asks all
    /// reachable replicas.
    fn on_quorum_met(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        if read.unread_loggers().next().is_some() {
            let is_awaited =
                |node| cluster_view.is_reachable(node) && read.quorum.outstanding().any(|it| it == node);
            if !read.unread_loggers().all(is_awaited) {
                let problem = read.lacks_replica();
                self.fail(ctx, op, problem);
            }
            return;
        }
        read.exclude_collected(cluster_view.gc_markers);
        if !read.is_caught_up() {
            read.quorum.retain_candidates(|node| cluster_view.is_reachable(*node));
            let lacks_context = !read.at_least.is_within(&read.merged);
            if (lacks_context && read.quorum.tracker.is_sloppy()) || read.session_needs_hints(cluster_view) {
                // A fallback replica may hold the missing write as a hint. It is asked only now, so that it
                // cannot displace a primary in the quorum.
                let fallbacks = cluster_view.reachable_fallbacks(&read.target, &read.quorum.primaries);
                read.quorum.add_last_candidates(fallbacks);
            }
            while read.quorum.has_unasked() {
                read.ask_best(ctx, op);
            }
            if !read.quorum.is_exhausted() {
                return;
            }
            if read.must_search_again(cluster_view) {
                let required = cluster_view.requirement(&read.target, read.need);
                let Some(read) = self.reads.remove(&op) else { return };
                return self.restart(ctx, op, read, required);
            }
        }
        read.viewed_at = cluster_view.membership.wall_time(ctx.now);
        if read.may_miss_hold(cluster_view) {
            let digests =
                Vec::from_iter(read.quorum.replied().filter_map(|node| read.quorum.digest_of(node)));
            let required = cluster_view.requirement(&read.target, read.need);
            match read.recheck.must_repeat(&mut read.merged, &mut read.quorum, &digests, read.viewed_at) {
                Ok(false) => {}
                Ok(true) => {
                    let Some(read) = self.reads.remove(&op) else { return };
                    return self.restart(ctx, op, read, required);
                }
                Err(problem) => {
                    // A write would use what its failed pre-read has found.
                    read.quorum =
                        quorum_of(ctx.config.node, &read.goal, required, read.quorum.tracker.is_sloppy());
                    read.merged = KeyState::empty(read.merged.kind());
                    return self.fail(ctx, op, problem);
                }
            }
        }
        read.awaits = Awaits::View;
        if let Some(left) = cluster_view.gc_markers.filter_read(&read.target.storage_key, &read.merged) {
            read.merged = left;
        }
        if let Some(at) = read.hedge_at.take() {
            ctx.clear_timer(at, Timer::Hedge(op));
        }
        read.record_missing_replies(ctx.now, &mut self.latencies, op);
        self.repair(ctx, cluster_view, op);
    }
}

impl Read {
    /// Returns whether the key may be collected without a `Hold` to this node.
    fn may_miss_hold(&self, cluster_view: &ClusterView) -> bool {
        let own = cluster_view.config.node;
        self.is_orphaned
            || !(self.quorum.primaries.contains(&own)
                || cluster_view.replica_map(&self.target).is_in_scope(own, self.target.token))
    }

    /// Returns the other replicas, best last. Reachable replicas rank above unreachable ones, local above
    /// remote, and fast above slow.
    fn order(&self, cluster_view: &ClusterView, latencies: &Latencies) -> Vec<NodeId> {
        let (own, primaries, tracker) =
            (cluster_view.config.node, &self.quorum.primaries, &self.quorum.tracker);
        let mut others: Vec<NodeId> = primaries.iter().copied().filter(|node| *node != own).collect();
        latencies.order(&mut others);
        others.sort_by_key(|node| {
            (
                cluster_view.is_reachable(*node),
                !cluster_view.is_remote(*node),
                !cluster_view.membership.is_hung(*node),
            )
        });
        let away = others.iter().filter(|node| !cluster_view.is_reachable(**node)).count();
        if away == 0 && self.need.scope != Scope::Each {
            return others;
        }
        let required = cluster_view.requirement(&self.target, self.need);
        if tracker.is_sloppy() && required.missing(cluster_view.reachable(primaries)) > 0 {
            // Fallback replicas rank below reachable primaries and above unreachable ones.
            let mut fallbacks = cluster_view.reachable_fallbacks(&self.target, primaries);
            fallbacks.retain(|node| *node != own);
            others.splice(away..away, cluster_view.substitutes(primaries, fallbacks).into_iter().rev());
        }
        others.push(own);
        others.reverse();
        required.put_enough_first(&mut others);
        others.retain(|node| *node != own);
        others.reverse();
        others
    }

    fn ask_best(&mut self, ctx: &mut StepContext, op: OpId) {
        if let Some(to) = self.quorum.ask_best(ctx.now) {
            self.ask(ctx, op, to);
        }
    }

    /// Returns whether the read must not see a write that is only in memory. If a client edited such a document, and a
    /// crash then lost its version, the edit would wait for that version forever (R23).
    fn needs_stored_copies(&self) -> bool {
        self.durable.is_some()
            || (self.target.entry.settings.merge_at_write && matches!(self.goal, Goal::Get(_)))
    }

    /// Requests a replica's state. The replica omits it if it equals the local copy.
    fn ask(&self, ctx: &mut StepContext, op: OpId, to: NodeId) {
        debug_assert!(self.quorum.awaited_since(to).is_some(), "the quorum has recorded the request");
        let (keyspace, key) = (self.target.entry.id, self.target.key.clone());
        // A digest does not show whether operands are joined. A consumer hears of no further change from a replica that
        // has joined them already, so it must get that form.
        let may_lack_join = self.durable.is_some()
            && matches!(&self.merged, KeyState::Lattice(operands) if operands.len() > 1);
        let unless = self.quorum.digest_of(ctx.config.node).filter(|_| !may_lack_join);
        let as_fallback = !self.reads_copy_of(to);
        let (plan, is_local, is_durable) = (ctx.plan, self.is_local, self.needs_stored_copies());
        ctx.send(to, Message::Read { plan, op, keyspace, key, unless, as_fallback, is_local, is_durable });
    }

    /// Sets the timer that contacts one more replica if replies are late.
    fn arm_hedge(&mut self, ctx: &mut StepContext, latencies: &Latencies, op: OpId) {
        debug_assert!(self.hedge_at.is_none(), "a read has one hedge at a time");
        if !self.quorum.has_unasked() {
            return;
        }
        let expected_ms = latencies.timeout_ms(&self.quorum.others()).max(ctx.config.hedge_ms);
        let at = ctx.now.after(match self.hedge_was_refused {
            true => expected_ms.max(self.deadline.since(ctx.now) / 3),
            false => expected_ms,
        });
        self.hedge_at = Some(at);
        ctx.set_timer(at, Timer::Hedge(op));
    }

    /// Merges a replica's reply. Returns the reply as the quorum counts it, and any dots that have two
    /// values.
    fn merge(&mut self, own: NodeId, answer: ReadAnswer) -> (Answer, Vec<Dot>) {
        let kind = self.target.entry.settings.policy.kind();
        let holds =
            if matches!(answer, ReadAnswer::Rebuilding(_)) { Answer::Rebuilding } else { Answer::Holds };
        let digest = match answer {
            ReadAnswer::Same => self.quorum.digest_of(own),
            ReadAnswer::State(None) | ReadAnswer::Rebuilding(None) => Some(KeyState::empty(kind).digest()),
            ReadAnswer::State(Some(record)) | ReadAnswer::Rebuilding(Some(record)) => {
                match codec::state(&record).map(KeyState::without_consensus) {
                    Ok(state) if state.kind() == kind => {
                        return (holds(state.digest()), self.merged.sync(&state));
                    }
                    _ => None,
                }
            }
            ReadAnswer::Refused(_) => None,
        };
        (digest.map_or(Answer::Refused, holds), Vec::new())
    }

    /// Returns whether the read has a live value. A pre-read always counts as having one, because no client
    /// sees its result and it must not delay the write (P2).
    fn has_value(&self) -> bool {
        self.merged.is_live(self.viewed_at) || matches!(self.goal, Goal::PreRead { .. })
    }

    /// Stops requiring garbage collected writes, because no replica holds them any more. The complete primary that a
    /// client's read includes has whatever replaced them.
    fn exclude_collected(&mut self, gc_markers: &GcMarkers) {
        let of_session = self.session.as_mut().map(|session| &mut session.context);
        for required in of_session.into_iter().chain([&mut self.at_least]) {
            if !required.is_empty()
                && let Some(left) = gc_markers.collected_dots(&self.target.storage_key)
            {
                required.seen = required.seen.minus(&left);
                if gc_markers.is_collected(&self.target) {
                    let buried = gc_markers.collected_stamp(&self.target);
                    required.stamp = required.stamp.filter(|stamp| *stamp > buried);
                }
            }
        }
    }

    /// Records a lower bound on the latency of each replica that has not replied yet.
    pub(super) fn record_missing_replies(&self, now: Millis, latencies: &mut Latencies, op: OpId) {
        self.quorum
            .awaited()
            .for_each(|(node, asked_at)| latencies.record_missing_reply(node, op, asked_at, now));
    }
}
