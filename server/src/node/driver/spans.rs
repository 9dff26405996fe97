//! Builds the trace spans of sampled requests from the events and effects that pass through the driver.
//!
//! ```text
//!   client ──▶ [put ───────────────────────────────────▶] reply
//!                 ├─ [write ────▶]                          until storage is done
//!                 ├─ [plugin ─▶]                            until the plugin is done
//!                 └─ [replicate ─────────▶] ── as the parent span ──▶ [replicate ──▶] on the peer
//! ```
//!
//! The driver passes in each event before core handles it, and each effect before it is performed. The
//! effects of an event belong to the request that was waiting for the event. Messages that are sent later,
//! after a timer, are matched by their op id. While nothing is traced, each event and effect costs one check.
//! Tracing never affects requests.

use crate::observability::metrics::requests::{RequestTimer, failure_label};
use crate::observability::traces::{Parent, Span, TraceParent, Traces};
use merganser_core::base::id::{ClientTicket, NodeId, OpId, PluginHash, Ticket};
use merganser_core::model::plugin::{PluginAnswer, PluginCall};
use merganser_core::model::request::Outcome;
use merganser_core::protocol::event::Event;
use merganser_core::protocol::message::Message;
use opentelemetry::KeyValue;
use opentelemetry::trace::SpanKind;
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};

/// Maximum number of open spans. Beyond it, no new span is recorded.
const OPEN_MAX: usize = 10_000;
/// A span that is still open after this long is exported as unanswered.
const AGE_MAX: Duration = Duration::from_secs(90);
const SWEEP_PERIOD: Duration = Duration::from_secs(10);

/// The event that ends a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum End {
    /// The reply to the client.
    Reply(ClientTicket),
    /// The completion of a storage operation or plugin call.
    Done(Ticket),
    /// The peer's response.
    Answer(NodeId, OpId),
    /// This node's response to the peer.
    OwnAnswer(NodeId, OpId),
}

/// The role of a message in a round trip.
enum Role {
    Request(&'static str),
    Response,
}

/// The open spans of traced requests. Records nothing until it is given [`Traces`].
#[derive(Default)]
pub(crate) struct Spans {
    pub(crate) traces: Option<Traces>,
    open: HashMap<End, (Span, Instant)>,
    /// The span that began each round trip, for messages that are sent after a timer.
    ops: HashMap<OpId, (Parent, Instant)>,
    /// Index ranges of effects and their parent spans, in order.
    effects: VecDeque<(Range<usize>, Parent)>,
    swept_at: Option<Instant>,
}

impl Spans {
    /// Starts the root span of a client request, if it is sampled.
    pub(super) fn on_request(
        &mut self,
        ticket: ClientTicket,
        asked: &RequestTimer,
        client: Option<&TraceParent>,
    ) {
        let Some(traces) = &mut self.traces else { return };
        let Some(id) = traces.begin(client) else { return };
        self.begin(End::Reply(ticket), root(id, asked, client));
    }

    /// Ends the root span of a request. A slow request that was not sampled is exported without child spans.
    pub(super) fn on_reply(
        &mut self,
        ticket: ClientTicket,
        asked: &RequestTimer,
        outcome: &Outcome,
        now: Instant,
    ) {
        let Some(traces) = &mut self.traces else { return };
        let span = match self.open.remove(&End::Reply(ticket)) {
            Some((span, _)) => span,
            None if asked.elapsed(now) >= traces.slow && !asked.is_watch() => {
                root(traces.new_span_id(None), asked, None)
            }
            None => return,
        };
        traces.export(span, failure_label(outcome));
    }

    /// Starts a span for a peer's request that carries a parent span.
    pub(super) fn on_peer_request(&mut self, from: NodeId, message: &Message, parent: &Parent) {
        let Some(traces) = &mut self.traces else { return };
        let Some((Role::Request(name), op)) = role(message) else { return };
        let id = traces.new_span_id(Some(parent));
        let span = Span { has_remote_parent: true, kind: SpanKind::Server, ..child_span(parent, id, name) };
        self.begin(End::OwnAnswer(from, op), span);
    }

    /// Ends the span that was waiting for `event`, and returns the parent span of the event's effects.
    pub(super) fn on_event(&mut self, event: &Event) -> Option<Parent> {
        if self.open.is_empty() {
            return None;
        }
        let failed = |failed| if failed { Some("failed") } else { None };
        match event {
            Event::Client { ticket, .. } => self.id_of(End::Reply(*ticket)),
            Event::Message { from, message } => match role(message)? {
                (Role::Request(_), op) => self.id_of(End::OwnAnswer(*from, op)),
                (Role::Response, op) => self.end(End::Answer(*from, op), refused(message)),
            },
            Event::ReadDone { ticket, result } => self.end(End::Done(*ticket), failed(result.is_err())),
            Event::ScanDone { ticket, result } => self.end(End::Done(*ticket), failed(result.is_err())),
            Event::PluginDone { ticket, answer } => {
                self.end(End::Done(*ticket), failed(matches!(answer, PluginAnswer::Failed(_))))
            }
            Event::WritesDone { tickets, result } => {
                for ticket in tickets {
                    self.end(End::Done(*ticket), failed(result.is_err()));
                }
                // The effects belong to many requests, which are matched by ticket or op id.
                None
            }
            _ => None,
        }
    }

    /// Assigns the effects in this index range to a parent span.
    pub(super) fn assign_effects(&mut self, within: Option<Parent>, effects: Range<usize>) {
        self.effects.extend(within.map(|within| (effects, within)));
    }

    /// Returns the parent span of the effect at `index`. Must be called in ascending order.
    pub(super) fn of_effect(&mut self, index: usize) -> Option<Parent> {
        while let Some((indexes, within)) = self.effects.front() {
            if index < indexes.end {
                return indexes.contains(&index).then_some(*within);
            }
            self.effects.pop_front();
        }
        None
    }

    /// Resets the effect indexes after all effects have been performed.
    pub(super) fn all_done(&mut self) {
        self.effects.clear();
    }

    /// Starts a span for a storage operation.
    pub(super) fn storage(&mut self, within: Option<Parent>, ticket: Ticket, name: &'static str) {
        self.wait(within, End::Done(ticket), SpanKind::Internal, name, Vec::new);
    }

    /// Starts a span for a plugin call.
    pub(super) fn plugin(
        &mut self,
        within: Option<Parent>,
        ticket: Ticket,
        plugin: &PluginHash,
        call: &PluginCall,
    ) {
        let name = match call {
            PluginCall::Validate { .. } => "plugin validate",
            PluginCall::Resolve { .. } => "plugin resolve",
            PluginCall::Merge { .. } => "plugin merge",
            PluginCall::Apply { .. } => "plugin apply",
            PluginCall::Fits { .. } => "plugin fits",
            PluginCall::Retire { .. } => "plugin retire",
            PluginCall::Query { .. } => "plugin query",
            PluginCall::Patch { .. } => "apply patch",
        };
        let attributes = || vec![KeyValue::new("merganser.plugin", plugin.to_string())];
        self.wait(within, End::Done(ticket), SpanKind::Internal, name, attributes);
    }

    /// Records an outgoing message, and returns the parent span to send with it. `peer` returns the
    /// recipient's name.
    pub(super) fn sent(
        &mut self,
        within: Option<Parent>,
        to: NodeId,
        message: &Message,
        peer: impl FnOnce() -> String,
    ) -> Option<Parent> {
        if self.open.is_empty() {
            return None;
        }
        match role(message)? {
            (Role::Request(name), op) => {
                let within = match within {
                    Some(within) if self.ops.len() < OPEN_MAX => {
                        self.ops.entry(op).or_insert((within, Instant::now())).0
                    }
                    Some(within) => within,
                    None => self.ops.get(&op)?.0,
                };
                let attributes = || vec![KeyValue::new("merganser.peer", peer())];
                self.wait(Some(within), End::Answer(to, op), SpanKind::Client, name, attributes)
            }
            (Role::Response, op) => {
                self.end(End::OwnAnswer(to, op), refused(message));
                None
            }
        }
    }

    /// Exports spans that will never end, because a link or the remote process was lost.
    pub(super) fn sweep(&mut self) {
        if self.open.is_empty() && self.ops.is_empty() {
            return;
        }
        let now = Instant::now();
        if now.duration_since(*self.swept_at.get_or_insert(now)) < SWEEP_PERIOD {
            return;
        }
        self.swept_at = Some(now);
        let Some(traces) = &self.traces else { return };
        for (_, (span, _)) in self.open.extract_if(|_, (_, since)| now.duration_since(*since) > AGE_MAX) {
            traces.export(span, Some("unanswered"));
        }
        self.ops.retain(|_, (_, since)| now.duration_since(*since) < SWEEP_PERIOD);
    }

    fn wait(
        &mut self,
        within: Option<Parent>,
        end: End,
        kind: SpanKind,
        name: &'static str,
        attributes: impl FnOnce() -> Vec<KeyValue>,
    ) -> Option<Parent> {
        let (within, traces) = (within?, self.traces.as_mut()?);
        let id = traces.new_span_id(Some(&within));
        self.begin(end, Span { kind, attributes: attributes(), ..child_span(&within, id, name) })
    }

    /// Opens a span. Returns `None` if too many are open.
    fn begin(&mut self, end: End, span: Span) -> Option<Parent> {
        if self.open.len() >= OPEN_MAX {
            return None;
        }
        let id = span.id;
        if let Some((repeated, _)) = self.open.insert(end, (span, Instant::now()))
            && let Some(traces) = &self.traces
        {
            traces.export(repeated, Some("repeated"));
        }
        Some(id)
    }

    fn id_of(&self, end: End) -> Option<Parent> {
        self.open.get(&end).map(|(span, _)| span.id)
    }

    /// Ends a span and returns its parent, to which subsequent effects belong.
    fn end(&mut self, end: End, error: Option<&'static str>) -> Option<Parent> {
        let (span, _) = self.open.remove(&end)?;
        let within = span.parent.map(|parent| Parent { trace: span.id.trace, span: parent });
        self.traces.as_ref()?.export(span, error);
        within
    }
}

fn root(id: Parent, asked: &RequestTimer, client: Option<&TraceParent>) -> Span {
    Span {
        id,
        parent: client.map(|client| client.parent.span),
        has_remote_parent: client.is_some(),
        kind: SpanKind::Server,
        name: asked.kind(),
        began: SystemTime::now() - asked.elapsed(Instant::now()),
        attributes: vec![
            KeyValue::new("db.system.name", "merganser"),
            KeyValue::new("db.operation.name", asked.kind()),
            KeyValue::new("db.namespace", asked.keyspace().to_owned()),
        ],
    }
}

fn child_span(parent: &Parent, id: Parent, name: &'static str) -> Span {
    Span {
        id,
        parent: Some(parent.span),
        has_remote_parent: false,
        kind: SpanKind::Internal,
        name,
        began: SystemTime::now(),
        attributes: Vec::new(),
    }
}

/// Returns the role and op id of a message, or `None` if it is not part of a traced round trip.
fn role(message: &Message) -> Option<(Role, OpId)> {
    Some(match message {
        Message::Replicate { op, .. } => (Role::Request("replicate"), (*op)?),
        Message::Relay { op, .. } => (Role::Request("relay"), *op),
        Message::Hint { op, .. } => (Role::Request("hint"), *op),
        Message::Read { op, .. } => (Role::Request("read at replica"), *op),
        Message::Forward { op, .. } => (Role::Request("forward"), *op),
        Message::Replicated { op, .. } | Message::ReadReply { op, .. } | Message::Forwarded { op, .. } => {
            (Role::Response, *op)
        }
        _ => return None,
    })
}

fn refused(answer: &Message) -> Option<&'static str> {
    let refused = matches!(
        answer,
        Message::Replicated { result: Err(_), .. }
            | Message::ReadReply { answer: merganser_core::protocol::message::ReadAnswer::Refused(_), .. }
            | Message::Forwarded { outcome: Outcome::Failed(_), .. }
    );
    refused.then_some("refused")
}
