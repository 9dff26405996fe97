//! Converts between core's messages and the frames that carry them. This runs in a link's task, and so does
//! the compression of large values, which travel beside their messages in the form in which they are stored.
//! A value that travels as a delta is not compressed.

use crate::net::deltas::{Deltas, Parts, STATE_BYTES_MIN, Subject};
use crate::observability::traces::{self, Parent};
use bytes::Bytes;
use merganser_core::base::limits::FRAME_BYTES_MAX;
use merganser_core::base::wire::Malformed;
use merganser_core::protocol::message::Message;
use merganser_proto::internal::v1::{self as wire, Messages};
use merganser_storage::PackedBody;
use tokio::time::Instant;

/// An encoded message, and the body that was left out of it.
#[derive(Clone)]
pub(crate) struct Outgoing {
    pub(crate) message: Bytes,
    pub(crate) body: Option<PackedBody>,
    /// Without a subject, the message always travels whole.
    pub(crate) subject: Option<Subject>,
}

impl Outgoing {
    /// Returns the size before compression.
    pub(crate) fn size_bytes(&self) -> usize {
        self.message.len() + self.body.as_ref().map_or(0, |body| body.raw().len())
    }
}

impl From<Bytes> for Outgoing {
    fn from(message: Bytes) -> Outgoing {
        Outgoing { message, body: None, subject: None }
    }
}

/// The contents of a received frame.
#[derive(Default)]
pub(crate) struct Incoming {
    /// Whole messages, with their bodies.
    pub(crate) messages: Vec<Message>,
    /// The parent spans of traced messages, by index.
    pub(crate) parents: Vec<(usize, Parent)>,
    /// The stored forms of the bodies that have one.
    pub(crate) bodies: Vec<PackedBody>,
}

/// Why a received message was left out.
#[derive(Debug)]
pub(crate) enum Skipped {
    Malformed(Malformed),
    /// It is a delta whose base is missing or wrong.
    BadBase,
}

pub(crate) fn encode(outgoing: Vec<Outgoing>, deltas: &mut Deltas) -> Messages {
    let mut frame = Messages { messages: Vec::with_capacity(outgoing.len()), ..Messages::default() };
    let now = Instant::now();
    for (index, next) in (0..).zip(outgoing) {
        let is_large = next.size_bytes() >= STATE_BYTES_MIN;
        let Outgoing { mut message, mut body, subject } = next;
        if is_large && let Some(subject) = subject {
            let parts = Parts::new(&message, body.as_ref());
            if let Some(delta) = deltas.sender.encode(index, subject, &parts, now) {
                if !delta.state.is_empty() {
                    (message, body) = (Bytes::new(), None);
                }
                frame.deltas.push(delta);
            }
        }
        frame.messages.push(message);
        frame.bodies.extend(body.map(|body| wire::PackedBody {
            message: index,
            stored: body.compressed().unwrap_or(body.raw()).clone(),
            raw_bytes: body.compressed().map_or(0, |_| body.raw().len() as u32),
        }));
    }
    frame.dropped_bases = deltas.sender.end_frame(now);
    frame.offered_base_bytes = deltas.receiver.take_offer();
    frame
}

/// Decodes a frame. A message that does not decode is reported and skipped, because the peer may run another
/// release and the rest are still usable.
pub(crate) fn decode(frame: Messages, deltas: &mut Deltas, mut report: impl FnMut(Skipped)) -> Incoming {
    let mut incoming = Incoming { messages: Vec::with_capacity(frame.messages.len()), ..Incoming::default() };
    let (mut bodies, mut bytes_left) = (frame.bodies.into_iter().peekable(), FRAME_BYTES_MAX);
    let mut entries = frame.deltas.into_iter().peekable();
    for (index, bytes) in (0..).zip(frame.messages) {
        let body = bodies.next_if(|body| body.message == index);
        let added = match entries.next_if(|delta| delta.message == index) {
            Some(delta) if !delta.state.is_empty() => {
                let Some(parts) = deltas.receiver.decode(&delta, &mut bytes_left) else {
                    report(Skipped::BadBase);
                    continue;
                };
                let (bytes, body) = parts.into_message_and_body();
                incoming.add(bytes, body)
            }
            delta => unpack(body, &mut bytes_left).and_then(|body| {
                if let Some(delta) = delta {
                    deltas.receiver.keep(delta.subject, &Parts::new(&bytes, body.as_ref()));
                }
                incoming.add(bytes, body)
            }),
        };
        if let Err(error) = added {
            report(Skipped::Malformed(error));
        }
    }
    deltas.receiver.drop_bases(&frame.dropped_bases);
    if let Some(bytes) = frame.offered_base_bytes {
        deltas.sender.on_offer(bytes);
    }
    incoming
}

impl Incoming {
    /// Decodes a message, and puts its body back into it.
    fn add(&mut self, bytes: Bytes, body: Option<PackedBody>) -> Result<(), Malformed> {
        let (parent, bytes) = traces::open(bytes);
        let mut message = Message::decode(bytes)?;
        if let Some(body) = body {
            let (Message::Replicate { record, .. } | Message::Relay { record, .. }) = &mut message else {
                return Err(Malformed("message of a packed body"));
            };
            record.body = body.raw().clone();
            self.bodies.push(body);
        }
        self.parents.extend(parent.map(|parent| (self.messages.len(), parent)));
        self.messages.push(message);
        Ok(())
    }
}

/// Decompresses a body, if there is one. `bytes_left` bounds what one frame expands to.
fn unpack(body: Option<wire::PackedBody>, bytes_left: &mut usize) -> Result<Option<PackedBody>, Malformed> {
    let Some(body) = body else { return Ok(None) };
    let raw_bytes = body.raw_bytes as usize;
    *bytes_left = bytes_left.checked_sub(raw_bytes).ok_or(Malformed("size of a packed body"))?;
    Ok(Some(match raw_bytes {
        0 => PackedBody::incompressible(body.stored),
        _ => PackedBody::unpack(body.stored, raw_bytes).ok_or(Malformed("packed body"))?,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use merganser_core::base::id::KeyspaceId;
    use merganser_core::base::ring::PlanVersion;
    use merganser_core::protocol::event::Record;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    fn replicate(body: Bytes) -> Message {
        let record = Record { head: "head".into(), body };
        Message::Replicate {
            plan: PlanVersion::FIRST,
            op: None,
            keyspace: KeyspaceId(1),
            key: "k".into(),
            record,
        }
    }

    /// Returns a small, a compressible and an incompressible message, and their frame.
    fn sample() -> ([Message; 3], Messages) {
        let noise: Bytes = StdRng::seed_from_u64(1).random_iter::<u8>().take(10_000).collect();
        let (small, text) = (replicate("small".into()), Bytes::from("text ".repeat(2_000)));
        let apart = |body: &Bytes| Outgoing {
            message: replicate(Bytes::new()).encode(),
            body: Some(PackedBody::pack(body.clone())),
            subject: None,
        };
        let frame = encode(vec![small.encode().into(), apart(&text), apart(&noise)], &mut Deltas::off());
        ([small, replicate(text), replicate(noise)], frame)
    }

    #[test]
    fn bodies_arrive_whole_and_with_their_stored_form() {
        let (messages, frame) = sample();
        let sent = frame.bodies[0].stored.clone();
        assert!(sent.len() < 1_000);
        let incoming = decode(frame, &mut Deltas::off(), |why| panic!("{why:?}"));
        assert_eq!(incoming.messages, messages);
        assert_eq!(
            incoming.bodies.iter().map(PackedBody::compressed).collect::<Vec<_>>(),
            [Some(&sent), None]
        );
    }

    #[test]
    fn a_damaged_body_loses_only_its_message() {
        let damages: [fn(&mut Messages); 4] = [
            |frame| frame.bodies[0].raw_bytes += 1,
            |frame| frame.bodies[0].raw_bytes = u32::MAX,
            |frame| frame.bodies[0].stored.truncate(10),
            |frame| frame.messages[1].truncate(3),
        ];
        for damage in damages {
            let (([small, _, noise], mut frame), mut errors) = (sample(), 0);
            damage(&mut frame);
            assert_eq!(decode(frame, &mut Deltas::off(), |_| errors += 1).messages, [small, noise]);
            assert_eq!(errors, 1);
        }
    }
}
