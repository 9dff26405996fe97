//! Reads ahead in a sparse keyspace, so that a scan needs no round for each run of slots.
//!
//! Beside an ordinary round, the coordinator asks each node once for its next records in the whole rest of the
//! range. For each run that such a reply covers, it is what the node would have answered in that run's round.
//! It counts only where the node is a primary, and only for this page and under this plan.
//!
//! Nothing waits for these replies. A run that too few of them cover gets an ordinary round, which handles
//! every failure. `serve_ahead` is the replica's side.
//!
//! The replies carry records, because naming only the next occupied slot would still cost a round trip for each run
//! with a key. The price is that every local replica sends small values, and that what exceeds the page is read again
//! for the next. Other datacenters send no values if this one has copies. A run with a large value still takes a round.

use super::join::Joined;
use super::{Answer, HEADS_BYTES_MAX, Leg, Pages, RECORDS_MAX, Range, ranked, requirement};
use crate::base::id::{NodeId, OpId};
use crate::base::record::Record;
use crate::base::rows::{Rows, RowsBuilder};
use crate::cluster::placement::Placement;
use crate::model::quorum::Requirement;
use crate::model::request::Show;
use crate::model::storage_key;
use crate::protocol::message::Message;
use crate::protocol::message::pages::{AheadReply, AheadRequest};
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// A run is sparse if no replica has more records in it.
const SPARSE_RECORDS_MAX: usize = 32;
/// How many runs in a row must be sparse. One proves little, because a page may begin at the end of a run.
const SPARSE_RUNS_MIN: usize = 2;
/// A page that is expected to fill within fewer runs does not begin to read ahead.
const RUNS_LEFT_MIN: usize = 32;
/// Reading ahead asks nearly every member, so it must be expected to save a run for every so many of them.
const MEMBERS_PER_RUN: usize = 8;
/// How many arcs for each member are searched for nodes to ask. A node that this misses is asked later.
const ARCS_PER_MEMBER: usize = 8;

/// What one page has read ahead under the current plan.
#[derive(Default)]
pub(super) struct ReadAhead {
    buffers: BTreeMap<NodeId, Buffer>,
    /// How many times answers were joined.
    joins: usize,
    /// The number of records in those joins, live or not.
    records: usize,
    /// How many of the latest runs were sparse.
    sparse_runs: usize,
}

/// The latest request to one node, and its reply.
struct Buffer {
    op: OpId,
    from: Bytes,
    /// The position up to which `records` is complete, or `None` without a reply.
    upto: Option<Bytes>,
    records: Vec<(Bytes, Record)>,
    has_values: bool,
}

impl Buffer {
    fn covers(&self, part: &Range) -> bool {
        self.from <= part.from && self.upto.as_ref().is_some_and(|upto| *upto >= part.to)
    }

    /// Returns the node's answer for a range that the buffer covers.
    fn answer(&self, part: &Range) -> Answer {
        let rest = &self.records[self.records.partition_point(|(key, _)| *key < part.from)..];
        let inside = &rest[..rest.partition_point(|(key, _)| *key < part.to)];
        let mut records = Rows::default();
        if !inside.is_empty() {
            let mut rows = RowsBuilder::new(inside.len(), HEADS_BYTES_MAX);
            for (key, record) in inside {
                rows.push(key, &record.head, &record.body, &record.body);
            }
            records = rows.finish();
        }
        Answer { records, upto: part.to.clone(), stretch: None }
    }
}

impl ReadAhead {
    /// Notes how many records the answers for `part` hold.
    pub(super) fn observe(&mut self, answers: &[Answer], part: &Range) {
        let size = |answer: &Answer| answer.stretch.map_or(answer.records.count(), |it| it.keys as usize);
        let records = answers.iter().map(size).max().unwrap_or(0);
        let is_sparse = records <= SPARSE_RECORDS_MAX && answers.iter().all(|answer| answer.upto >= part.to);
        self.sparse_runs = if is_sparse { self.sparse_runs + 1 } else { 0 };
        self.records = self.records.saturating_add(records);
        self.joins += 1;
    }

    /// Keeps a reply if it answers this page's latest request to that node.
    pub(super) fn receive(&mut self, from: NodeId, reply: &AheadReply) {
        let Some(buffer) = self.buffers.get_mut(&from).filter(|buffer| buffer.op == reply.op) else { return };
        let rows = &reply.records;
        buffer.records = rows.iter().map(|row| (rows.share(row.key), rows.record(row))).collect();
        buffer.upto = Some(reply.upto.clone());
        buffer.has_values = reply.has_values;
    }
}

impl<W> Leg<W> {
    /// Returns the answers for a run, if enough of its `primaries` have sent them ahead, and no key is in doubt.
    pub(super) fn buffered_answers(
        &self,
        part: &Range,
        required: &Requirement,
        primaries: &[NodeId],
    ) -> Option<Vec<Answer>> {
        let buffers = &self.read_ahead.buffers;
        let covers = |node: &NodeId| buffers.get(node).is_some_and(|buffer| buffer.covers(part));
        let mut replicas = Vec::from_iter(primaries.iter().copied().filter(covers));
        required.put_enough_first(&mut replicas);
        replicas.truncate(required.needed as usize);
        if required.missing(replicas.iter().copied()) > 0 {
            return None;
        }
        let answers = Vec::from_iter(replicas.iter().map(|node| buffers[node].answer(part)));
        // The buffers were read at different times. In between, one replica's outdated value may have been
        // repaired and the other's tombstone collected, so their join would bring back a deleted key. Joining the
        // same buffers again would confirm nothing.
        if Joined::new(&answers, part).any(|(_, it)| it.holders < answers.len() || it.are_concurrent()) {
            return None;
        }
        let needs_values =
            self.wanted.show.bytes_max().is_some() && answers.iter().any(|answer| answer.records.count() > 0);
        let has_values = replicas.iter().any(|node| buffers[node].has_values);
        (has_values || !needs_values).then_some(answers)
    }

    /// Asks for the records after the current run, if that is likely to save rounds.
    pub(super) fn ask_ahead(&mut self, ctx: &mut StepContext, place: &Placement) {
        let Some((keys_left, bytes_left)) = self.remaining_capacity() else { return };
        if !self.should_read_ahead(place, keys_left, bytes_left) {
            return;
        }
        let range = Range { from: self.part.to.clone(), to: self.wanted.range.to.clone(), backwards: false };
        let nodes = self.next_replicas(place, &range);
        let are_all_remote = nodes.iter().all(|node| place.is_remote(*node));
        // Together, the nodes send about one page for each copy of the keyspace, however many they are.
        let copies = self.required.primaries.len().min(nodes.len());
        let share = |total: usize| total.saturating_mul(copies).div_ceil(nodes.len());
        // Tombstones do not fill the page, so the requests grow with what was read so far.
        let records = keys_left.saturating_add(self.read_ahead.records);
        for &node in &nodes {
            // A node that has not replied is not asked again.
            let is_used_up = |buffer: &Buffer| buffer.upto.as_ref().is_some_and(|upto| *upto <= range.from);
            if !self.read_ahead.buffers.get(&node).is_none_or(is_used_up) {
                continue;
            }
            let gives_values =
                self.wanted.show.bytes_max().is_some() && (are_all_remote || !place.is_remote(node));
            let op = ctx.op();
            let request = AheadRequest {
                op,
                from: range.from.clone(),
                to: range.to.clone(),
                records_max: share(records).min(RECORDS_MAX) as u32,
                heads_bytes_max: share(HEADS_BYTES_MAX) as u32,
                values_bytes_max: if gives_values { share(bytes_left) as u32 } else { 0 },
            };
            let buffer =
                Buffer { op, from: range.from.clone(), upto: None, records: Vec::new(), has_values: false };
            self.read_ahead.buffers.insert(node, buffer);
            ctx.send(node, Message::Pages(ctx.plan, Pages::ReadAhead(request)));
        }
    }

    fn should_read_ahead(&self, place: &Placement, keys_left: usize, bytes_left: usize) -> bool {
        let ReadAhead { buffers, joins, sparse_runs, .. } = &self.read_ahead;
        let lasts =
            |found: usize, left: usize| found.saturating_mul(RUNS_LEFT_MIN) <= left.saturating_mul(*joins);
        // A few empty runs say little, so this estimate assumes that a key is about to be found.
        let runs_left = keys_left.saturating_mul(*joins) / (self.found_keys + 1);
        let fills_slowly = runs_left >= place.members.reachable.len() / MEMBERS_PER_RUN
            && lasts(self.found_keys, keys_left)
            && lasts(self.found_bytes, bytes_left);
        // A listing of conflicts skips most slots, so its runs only seem sparse.
        self.wanted.show != Show::Conflicts
            && !self.wanted.needs_own_copy
            && self.part.to < self.wanted.range.to
            && *sparse_runs >= SPARSE_RUNS_MIN
            && (fills_slowly || !buffers.is_empty())
    }

    /// Returns the nodes asked so far, and those that ordinary rounds would ask early in a nonempty range.
    fn next_replicas(&self, place: &Placement, range: &Range) -> BTreeSet<NodeId> {
        let (first, last) = (storage_key::slot_at(&range.from), storage_key::last_slot_before(&range.to));
        // Only a page's first search is long, because a node that does not reply can cause many more.
        let buffers = &self.read_ahead.buffers;
        let members = if buffers.is_empty() { place.members.reachable.len() + 1 } else { 1 };
        let mut nodes = BTreeSet::from_iter(buffers.keys().copied());
        for overlap in place
            .replica_map(&self.wanted.entry)
            .overlaps_between(first, last)
            .take(members * ARCS_PER_MEMBER)
        {
            let required = requirement(place, &self.wanted, overlap.first);
            nodes.extend(ranked(place, &required).into_iter().take(required.needed as usize));
        }
        nodes
    }
}
