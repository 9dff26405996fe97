//! Gives a document's write the id by which its log recognizes a retry or a resend.

use super::{Change, Write};
use crate::base::id::Millis;
use crate::model::request::{Basis, Operation, Request};
use crate::model::version::edit_log::EditLog;
use crate::model::version::{Context, EditId, KeyState, Parent, Shown, Version};
use crate::request_path::attempt::{Found, find_edit, of_sibling};

impl Write {
    /// Returns the id of a client's write. That of a put depends only on its value and on what its client had read, so a
    /// device that sends it again needs to have stored no request id.
    pub(in crate::request_path::writes) fn edit_id(&self) -> Option<EditId> {
        let attempt = self.attempt?;
        Some(if self.is_blind_or_delete() {
            EditId::of_mark(attempt.mark())
        } else if self.has_edit_id_of_request() {
            EditId::of_request(attempt.id, attempt.identity)
        } else {
            let original = self.invalid_context();
            let has_same_base = |parent: &&Parent| Some(parent.shown) == self.parent().map(|it| it.shown);
            let parent =
                original.as_ref().and_then(|it| it.parent.as_deref()).filter(has_same_base).or(self.parent());
            EditId::of_put(parent.map(|parent| &parent.lineage), attempt.fingerprint)
        })
    }

    /// Returns what the token of a put says, if its base has stood in for that. The put may have been applied while the
    /// token was valid.
    fn invalid_context(&self) -> Option<Context> {
        let Operation::Put { basis: Basis::Context(token), .. } = &self.request.as_ref()?.operation else {
            return None;
        };
        self.seen().is_empty().then(|| Context::unverified(token))?
    }

    fn is_blind_or_delete(&self) -> bool {
        matches!(self.change, Change::Delete { .. })
            || (self.context.is_none() && self.condition.is_none() && !self.is_patch())
    }

    /// Returns whether an equal write under another request id is another edit.
    pub(in crate::request_path::writes) fn has_edit_id_of_request(&self) -> bool {
        self.is_blind_or_delete()
            || self.is_patch()
            || self.condition.is_some()
            || self.merge_options().update.is_some()
            || self.is_renewal()
    }

    /// Returns whether the put only gives the value that its client has read a new time to live.
    fn is_renewal(&self) -> bool {
        let (Some(Request { operation: Operation::Put { value, .. }, .. }), Some(context)) =
            (&self.request, &self.context)
        else {
            return false;
        };
        self.change.has_ttl() && context.parent.as_ref().is_some_and(|it| it.shown == Shown::of(Some(value)))
    }

    /// Returns whether this is a put whose client has found no trace of the key.
    pub(in crate::request_path::writes) fn is_creation(&self) -> bool {
        !self.has_edit_id_of_request() && self.context.as_ref().is_some_and(|it| it.parent.is_none())
    }

    /// Tells a creation from equal ones that were deleted, which its value alone does not. Each gets its id from the one
    /// before, so that coordinators agree on it even if they know of different deletes.
    pub(super) fn identify_creation(&mut self, log: &EditLog, is_live: bool) {
        let Some(mut id) = self.edit_id().filter(|_| self.is_creation()) else { return };
        while log.dot_of(id).map_or_else(|| !is_live && log.has(id), |dot| log.deleted().contains(dot)) {
            id = id.next();
        }
        self.edit = Some(id);
    }

    /// Looks for an earlier attempt among the edits of a document, which reach much further back than its requests.
    pub(in crate::request_path::writes) fn find_in_log(&self, state: &KeyState, wall: Millis) -> Found {
        let (KeyState::Causal(siblings), Some(edit)) = (state, self.edit) else { return Found::New };
        let log = siblings.edit_log(wall);
        match log.dot_of(edit) {
            Some(dot) => Found::Applied(of_sibling(dot, state.stamp())),
            None if !log.has(edit) => Found::New,
            // The reply to a delete would cover the version that has its id, which may be a new document.
            None if matches!(self.change, Change::Delete { .. }) => Found::Unknown,
            None => find_edit(edit, siblings, wall).map_or(Found::Unknown, Found::Applied),
        }
    }

    /// Returns whether this is a put whose earlier attempt may have been merged with other edits.
    pub(in crate::request_path::writes) fn repeats_merged_put(&self, state: &KeyState) -> bool {
        let (KeyState::Causal(siblings), Some(earlier)) = (state, self.earlier) else { return false };
        let is_own =
            |version: &Version| version.request.map(|it| it.request()) == self.mark().map(|it| it.request());
        matches!(self.change, Change::Put { receipt: None, .. })
            && match siblings.iter().find(|(dot, _)| *dot == earlier.dot) {
                Some((_, version)) => version.log.is_some() || !is_own(version),
                None => siblings.has_edit_log(),
            }
    }
}
