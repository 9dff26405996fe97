//! Records what the replies for atomic keys show, and lets their clients proceed.
//!
//! A reply counts only if its client is still waiting for it.

use super::clients::Sent;
use crate::atomic_history::{Answer, Condition, Read, Reader, Shown};
use crate::exemptions::Exemption;
use crate::properties::{Check, Violation, c51_atomic_progress, violated};
use crate::sim::world::{Due, World};
use bytes::Bytes;
use merganser_core::base::id::{ClientTicket, Dot};
use merganser_core::base::key;
use merganser_core::model::request::{
    GetReply, Item, Operation, Outcome, Presence, Problem, ScanReply, UncertainCause,
};
use merganser_core::model::storage_key;
use merganser_core::model::version::{Ballot, CheckedDots, KeyState, SKEW_MS_MAX};

/// The bit that distinguishes the tickets of these clients.
pub(in crate::sim) const TICKET_BIT: u64 = 1 << 58;
/// The maximum number of times that a write is sent.
const ATTEMPTS_MAX: usize = 5;
/// How many writes a key remembers, and by default for how long (docs/concepts/atomic.md).
const WRITES_REMEMBERED: usize = 32;
const RETRY_WINDOW_MS: u64 = 60_000;
/// How many of them it remembers after that time.
const WRITES_ALWAYS_REMEMBERED: usize = 8;
/// The share of retries that wait so long that the key may have forgotten the first attempt.
const LATE_RETRY_PERMILLE: u64 = 300;
const LATE_RETRY_US_MAX: u64 = 700_000;

impl World {
    pub(in crate::sim) fn on_atomic_reply(&mut self, ticket: ClientTicket, outcome: Outcome) -> Check {
        let number = (ticket.0 ^ TICKET_BIT) as usize;
        self.trace
            .note(self.now_us, "<a", [number as u64, 0, 0], || format!("request {number}: {outcome:?}"));
        let sent = &mut self.atomic.sent[number];
        if std::mem::replace(&mut sent.is_answered, true) {
            return violated("C14", format!("request {number} is answered twice: {outcome:?}"));
        }
        if !sent.is_awaited {
            return Ok(());
        }
        let (client, write, key) = (sent.client, sent.write, sent.request.key.clone());
        let (mut answer, mut context) = (Answer::Refused, None);
        match (outcome, write) {
            (Outcome::Wrote(reply), Some(write)) => {
                self.count("atomic write");
                let (revision, is_delete) =
                    (self.revision(&key, reply.dot), self.atomic.history.writes[write].is_delete);
                answer = Answer::Wrote(revision);
                context = Some((
                    reply.context,
                    if is_delete { Condition::Absent } else { Condition::Revision(revision) },
                ));
            }
            (Outcome::Failed(Problem::Changed { is_conclusive, .. }), Some(_)) => {
                self.count(if is_conclusive {
                    "atomic retry failed conclusively"
                } else {
                    "atomic condition failed"
                });
                // Outside an atomic keyspace, this reply to a retry of unknown age says nothing of earlier attempts.
                let is_timeless =
                    self.options.checked_policy != 0 && self.atomic.sent[number].request.may_be_retry;
                if is_conclusive || !is_timeless {
                    answer = Answer::Changed { is_conclusive };
                }
            }
            (Outcome::Got(reply), None) => {
                let condition = match self.note_reply(number, Reader::Get, &key, &reply)? {
                    Shown::Value(_, Some(revision)) => Condition::Revision(revision),
                    _ => Condition::Absent,
                };
                context = Some((reply.context, condition));
            }
            (Outcome::Scanned(reply), None) => self.note_page(number, &reply)?,
            (Outcome::Watched(reply), None) => {
                reply.items.iter().try_for_each(|item| self.note_item(number, Reader::Watch, item))?;
                self.atomic.clients[client].mirror.on_reply(&reply);
                self.atomic.clients[client].cursor = reply.cursor;
            }
            (Outcome::Failed(problem), _) => {
                self.check_unserved(number, Some(&problem))?;
                if let Problem::Uncertain { .. } = problem {
                    answer = Answer::Unknown;
                }
                self.count(if answer == Answer::Unknown {
                    "atomic write uncertain"
                } else {
                    "atomic request refused"
                });
            }
            (other, _) => return violated("C14", format!("request {number} is answered by {other:?}")),
        }
        if let Some(key) = self.atomic.index_of(&key).filter(|_| context.is_some()) {
            self.atomic.clients[client].contexts[key] = context;
        }
        self.end_request(number, answer);
        Ok(())
    }

    /// Handles a client's timeout.
    pub(in crate::sim) fn atomic_client_gives_up(&mut self, number: usize) -> Check {
        if self.atomic.sent[number].is_awaited {
            self.trace.note(self.now_us, "??", [number as u64, 0, 0], || format!("request {number}"));
            self.check_unserved(number, None)?;
            self.end_request(number, Answer::Unknown);
        }
        Ok(())
    }

    fn check_unserved(&self, number: usize, problem: Option<&Problem>) -> Check {
        let Sent { node, begun_us, begun_in_health, begun_with_rot, .. } = self.atomic.sent[number];
        if let Some(problem @ (Problem::RequestIdReused | Problem::InvalidArgument { .. })) = problem {
            return violated("C51", format!("request {number} is valid, but gets: {problem}"));
        }
        let is_calm = self.options.wan_fault_period_us == 0 && self.is_calm_at(node, begun_us);
        if !begun_in_health && !is_calm {
            return Ok(());
        }
        let check = c51_atomic_progress::on_unserved(number, problem, begun_with_rot);
        let is_watch = matches!(self.atomic.sent[number].request.operation, Operation::Watch(_));
        match problem {
            Some(Problem::Uncertain { cause: UncertainCause::Forgotten, .. })
                if self.may_be_forgotten(number) =>
            {
                Exemption::AtomicAttemptForgotten.excuse(check, true)
            }
            _ if begun_in_health => check,
            Some(Problem::Uncertain { .. }) => {
                Exemption::UncertainInMove.excuse(check, !self.moves.is_still_since(begun_us))
            }
            Some(Problem::Overloaded { .. }) => Exemption::WatchInterrupted.excuse(check, is_watch),
            _ => check,
        }
    }

    /// Returns whether a key may have forgotten an earlier attempt of a request, by its age or by the number of later
    /// writes.
    fn may_be_forgotten(&self, number: usize) -> bool {
        let writes = &self.atomic.history.writes;
        let Some(index) = self.atomic.sent[number].write else { return false };
        let [first, retries @ ..] = &writes[index].attempts[..] else { return false };
        let of_key = writes.iter().filter(|write| write.key == writes[index].key);
        let since = of_key.filter(|write| write.attempts.iter().any(|it| it.ended_us >= first.begun_us));
        // The request itself is among them.
        let later = since.count().saturating_sub(1);
        let window_ms =
            if self.options.retry_window_ms > 0 { self.options.retry_window_ms } else { RETRY_WINDOW_MS };
        let is_old = (self.now_us - first.begun_us) / 1_000 + SKEW_MS_MAX >= window_ms;
        if retries.is_empty() {
            // A coordinator that was outbid looks for its own proposal. No request outlasts the window of production.
            return is_old && (WRITES_ALWAYS_REMEMBERED..WRITES_REMEMBERED).contains(&later);
        }
        is_old || later >= WRITES_REMEMBERED
    }

    /// Records the answer to a write, and schedules the client's next request.
    pub(super) fn end_request(&mut self, number: usize, answer: Answer) {
        let super::Atomic { sent, clients, history, rng, .. } = &mut self.atomic;
        let Sent { client, write, .. } = sent[number];
        sent[number].is_awaited = false;
        let mut think_us = rng.below(self.options.think_us_max);
        if let Some(attempts) = write.map(|write| &mut history.writes[write].attempts) {
            if let Some(last) = attempts.last_mut().filter(|_| answer != Answer::Unknown) {
                (last.ended_us, last.answer) = (self.now_us, answer);
            }
            let may_retry =
                matches!(answer, Answer::Unknown | Answer::Refused) && attempts.len() < ATTEMPTS_MAX;
            if may_retry && !self.healthy && rng.chance(self.options.retry_permille) {
                clients[client].retry = Some(number);
                if answer == Answer::Unknown && rng.chance(LATE_RETRY_PERMILLE) {
                    think_us = rng.below(LATE_RETRY_US_MAX);
                }
            }
        }
        // Never zero, so that the next request begins after this one has ended.
        self.schedule(1 + think_us, Due::Client { client });
    }

    /// Records the items of a page and, if it is the only one, the keys that it leaves out.
    fn note_page(&mut self, number: usize, reply: &ScanReply) -> Check {
        let items = reply.items();
        items.iter().try_for_each(|item| self.note_item(number, Reader::Scan, item))?;
        let Sent { client, ref request, .. } = self.atomic.sent[number];
        let is_covered = |key: &&Bytes| request.key.is_empty() || request.key == key::parts(key).0;
        let covered = self.atomic.keys.iter().filter(|_| reply.next.is_none()).filter(is_covered);
        for key in Vec::from_iter(covered.filter(|key| items.iter().all(|item| item.key != **key)).cloned()) {
            self.note_shown(self.atomic.sent[number].begun_us, Reader::Scan, &key, None, Shown::Absent)?;
        }
        self.atomic.clients[client].scanned = items;
        Ok(())
    }

    fn note_item(&mut self, number: usize, reader: Reader, item: &Item) -> Check {
        let begun_us = self.atomic.sent[number].begun_us;
        match item.got.as_deref() {
            None => self.note_shown(begun_us, reader, &item.key, None, Shown::Present).map(drop),
            Some(Ok(reply)) => self.note_reply(number, reader, &item.key, reply).map(drop),
            Some(Err(problem)) => self.check_unserved(number, Some(problem)),
        }
    }

    fn note_reply(
        &mut self,
        number: usize,
        reader: Reader,
        key: &Bytes,
        reply: &GetReply,
    ) -> Result<Shown, Violation> {
        let version = reply.siblings.first().filter(|_| reply.presence == Presence::Found);
        let value =
            version.and_then(|it| Some((it.content.as_ref()?, Some(self.revision(key, *it.dots.first()?)))));
        // A quorum read may be stale, but still shows only what was chosen.
        let begun_us = if self.options.checked_policy == 0 { self.atomic.sent[number].begun_us } else { 0 };
        self.note_shown(begun_us, reader, key, value, Shown::Absent)
    }

    fn revision(&self, key: &[u8], dot: Dot) -> Ballot {
        match self.options.checked_policy {
            0 => Ballot::of_dot(dot),
            _ => CheckedDots::of(&storage_key::object(self.atomic.keyspace, key)).ballot(dot),
        }
    }

    /// Records the state that a backup has of a key. A backup leaves out what has expired by its own clock.
    pub(in crate::sim) fn note_saved(
        &mut self,
        begun_us: u64,
        key: &Bytes,
        saved: Option<&KeyState>,
    ) -> Check {
        let value = match saved {
            Some(KeyState::Atomic(state)) => state.value().and_then(|(_, version)| version.content.value()),
            _ => None,
        };
        self.note_shown(begun_us, Reader::Backup, key, value.map(|it| (it, None)), Shown::NothingLasting)
            .map(drop)
    }

    /// Records a read that ends now. It shows a value and its revision, or else `otherwise`.
    fn note_shown(
        &mut self,
        begun_us: u64,
        reader: Reader,
        name: &Bytes,
        value: Option<(&Bytes, Option<Ballot>)>,
        otherwise: Shown,
    ) -> Result<Shown, Violation> {
        let text = || format!("a {reader:?} of {name:?} shows {value:?}, which nobody wrote there");
        let unwritten = || Violation { property: "C48", text: text() };
        let (key, history) = (self.atomic.index_of(name).ok_or_else(unwritten)?, &mut self.atomic.history);
        let shown = match value {
            Some((value, revision)) => {
                Shown::Value(history.put_of(key, value).ok_or_else(unwritten)?, revision)
            }
            None => otherwise,
        };
        history.reads.push(Read { key, begun_us, ended_us: self.now_us, reader, shown });
        self.count(&format!("atomic key read by a {reader:?}"));
        Ok(shown)
    }
}
