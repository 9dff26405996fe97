//! Copies log entries to a node that has received their keys without logging them.
//!
//! ```text
//!   move      chunks arrive ─▶ … ─▶ Settled ─▶ copy from the former primaries ─▶ the phase is reported
//!   rebuild   repairs arrive ─▶ proven equal ─▶ repairs are logged again ─▶ copy from the other primaries ─▶ rebuilt
//! ```
//!
//! Without the copies, unread changes would leave with the disks that logged them. A copy names where it came from, so
//! a consumer that has read the original skips it. If a source has been trimmed or lost, a gap takes its place.
//!
//! The progress is not stored. After a restart the copying begins again, and consumers skip the repeats.
//!
//! A log cannot be proven complete, and gets a gap, in these cases:
//!
//! - Two replicas of a range lose their disks together, or the only one in the datacenter does.
//! - A node supplied keys to a move, and was lost before its log was copied.
//! - A keyspace gains its first copy in a datacenter, so no local log has the earlier changes.
//! - A source was trimmed. This gap names its source, so it resets only the consumers that were behind the trim.

use super::serve::ENTRIES_MAX;
use super::sources::{self, Share};
use super::state::Loading;
use super::{ChangeLogs, Gap, LogView, Task};
use crate::base::id::{DiskId, KeyspaceId, Millis, NodeId, OpId};
use crate::base::ring::{PlanVersion, Slot};
use crate::model::change_log::{LogEntry, Position};
use crate::model::chunk::StagedChunk;
use crate::model::layout::Phase;
use crate::protocol::event::{Durability, Effect};
use crate::protocol::message::Message;
use crate::protocol::message::change_log::{LogMessage, LogPage, LogRequest};
use crate::runtime::step::StepContext;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The state of copying.
#[derive(Default)]
pub(super) struct Copying {
    /// Whether this disk is being rebuilt, and has been proven equal to the other replicas.
    is_rebuild_proven: bool,
    job: Option<Job>,
}

/// The circumstances that decide what must be copied. A job begins anew when they change.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Occasion {
    is_rebuild_proven: bool,
    is_moving: bool,
    is_settled: bool,
    placed: PlanVersion,
}

/// Copies from one log after another, a page at a time.
struct Job {
    occasion: Occasion,
    /// The logs that are left, in the order of their keyspaces.
    sources: VecDeque<Source>,
    /// The logs that have been copied completely.
    copied: BTreeSet<(KeyspaceId, DiskId)>,
    /// For the current keyspace, up to which position the originals of each disk and slot have been copied. Several
    /// sources may have copies of one entry, which would otherwise multiply with each replaced node.
    originals: BTreeMap<(DiskId, Option<Slot>), Position>,
    step: Step,
}

struct Source {
    keyspace: KeyspaceId,
    node: NodeId,
    share: Share,
    /// The disk that is being read, and how far.
    progress: Option<(DiskId, Position)>,
    /// Where its log ended when the first page was read. Later entries have no keys that arrived unlogged.
    end: Option<Position>,
}

#[derive(Clone, Copy, PartialEq)]
enum Step {
    Idle,
    Asked {
        op: OpId,
        until: Millis,
    },
    /// The copies of the entries up to this position are being written.
    Writing {
        op: OpId,
        upto: Position,
    },
    Done,
}

impl ChangeLogs {
    /// Records the sender of a chunk that is about to be imported. Returns false if that cannot be stored yet.
    pub(crate) fn note_supplier(
        &mut self,
        ctx: &mut StepContext,
        view: LogView,
        chunk: &StagedChunk,
    ) -> bool {
        let layout = view.metadata_service.layout();
        // A chunk is refused anyway if its change is another one, or is not durable yet. After a crash, a supplier
        // without its change would look as if it had outlived that change, and leave a gap.
        let may_import = chunk.placed == layout.placed && view.metadata_service.is_placed_durably();
        let Some(moving) = layout.moving.as_ref().filter(|_| may_import) else { return true };
        for &(keyspace, _) in &chunk.survey.kinds {
            if !self.has_feed(keyspace) {
                continue;
            }
            let (Some(boot_info), Loading::Done) = (view.membership.boot_info_of(chunk.from), &self.loading)
            else {
                return false;
            };
            let log = self.log(keyspace);
            if log.state.suppliers.is_empty() {
                log.state.change = moving.record.began;
            }
            if log.state.suppliers.insert(boot_info.disk) || log.saved_at_ms.is_none() {
                self.save(ctx, keyspace);
            }
        }
        true
    }

    /// Handles the beginning of a rebuild.
    pub(crate) fn rebuild_begins(&mut self) {
        self.copying = Copying::default();
    }

    /// Returns whether the repairs from other replicas in this datacenter stay out of the logs.
    pub(crate) fn skips_repairs(&self, view: LogView) -> bool {
        view.membership.is_rebuilding() && !self.copying.is_rebuild_proven
    }

    /// Handles the proof that this disk equals the other replicas. Returns whether the rebuild may end.
    pub(crate) fn rebuild_proven(&mut self, ctx: &mut StepContext, view: LogView) -> bool {
        self.copying.is_rebuild_proven = true;
        if self.loading == Loading::Done {
            self.continue_copying(ctx, view);
        }
        let may_end = self.has_copied(view);
        if may_end {
            // The job has also copied what a move needs.
            self.copying.is_rebuild_proven = false;
            self.copying.job.iter_mut().for_each(|job| job.occasion.is_rebuild_proven = false);
        }
        may_end
    }

    /// Returns whether the logs have all the entries that the current phase or rebuild requires.
    pub(crate) fn has_copied(&self, view: LogView) -> bool {
        let Some(occasion) = self.occasion(view) else { return true };
        let is_done =
            self.copying.job.as_ref().is_some_and(|job| job.occasion == occasion && job.step == Step::Done);
        // A list of suppliers that outlived its change would leave a gap, so its removal must be stored too.
        let mut logs = self.logs.values().filter(|log| log.retention_ms.is_some());
        logs.all(|log| is_done && log.gap == Gap::None && !(occasion.is_settled && log.has_stored_suppliers))
    }

    fn occasion(&self, view: LogView) -> Option<Occasion> {
        let (layout, is_rebuild_proven) = (view.metadata_service.layout(), self.copying.is_rebuild_proven);
        let (is_moving, is_settled) = (layout.moving.is_some(), layout.phase() == Some(Phase::Settled));
        let occasion = Occasion { is_rebuild_proven, is_moving, is_settled, placed: layout.placed };
        (is_rebuild_proven || is_settled).then_some(occasion)
    }

    /// Begins a job if one is needed, and takes its next step.
    pub(super) fn continue_copying(&mut self, ctx: &mut StepContext, view: LogView) {
        let occasion = self.occasion(view);
        self.copying.job.take_if(|job| Some(job.occasion) != occasion);
        if let Some(occasion) = occasion {
            if self.copying.job.is_none() {
                self.begin_job(ctx, view, occasion);
            }
            self.ask_next(ctx, view);
        }
        self.check_suppliers(ctx, view);
    }

    fn begin_job(&mut self, ctx: &mut StepContext, view: LogView, occasion: Occasion) {
        let former_ring = view.metadata_service.layout().former_ring(view.metadata_service.ring());
        let mut queue = VecDeque::new();
        for entry in view.metadata_service.all().filter(|entry| entry.settings.is_logged()) {
            let found =
                sources::of(view, ctx.config.node, &entry, former_ring.as_ref(), occasion.is_rebuild_proven);
            if found.has_gap {
                self.append_gap(ctx, entry.id);
            }
            for (node, share) in found.shares {
                queue.push_back(Source { keyspace: entry.id, node, share, progress: None, end: None });
            }
        }
        let (copied, originals) = Default::default();
        self.copying.job = Some(Job { occasion, sources: queue, copied, originals, step: Step::Idle });
    }

    /// Requests the next page, unless one is on its way.
    fn ask_next(&mut self, ctx: &mut StepContext, view: LogView) {
        while let Some(job) = &mut self.copying.job {
            match job.step {
                Step::Idle => {}
                Step::Asked { until, .. } if until <= ctx.now => job.step = Step::Idle,
                Step::Asked { .. } | Step::Writing { .. } | Step::Done => return,
            }
            let Some(source) = job.sources.front_mut() else {
                job.step = Step::Done;
                return;
            };
            let (keyspace, node, layout) = (source.keyspace, source.node, view.metadata_service.layout());
            let Some(entry) =
                view.metadata_service.by_id(keyspace).filter(|entry| entry.settings.is_logged())
            else {
                job.next_source();
                continue;
            };
            if layout.is_absent(node) || !layout.has(node) {
                // With two disks gone at once, the others may lack a state that a consumer has.
                let is_second_loss = source.share.is_rebuilt_from;
                job.next_source();
                if is_second_loss {
                    self.append_gap(ctx, keyspace);
                }
                continue;
            }
            // Copies would take the space that is reserved for deletes.
            let is_full = view.membership.full_disks.contains(&ctx.config.node);
            let boot_info = view.membership.boot_info_of(node).filter(|_| view.membership.is_reachable(node));
            let Some(disk) = boot_info.map(|boot_info| boot_info.disk).filter(|_| !is_full) else { return };
            if source.progress.is_none_or(|(read, _)| read != disk) {
                (source.progress, source.end) = (Some((disk, Position::START)), None);
            }
            let request = LogRequest {
                keyspace,
                epoch: entry.settings.feed_history.epoch,
                disk,
                after: source.progress.map_or(Position::START, |(_, after)| after),
                slots: source.share.slots.clone(),
                entries_max: ENTRIES_MAX,
                last_seen: None,
            };
            let op = ctx.op();
            job.step = Step::Asked { op, until: ctx.now.after(ctx.config.timeout_ms) };
            return ctx.send(node, Message::Log(ctx.plan, LogMessage::Read(op, request)));
        }
    }

    /// Returns whether a page with this id is for copying.
    pub(crate) fn awaits(&self, op: OpId) -> bool {
        matches!(&self.copying.job, Some(Job { step: Step::Asked { op: asked, .. }, .. }) if *asked == op)
    }

    /// Appends the copies of a page. The next period asks again for a page that the source could not read.
    pub(crate) fn page_received(
        &mut self,
        ctx: &mut StepContext,
        view: LogView,
        op: OpId,
        page: Option<LogPage>,
    ) {
        let Some(job) = &mut self.copying.job else { return };
        job.step = Step::Idle;
        let (Some(page), Some(source)) = (page, job.sources.front_mut()) else { return };
        let (keyspace, Some((disk, after))) = (source.keyspace, source.progress) else { return };
        source.end.get_or_insert(page.end);
        let is_second_loss = page.is_rebuilding && source.share.is_rebuilt_from && after == Position::START;
        let mut copies = Vec::new();
        if after < page.trimmed {
            copies.push(LogEntry::gap().copied_from(disk, page.trimmed));
        }
        for (position, entry) in page.entries {
            copies.push(entry.copied_from(disk, position));
        }
        let own_disk = view.membership.identity().now().disk;
        copies.retain(|copy| copy.sources[0].0 != own_disk && job.is_first_copy(copy));
        job.step = Step::Writing { op, upto: page.upto };
        if is_second_loss {
            self.append_gap(ctx, keyspace);
        }
        if copies.is_empty() || !self.has_feed(keyspace) {
            return self.copies_written(ctx, view, op, true);
        }
        ctx.counters.log_entries_copied += copies.len() as u64;
        let ticket = self.tasks.ticket(ctx, Task::Copies(op));
        let ops = copies.iter().map(|copy| self.append(ticket, keyspace, copy)).collect();
        ctx.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }

    pub(super) fn copies_written(&mut self, ctx: &mut StepContext, view: LogView, op: OpId, is_ok: bool) {
        let Some(job) = &mut self.copying.job else { return };
        let (Step::Writing { op: written, upto }, Some(source)) = (job.step, job.sources.front_mut()) else {
            return;
        };
        let Some((disk, _)) = source.progress.filter(|_| written == op) else { return };
        job.step = Step::Idle;
        if !is_ok {
            // The page must not pass for a repeat when the next period asks for it again.
            return job.originals.clear();
        }
        source.progress = Some((disk, upto));
        if source.end <= Some(upto) {
            job.copied.insert((source.keyspace, disk));
            job.next_source();
        }
        self.continue_copying(ctx, view);
    }

    /// Forgets the suppliers of a change that is over. One whose log could not be copied leaves a gap, because it may
    /// have supplied a state that no other node has logged.
    fn check_suppliers(&mut self, ctx: &mut StepContext, view: LogView) {
        let moving = view.metadata_service.layout().moving.as_ref();
        let done = self.copying.job.as_ref().filter(|job| job.step == Step::Done && job.occasion.is_settled);
        for (keyspace, log) in self.logs.iter_mut().filter(|(_, log)| !log.state.suppliers.is_empty()) {
            let is_covered = match (moving.filter(|moving| moving.record.began == log.state.change), done) {
                // Another change has replaced this one before the copying was done.
                (None, _) => false,
                (Some(_), None) => continue,
                (Some(moving), Some(job)) => {
                    moving.record.is_aborted
                        || log.state.suppliers.iter().all(|disk| job.copied.contains(&(*keyspace, *disk)))
                }
            };
            if !is_covered {
                log.gap = Gap::Due;
            }
            log.state.suppliers.clear();
            log.saved_at_ms = None;
        }
        self.write_gaps(ctx);
    }
}

impl Job {
    fn next_source(&mut self) {
        let done = self.sources.pop_front().map(|source| source.keyspace);
        if done != self.sources.front().map(|source| source.keyspace) {
            self.originals.clear();
        }
    }

    /// Records a copy. Returns false if the same original, or a gap that includes it, has been copied already. Each log
    /// has the originals of one disk and slot in their order, so one position tells which ones have been seen.
    fn is_first_copy(&mut self, copy: &LogEntry) -> bool {
        let (disk, position) = copy.sources[0];
        let upto = self.originals.entry((disk, (!copy.is_gap()).then_some(copy.slot))).or_default();
        let is_first = *upto < position;
        *upto = position.max(*upto);
        is_first
    }
}
