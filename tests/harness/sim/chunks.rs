//! Simulates chunk transfers and span removals, using the storage engine's real export, ingest and removal,
//! each as a separate event.
//!
//! A chunk may be lost, duplicated, or delayed until after its membership change was aborted.

use super::machine::to_failure;
use super::network::Fate;
use super::world::{Due, World};
use crate::history::KeyIndex;
use crate::properties::{Check, c32_moves, violated};
use bytes::Bytes;
use merganser_core::base::id::Ticket;
use merganser_core::base::ring::PlanVersion;
use merganser_core::model::chunk::{ChunkFailure, ChunkId, ChunkOrder, ChunkSent, StagedChunk, Survey};
use merganser_core::model::version::codec;
use merganser_core::protocol::event::{Event, Record};
use merganser_storage::{Error, Exported, KeySpan, StagedTable};

/// The share of chunks that are delayed by many gossip periods.
const LATE_PERMILLE: u64 = 150;
const LATE_PERIODS_MAX: u64 = 12;

/// A chunk in transit.
#[derive(Clone)]
pub(super) struct Chunk {
    /// The sender's machine, boot number and ticket.
    donor: (usize, u64, Ticket),
    placed: PlanVersion,
    pieces: Vec<Bytes>,
    /// The chunk's contents as records, for the checkers.
    records: Vec<(KeyIndex, Record)>,
    sent: ChunkSent,
}

/// A disk operation that bypasses the write-ahead log.
pub(super) enum Unlogged {
    Stage(Chunk),
    Ingest(ChunkId, Ticket),
    Remove(Vec<KeySpan>, Ticket),
}

/// A staged chunk that `core` has not accepted or rejected yet.
pub(super) struct Staged(Chunk, StagedTable);

fn key_spans(spans: Vec<(Bytes, Bytes)>) -> Vec<KeySpan> {
    spans.into_iter().map(|(from, to)| KeySpan { from, to }).collect()
}

impl World {
    /// Returns the readable records of client keys that a node has within `spans`.
    fn records_within(&self, node: usize, spans: &[KeySpan]) -> Vec<(KeyIndex, Record)> {
        let keys = self.history.keys.iter().map(|key| &key.storage_key).enumerate();
        let inside = keys.filter(|(_, key)| spans.iter().any(|span| span.contains(key)));
        inside.filter_map(|(index, key)| Some((index, self.read_now(node, key).ok()??))).collect()
    }

    fn schedule_unlogged(&mut self, node: usize, after_us: u64, work: Unlogged) {
        self.schedule(after_us, Due::Unlogged { node, boot: self.boot_of(node), work: Box::new(work) });
    }

    fn disk_us(&mut self, node: usize) -> u64 {
        self.rng.between(10, 4 * self.options.disk_us_max) * self.machines[node].disk_slowness
    }

    fn notify_donor(
        &mut self,
        (node, boot, ticket): (usize, u64, Ticket),
        after_us: u64,
        result: Result<ChunkSent, ChunkFailure>,
    ) {
        self.schedule(
            after_us,
            Due::NodeEvent { node, boot, event: Box::new(Event::Exported { ticket, result }) },
        );
    }

    pub(super) fn export(&mut self, node: usize, ticket: Ticket, order: ChunkOrder) -> Check {
        let (Some(process), spans) = (&self.machines[node].process, key_spans(order.spans)) else {
            return Ok(());
        };
        let (donor, keys_max) = ((node, process.boot, ticket), self.rng.between(1, 12));
        let mut export = process.db.export(spans.clone(), keys_max, order.bytes_max);
        let pieces: Result<Vec<Bytes>, Error> =
            std::iter::from_fn(|| export.next_piece().transpose()).collect();
        let Exported { keys, bytes, next } = export.end();
        let sent = ChunkSent { keys, bytes, next };
        let pieces = match pieces {
            Ok(pieces) if !pieces.is_empty() => pieces,
            ended => {
                self.notify_donor(
                    donor,
                    10,
                    ended.map(|_| sent).map_err(|error| ChunkFailure::Failed(error.to_string())),
                );
                return Ok(());
            }
        };
        let mut records = self.records_within(node, &spans);
        records.retain(|(key, _)| {
            sent.next.as_ref().is_none_or(|next| self.history.keys[*key].storage_key < next)
        });
        records.iter().try_for_each(|(key, record)| self.check_state(node, *key, record))?;
        let period_us = self.options.gossip_period_ms * 1_000;
        self.notify_donor(
            donor,
            4 * period_us + 4 * self.options.delay_us_max + 2_000 * self.options.wan_ms,
            Err(ChunkFailure::Failed("silence".into())),
        );
        let Some(peer) = self.node_of(order.to).and_then(|peer| self.route(node, peer)) else {
            return Ok(());
        };
        let Fate::Arrives(after, again) = self.network.send(&self.options, node, peer) else { return Ok(()) };
        let chunk = Chunk { donor, placed: order.placed, pieces, records, sent };
        for after in [after].into_iter().chain(again) {
            let is_late = self.faults_enabled && self.rng.chance(LATE_PERMILLE);
            let late_us = if is_late { self.rng.below(LATE_PERIODS_MAX * period_us) } else { 0 };
            self.schedule_unlogged(peer, after + late_us, Unlogged::Stage(chunk.clone()));
        }
        Ok(())
    }

    pub(super) fn import(
        &mut self,
        node: usize,
        chunk: ChunkId,
        verdict: Result<Ticket, ChunkFailure>,
    ) -> Check {
        match verdict {
            Ok(ticket) => {
                let machine = &self.machines[node];
                if let Some(process) = &machine.process
                    && let Some(Staged(chunk, _)) = process.staged.get(&chunk)
                {
                    c32_moves::on_imported(
                        &machine.name,
                        chunk.placed,
                        [self.moves.placed_before, process.node.metadata().layout.placed],
                    )?;
                }
                let after_us = self.disk_us(node);
                self.schedule_unlogged(node, after_us, Unlogged::Ingest(chunk, ticket));
            }
            Err(failure) => {
                self.count("chunk refused");
                let staged =
                    self.machines[node].process.as_mut().and_then(|process| process.staged.remove(&chunk));
                staged
                    .into_iter()
                    .for_each(|Staged(chunk, _)| self.notify_donor(chunk.donor, 10, Err(failure.clone())));
            }
        }
        Ok(())
    }

    /// Schedules the removal of spans. The removed keys are checked now, when `core` decides to remove them.
    pub(super) fn remove_spans(&mut self, node: usize, ticket: Ticket, spans: Vec<(Bytes, Bytes)>) -> Check {
        let (spans, after_us) = (key_spans(spans), self.disk_us(node));
        for (key, record) in self.records_within(node, &spans) {
            let (Ok(state), primaries) = (codec::state(&record), self.primaries_at(node, key)) else {
                continue;
            };
            self.check_drop(node, key, &state, &primaries)?;
        }
        self.schedule_unlogged(node, after_us, Unlogged::Remove(spans, ticket));
        Ok(())
    }

    pub(super) fn unlogged(&mut self, node: usize, work: Unlogged) -> Check {
        let Some(process) = &mut self.machines[node].process else { return Ok(()) };
        let (ticket, result) = match work {
            Unlogged::Stage(chunk) => return self.stage(node, chunk),
            Unlogged::Ingest(id, ticket) => {
                let Some(Staged(chunk, table)) = process.staged.remove(&id) else {
                    return violated("C13", format!("{id:?} was accepted or rejected twice"));
                };
                chunk.records.iter().try_for_each(|(key, record)| self.check_ingested(node, *key, record))?;
                let result = table.ingest();
                self.count(if result.is_ok() { "chunk ingested" } else { "ingest failed" });
                let told = result
                    .as_ref()
                    .map(|()| chunk.sent)
                    .map_err(|error| ChunkFailure::Failed(error.to_string()));
                self.notify_donor(chunk.donor, 10, told);
                (ticket, result)
            }
            Unlogged::Remove(spans, ticket) => {
                let result = process.db.remove_spans(&spans);
                let is_within = |key: &Bytes| spans.iter().any(|span| span.contains(key));
                self.machines[node].durable_writes.removed(is_within);
                self.last_seen
                    .retain(|(at, key), _| *at != node || !is_within(&self.history.keys[*key].storage_key));
                (ticket, result)
            }
        };
        let name = &self.machines[node].name;
        self.trace.note(self.now_us, "u=", [node as u64, ticket.0, result.is_ok().into()], || {
            format!("{name} t{} {result:?}", ticket.0)
        });
        let boot = self.boot_of(node);
        self.take_completions(node)?;
        if self.boot_of(node) != boot {
            return Ok(());
        }
        self.schedule_disk_step(node);
        self.feed(
            node,
            Event::WritesDone { tickets: vec![ticket], result: result.map_err(|error| to_failure(&error)) },
        )
    }

    /// Stages a chunk. Like the server, it passes a chunk to `core` only if the sending process is still
    /// linked.
    fn stage(&mut self, node: usize, chunk: Chunk) -> Check {
        let (donor, boot, _) = chunk.donor;
        if self.boot_of(donor) != boot
            || self.network.is_blocked(donor, node)
            || !self.is_connected(donor, node)
        {
            return Ok(());
        }
        let (id, from, placed, mut survey) =
            (ChunkId(self.events), self.machines[donor].id, chunk.placed, Survey::default());
        let Some(process) = &mut self.machines[node].process else { return Ok(()) };
        let staged = process.db.stage().and_then(|mut table| {
            chunk.pieces.iter().try_for_each(|piece| table.add(piece, |key, head| survey.add(key, head)))?;
            table.sync().map(|()| table)
        });
        let Ok(table) = staged else { return self.take_completions(node) };
        let keys = chunk.sent.keys;
        process.staged.insert(id, Staged(chunk, table));
        let name = &self.machines[node].name;
        self.trace.note(self.now_us, "ch", [node as u64, donor as u64, keys], || {
            format!("{name} stages {id:?} of {from:?}: {survey:?}")
        });
        self.feed(node, Event::ChunkStaged(Box::new(StagedChunk { id, from, placed, survey })))
    }
}
