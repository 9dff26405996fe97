//! Undoes a resolution, or resolves a conflict by hand.
//!
//! Both write a new version, because replicas would drop one under a dot that they have seen. The write is
//! conditional, so it replaces only what was examined. It repeats the chosen version's time of expiry, so that a
//! value never outlives what its writer asked for unless the request says so.
//!
//! A resolution is logged before it is stored, and so is an undo that deletes the key. Both can therefore be undone.

use super::keyspace::{Keyspace, unexpected};
use super::{RETRY_AFTER_MS, answers, keep_later, log, messages};
use crate::services::messages::problem::problem_of;
use crate::services::messages::{convert, problem};
use bytes::Bytes;
use merganser_core::base::id::{Dot, Millis, RequestId};
use merganser_core::cluster::conflict::{self, Answer, Conflict, EntryId, LogEntry, SUBMITTED};
use merganser_core::model::request::{
    Basis, Inspection, MergeOptions, Operation, Outcome, Problem, SiblingView,
};
use merganser_core::model::version::{Context, KeyState, Version};
use merganser_proto::v1::{self, problem::Detail, resolve_request::Choice};
use tonic::Status;

/// How often an undo starts again because the key changed meanwhile, as when the resolution is just being stored.
const RESTARTS_MAX: usize = 2;

/// The parts of a write that do not depend on the key's state.
struct Write<'a> {
    keyspace: &'a Keyspace<'a>,
    key: Bytes,
    request_id: RequestId,
    quorum: Option<v1::Quorum>,
    ttl_ms: Option<u64>,
    /// What the write replaces, if it must be logged.
    inputs: Option<Conflict>,
}

pub(super) async fn undo(
    keyspace: &Keyspace<'_>,
    id: EntryId,
    request: v1::UndoRequest,
) -> Result<v1::WriteReply, Status> {
    let request_id = keyspace.ids.of(&request.request_id).map_err(|problem| keyspace.status(&problem))?;
    let entry = match log::require(keyspace, id).await {
        Ok(entry) => entry,
        Err(status) => return earlier_delete(keyspace, id, request_id).await.ok_or(status),
    };
    let input = chosen_input(&entry, request.input)?;
    let mut write = Write {
        keyspace,
        key: entry.conflict.key.clone(),
        request_id,
        quorum: request.write,
        ttl_ms: request.ttl_ms,
        inputs: None,
    };
    let mut restarts = 0..RESTARTS_MAX;
    loop {
        let found = keyspace.inspect(write.key.clone()).await?;
        if let Some(reply) = write.overtaken(&found) {
            return Ok(reply);
        }
        let mut version = input.clone();
        let is_outdated = was_written_since(&entry, input, &found);
        if let Some(first) = write.first_attempt(&found) {
            // Core recognizes a retry only if it has the same value.
            let stored = conflict::versions(&found.entry, &write.key, &found.joined);
            if let Some(stored) = stored.into_iter().find(|stored| stored.dots.contains(&first))
                && request.keep_later
            {
                version = stored;
            }
        } else if is_outdated && request.keep_later {
            let merged = keep_later::merge(keyspace, &entry, version, &found, request.force).await?;
            version = merged.map_err(|why| changed(keyspace, &found, &format!("{why}; nothing was done")))?;
        } else if is_outdated && !request.force {
            return Err(changed(
                keyspace,
                &found,
                "the key was written or has expired since this resolution; nothing was done",
            ));
        }
        let basis = if found.joined.is_unwritten() && input.content.is_some() {
            Basis::Absent
        } else {
            Basis::Unchanged(found.context.clone())
        };
        let deletes = input.content.is_none() && found.joined.is_live(found.viewed_at);
        write.inputs = (deletes && write.first_attempt(&found).is_none()).then(|| Conflict {
            key: write.key.clone(),
            inputs: conflict::versions(&found.entry, &write.key, &found.joined.live_at(found.viewed_at)),
            delete_semantics: found.entry.settings.delete_semantics,
            bases: Vec::new(),
            created: found.joined.created(found.viewed_at),
        });
        match write.version(&version, basis, found.viewed_at).await {
            Err(status)
                if matches!(problem_of(&status).detail, Some(Detail::Changed(_)))
                    && restarts.next().is_some() => {}
            outcome => return outcome,
        }
    }
}

/// Answers the retry of an undo that has deleted its key, and with it the entry. The index still names the key.
async fn earlier_delete(
    keyspace: &Keyspace<'_>,
    id: EntryId,
    request_id: RequestId,
) -> Option<v1::WriteReply> {
    let key = log::key_of(log::Rows::ForCall(keyspace), id).await.ok()??;
    let found = keyspace.inspect(key).await.ok()?;
    let KeyState::Causal(siblings) = &found.joined else { return None };
    let first = siblings.of_request(request_id)?;
    Some(v1::WriteReply { dot: Some(convert::dot(first.dot)), ..Default::default() })
}

fn chosen_input(entry: &LogEntry, dot: Option<v1::Dot>) -> Result<&SiblingView, Status> {
    let inputs = &entry.conflict.inputs;
    let dropped: Vec<_> = inputs.iter().filter(|input| !answers::keeps(&entry.answer, input)).collect();
    match (dot.map(|dot| messages::position(inputs, dot)), &dropped[..]) {
        (Some(Some(index)), _) => Ok(&inputs[index]),
        (Some(None), _) => Err(problem::invalid("input", "is not an input of this entry")),
        (None, [only]) => Ok(only),
        (None, _) => Err(problem::invalid(
            "input",
            format!("is required, because {} inputs differ from the answer", dropped.len()),
        )),
    }
}

/// Returns whether the key holds anything but the entry's inputs, their resolution, and what the undo would write.
fn was_written_since(entry: &LogEntry, chosen: &SiblingView, found: &Inspection) -> bool {
    let KeyState::Causal(siblings) = &found.joined else { return true };
    if siblings.is_empty() {
        // The key was garbage collected.
        return entry.answer != Answer::Deleted;
    }
    let is_input = |dot: &Dot| entry.conflict.inputs.iter().any(|input| input.dots.contains(dot));
    let is_expired = |version: &Version| version.is_expired(found.viewed_at);
    // The result of a merge at write or of a user's choice is an ordinary write, so only its value identifies it.
    let is_answer = |version: &Version| {
        (is_input(&SUBMITTED) || entry.is_by_hand())
            && match &entry.answer {
                Answer::Value { value, .. } => version.content.value() == Some(value),
                Answer::Deleted | Answer::Siblings => version.content.value().is_none(),
            }
    };
    let is_expected = |(dot, version): &(Dot, Version)| {
        is_input(dot)
            || is_answer(version)
            || version.receipt.as_ref().is_some_and(|receipt| receipt.merged_from.iter().all(is_input))
            || !is_expired(version)
                && version.content.value() == chosen.content.as_ref()
                && version.content_type == chosen.content_type
    };
    !siblings.iter().any(is_expected)
        || siblings.iter().any(|sibling| !is_expected(sibling) && !is_expired(&sibling.1))
}

pub(super) async fn resolve(
    keyspace: &Keyspace<'_>,
    key: Bytes,
    request: v1::ResolveRequest,
) -> Result<v1::WriteReply, Status> {
    let request_id = keyspace.ids.of(&request.request_id).map_err(|problem| keyspace.status(&problem))?;
    let found = keyspace.inspect(key.clone()).await?;
    if let KeyState::Lattice(_) = found.joined {
        return Err(problem::invalid(
            "keyspace",
            "a lattice merges every write, so there is nothing to resolve",
        ));
    }
    if request.context.is_empty() {
        return Err(problem::invalid(
            "context",
            "is required; pass the one with which the versions were shown",
        ));
    }
    if !request.content_type.is_empty() && !matches!(request.choice, Some(Choice::Value(_))) {
        return Err(problem::invalid("content_type", "applies only to a new value"));
    }
    let mut write =
        Write { keyspace, key, request_id, quorum: request.write, ttl_ms: request.ttl_ms, inputs: None };
    if let Some(reply) = write.overtaken(&found) {
        return Ok(reply);
    }
    let now = found.viewed_at;
    let live = found.joined.live_at(now);
    // Core checks the context too, but a refused write should leave no entry.
    match Context::covers_all(&request.context, &live).filter(|_| write.first_attempt(&found).is_none()) {
        Some(true) => write.inputs = Conflict::of(&found.entry, write.key.clone(), &live),
        Some(false) => {
            let context = found.context.clone();
            return Err(keyspace.status(&Problem::Changed { context, is_conclusive: false }));
        }
        None => {}
    }
    let basis = Basis::Unchanged(request.context);
    let versions = conflict::versions(&found.entry, &write.key, &live);
    match request.choice {
        Some(Choice::Pick(dot)) => {
            match messages::position(&versions, write.first_attempt(&found).map_or(dot, convert::dot)) {
                Some(index) => write.version(&versions[index], basis, now).await,
                None => Err(changed(
                    keyspace,
                    &found,
                    "the key does not have the picked version; it may have been replaced or have expired; nothing was done",
                )),
            }
        }
        Some(Choice::Value(value)) => {
            let mut types = versions.iter().filter(|one| one.content.is_some()).map(|one| &one.content_type);
            let agreed = types.next().filter(|first| types.all(|other| other == *first)).cloned().flatten();
            let content_type =
                Some(Bytes::from(request.content_type)).filter(|given| !given.is_empty()).or(agreed);
            let ttl_ms = if live.is_live(now) {
                Some(write.ttl_ms(live.values_expire_at(), now)?)
            } else {
                write.ttl_ms
            };
            write
                .send(
                    Operation::Put {
                        value,
                        content_type,
                        basis,
                        request_id,
                        ttl_ms,
                        base: None,
                        merge: MergeOptions::default(),
                    },
                    now,
                )
                .await
        }
        Some(Choice::Delete(true)) => write.send(Operation::Delete { basis, request_id }, now).await,
        Some(Choice::Delete(false)) | None => {
            Err(problem::invalid("choice", "must be `pick`, `value` or `delete`"))
        }
    }
}

impl Write<'_> {
    /// Returns the dot of this request's first attempt, if it took effect.
    fn first_attempt(&self, found: &Inspection) -> Option<Dot> {
        let KeyState::Causal(siblings) = &found.joined else { return None };
        siblings.of_request(self.request_id).map(|first| first.dot)
    }

    /// Answers a retry whose first attempt has since been replaced. Otherwise the write is sent again:
    /// core recognizes it, and waits for the quorum that the first attempt may have missed.
    fn overtaken(&self, found: &Inspection) -> Option<v1::WriteReply> {
        let (first, KeyState::Causal(siblings)) = (self.first_attempt(found)?, &found.joined) else {
            return None;
        };
        let is_replaced = siblings.iter().all(|(dot, _)| *dot != first);
        is_replaced.then(|| v1::WriteReply { dot: Some(convert::dot(first)), ..Default::default() })
    }

    /// Writes a copy of this version.
    async fn version(
        &self,
        version: &SiblingView,
        basis: Basis,
        now: Millis,
    ) -> Result<v1::WriteReply, Status> {
        let (request_id, content_type) = (self.request_id, version.content_type.clone());
        let Some(value) = version.content.clone() else {
            return self.send(Operation::Delete { basis, request_id }, now).await;
        };
        let ttl_ms = Some(self.ttl_ms(version.expires_at, now)?);
        self.send(
            Operation::Put {
                value,
                content_type,
                basis,
                request_id,
                ttl_ms,
                base: None,
                merge: MergeOptions::default(),
            },
            now,
        )
        .await
    }

    /// Returns the time to live of a put, where 0 means never.
    fn ttl_ms(&self, expires_at: Option<Millis>, now: Millis) -> Result<u64, Status> {
        match (self.ttl_ms, expires_at) {
            (Some(given), _) => Ok(given),
            (None, None) => Ok(0),
            (None, Some(at)) if at > now => Ok(at.0 - now.0),
            (None, Some(_)) => {
                Err(problem::invalid("ttl_ms", "the value has expired, so it needs a new time to live"))
            }
        }
    }

    /// Returns whether every replica has answered, and the key still has an input of the entry. Otherwise an equal
    /// request may have stored its answer.
    async fn is_unused(&self, entry: &LogEntry) -> bool {
        let Ok(found) = self.keyspace.inspect(self.key.clone()).await else { return false };
        let live = found.joined.live_dots();
        found.copies.iter().all(|(_, copy)| copy.is_ok())
            && entry.conflict.inputs.iter().flat_map(|input| &input.dots).any(|dot| live.contains(dot))
    }

    /// Logs the inputs, if there are any, and then writes.
    async fn send(&self, operation: Operation, now: Millis) -> Result<v1::WriteReply, Status> {
        let Write { keyspace, key, quorum, .. } = self;
        let answer = match operation.clone() {
            Operation::Put { value, content_type, .. } => Answer::Value { value, content_type },
            _ => Answer::Deleted,
        };
        let entry = self.inputs.clone().map(|inputs| LogEntry::by_hand(inputs, answer));
        if let Some(entry) = &entry {
            log::write(keyspace, entry, *quorum, now).await.map_err(not_logged)?;
        }
        match (keyspace.request(&keyspace.entry.name, key.clone(), *quorum, operation).await, entry) {
            (Ok(Outcome::Wrote(reply)), _) => Ok(convert::wrote(reply, &keyspace.shared().directory)),
            (Ok(_), _) => Err(unexpected()),
            (Err(status), Some(entry))
                if !matches!(problem_of(&status).detail, Some(Detail::Uncertain(_))) =>
            {
                if self.is_unused(&entry).await {
                    // If this fails too, the entry stays until it expires.
                    let _ = log::remove(log::Rows::ForCall(keyspace), &entry).await;
                }
                Err(status)
            }
            (Err(status), _) => Err(status),
        }
    }
}

/// Returns the failure of a write whose entry could not be logged. The key is unchanged, even if the entry is uncertain.
fn not_logged(status: Status) -> Status {
    match problem_of(&status).detail {
        Some(Detail::Uncertain(_)) => {
            problem::overloaded("the conflict log could not be written; nothing was done", RETRY_AFTER_MS)
        }
        _ => status,
    }
}

fn changed(keyspace: &Keyspace<'_>, found: &Inspection, message: &str) -> Status {
    let problem = problem::of(
        &Problem::Changed { context: found.context.clone(), is_conclusive: false },
        &keyspace.shared().directory,
    );
    problem::status(v1::Problem { message: message.into(), ..problem })
}
