//! Messages that wait inside the node: those that it has sent to itself, and those of peers that know a later plan.
//!
//! Any link may lose a message, so what finds no room or waits for too long is dropped. In: messages. Out: the same, in their order, once
//! their plan is the node's. Absent: what they say.

use crate::id::{Millis, NodeId};
use crate::message::Message;
use crate::ring::PlanVersion;
use std::collections::{BTreeMap, VecDeque};

/// What may wait, in bytes.
const BYTES_MAX: usize = 32 << 20;
/// The same in messages: each event looks through them.
const MESSAGES_MAX: usize = 4_096;
/// A message waits so long at most: far less than a grave lasts.
const WAIT_MS_MAX: u64 = 1_000;
/// A peer with another plan is told this node's head at most so often.
const TELL_AGAIN_MS: u64 = 50;

/// See the head of this file.
#[derive(Default)]
pub(crate) struct Mail {
    waiting: VecDeque<(Millis, NodeId, Message)>,
    bytes: usize,
    told: BTreeMap<NodeId, Millis>,
}

impl Mail {
    pub(crate) fn park(&mut self, now: Millis, from: NodeId, message: Message) {
        if self.bytes < BYTES_MAX && self.waiting.len() < MESSAGES_MAX {
            self.bytes += message.size_hint_bytes();
            self.waiting.push_back((now, from, message));
        }
    }

    /// The first message that need not wait for a later plan than this one.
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

    /// The link to a peer is another: what its former process has sent dies with that process.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.waiting.retain(|(_, from, _)| *from != peer);
        self.bytes = self.waiting.iter().map(|(.., message)| message.size_hint_bytes()).sum();
        self.told.remove(&peer);
    }

    /// Whether a peer with another plan is to be told this node's head now.
    pub(crate) fn is_time_to_tell(&mut self, now: Millis, peer: NodeId) -> bool {
        let is_time = self.told.get(&peer).is_none_or(|at| now.since(*at) >= TELL_AGAIN_MS || now < *at);
        if is_time {
            self.told.insert(peer, now);
        }
        is_time
    }
}
