//! Reads only the head of a record where that is enough, because a large value costs another disk read, its
//! decompression and a place in the cache.
//!
//! - A write that replaces all siblings needs their dots, but not their values.
//! - So does tombstone GC, to remove an expired key.
//! - A peer that already has this state needs only to hear that the digests are equal.
//!
//! If the head shows that the values are needed after all, or cannot be read, the whole record is read. That read
//! also reports any damage.

use super::{ActiveKey, Job, Neighbours, PeerRead, Replica, Task};
use crate::base::mutant::mutant;
use crate::model::leaf::Share;
use crate::model::storage_key;
use crate::model::version::{KeyState, Kind, Siblings, codec};
use crate::protocol::event::{Effect, Record, StorageFailure};
use crate::protocol::message::ReadAnswer;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::StepContext;
use bytes::Bytes;

impl ActiveKey {
    /// Returns whether the next job may be able to do without the stored values.
    pub(super) fn may_need_only_head(&self) -> bool {
        match self.jobs.first() {
            Some(Job::Sync { state, .. }) => state.kind() == Kind::Causal,
            Some(Job::Write(_)) => self.draft.target.keeps_plain_siblings(),
            Some(Job::Close(_)) => self.call.is_none(),
            _ => false,
        }
    }

    /// Returns whether the next job either replaces all of these siblings or changes nothing.
    fn replaces_all(&self, components: &impl Neighbours, stored: &Siblings) -> bool {
        match self.jobs.first() {
            Some(Job::Sync { state: KeyState::Causal(incoming), .. }) => incoming.supersedes_all(stored),
            Some(Job::Write(op)) => !stored.has_open_proposal() && components.replaces_all(*op, stored),
            _ => false,
        }
    }
}

impl Replica {
    /// Continues an active key whose head was read.
    pub(super) fn head_loaded(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        name: Bytes,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let Some(active) = self.active.get(&name) else { return };
        let kind = active.draft.target.entry.settings.policy.kind();
        let outline = match result {
            Ok(None) => Some((KeyState::empty(kind), 0)),
            Ok(Some(record)) => codec::outline_with_size(&record.head).ok(),
            Err(_) => None,
        };
        let Some((state, value_bytes)) = outline.filter(|(state, _)| state.kind() == kind) else {
            return self.load_whole(ctx, name);
        };
        let is_closing = matches!(active.jobs.first(), Some(Job::Close(_))) && active.may_need_only_head();
        if is_closing && components.gc_markers().removes(&name, &state) {
            return self.loaded(ctx, components, &name, Ok(state), value_bytes);
        }
        let KeyState::Causal(stored) = state else { return self.load_whole(ctx, name) };
        if value_bytes == 0 || mutant!(ctx, HeadKeepsSiblings) {
            return self.loaded(ctx, components, &name, Ok(KeyState::Causal(stored)), value_bytes);
        }
        // The keyspace's settings may have changed during the read.
        if !active.may_need_only_head() || !active.replaces_all(components, &stored) {
            return self.load_whole(ctx, name);
        }

        let Some(mut active) = self.active.remove(&name) else { return };
        let state = KeyState::Causal(stored);
        active.share = Some(Share::of(&active.draft.target.key, &state, value_bytes));
        active.stored = None;
        active.draft.load(state);
        self.run_first_job(ctx, components, &mut active);
        if active.draft.is_dirty() {
            return self.advance(ctx, components, active);
        }
        // The job was refused or has to wait. No other job or read may see the state without its values.
        assert!(active.draft.unsent.is_empty(), "a state without its values is never replicated");
        active.draft.lose();
        if active.has_work() {
            active.draft.begin_reading();
            self.active.insert(name.clone(), active);
            self.load_whole(ctx, name);
        }
    }

    fn run_first_job(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        active: &mut ActiveKey,
    ) {
        let mut others = std::mem::take(&mut active.jobs);
        if let Some(first) = others.pop() {
            active.jobs.push_front(first);
        }
        self.run_jobs(ctx, components, active);
        if let Some(waiting) = active.jobs.pop() {
            others.push_front(waiting);
        }
        active.jobs = others;
    }

    /// Answers a peer's read if the head of the local copy at `key` shows that the peer has the same state.
    pub(super) fn compare_head(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        (read, key): (PeerRead, Bytes),
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let slot = (storage_key::keyspace_of(&key), storage_key::slot_at(&key));
        let is_same = match result {
            Ok(None) => return read.answer_from_disk(ctx, cluster_view, slot, Ok(None)),
            Ok(Some(record)) => codec::outline(&record.head)
                .is_ok_and(|state| read.unless == Some(state.digest_of_versions())),
            Err(_) => false,
        };
        if is_same && read.counts(cluster_view, slot) {
            return read.reply(ctx, ReadAnswer::Same);
        }
        let ticket = self.tasks.ticket(ctx, Task::PeerRead(read, slot));
        ctx.effects.push(Effect::Read { ticket, key });
    }
}
