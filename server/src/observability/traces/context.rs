//! Propagates trace context between processes.
//!
//! ```text
//!   client ── W3C `traceparent` header ──▶ node ── 25-byte prefix of a message ──▶ node
//! ```
//!
//! Neither source is trusted: malformed context is treated as no trace.

use bytes::{BufMut, Bytes, BytesMut};
use opentelemetry::{Context, propagation::TextMapPropagator as _, trace::TraceContextExt as _};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use std::collections::HashMap;

/// The first byte of a traced message. Core's own messages never start with it.
const TRACED: u8 = 2;
const _: () = assert!(TRACED != merganser_core::protocol::message::FORMAT);
const ENVELOPE_BYTES: usize = 1 + 16 + 8;

/// The ids of a sampled span, by which its children refer to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Parent {
    pub(crate) trace: [u8; 16],
    pub(crate) span: [u8; 8],
}

/// The trace context that a client sends with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TraceParent {
    pub(crate) parent: Parent,
    /// Whether the client samples the trace.
    pub(crate) sampled: bool,
}

impl TraceParent {
    /// Parses the header's value: <https://www.w3.org/TR/trace-context/#traceparent-header>.
    pub(crate) fn read(text: &[u8]) -> Option<TraceParent> {
        let text = std::str::from_utf8(text).ok()?;
        let headers = HashMap::from([("traceparent".to_owned(), text.to_owned())]);
        let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &headers);
        let client = context.span().span_context().clone();
        let (trace, span) = (client.trace_id(), client.span_id());
        // The library pads an id that is too short, which would name another trace.
        let is_valid = client.is_valid() && text.contains(&format!("-{trace}-{span}-"));
        let parent = Parent { trace: trace.to_bytes(), span: span.to_bytes() };
        is_valid.then_some(TraceParent { parent, sampled: client.is_sampled() })
    }
}

/// Prefixes a message with its parent span.
pub(crate) fn envelope(parent: &Parent, message: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(ENVELOPE_BYTES + message.len());
    bytes.put_u8(TRACED);
    bytes.put_slice(&parent.trace);
    bytes.put_slice(&parent.span);
    bytes.put_slice(message);
    bytes.freeze()
}

/// Splits a message into its parent span, if it has one, and its payload.
pub(crate) fn open(mut bytes: Bytes) -> (Option<Parent>, Bytes) {
    if bytes.first() != Some(&TRACED) || bytes.len() < ENVELOPE_BYTES {
        return (None, bytes);
    }
    let message = bytes.split_off(ENVELOPE_BYTES);
    let mut parent = Parent { trace: [0; 16], span: [0; 8] };
    parent.trace.copy_from_slice(&bytes[1..17]);
    parent.span.copy_from_slice(&bytes[17..]);
    (Some(parent), message)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

    #[test]
    fn a_traceparent_is_read_as_the_standard_says() {
        let rows = [
            (format!("00-{TRACE}-b7ad6b7169203331-01"), Some(true)),
            (format!("00-{TRACE}-b7ad6b7169203331-00"), Some(false)),
            (format!("cc-{TRACE}-b7ad6b7169203331-01-what-the-future-will-be-like"), Some(true)),
            (format!("00-{TRACE}-b7ad6b7169203331-01-more"), None),
            (format!("ff-{TRACE}-b7ad6b7169203331-01"), None),
            (format!("00-{}-b7ad6b7169203331-01", TRACE.to_uppercase()), None),
            (format!("00-{}-b7ad6b7169203331-01", "0".repeat(32)), None),
            (format!("00-{TRACE}-0000000000000000-01"), None),
            (format!("00-{TRACE}-b7ad6b716920333-01"), None),
            (format!("00-{TRACE}"), None),
            ("00-+af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".into(), None),
            (String::new(), None),
        ];
        for (text, sampled) in rows {
            assert_eq!(TraceParent::read(text.as_bytes()).map(|read| read.sampled), sampled, "{text}");
        }
    }

    #[test]
    fn a_message_comes_out_of_its_envelope_as_it_went_in() {
        let parent = Parent { trace: [7; 16], span: [9; 8] };
        for message in [&b""[..], b"\x01message"] {
            assert_eq!(open(envelope(&parent, message)), (Some(parent), Bytes::copy_from_slice(message)));
        }
        for alone in [&b""[..], b"\x01message", b"\x02cut short"] {
            assert_eq!(open(Bytes::copy_from_slice(alone)), (None, Bytes::copy_from_slice(alone)));
        }
    }
}
