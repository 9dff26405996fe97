//! Encodes an edit log. Counts, scans and garbage collection read only the head, so it has all but the values and the
//! settled ids.
//!
//! ```text
//!   head  number of deltas │ began at │ forgotten at │ forgotten dots │ deleted dots │ flags │ unarrived dots?
//!         │ checkpoint? │ snapshots │ runs │ attempts by actor
//!   body  per delta: distance to its base, bytes │ settled ids
//! ```

use super::ids::SettledIds;
use super::values::{Value, Values};
use super::{Attempt, Checkpoint, EditLog, Point, Run, RunKind, Snapshot};
use crate::base::id::{ActorId, Dot};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::version::codec::{put_dot, put_stamp, read_dot};
use crate::model::version::context::{put_dots, read_dots, read_stamp};
use crate::model::version::{DotSet, EditId};
use bytes::{BufMut, Bytes, BytesMut};

/// The kinds of runs, by their stored number.
const KINDS: [RunKind; 5] =
    [RunKind::Successor, RunKind::Merged, RunKind::Retry, RunKind::AsSent, RunKind::Checked];
const HAS_CHECKPOINT: u8 = 1;
const HAS_UNARRIVED: u8 = 2;
const NOTHING: u64 = 0;
const LOST: u64 = 1;
/// Added to a value's distance from the last delta.
const STORED: u64 = 2;

/// A version's edit log. It stays encoded, because replicas only copy it, and a get needs only its head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredLog {
    /// The tips of the checkpoint, the edits after it, and the deleted writes.
    pub dots: DotSet,
    /// Which edits there are, and how they are related.
    pub head: Bytes,
    /// Their values. Empty once the version has expired, and in a state without values.
    pub body: Bytes,
}

impl EditLog {
    /// Encodes the log for a version with this value, or for a delete.
    pub(crate) fn encode(mut self, own: Option<&Bytes>) -> StoredLog {
        let points = self.runs.iter().flat_map(|run| &run.points).map(|point| point.value);
        let starts =
            self.snapshots.iter().map(|it| it.value).chain(self.checkpoint.iter().map(|it| it.value));
        assert!(own.is_some() || self.contained().is_empty(), "a delete keeps no values");
        let mut body = BytesMut::with_capacity(self.settled.0.len() + 64 * self.attempts.len());
        let (count, slots) = self.values.write(own.unwrap_or(&Bytes::new()), points.chain(starts), &mut body);
        body.put_slice(&self.settled.0);
        let number = |value| match value {
            Value::Nothing => NOTHING,
            Value::Lost => LOST,
            Value::At(index) => slots[index].map_or(LOST, |slot| STORED + slot as u64),
        };

        let mut head = BytesMut::with_capacity(256 + 16 * self.attempts.len());
        let b = &mut head;
        b.varint(count as u64);
        put_stamp(b, self.began_at);
        put_stamp(b, self.forgotten_at);
        put_dots(b, &self.forgotten);
        put_dots(b, &self.deleted);
        let has_unarrived = !self.unarrived.is_empty();
        b.put_u8(
            HAS_CHECKPOINT * u8::from(self.checkpoint.is_some()) + HAS_UNARRIVED * u8::from(has_unarrived),
        );
        if has_unarrived {
            put_dots(b, &self.unarrived);
        }
        if let Some(Checkpoint { dots, tips, awaited, edit, stamp, value }) = &self.checkpoint {
            for dots in [dots, tips, awaited] {
                put_dots(b, dots);
            }
            b.put_u8(u8::from(edit.is_some()));
            b.extend(edit.iter().flat_map(|edit| edit.0));
            put_stamp(b, *stamp);
            b.varint(number(*value));
        }
        b.varint(self.snapshots.len() as u64);
        for Snapshot { tips, value } in &self.snapshots {
            put_dots(b, tips);
            b.varint(number(*value));
        }
        b.varint(self.runs.len() as u64);
        for Run { first, kind, stamp, seen, points } in &self.runs {
            put_dot(b, *first);
            b.put_u8(*kind as u8);
            put_stamp(b, *stamp);
            put_dots(b, seen);
            b.varint(points.len() as u64);
            let mut last = first.counter - 1;
            for Point { counter, value, has_unlisted } in points {
                b.varint(counter - std::mem::replace(&mut last, *counter));
                b.varint(2 * number(*value) + u64::from(*has_unlisted));
            }
        }
        for attempts in self.attempts.chunk_by(|one, next| one.dot.actor == next.dot.actor) {
            b.put_u64(attempts[0].dot.actor.0);
            b.varint(attempts.len() as u64);
            let mut last = 0;
            for Attempt { dot, id, rank } in attempts {
                b.varint(dot.counter - std::mem::replace(&mut last, dot.counter));
                b.put_slice(&id.0);
                b.varint(u64::from(*rank));
            }
        }

        let spans = Vec::from_iter(self.runs.iter().map(|run| run.span(run.last().counter)));
        let tips = self.checkpoint.iter().map(|checkpoint| &checkpoint.tips);
        let dots = DotSet::union(spans.iter().chain(tips).chain([&self.deleted]));
        StoredLog { dots, head: head.freeze(), body: body.freeze() }
    }

    /// Decodes a log, and adds its deltas to `values`. The version's own value is at the index `own`. If there is none,
    /// only the head is decoded.
    pub(super) fn decode(
        stored: &StoredLog,
        values: &mut Values,
        own: Option<usize>,
    ) -> Result<EditLog, Malformed> {
        let r = &mut Reader::new(stored.head.clone());
        let mut body = own.map(|_| Reader::new(stored.body.clone()));
        let count = r.varint("number of deltas")? as usize;
        values.read(count, body.as_mut())?;
        let value = |number: u64| match (number, own) {
            (NOTHING, _) => Ok(Value::Nothing),
            (LOST, _) | (_, None) => Ok(Value::Lost),
            (_, Some(own)) => {
                let distance =
                    count.checked_sub((number - STORED) as usize).ok_or(Malformed("value of an edit"))?;
                Ok(Value::At(own + distance))
            }
        };
        let mut log = EditLog {
            began_at: read_stamp(r)?,
            forgotten_at: read_stamp(r)?,
            forgotten: read_dots(r)?,
            deleted: read_dots(r)?,
            ..EditLog::default()
        };
        if let Some(mut body) = body {
            log.settled = SettledIds(body.take(body.remaining(), "settled ids")?);
        }
        let flags = r.u8("flags of a log")?;
        if flags & !(HAS_CHECKPOINT | HAS_UNARRIVED) != 0 {
            return Err(Malformed("flags of a log"));
        }
        if flags & HAS_UNARRIVED != 0 {
            log.unarrived = read_dots(r)?;
        }
        if flags & HAS_CHECKPOINT != 0 {
            log.checkpoint = Some(Checkpoint {
                dots: read_dots(r)?,
                tips: read_dots(r)?,
                awaited: read_dots(r)?,
                edit: if r.flag("edit")? { Some(EditId(r.array("edit")?)) } else { None },
                stamp: read_stamp(r)?,
                value: value(r.varint("checkpoint")?)?,
            });
        }
        for _ in 0..r.count(2, "snapshots")? {
            log.snapshots.push(Snapshot { tips: read_dots(r)?, value: value(r.varint("snapshot")?)? });
        }
        for _ in 0..r.count(16, "runs")? {
            let first = read_dot(r)?;
            let kind = *KINDS.get(usize::from(r.u8("kind of run")?)).ok_or(Malformed("kind of run"))?;
            let (stamp, seen, count) = (read_stamp(r)?, read_dots(r)?, r.count(2, "points")?);
            let (mut points, mut counter) = (Vec::with_capacity(count + 1), first.counter - 1);
            for _ in 0..count {
                counter = counter.checked_add(r.varint("point")?).ok_or(Malformed("point"))?;
                let number = r.varint("point")?;
                points.push(Point { counter, value: value(number / 2)?, has_unlisted: number % 2 == 1 });
            }
            if count == 0 || !points.is_sorted_by(|one, next| one.counter < next.counter) {
                return Err(Malformed("order of points"));
            }
            log.runs.push(Run { first, kind, stamp, seen, points });
        }
        while r.remaining() > 0 {
            let mut dot = Dot { actor: ActorId(r.u64("actor")?), counter: 0 };
            let count = r.count(9, "attempts")?;
            log.attempts.reserve(count + 1);
            for _ in 0..count {
                let counter = dot.counter.checked_add(r.varint("attempt")?);
                dot.counter = counter.filter(|it| *it > 0).ok_or(Malformed("attempt"))?;
                log.attempts.push(Attempt {
                    dot,
                    id: EditId(r.array("attempt")?),
                    rank: r.varint_u32("rank")?,
                });
            }
        }
        let is_ordered = log.runs.is_sorted_by(|one, next| one.first < next.first)
            && log.attempts.is_sorted_by(|one, next| one.dot < next.dot);
        if is_ordered { Ok(log) } else { Err(Malformed("order of edits")) }
    }
}
