//! Handles the replies that nodes give to clients: checks them, records them in the history and lets the
//! client proceed.
//!
//! A successful reply counts from the instant that the node gives it, whether or not the client is still
//! waiting. Requests are sent in `clients`.

use super::clients::Attempt;
use super::disaster;
use super::listers;
use super::machine::Machine;
use super::trace::hash_bytes;
use super::watchers::WATCH_TICKET_BIT;
use super::workload::Memory;
use super::world::World;
use crate::document::Document;
use crate::exemptions::Exemption;
use crate::history::{Acknowledgement, History, KeyIndex, OpIndex, Seen, What};
use crate::properties::{
    Check, c1_no_lost_ack::ids_of, c2_durable_at_ack, c3_dot_uniqueness, c4_no_resurrection,
    c5_no_false_concurrency, c8_freshness, c9_no_phantom, c10_lww_maximum, c13_members, c14_progress,
    c20_clocks, c29_conditions, c33_unnoticed, c58_checked_writes, violated,
};
use crate::quorums::Quorum;
use bytes::Bytes;
use merganser_core::base::id::{ClientTicket, Dot, NodeId};
use merganser_core::model::catalog::Policy;
use merganser_core::model::request::{
    Acks, Basis, GetReply, Level, Operation, Outcome, Presence, Problem, QueryReply, Resolution, WriteReply,
};
use merganser_core::model::version::{Context, Stamp};
use merganser_core::protocol::event::Durability;

impl World {
    /// Handles a node's reply to a request.
    pub(super) fn reply(&mut self, node: usize, ticket: ClientTicket, outcome: Outcome) -> Check {
        if self.backups.has_issued(ticket) {
            self.backups.outcomes.insert(ticket, outcome);
            return Ok(());
        }
        if self.count_action(ticket, !matches!(outcome, Outcome::Failed(_))) {
            return Ok(());
        }
        if ticket == disaster::TICKET {
            self.disaster.outcome = Some(outcome);
            return Ok(());
        }
        if ticket.0 & WATCH_TICKET_BIT != 0 {
            return self.on_watch_reply(ticket, outcome);
        }
        if ticket.0 & super::atomic::TICKET_BIT != 0 {
            return self.on_atomic_reply(ticket, outcome);
        }
        if ticket.0 & super::feed::TICKET_BIT != 0 {
            return self.on_feed_outcome(ticket, outcome);
        }
        if listers::is_scan_ticket(ticket) {
            return self.on_page_reply(ticket, outcome);
        }
        let Some(attempt) = self.attempts.get_mut(ticket.0 as usize) else {
            return violated("C14", format!("a reply to an unknown request: {outcome:?}"));
        };
        if attempt.answered {
            return violated("C14", format!("op {} is answered twice: {outcome:?}", attempt.op));
        }
        attempt.answered = true;
        let (op, begun_us, client) = (attempt.op, attempt.entry.begun_us, attempt.client);
        let name = &self.machines[node].name;
        self.trace.note(
            self.now_us,
            "<-",
            [client.unwrap_or(99) as u64, op as u64, outcome_number(&outcome)],
            || {
                let who = client.map_or("audit".to_string(), |client| format!("c{client}"));
                format!("{who} op{op} by {name}: {outcome:?}")
            },
        );
        self.count(outcome_name(&outcome));
        self.crossings.on_answer(ticket.0);
        let acks = match &outcome {
            Outcome::Wrote(reply) => Some(&reply.acks),
            Outcome::Got(reply) => Some(&reply.acks),
            Outcome::Queried(reply) => Some(&reply.acks),
            _ => None,
        };
        // A numeric consistency level may exceed the size of a small cluster.
        let is_number = matches!(self.attempts[ticket.0 as usize].request.level, Level::Count(_));
        // A patch needs a single value (docs/concepts/documents.md, "When readers get siblings").
        let is_patch = self.attempts[ticket.0 as usize].request.operation.is_patch();
        let may_fail = match outcome {
            Outcome::Failed(Problem::Unresolved { .. }) => is_patch,
            Outcome::Failed(Problem::Overloaded { .. }) => Exemption::BusyDocument
                .applies_if(self.options.calm == 1 && self.has_waited_behind_edits(ticket.0 as usize)),
            _ => false,
        };
        if !may_fail {
            self.check_local_level(node, ticket.0 as usize, &outcome, acks)?;
        }
        if self.is_calm_at(node, begun_us) && !is_number && !may_fail && self.options.wan_fault_period_us == 0
        {
            self.count(if self.moves.layout.moving.is_some() {
                "calm answer in a change"
            } else {
                "calm answer"
            });
            acks.map_or(Ok(()), |acks| c33_unnoticed::on_acks(op, acks))?;
            if let Outcome::Failed(problem) = &outcome {
                c33_unnoticed::on_problem(op, problem, self.may_be_stale(ticket.0 as usize, problem))?;
            }
        }
        if let Some(acks) = acks {
            let members: Vec<NodeId> = self.machines.iter().map(|machine| machine.id).collect();
            let key = self.history.ops[op].key;
            let holders: Vec<NodeId> =
                self.primaries(key).into_iter().chain(self.moves.holders[key].iter().copied()).collect();
            c13_members::on_reply(op, acks, &holders, &members)?;
        }
        let audit_outcome = client.is_none().then(|| outcome.clone());
        let remember = match outcome {
            Outcome::Wrote(reply) => {
                let mut remember = self.on_wrote(ticket.0 as usize, &reply)?;
                self.check_condition(ticket.0 as usize, &reply, &mut remember)?;
                self.may_repeat(ticket.0);
                remember
            }
            Outcome::Got(reply) => {
                let versions: Vec<Dot> =
                    reply.siblings.iter().flat_map(|sibling| sibling.dots.iter().copied()).collect();
                self.check_session(ticket.0 as usize, &reply.context, &versions)?;
                self.on_got(op, begun_us, self.quorum_of(ticket.0 as usize, false), &reply)?
            }
            Outcome::Queried(reply) => {
                self.check_session(ticket.0 as usize, &reply.context, &[])?;
                self.on_queried(op, begun_us, self.quorum_of(ticket.0 as usize, false), &reply)?
            }
            Outcome::Watched(_)
            | Outcome::Changes(_)
            | Outcome::Inspected(_)
            | Outcome::Imported(_)
            | Outcome::Scanned(_)
            | Outcome::LookedUp(_) => {
                return violated("C14", format!("op {op} gets a reply of the wrong type"));
            }
            Outcome::Failed(problem) => {
                let attempt = &self.attempts[ticket.0 as usize];
                if attempt.begun_in_health && !self.exceeds_survivors(attempt.op, attempt.request.level) {
                    let is_rotten = self.attempts[ticket.0 as usize].begun_with_rot;
                    let may_be_stale = self.may_be_stale(ticket.0 as usize, &problem);
                    c14_progress::on_problem_in_health(op, &problem, is_rotten, may_be_stale)?;
                    if matches!(problem, Problem::Stale { .. }) {
                        self.count("stale in a healthy cluster");
                    }
                }
                self.attempts[ticket.0 as usize].outcome = audit_outcome.map(|outcome| (outcome, None));
                self.on_edit_failed(ticket.0 as usize, &problem)?;
                let unknown = self.on_failed(op, &problem)?;
                self.proceed(ticket.0, unknown);
                return Ok(());
            }
        };
        if let Some(outcome) = audit_outcome {
            self.attempts[ticket.0 as usize].outcome = Some((outcome, Some(remember.clone())));
        }
        let key = self.history.ops[op].key;
        // Some clients keep their previous context, so that stale contexts are tested.
        if let Some(client) = client {
            let waits = self.clients[client].waits_for == Some(ticket.0);
            let solo = self.history.keys[key].solo.is_some();
            // The reply to a patch does not show the document, so its client must read that before a put.
            if waits && !is_patch && (solo || self.client_rng.chance(850)) {
                self.clients[client].remembers[key] = Some(remember);
            } else if !waits {
                self.mark_uncertain(op);
            }
        }
        self.proceed(ticket.0, false);
        Ok(())
    }

    pub(super) fn decode_context(
        &self,
        key: KeyIndex,
        token: &Bytes,
    ) -> Result<Context, crate::properties::Violation> {
        let facts = &self.history.keys[key];
        self.signer.open(facts.keyspace_id, &facts.key, token).map_err(|problem| {
            crate::properties::Violation {
                property: "C5",
                text: format!("a node issued an invalid context token: {problem}"),
            }
        })
    }

    fn on_wrote(
        &mut self,
        attempt: usize,
        reply: &WriteReply,
    ) -> Result<Memory, crate::properties::Violation> {
        let (op, asked) = (self.attempts[attempt].op, self.quorum_of(attempt, true));
        let key = self.history.ops[op].key;
        self.check_answer(op, reply)?;
        let is_document = self.history.is_document(key);
        // A resent edit gets the dot of whichever version contains it.
        if !reply.merge.as_ref().is_some_and(|merge| merge.is_duplicate) {
            c3_dot_uniqueness::on_dot_returned(&mut self.history, reply.dot, op)?;
        }
        let context = self.decode_context(key, &reply.context)?;
        if let Some(stamp) = context.stamp {
            // An `lww` write can lose before its key is stored.
            self.history.infer(reply.dot, op, stamp);
        }
        let stamp = self.history.dots.get(&reply.dot).map_or(Stamp::default(), |fact| fact.stamp);
        let policy = self.history.keys[key].policy.clone();
        if policy == Policy::Lww {
            c10_lww_maximum::on_ack(&self.history, op, reply.dot)?;
            if self.healthy {
                c20_clocks::on_ack_in_health(&self.history, op, reply.dot)?;
            }
            if context.stamp != Some(stamp) {
                violated("C10", format!("op {op} has {stamp:?} and its context has {:?}", context.stamp))?;
            }
        }
        self.check_durable(key, self.history.ops[op].begun_us, asked, reply, stamp)?;
        self.history.record_write_reply(key, &context.seen);
        let facts = &mut self.history.ops[op];
        let leaves_value = facts.what == What::Delete && reply.siblings > 0;
        facts.acknowledged = true;
        facts.dots.push(reply.dot);
        let mut seen = facts.seen.clone();
        let facts = &self.history.ops[op];
        if self.history.is_document(key) {
            // A put into a successor gives up a collected or lost document, which can no longer become its sibling.
            let is_gone = |dot| {
                self.history.was_collected(key, dot, stamp)
                    || Exemption::BaseLostWithDisk.applies_if(self.is_lost(key, dot))
            };
            seen.dots.retain(|dot| context.seen.contains(*dot) || !is_gone(*dot));
        }
        if policy != Policy::Lww {
            c5_no_false_concurrency::on_context(op, &seen.dots, &context.seen)?;
        }
        // The context of a merged put requires the stored version, but does not cover it.
        if context.requires != Some(reply.dot) {
            c5_no_false_concurrency::on_context(op, &[reply.dot], &context.seen)?;
            seen.dots.push(reply.dot);
        }
        match &facts.what {
            What::Put(_, ids) => seen.ids.extend(ids),
            What::Apply(_) => {
                seen.ids.insert(History::write_id(op));
            }
            What::Get | What::Query | What::Delete => {}
        }
        seen.stamp = seen.stamp.max(stamp);
        let alone = if let [node] = reply.acks.replicas[..] { Some(node) } else { None };
        let (is_put, is_conditional) = (matches!(facts.what, What::Put(..)), facts.is_conditional);
        // The context of an `lww` key names only its last write.
        let is_ordered = c58_checked_writes::is_checked(&self.history.keys[key].storage_key, reply.dot)
            && !self.atomic.is_void;
        let is_sole_winner = is_put && is_conditional && policy != Policy::Lww && is_ordered;
        let may_be_passed_on = reply.acks.is_sloppy() || self.options.move_period_us > 0;
        let is_holder =
            |node: &usize| may_be_passed_on || reply.acks.replicas.contains(&self.machines[*node].id);
        let holders = (0..=self.machines.spare()).filter(is_holder).collect();
        self.history.acknowledgements.push(Acknowledgement {
            op,
            dot: reply.dot,
            at_us: self.now_us,
            needed: reply.acks.needed,
            asked,
            condition_read: self.condition_quorum(attempt),
            sloppy: reply.acks.is_sloppy(),
            holders,
            alone,
            is_disk_abandoned: self
                .machines
                .iter()
                .any(|it| Some(it.id) == alone && self.is_declared_lost(it)),
            is_behind_checkpoint: leaves_value && self.names_forgotten_dot(key, &context.seen),
            sole_winner: is_sole_winner.then(|| context.seen.clone()),
        });
        c29_conditions::on_sole_winner(&self.history, |dot| {
            self.retired_by.iter().any(|((_, _, index), dots)| *index == key && dots.contains(dot))
        })?;
        if reply.acks.is_sloppy() {
            self.count("wrote with fallbacks");
        }
        let mut base = None;
        if is_document {
            base = self.on_edit_acknowledged(attempt, reply)?;
        } else {
            self.note_write(key, reply.dot, &reply.context, &context)?;
        }
        let documents = base.as_deref().and_then(Document::decode).into_iter().collect();
        Ok(Memory { token: reply.context.clone(), seen, base, documents })
    }

    /// Checks that an operation with a query gets a plugin's answer, unless it is a retry whose value has expired.
    fn check_answer(&mut self, op: OpIndex, reply: &WriteReply) -> Check {
        if reply.answer.is_some() {
            self.count("operation with an answer");
        }
        let is_right = match &reply.answer {
            None => self.history.ops[op].options.query.is_none(),
            Some(answer) if answer.presence == Presence::Found => {
                self.history.models.was_answered(&answer.result)
            }
            Some(_) => self.history.lifetimes.may_have_expired(reply.dot),
        };
        if is_right { Ok(()) } else { violated("C53", format!("op {op} gets the answer {:?}", reply.answer)) }
    }

    /// Checks C29 for a conditional write.
    fn check_condition(&mut self, attempt: usize, reply: &WriteReply, memory: &mut Memory) -> Check {
        let Attempt { op, request, .. } = &self.attempts[attempt];
        let (op, read) = (*op, self.condition_quorum(attempt));
        let (Operation::Put { basis, .. } | Operation::Delete { basis, .. }) = &request.operation else {
            return Ok(());
        };
        let key = self.history.ops[op].key;
        match basis {
            Basis::Unchanged(token) if !self.decode_context(key, token)?.saw_no_value() => {
                let context = self.decode_context(key, token)?;
                self.count("condition held: unchanged");
                c29_conditions::on_unchanged(&self.history, op, read, &context)?;
                c29_conditions::on_one_coordinator(&self.history, op, reply.dot, &context)?;
            }
            // A key that had no value is unchanged while it has none (docs/reference/api.md).
            Basis::Unchanged(_) | Basis::Absent => {
                self.count("condition held: absent");
                c29_conditions::on_absent(&self.history, op, read)?;
                // The write replaced deletes, which are never returned to clients.
                let context = self.decode_context(key, &reply.context)?;
                memory.seen.dots.extend(self.history.deletes_within(key, &context.seen, self.latest_clock));
            }
            Basis::Context(_) | Basis::UnlessRemoved(_) | Basis::Blind | Basis::Unsaid => {}
        }
        Ok(())
    }

    /// Checks C2 and C43 at the instant of a successful reply.
    fn check_durable(
        &mut self,
        key: KeyIndex,
        begun_us: u64,
        asked: Quorum,
        reply: &WriteReply,
        stamp: Stamp,
    ) -> Check {
        let unsynced = self.history.keys[key].durability != Durability::Sync;
        let lost = self.history.losses.copies_lost_since(&self.history.keys[key], begun_us);
        if self.history.was_collected(key, reply.dot, stamp) {
            // A retry of what has been deleted and collected since.
            return Ok(());
        }
        let check = self.check_copies_in_each((key, begun_us), asked, reply.dot, stamp);
        Exemption::CopyLost.excuse(check, lost > 0)?;
        let storage_key = self.history.keys[key].storage_key.clone();
        let ids: Vec<NodeId> = self.machines.iter().map(|machine| machine.id).collect();
        let of = |machine: &Machine, state| (machine.name.clone(), state);
        let live: Vec<_> = self.machines.all().filter(|machine| machine.process.is_some()).collect();
        let mut holders: Vec<_> =
            live.iter().map(|m| of(m, m.kept_state(&self.options, &storage_key, &ids))).collect();
        // The cluster may have shrunk while the reply was on its way.
        let needed = reply.acks.needed.min(self.primaries(key).len() as u32);
        if c2_durable_at_ack::on_ack(reply.dot, stamp, needed, &holders, "live").is_err() {
            // Copies on machines that have died since they acknowledged count as well.
            let dead = self.machines.all().filter(|machine| machine.process.is_none());
            holders.extend(dead.map(|m| of(m, m.kept_state(&self.options, &storage_key, &ids))));
            let check = |needed| c2_durable_at_ack::on_ack(reply.dot, stamp, needed, &holders, "all");
            Exemption::CopyLost.excuse(check(needed), check(needed.saturating_sub(lost)).is_ok())?;
        }
        if unsynced {
            self.count("acknowledged before a sync");
            return Ok(());
        }
        if lost == 0 && self.options.image_one_in > 0 && self.rng.below(self.options.image_one_in) == 0 {
            let seed = self.rng.next();
            let images: Vec<_> = self
                .machines
                .all()
                .map(|m| of(m, m.kept_after_power_loss(&self.options, &storage_key, &ids, seed)))
                .collect();
            c2_durable_at_ack::on_ack(reply.dot, stamp, needed, &images, "after a power loss")?;
            self.count("acknowledgement verified after a power loss");
        }
        Ok(())
    }

    pub(super) fn on_got(
        &mut self,
        op: OpIndex,
        begun_us: u64,
        read: Quorum,
        reply: &GetReply,
    ) -> Result<Memory, crate::properties::Violation> {
        let key = self.history.ops[op].key;
        let context = self.decode_context(key, &reply.context)?;
        self.check_freshness(op, begun_us, read, &reply.acks, &context)?;
        let policy = self.history.keys[key].policy.clone();
        let mut seen = Seen { stamp: context.stamp.unwrap_or_default(), ..Seen::default() };
        for sibling in &reply.siblings {
            if let Some(value) = &sibling.content {
                c9_no_phantom::on_value(&self.history, key, value)?;
                if let Policy::Lattice(_) = &policy {
                    seen.ids.extend(ids_of(&self.history, key, value).unwrap_or_default());
                }
            }
            if !matches!(policy, Policy::Lattice(_)) {
                seen.dots.extend_from_slice(&sibling.dots);
            }
        }
        c5_no_false_concurrency::on_context(op, &seen.dots, &context.seen)?;
        self.check_presence(op, reply)?;
        let superseded = |dot: &Dot| self.history.superseders.get(dot).map_or(&[][..], Vec::as_slice);
        let is_shown_with = |dot: Dot, later: Dot| {
            seen.dots.contains(&later) && !c4_no_resurrection::has_overtaken(&self.history, later, dot)
        };
        let older =
            seen.dots.iter().find(|dot| superseded(dot).iter().any(|later| is_shown_with(**dot, *later)));
        if let Some(dot) = older {
            violated(
                "C4",
                format!("op {op} returns {} together with a write that had seen it", self.history.name(*dot)),
            )?;
        }
        match &reply.resolution {
            Resolution::Resolved { .. } => {
                self.count("view resolved");
                if !seen.dots.is_empty() && !self.history.is_document(key) {
                    self.conflict_log.on_shown(&seen.dots, begun_us);
                }
            }
            Resolution::Unresolved { .. } => self.count("view unresolved"),
            Resolution::Siblings => self.count("view siblings"),
            Resolution::NoneNeeded => {}
        }
        if let (Some(owner), true) = (self.history.keys[key].solo, self.clients[0].certain) {
            let values = reply.siblings.iter().filter(|sibling| sibling.content.is_some()).count();
            // After a stale read, the client's next write is truly concurrent with its previous one.
            let may_have_read_stale = self.history.losses.may_any_have_forgotten(&self.history.keys[key]);
            if owner == self.history.ops[op].client {
                Exemption::ReplicaForgot
                    .excuse(c5_no_false_concurrency::on_solo_read(op, values), may_have_read_stale)?;
            }
        }
        // If a plugin let a delete win, the reply is empty but covers all writes.
        let plugin_deleted =
            matches!(reply.resolution, Resolution::Resolved { .. }) && reply.siblings.is_empty();
        // A version that a read omits must be superseded, or expired by some coordinator's clock.
        let now = self.latest_clock;
        let hidden = self.history.unexpired_within(key, &context.seen, now);
        let mut hidden =
            hidden.iter().filter(|dot| !seen.dots.contains(dot) && !plugin_deleted && policy != Policy::Lww);
        let is_excused =
            |dot: Dot| Exemption::SessionMissedSibling.applies_if(self.history.was_named_dead(dot));
        if let Some(dot) = hidden.find(|dot| !is_excused(**dot)) {
            violated(
                "C4",
                format!("op {op} does not return {}, which has not expired", self.history.name(*dot)),
            )?;
        }
        let unshown = match plugin_deleted {
            true => self.history.writes_within(key, &context.seen),
            false => self.history.deletes_within(key, &context.seen, now),
        };
        for dot in unshown.into_iter().chain(self.history.redundant_within(key, &context.seen)) {
            if !seen.dots.contains(&dot) {
                seen.dots.push(dot);
            }
        }
        let token = reply.context.clone();
        if self.history.is_document(key) {
            let documents = self.on_documents_read(op, reply, &context)?;
            let base = Context::names_value(&token)
                .then(|| reply.siblings.iter().find_map(|it| it.content.clone()))
                .flatten();
            return Ok(Memory { token, seen, base, documents });
        }
        Ok(Memory { token, seen, base: self.note_read(key, reply, &context), documents: Vec::new() })
    }

    /// Checks C8 for a read that counted `acks` and returned `context`.
    fn check_freshness(
        &self,
        op: OpIndex,
        begun_us: u64,
        quorum: Quorum,
        acks: &Acks,
        context: &Context,
    ) -> Check {
        if acks.is_sloppy() {
            return c8_freshness::on_sloppy_read(op, acks);
        }
        let readers: Vec<usize> = acks.replicas.iter().filter_map(|id| self.node_of(*id)).collect();
        // A scan does not name its replicas, and a new replica may have copied the key from a stale one.
        let are_known = !readers.is_empty() && self.moves.is_still_since(0);
        let read = c8_freshness::Read { op, begun_us, quorum, readers: are_known.then_some(&readers) };
        let check = c8_freshness::on_read(&self.history, read, context);
        Exemption::LostNodeAnswered.excuse(check, self.are_unknowingly_lost(&acks.replicas))
    }

    /// Checks that a reply's presence matches its siblings.
    fn check_presence(&self, op: OpIndex, reply: &GetReply) -> Check {
        let any = reply.siblings.iter().any(|sibling| sibling.content.is_some());
        let unresolved = matches!(reply.resolution, Resolution::Unresolved { .. });
        let fits = match reply.presence {
            Presence::Found => any,
            Presence::NotFound => reply.siblings.is_empty(),
            Presence::Deleted => !any,
        };
        if fits || unresolved {
            Ok(())
        } else {
            violated("C9", format!("op {op} gets an inconsistent reply: {reply:?}"))
        }
    }

    fn on_queried(
        &mut self,
        op: OpIndex,
        begun_us: u64,
        read: Quorum,
        reply: &QueryReply,
    ) -> Result<Memory, crate::properties::Violation> {
        let key = self.history.ops[op].key;
        let context = self.decode_context(key, &reply.context)?;
        self.check_freshness(op, begun_us, read, &reply.acks, &context)?;
        if reply.presence == Presence::Found && !self.history.models.was_answered(&reply.result) {
            violated("C9", format!("op {op} returns {:?}, which no plugin produced", reply.result))?;
        }
        Ok(Memory { token: reply.context.clone(), seen: Seen::default(), base: None, documents: Vec::new() })
    }

    /// Returns whether a new signing key was confirmed by a disk that is gone, or by a duplicate process.
    fn may_lack_signing_key(&self) -> bool {
        let has_new_key = self.options.upgrade != 0;
        has_new_key
            && (self.history.losses.disks() > 0 || self.machines.iter().any(|machine| machine.displaced))
    }

    /// Records a failed request. Returns whether the client may retry, because the outcome is unknown or the
    /// error is transient.
    fn on_failed(&mut self, op: OpIndex, problem: &Problem) -> Result<bool, crate::properties::Violation> {
        let unknown = match problem {
            Problem::Uncertain { dot, .. } => {
                if let Some(dot) = dot.as_ref().filter(|_| !self.history.ledger.sent.contains_key(&op)) {
                    c3_dot_uniqueness::on_dot_returned(&mut self.history, *dot, op)?;
                    self.history.ops[op].dots.push(*dot);
                }
                true
            }
            Problem::UnknownSeal if Exemption::SigningKeyUnknown.applies_if(self.may_lack_signing_key()) => {
                false
            }
            Problem::InvalidContext { .. } | Problem::UnknownSeal | Problem::UnknownKeyspace { .. } => {
                violated("C14", format!("op {op} is refused: {problem}"))?;
                false
            }
            _ => false,
        };
        if unknown {
            self.mark_uncertain(op);
        } else {
            self.history.ops[op].refused += 1;
        }
        // The client also retries after transient errors, such as overload or too few replicas.
        let later = matches!(
            problem,
            Problem::NotEnoughReplicas { .. }
                | Problem::Overloaded { .. }
                | Problem::BaseNeeded
                | Problem::Late
                | Problem::ClockSkew { .. }
                | Problem::UnknownSeal
        );
        Ok(unknown || later)
    }
}

fn outcome_name(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Got(_) => "got",
        Outcome::Wrote(_) => "wrote",
        Outcome::Queried(_) => "queried",
        Outcome::Scanned(_) => "scanned",
        Outcome::LookedUp(_) => "looked up",
        Outcome::Watched(_) => "watched",
        Outcome::Changes(_) => "changes",
        Outcome::Inspected(_) => "inspected",
        Outcome::Imported(_) => "imported",
        Outcome::Failed(problem) => match problem {
            Problem::NotEnoughReplicas { .. } => "failed: not enough replicas",
            Problem::Uncertain { .. } => "failed: uncertain",
            Problem::SiblingLimit { .. } => "failed: sibling limit",
            Problem::Changed { .. } => "failed: changed",
            Problem::Stale { .. } => "failed: stale",
            Problem::InvalidValue { .. } => "failed: invalid value",
            Problem::ContextRequired => "failed: context required",
            Problem::UnknownKeyspace { .. } => "failed: unknown keyspace",
            Problem::Overloaded { .. } => "failed: overloaded",
            Problem::KeyTooHot { .. } => "failed: key too hot",
            Problem::Unresolved { .. } => "failed: unresolved",
            Problem::ClockSkew { .. } => "failed: clock skew",
            Problem::Storage { .. } => "failed: storage",
            Problem::Late => "failed: late",
            Problem::RequestIdReused => "failed: request id reused",
            _ => "failed: otherwise",
        },
    }
}

fn outcome_number(outcome: &Outcome) -> u64 {
    let mut hash = hash_bytes(outcome_name(outcome).as_bytes());
    match outcome {
        Outcome::Got(reply) => hash ^= hash_bytes(&reply.context).wrapping_add(reply.siblings.len() as u64),
        Outcome::Wrote(reply) => hash ^= hash_bytes(&reply.context).wrapping_add(reply.dot.counter),
        Outcome::Queried(reply) => hash ^= hash_bytes(&reply.result),
        _ => {}
    }
    hash
}
