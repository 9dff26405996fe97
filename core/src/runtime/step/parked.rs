//! Holds the messages that this node sent to itself, and those from peers that have a newer plan.
//!
//! Messages are delivered in order once this node has their plan. They are dropped if the queue is full or
//! they wait too long, which is safe because any link may lose messages.

use crate::base::id::{Millis, NodeId};
use crate::base::ring::PlanVersion;
use crate::protocol::message::Message;
use std::collections::{BTreeMap, VecDeque};

/// The maximum total size of parked messages.
const BYTES_MAX: usize = 32 << 20;
/// The maximum number of parked messages. Every event scans them.
const MESSAGES_MAX: usize = 4_096;
/// The longest that a message may wait. It is far shorter than the lifetime of a GC marker.
const WAIT_MS_MAX: u64 = 1_000;
/// The minimum interval between sending the metadata head to a peer that has another plan.
const SEND_HEAD_INTERVAL_MS: u64 = 50;

/// Messages that wait inside the node for delivery.
#[derive(Default)]
pub(crate) struct ParkedMessages {
    waiting: VecDeque<(Millis, NodeId, Message)>,
    bytes: usize,
    head_sent_at: BTreeMap<NodeId, Millis>,
}

impl ParkedMessages {
    pub(crate) fn park(&mut self, now: Millis, from: NodeId, message: Message) {
        if self.bytes < BYTES_MAX && self.waiting.len() < MESSAGES_MAX {
            self.bytes += message.size_hint_bytes();
            self.waiting.push_back((now, from, message));
        }
    }

    /// Removes and returns the first message that does not need a plan newer than `plan`.
    pub(crate) fn next(&mut self, now: Millis, plan: PlanVersion) -> Option<(NodeId, Message)> {
        loop {
            let is_old = |since: &Millis| now.since(*since) > WAIT_MS_MAX;
            let at = self
                .waiting
                .iter()
                .position(|(since, _, message)| is_old(since) || message.plan() <= Some(plan))?;
            let (since, from, message) = self.waiting.remove(at)?;
            self.bytes -= message.size_hint_bytes();
            if !is_old(&since) {
                return Some((from, message));
            }
        }
    }

    /// Drops a peer's messages when its link changes, because they may come from a former process.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.waiting.retain(|(_, from, _)| *from != peer);
        self.bytes = self.waiting.iter().map(|(.., message)| message.size_hint_bytes()).sum();
        self.head_sent_at.remove(&peer);
    }

    /// Returns whether to send the metadata head to this peer now, and records it if so.
    pub(crate) fn should_send_head(&mut self, now: Millis, peer: NodeId) -> bool {
        let is_time = self
            .head_sent_at
            .get(&peer)
            .is_none_or(|at| now.since(*at) >= SEND_HEAD_INTERVAL_MS || now < *at);
        if is_time {
            self.head_sent_at.insert(peer, now);
        }
        is_time
    }
}
