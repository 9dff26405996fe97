//! The end of a read: its view, with the plugin's help where there is a conflict, and the reply.
//!
//! ```text
//!   joined state ─▶ view ─▶ (plugin) ─▶ reply
//!                     └ a query ─▶ (plugin joins) ─▶ plugin projects ─▶ reply
//! ```
//!
//! In: a read whose quorum is met, the plugin's answers. Out: its outcome. Absent: how the quorum
//! was met (`gather`), and what a view is made of (`view`).

use super::{Ask, Awaits, Read, Reads, Task, view_cache};
use crate::admitted::Goal;
use crate::event::Effect;
use crate::id::{OpId, Ticket};
use crate::plugin::{PluginAnswer, PluginCall};
use crate::plugin_calls::{key_info, plugin_failed, reason, within_limit};
use crate::request::{
    GetReply, Outcome, OutcomeReply, Presence, Problem, QueryReply, Resolution, SiblingView, Want,
};
use crate::sight::Sight;
use crate::turn::Turn;
use crate::version::{Context, Counts, Fragment, KeyState};
use crate::view::{self, Shown, View};
use bytes::Bytes;

impl Reads {
    /// A read has all the answers that it will get.
    pub(super) fn conclude(&mut self, turn: &mut Turn, sight: &Sight, op: OpId) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        assert!(read.quorum.tally.is_met(), "nothing is shown before R replicas have answered");
        let want = match read.goal {
            Goal::Look { write } => {
                let Some(read) = self.finish(turn, op) else { return };
                return self.asks.push(Ask::Looked(write, read.into_looked()));
            }
            _ if !read.is_caught_up() => {
                let stale = read.stale();
                return self.fail(turn, op, stale);
            }
            Goal::Outcome(write) => {
                let Some(read) = self.finish(turn, op) else { return };
                let effect = super::effect::of(write, &read.merged, read.viewed_at);
                let reply = OutcomeReply { effect, acks: read.quorum.tally.into_acks() };
                return self.answer(&read.waiters, Outcome::LookedUp(reply));
            }
            Goal::Get(want) => want,
            Goal::Query { .. } | Goal::WriteBack => Want::Resolved,
        };
        let shown = view::view(&read.target, &read.live(), want);
        let call = match shown {
            Shown::Now(view) => return self.shown(turn, sight, op, view),
            Shown::Ask(call) => call,
        };
        if let Goal::Query { .. } = read.goal {
            read.awaits = Awaits::Join;
        }
        // A resolution that will be stored is always asked for anew (R3).
        if read.goal != Goal::WriteBack {
            let id = view_cache::call_id(&read.target, &read.live(), &call);
            if let Some(answer) = id.as_ref().and_then(|id| self.view_cache.get(id)) {
                turn.counters.view_hits += 1;
                return self.view_done(turn, sight, op, answer);
            }
            read.call = id;
        }
        turn.counters.views += 1;
        self.call_plugin(turn, op, call);
    }

    fn call_plugin(&mut self, turn: &mut Turn, op: OpId, call: PluginCall) {
        let Some(read) = self.reads.get(&op) else { return };
        let Some(plugin) = read.target.entry.settings.policy.plugin() else { return };
        let ticket = self.tasks.ticket(turn, Task(op));
        turn.effects.push(Effect::Plugin { ticket, plugin: plugin.hash, call });
    }

    /// The plugin has answered a read's call.
    pub(crate) fn plugin_done(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        ticket: Ticket,
        answer: PluginAnswer,
    ) {
        if let Some(Task(op)) = self.tasks.remove(ticket) {
            self.view_done(turn, sight, op, answer);
        }
    }

    /// The plugin's answer is known: it has come, was kept from another read, or is given up.
    pub(super) fn view_done(&mut self, turn: &mut Turn, sight: &Sight, op: OpId, answer: PluginAnswer) {
        let answer = within_limit(answer);
        let Some(read) = self.reads.get_mut(&op) else { return };
        debug_assert!(read.quorum.tally.is_met(), "a plugin is shown what R replicas hold");
        if let Some(id) = read.call.take() {
            self.view_cache.put(id, &answer, turn.config.view_cache_bytes);
        }
        if let PluginAnswer::Failed(reason) | PluginAnswer::Broke(reason) = &answer {
            plugin_failed(turn, &read.target.entry, reason.clone());
        }
        match (&read.goal, read.awaits) {
            (Goal::Query { .. }, Awaits::View) => match result_of_query(answer) {
                Ok(result) => {
                    let resolution = view::of_query(&read.target.entry, &read.merged);
                    self.queried(turn, sight, op, Presence::Found, result, resolution);
                }
                Err(problem) => self.fail(turn, op, problem),
            },
            (Goal::Query { .. }, _) => match answer {
                PluginAnswer::Value(state) => self.query(turn, op, state),
                other => self.fail(turn, op, Problem::Unresolved { reason: reason(other) }),
            },
            (Goal::WriteBack, _) => {
                let Some(read) = self.finish(turn, op) else { return };
                self.asks.push(Ask::Resolved(read.into_looked(), answer));
            }
            (Goal::Look { .. } | Goal::Outcome(_), _) => {}
            (Goal::Get(_), _) => {
                let view = view::answered(&read.target.entry, &read.live(), answer);
                self.got(turn, sight, op, view);
            }
        }
    }

    /// The view is known without the plugin.
    fn shown(&mut self, turn: &mut Turn, sight: &Sight, op: OpId, view: View) {
        let Some(read) = self.reads.get(&op) else { return };
        match &read.goal {
            Goal::Get(_) => self.got(turn, sight, op, view),
            Goal::Query { .. } => {
                match view.siblings.into_iter().next().and_then(|sibling| sibling.content) {
                    Some(_) if has_no_valid_operand(&read.merged) => {
                        let reason = match view.resolution {
                            Resolution::Unresolved { reason, .. } => reason,
                            _ => "no operand of the key is valid".to_owned(),
                        };
                        self.fail(turn, op, Problem::Unresolved { reason });
                    }
                    Some(state) if view.presence == Presence::Found => self.query(turn, op, state),
                    _ => self.queried(turn, sight, op, view.presence, Bytes::new(), view.resolution),
                }
            }
            // Nothing is left to settle.
            Goal::WriteBack | Goal::Look { .. } | Goal::Outcome(_) => drop(self.finish(turn, op)),
        }
    }

    /// Answers a get. The context covers all that the read saw, shown or not.
    fn got(&mut self, turn: &mut Turn, sight: &Sight, op: OpId, view: View) {
        let Some(read) = self.finish(turn, op) else { return };
        debug_assert!(read.is_caught_up(), "a session is shown no less than it had seen");
        if read.target.write_back_delay_ms().is_some() && view::distinct(turn.now, &read.merged) > 1 {
            self.asks.push(Ask::Conflict(read.target.clone(), read.merged.stamp()));
        }
        let View { presence, mut siblings, resolution } = view;
        self.operands_seen(sight, &read, &mut siblings);
        let (context, acks) = (sight.token_of_all(&read.target, &read.merged), read.quorum.tally.into_acks());
        self.answer(&read.waiters, Outcome::Got(GetReply { presence, siblings, context, resolution, acks }));
    }

    /// Operands of a lattice are joined off the path of reads. Operands that stay apart can be deleted one by one.
    fn operands_seen(&mut self, sight: &Sight, read: &Read, siblings: &mut [SiblingView]) {
        let KeyState::Lattice(fragments) = &read.merged else { return };
        let apart = siblings.iter_mut().filter(|sibling| sibling.apart.is_some());
        for (sibling, fragment) in apart.zip(fragments.unjoined()) {
            sibling.context = sight.token(&read.target, &Context::of(&fragment.claim, &read.merged));
        }
        let epoch = read.target.entry.epoch;
        let waits = |fragment: &Fragment| fragment.standing.counts(epoch) == Counts::Unvalidated;
        if fragments.valid().count() > 1 || fragments.unjoined().any(waits) {
            self.asks.push(Ask::Tend(read.target.clone()));
        }
    }

    /// Asks the plugin for the part of a joined state that a query wants.
    fn query(&mut self, turn: &mut Turn, op: OpId, state: Bytes) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        let Goal::Query { path } = &read.goal else { return };
        read.awaits = Awaits::View;
        let call = PluginCall::Query { key: key_info(&read.target), state, path: path.clone() };
        self.call_plugin(turn, op, call);
    }

    /// Answers a query.
    fn queried(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        op: OpId,
        presence: Presence,
        result: Bytes,
        resolution: Resolution,
    ) {
        let Some(read) = self.finish(turn, op) else { return };
        debug_assert!(read.is_caught_up(), "a session is shown no less than it had seen");
        let (context, acks) = (sight.token_of_all(&read.target, &read.merged), read.quorum.tally.into_acks());
        let reply = QueryReply { presence, result, context, resolution, acks };
        self.answer(&read.waiters, Outcome::Queried(reply));
    }
}

fn has_no_valid_operand(state: &KeyState) -> bool {
    matches!(state, KeyState::Lattice(fragments) if fragments.valid().next().is_none())
}

fn result_of_query(answer: PluginAnswer) -> Result<Bytes, Problem> {
    match answer {
        PluginAnswer::Value(result) => Ok(result),
        PluginAnswer::Rejected { kind, message } if kind != "malformed" => {
            Err(Problem::InvalidArgument { field: "path", reason: message })
        }
        PluginAnswer::TooLarge { size_bytes, limit_bytes } => {
            Err(Problem::TooLarge { what: "result", size_bytes, limit_bytes })
        }
        // The reader has written nothing that the plugin could refuse: the plugin does not take the state.
        other => Err(Problem::Unresolved { reason: reason(other) }),
    }
}
