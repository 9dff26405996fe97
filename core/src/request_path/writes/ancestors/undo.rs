//! Decides which undo logs a new version keeps (see `model::version::undo`).
//!
//! A log is needed while one of the key's nodes is out of reach, because that node may be accepting retries. It ends once
//! all nodes have had time to catch up, or it holds no more writes from before they returned.
//!
//! A busy key drops values before the failure detector suspects a silent primary. A log therefore also takes any value
//! that would be dropped before each primary has been heard since its write. It lasts only until then, unless that is late.

use crate::base::id::Millis;
use crate::model::version::{Lineage, Past, UndoLog};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::writes::Write;
use crate::request_path::writes::pins::REPAIR_MS_MAX;
use crate::runtime::step::StepContext;
use std::cmp::Reverse;

/// The logs of a version may take as many bytes as its value, and at least this many. Every put stores them again.
const LOG_BYTES_MIN: usize = 64 << 10;
/// How many logs a version inherits. Each input of a join can bring its own.
const INHERITED_MAX: usize = 32;
/// After this long without an answer, a client may have retried its write elsewhere.
const ANSWER_MS_MAX: u64 = 400;

/// What a coordinator knows of a key's other nodes.
#[derive(Clone, Copy)]
pub(super) struct Reach {
    /// For how long all of them have been up, or `None` if the failure detector suspects one.
    up_for_ms: Option<u64>,
    /// For how long some local primary has sent no message.
    silence_ms: u64,
}

impl Write {
    pub(super) fn reach(&self, ctx: &StepContext, cluster_view: &ClusterView) -> Reach {
        let membership = cluster_view.membership;
        // The primaries of another datacenter answer too late and too rarely.
        let local =
            self.primaries.iter().filter(|node| **node != ctx.config.node && !cluster_view.is_remote(**node));
        let heard_at = local.map(|node| membership.last_message_at(*node, ctx.now)).min();
        Reach {
            up_for_ms: self.connected_for_ms(ctx, cluster_view),
            silence_ms: heard_at.map_or(0, |at| membership.wall_time(ctx.now).since(at)),
        }
    }
}

/// Returns the longest logs that start within a client's lineage.
pub(super) fn inherited(pasts: &[Past], read: &Lineage) -> Vec<UndoLog> {
    let mut all = Vec::from_iter(pasts.iter().flat_map(|past| &past.undo_logs));
    all.sort_by_key(|log| Reverse(log.entries.len()));
    let mut logs: Vec<UndoLog> = Vec::new();
    for log in all {
        let is_new = logs.iter().all(|other| other.start != log.start);
        // The log of a live version is still growing, so it must not be crowded out while it is short.
        let is_live = pasts.iter().any(|past| past.ancestors()[0].dot == Some(log.start));
        if is_new && read.dots.contains(log.start) && (is_live || logs.len() < INHERITED_MAX) {
            logs.push(log.clone());
        }
    }
    logs
}

/// Gives a new `past` its logs. It was made from `pasts`, from which it has inherited `logs`.
pub(super) fn keep(
    past: &mut Past,
    pasts: &mut [Past],
    mut logs: Vec<UndoLog>,
    value_bytes: usize,
    reach: Reach,
) {
    // Stamps can run ahead of the clock, so the silence is counted back from this write's.
    let now = Millis(past.ancestors()[0].stamp.millis);
    let heard_at = Millis(now.0.saturating_sub(reach.silence_ms));
    let unanswered = past.last_without_parent(heard_at);
    let is_unanswered = unanswered.is_some();
    if let Some(dot) = unanswered.and_then(|value| value.dot) {
        // Only a replaced version still has the value that this write has dropped.
        let own = &past.ancestors()[0].lineage;
        let is_source =
            |it: &&mut Past| it.ancestors()[0].lineage.within(own) && it.indexes_around(dot).is_some();
        if let Some(source) = pasts.iter_mut().find(is_source)
            && logs.iter().all(|log| Some(log.start) != source.ancestors()[0].dot)
        {
            logs.extend(source.undo_log(&mut Vec::new()));
        }
    }
    if logs.is_empty() && reach.up_for_ms.is_some() {
        return;
    }
    let Some(own) = past.undo_log(&mut logs) else { return };
    let own_dot = own.start;
    logs.insert(0, own);

    let mut bytes_left = value_bytes.max(LOG_BYTES_MIN);
    for mut log in logs {
        let Some(index) = past.index_of(log.start) else { continue };
        let start = Millis(past.ancestors()[index].stamp.millis);
        // A join recognizes an attempt by its edit id.
        if log.start != own_dot && past.edits.may_have_evicted(start) {
            continue;
        }
        if reach.up_for_ms.is_none() {
            log.outage_at = now;
        }
        let Some(oldest) = log.truncate(bytes_left, start, Millis(0)) else { continue };
        // An outage can outlast its last write, and a short one escapes the failure detector.
        let repaired_for_ms = now.since(log.outage_at).min(reach.up_for_ms.unwrap_or(0));
        if oldest > log.outage_at || repaired_for_ms >= REPAIR_MS_MAX {
            let oldest = log.truncate(bytes_left, start, heard_at);
            let Some(oldest) = oldest.filter(|_| is_unanswered) else { continue };
            if now >= oldest.after(ANSWER_MS_MAX) {
                log.outage_at = now;
            }
        }
        bytes_left -= log.entries.len();
        past.undo_logs.push(log);
    }
}
