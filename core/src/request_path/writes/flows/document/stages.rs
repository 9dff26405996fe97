//! Decides, one stage at a time, what the put that has its key's turn will store.

use super::{Call, Change, RETRY_AFTER_MS, Write};
use crate::base::id::Millis;
use crate::cluster::conflict::{Answer, Conflict, LogEntry, SUBMITTED};
use crate::cluster::view;
use crate::model::plugin::{Base, CurrentValue, MergeReport, PluginAnswer, PluginCall};
use crate::model::request::{Operation, Problem, SiblingView, VALUE_BYTES_MAX, WriteMerge};
use crate::model::three_way::of_replay;
use crate::model::version::edit_log::EditLog;
use crate::model::version::{Context, DotSet, KeyState, Lineage, Parent, Shown, Stamp};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::plugin_calls::{key_info, plugin_failed, reason};
use crate::runtime::step::StepContext;
use bytes::Bytes;

/// How a put relates to the state with which it is merged.
pub(super) struct Standing {
    /// Whether the state lacks edits that the client has.
    pub(super) is_behind: bool,
    /// Whether a patch can be tested against the state.
    pub(super) is_current: bool,
    /// Whether the put must become a sibling, because only the writes that are missing can tell what it changes.
    pub(super) must_wait: bool,
    /// Whether the put is so old that the document would not recognize an earlier copy of it.
    pub(super) is_beyond_memory: bool,
    /// Whether its version gets an edit log.
    pub(super) has_log: bool,
}

/// What is known of a merge in progress.
pub(super) struct Work {
    /// The key's state when the put got its turn, and the wall-clock time then.
    state: KeyState,
    wall: Millis,
    standing: Standing,
    /// The tips of the edits whose join is being computed as a snapshot.
    snapshot_tips: DotSet,
    /// Whether the client has seen all live versions.
    pub(super) has_seen_all: bool,
    /// The inputs of the next or current join or merge.
    conflict: Option<Conflict>,
    /// The value that a reader of `state` gets, once its versions are joined.
    current: Option<SiblingView>,
    /// The entries that must be logged before the result is stored. The last is next.
    pub(super) unlogged: Vec<LogEntry>,
    /// The put as it was before its merge, which is stored instead if the entries cannot be. If its client has read a
    /// join, that read has logged it.
    pub(super) unmerged: Option<Change>,
    /// Whether even the unmerged write would discard an edit that no read has had to log.
    pub(super) needs_log: bool,
}

/// What a stage leads to.
pub(super) enum Next {
    Call(Call, Box<PluginCall>),
    /// The write now holds the result.
    Log,
    /// The put is stored unchanged.
    Sibling,
}

impl Next {
    fn call(purpose: Call, call: PluginCall) -> Next {
        Next::Call(purpose, Box::new(call))
    }
}

impl Work {
    pub(super) fn new(write: &Write, state: &KeyState, wall: Millis, standing: Standing) -> Work {
        let (live, seen, target) = (state.live_at(wall), write.seen(), &write.target);
        let conflict = Conflict::of(&target.entry, target.key.clone(), &live);
        let versions = view::of_siblings(target, &live).siblings;
        Work {
            state: state.clone(),
            wall,
            standing,
            snapshot_tips: DotSet::new(),
            has_seen_all: versions.iter().flat_map(|version| &version.dots).all(|dot| seen.contains(*dot)),
            current: versions.into_iter().find(|version| version.content.is_some()),
            conflict,
            unlogged: Vec::new(),
            unmerged: None,
            needs_log: false,
        }
    }

    fn shown(&self) -> Shown {
        Shown::of(self.value().map(|value| &value[..]))
    }

    fn value(&self) -> Option<&Bytes> {
        self.current.as_ref()?.content.as_ref()
    }
}

/// A write and its merge, borrowed for one stage.
pub(super) struct Merger<'a> {
    pub(super) cluster_view: &'a ClusterView<'a>,
    pub(super) write: &'a mut Write,
    pub(super) work: &'a mut Work,
}

impl Merger<'_> {
    /// Joins the key's versions, if it has several.
    pub(super) fn join(&mut self) -> Result<Next, Problem> {
        let Some(conflict) = &self.work.conflict else { return self.edit() };
        if self.work.standing.must_wait && !self.write.is_patch() && self.write.base() != Base::Lost {
            return Ok(Next::Sibling);
        }
        let saw_siblings = self.write.parent().is_some_and(|parent| parent.shown == Shown::Unknown);
        if self.work.has_seen_all && saw_siblings && !self.write.is_patch() {
            // The client has resolved the conflict itself.
            return Ok(Next::Log);
        }
        if conflict.siblings().len() > 1 {
            return Ok(Next::call(Call::Join, self.resolve(conflict)));
        }
        self.joined(conflict.answer_without_plugin(), None)
    }

    fn resolve(&self, conflict: &Conflict) -> PluginCall {
        let key = key_info(&self.write.target);
        PluginCall::Resolve { key, siblings: conflict.siblings(), bases: conflict.bases.clone() }
    }

    /// Continues with the result of the join. `report` is `None` if no plugin was called.
    fn joined(&mut self, answer: Answer, report: Option<MergeReport>) -> Result<Next, Problem> {
        let live = self.work.state.live_at(self.work.wall);
        self.work.current = match answer.clone() {
            Answer::Value { value, content_type } => Some(SiblingView {
                content_type,
                expires_at: live.values_expire_at(),
                ..SiblingView::of(value, live.live_dots(), live.stamp())
            }),
            Answer::Deleted | Answer::Siblings => None,
        };
        if self.work.current.is_none() && report.is_none() {
            // The keyspace's setting has let a delete win, and a get does not wait for the log in that case.
            let seen = self.write.seen();
            let has_seen_delete = self.write.parent().is_some_and(|parent| parent.shown == Shown::Nothing);
            let mut edits =
                self.work.conflict.iter().flat_map(|it| &it.inputs).filter(|it| it.content.is_some());
            self.work.needs_log =
                has_seen_delete && edits.any(|edit| edit.dots.iter().any(|dot| seen.contains(*dot)));
        }
        let snapshot = if report.is_some() { self.snapshot_call() } else { None };
        self.log_if_lossy(answer, report);
        snapshot.map_or_else(|| self.edit(), |call| Ok(Next::call(Call::Snapshot, call)))
    }

    /// Returns the call that joins the first edits of the key's versions, if later joins should start from that.
    fn snapshot_call(&mut self) -> Option<PluginCall> {
        let KeyState::Causal(live) = &*self.work.state.live_at(self.work.wall) else { return None };
        let (tips, replay) = EditLog::of(live.with_edits()).snapshot_due(self.work.value()?.len())?;
        let siblings = self.work.conflict.as_ref()?.siblings();
        self.work.snapshot_tips = tips;
        Some(PluginCall::Resolve {
            key: key_info(&self.write.target),
            siblings,
            bases: vec![of_replay(replay, None)],
        })
    }

    fn log_if_lossy(&mut self, answer: Answer, report: Option<MergeReport>) {
        let Some(conflict) = self.work.conflict.take() else { return };
        let has_delete = conflict.inputs.iter().any(|input| input.content.is_none());
        if has_delete || report.as_ref().is_none_or(MergeReport::may_have_discarded) {
            let entry = &self.write.target.entry;
            let plugin =
                entry.settings.policy.plugin().filter(|_| report.is_some()).map(|plugin| plugin.hash);
            self.work.unlogged.push(LogEntry { conflict, plugin, epoch: entry.epoch, answer, report });
        }
    }

    /// Finds the client's new value, now that the current one is known.
    fn edit(&mut self) -> Result<Next, Problem> {
        let patch = self.write.merge_options().patch;
        if patch.is_some() && self.write.parent().is_none() {
            // A fallback replica may know nothing of the document, and would create a second one.
            let is_primary = self.write.primaries.contains(&self.cluster_view.config.node);
            if !self.work.standing.is_current || !is_primary {
                return Err(Problem::Stale { missing: Vec::new() });
            }
            self.work.needs_log = true;
            self.descend_from_current();
        } else if self.write.base() == Base::Lost {
            let current = self.work.value();
            self.write.offer_base(Shown::of(current.map(|value| &value[..])), current);
        }
        if self.write.must_ask_for_base() {
            return Err(Problem::BaseNeeded);
        }
        let (Some(format), Change::Put { value, base, .. }) = (patch, &self.write.change) else {
            return self.merge();
        };
        let key = key_info(&self.write.target);
        let current = if self.work.standing.is_current {
            CurrentValue::Known(self.work.value().cloned())
        } else {
            CurrentValue::Unknown
        };
        Ok(Next::call(
            Call::Patch,
            PluginCall::Patch { key, format, document: base.clone(), current, patch: value.clone() },
        ))
    }

    /// Makes the write a put of the patched document.
    fn patched(&mut self, document: Bytes) -> Result<Next, Problem> {
        if document.len() > VALUE_BYTES_MAX {
            let (size_bytes, limit_bytes) = (document.len() as u64, VALUE_BYTES_MAX as u64);
            return Err(Problem::TooLarge { what: "value", size_bytes, limit_bytes });
        }
        let operation = self.write.request.as_ref().map(|request| &request.operation);
        let keeps_expiry = matches!(operation, Some(Operation::Put { ttl_ms: None, .. }));
        if let Change::Put { value, content_type, expires_at, .. } = &mut self.write.change {
            value.clone_from(&document);
            if let Some(current) = &self.work.current {
                content_type.clone_from(&current.content_type);
                if keeps_expiry {
                    *expires_at = current.expires_at;
                }
            }
        }
        Ok(Next::call(
            Call::Validate,
            PluginCall::Validate { key: key_info(&self.write.target), value: document },
        ))
    }

    /// Merges the client's value with the current one.
    fn merge(&mut self) -> Result<Next, Problem> {
        if !self.work.needs_log {
            self.work.unmerged = Some(self.write.change.clone());
        }
        let base = self.write.base();
        if self.work.has_seen_all {
            let has_current = self.write.parent().is_some_and(|it| it.shown == self.work.shown());
            if has_current && !self.work.standing.must_wait && !self.work.standing.is_behind {
                // The put also follows the versions that its client was not shown: deletes and redundant ones.
                self.descend_from_current();
                return Ok(Next::Log);
            }
            // Unless the put can be merged, it replaces all that its client has seen.
            let can_merge = self.work.standing.has_log
                && matches!(base, Base::Value { .. })
                && self.work.current.is_some();
            if self.work.standing.must_wait || !can_merge {
                return Ok(Next::Log);
            }
        }
        let Change::Put { value, content_type, expires_at, .. } = self.write.change.clone() else {
            return Ok(Next::Sibling);
        };
        if self.work.standing.must_wait || base == Base::Lost {
            return Ok(Next::Sibling);
        }
        let Some(current) = self.work.current.clone() else {
            // The key was deleted meanwhile, so the keyspace's delete semantics decide.
            self.check_overlap(true)?;
            return Ok(Next::Sibling);
        };
        let stored = current.content.clone().unwrap_or_default();
        if matches!(&base, Base::Value { value, .. } if *value == stored)
            && !self.work.standing.is_beyond_memory
        {
            if self.work.standing.is_behind {
                self.log_as_sent();
            }
            self.descend_from_current();
            return Ok(Next::Log);
        }
        if self.write.repeats_base() {
            return self.merged(stored, None, MergeReport::default());
        }
        if value == stored {
            let report = MergeReport { coincided: vec![String::new()], ..MergeReport::default() };
            return self.merged(stored, None, report);
        }
        let stamp = current.stamp.next().max(Stamp { millis: self.work.wall.0, logical: 0 });
        let submitted =
            SiblingView { content_type, expires_at, ..SiblingView::of(value, vec![SUBMITTED], stamp) };
        let conflict = Conflict {
            key: self.write.target.key.clone(),
            inputs: vec![current, submitted],
            delete_semantics: self.write.target.entry.settings.delete_semantics,
            bases: vec![base],
            created: self.work.state.created(self.work.wall),
        };
        let call = self.resolve(&conflict);
        self.work.conflict = Some(conflict);
        Ok(Next::call(Call::Merge, call))
    }

    /// Makes the write a put of the merged value.
    fn merged(
        &mut self,
        merged: Bytes,
        named_type: Option<Bytes>,
        mut report: MergeReport,
    ) -> Result<Next, Problem> {
        // Equal updates have different edit ids, so only a report can rule out that this one repeats another.
        let may_coincide = report.is_unknown && self.write.merge_options().update.is_some();
        self.check_overlap(may_coincide || !report.discarded.is_empty() || !report.coincided.is_empty())?;
        report.is_unknown |=
            self.work.standing.is_beyond_memory && !self.write.repeats_base() && report.discarded.is_empty();
        // What the other edit has done alike may yet turn out to be an abandoned attempt.
        if self.work.standing.is_behind || !report.coincided.is_empty() {
            self.log_as_sent();
        }
        let (Change::Put { value, content_type, expires_at, .. }, Some(current)) =
            (&mut self.write.change, &self.work.current)
        else {
            return Ok(Next::Sibling);
        };
        *value = merged.clone();
        *content_type = named_type.or(content_type.take()).or(current.content_type.clone());
        // As in a merge at read, no edit expires sooner than its writer asked.
        *expires_at = expires_at.zip(current.expires_at).map(|(one, other)| one.max(other));
        let answer = Answer::Value { value: merged, content_type: content_type.clone() };
        self.log_if_lossy(answer, Some(report.clone()));
        self.descend_from_current();
        self.write.details.merge = Some(Box::new(WriteMerge { report, ..WriteMerge::default() }));
        Ok(Next::Log)
    }

    /// Has the log record the client's own change, instead of what the put changes in the current value.
    fn log_as_sent(&mut self) {
        if let Change::Put { value, .. } = &self.write.change {
            self.write.logged.get_or_insert_default().as_sent =
                Some((self.write.base().into(), value.clone()));
        }
    }

    /// Continues as if the client had read the current value.
    fn descend_from_current(&mut self) {
        let mut context = Context::of_state(&self.work.state, self.work.wall, Some(self.work.shown()));
        // A key that was never written, or has been collected, has no history.
        context
            .parent
            .get_or_insert_with(|| Box::new(Parent { lineage: Lineage::default(), shown: Shown::Nothing }));
        // The state lacks the dots of retired actors, which the client may still have seen.
        context.seen.join(&self.write.seen());
        self.write.merged_context = Some(context);
        self.work.has_seen_all = true;
        if let Change::Put { base, .. } = &mut self.write.change {
            *base = self.work.value().cloned();
        }
    }

    fn check_overlap(&self, overlaps: bool) -> Result<(), Problem> {
        let refuses = self.write.merge_options().refuse_overlap;
        if overlaps && refuses {
            return Err(self.write.changed(self.cluster_view, &self.work.state, self.work.wall));
        }
        Ok(())
    }

    pub(super) fn answered(
        &mut self,
        ctx: &mut StepContext,
        call: Call,
        answer: PluginAnswer,
    ) -> Result<Next, Problem> {
        match (call, answer) {
            (Call::Patch, PluginAnswer::Value(document)) => self.patched(document),
            (Call::Patch, PluginAnswer::Rejected { kind, message }) => {
                Err(Problem::InvalidValue { kind, reason: message })
            }
            (Call::Patch, PluginAnswer::TooLarge { size_bytes, limit_bytes }) => {
                Err(Problem::TooLarge { what: "value", size_bytes, limit_bytes })
            }
            (Call::Patch, PluginAnswer::Unresolved(_)) => Err(Problem::Stale { missing: Vec::new() }),
            (Call::Patch, _) => Err(Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS }),
            (Call::Snapshot, answer) => {
                if let PluginAnswer::Keep { value, .. } = answer
                    && value.len() <= VALUE_BYTES_MAX
                {
                    let tips = std::mem::take(&mut self.work.snapshot_tips);
                    self.write.logged.get_or_insert_default().snapshot = Some((tips, value));
                }
                self.edit()
            }
            (Call::Validate, answer) => {
                self.write.accept_validation(ctx, answer)?;
                self.merge()
            }
            (Call::Join | Call::Merge, answer) => {
                let Some(conflict) = &self.work.conflict else { return Ok(Next::Sibling) };
                let report = answer.report().cloned().unwrap_or_else(MergeReport::unknown);
                match conflict.answer(answer.clone()) {
                    Ok(joined) if call == Call::Join => self.joined(joined, Some(report)),
                    Ok(Answer::Value { value, content_type }) => self.merged(value, content_type, report),
                    _ => self.not_merged(ctx, answer),
                }
            }
        }
    }

    /// Handles a plugin that declined or failed. A failure refuses no put (R7).
    fn not_merged(&mut self, ctx: &mut StepContext, answer: PluginAnswer) -> Result<Next, Problem> {
        if let PluginAnswer::Failed(reason) | PluginAnswer::Broke(reason) = &answer {
            plugin_failed(ctx, &self.write.target.entry, reason.clone());
        } else {
            self.check_overlap(!self.work.has_seen_all)?;
        }
        match answer {
            _ if !self.write.is_patch() => Ok(Next::Sibling),
            PluginAnswer::Failed(_) => Err(Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS }),
            PluginAnswer::Keep { .. } => Err(Problem::plugin_failed("the merged value is too large")),
            other => {
                let reason =
                    format!("the document could not be merged, so it was not patched: {}", reason(other));
                Err(Problem::plugin_failed(reason))
            }
        }
    }
}
