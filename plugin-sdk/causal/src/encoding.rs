//! The binary encoding of a [`History`].
//!
//! ```text
//!   history   deferred removals, if any (`deferred.rs`); number of actors, then the id and spans of each;
//!             then the same for cleared spans
//!   spans     count, then for each: head, distance from the previous end if there is a gap, payload
//!   head      length of the span << 3 | whether there is a gap << 2 | kind
//!   payload   0 one operation without an id: amount
//!             1 one with an id: id, amount
//!             2 one with the next id of the same client, in the same minute: amount
//!             3 many: sum, ids (`packed.rs`)
//!             4 one retry: id, amount
//!             5 many: as 3, the number of retries, the counter, id and amount of each, writes (`write_ids.rs`)
//! ```
//!
//! Kinds from 4 have a zero before their head, which releases before 0.1.4 reject as an empty span. In a cleared span,
//! kind 0 has a sum in place of the amount.
//!
//! An unfolded operation takes two or three bytes if one client writes the key through one node, otherwise
//! about five, and eight more if its client was not seen recently.

use std::collections::BTreeMap;

use merganser_plugin_sdk::Rejection;

use crate::codec::{COUNT_TRUSTED, Encoded, Reader, Writer};
use crate::deferred;
use crate::history::{COUNTER_MAX, Folded, History, Retry, Said, Tally};
use crate::ids::Names;
use crate::packed::Packed;
use crate::spans::Spans;
use crate::sums::Cleared;
use crate::write_ids::WriteIds;

/// Flag in a span's head: the span does not begin where the previous one ends.
const APART: u64 = 4;
/// How many kinds a head can tell apart.
const KINDS_IN_HEAD: u64 = 4;

const NO_ID: u64 = 0;
const WITH_ID: u64 = 1;
const NEXT_ID: u64 = 2;
const MANY: u64 = 3;
const RETRY: u64 = 4;
const MANY_WITH_DOTS: u64 = 5;

impl<T: Tally> History<T> {
    /// Encodes the history.
    pub fn write(&self, writer: &mut Writer) {
        let mut names = Names::new();
        deferred::write(&self.deferred, writer);
        write_actors(writer, &self.actors, |writer, head, said| said.write(writer, head, &mut names));
        write_actors(writer, &self.cleared, |writer, head, cleared| match cleared {
            Cleared::Sum(sum) => {
                head.write(writer, NO_ID);
                sum.write(writer);
            }
            Cleared::Named(said) => said.write(writer, head, &mut names),
        });
    }

    /// Decodes a history. Defects that only [`History::check`] detects are harmless to the other methods.
    pub fn read(reader: &mut Reader<'_>) -> Result<History<T>, Rejection> {
        let mut names = Names::new();
        let deferred = deferred::read(reader)?;
        let actors = read_actors(reader, |reader, kind, upto| Said::read(reader, kind, upto, &mut names))?;
        let cleared = read_actors(reader, |reader, kind, upto| match kind {
            NO_ID => T::read(reader).map(Cleared::Sum),
            _ => Said::read(reader, kind, upto, &mut names).map(Cleared::Named),
        })?;
        let history = History { actors, cleared, deferred };
        if !history.deferred.keys().all(|&dot| history.contains(dot)) {
            return Err(Rejection::malformed("a deferred removal is not in the history"));
        }
        let mut cleared = history
            .cleared
            .iter()
            .flat_map(|(&actor, spans)| spans.iter().map(move |(_, upto, _)| (actor, upto)));
        if !cleared.all(|dot| history.contains(dot)) {
            return Err(Rejection::malformed("what the history does not have is cleared"));
        }
        drop(cleared);
        Ok(history)
    }
}

impl<T: Tally> Said<T> {
    #[inline(always)]
    fn write(&self, writer: &mut Writer, head: &Head, names: &mut Names) {
        match self {
            Said::One(None, worth) => {
                head.write(writer, NO_ID);
                worth.write(writer);
            }
            Said::One(Some((id, minute)), worth) => {
                if names.next() == (*id, *minute) {
                    names.advance();
                    head.write(writer, NEXT_ID);
                } else {
                    head.write(writer, WITH_ID);
                    names.write(writer, *id, *minute);
                }
                worth.write(writer);
            }
            Said::Retry(retry) => {
                head.write(writer, RETRY);
                retry.write(writer, names);
            }
            Said::Many(folded) => folded.write(writer, head, names),
        }
    }

    #[inline(always)]
    fn read(reader: &mut Reader<'_>, kind: u64, upto: u64, names: &mut Names) -> Result<Said<T>, Rejection> {
        Ok(match kind {
            NO_ID => Said::One(None, T::One::read(reader)?),
            WITH_ID => {
                let (next, named) = (names.next(), names.read(reader)?);
                if named == next {
                    return Err(Rejection::malformed("an id is not in its one form"));
                }
                Said::One(Some(named), T::One::read(reader)?)
            }
            NEXT_ID => {
                let named = names.next();
                names.advance();
                Said::One(Some(named), T::One::read(reader)?)
            }
            RETRY => Said::Retry(Box::new(reader.separately(|reader| Retry::read(reader, upto, names))?)),
            MANY | MANY_WITH_DOTS => {
                Said::Many(Box::new(reader.separately(|reader| Folded::read(reader, kind, names))?))
            }
            _ => return Err(Rejection::unsupported_version("a span is of an unknown kind")),
        })
    }
}

impl<T: Tally> Retry<T> {
    fn write(&self, writer: &mut Writer, names: &mut Names) {
        names.write(writer, self.id, self.minute);
        self.worth.write(writer);
    }

    fn read(reader: &mut Reader<'_>, counter: u64, names: &mut Names) -> Result<Retry<T>, Rejection> {
        let (id, minute) = names.read(reader)?;
        Ok(Retry { counter, id, minute, worth: T::One::read(reader)? })
    }
}

impl<T: Tally> Folded<T> {
    fn kind(&self) -> u64 {
        if self.retries.is_empty() && self.writes.is_empty() { MANY } else { MANY_WITH_DOTS }
    }

    fn write(&self, writer: &mut Writer, head: &Head, names: &mut Names) {
        head.write(writer, self.kind());
        self.sum.write(writer);
        self.ids.write(writer);
        if self.kind() == MANY_WITH_DOTS {
            writer.number64(self.retries.len() as u64);
            let mut last = 0;
            for retry in &self.retries {
                writer.distance(last, retry.counter);
                retry.write(writer, names);
                last = retry.counter;
            }
            self.writes.write(writer);
        }
    }

    fn read(reader: &mut Reader<'_>, kind: u64, names: &mut Names) -> Result<Folded<T>, Rejection> {
        let mut folded = Folded::new(T::read(reader)?, Packed::read(reader)?);
        if kind == MANY_WITH_DOTS {
            let mut counter = 0;
            for _ in 0..reader.count()? {
                counter = reader.from(counter)?;
                folded.retries.push(Retry::read(reader, counter, names)?);
            }
            folded.writes = WriteIds::read(reader)?;
        }
        if folded.kind() != kind {
            return Err(Rejection::malformed("a folded span is not in its one form"));
        }
        Ok(folded)
    }
}

/// The bounds of a span, and the end of the previous one.
struct Head {
    after: u64,
    upto: u64,
    last: u64,
}

impl Head {
    #[inline(always)]
    fn write(&self, writer: &mut Writer, kind: u64) {
        if kind >= KINDS_IN_HEAD {
            writer.number64(0);
        }
        let head = (self.upto - self.after) << 3 | (kind % KINDS_IN_HEAD);
        if self.after == self.last {
            writer.number64(head);
        } else {
            writer.number64(head | APART);
            writer.distance(self.last, self.after);
        }
    }
}

fn write_actors<P: Ord>(
    writer: &mut Writer,
    actors: &BTreeMap<u64, Spans<P>>,
    mut write: impl FnMut(&mut Writer, &Head, &P),
) {
    writer.number64(actors.len() as u64);
    for (&actor, spans) in actors {
        writer.number64(actor);
        writer.number64(spans.len() as u64);
        let mut last = 0;
        for (after, upto, said) in spans.iter() {
            write(writer, &Head { after, upto, last }, said);
            last = upto;
        }
    }
}

fn read_actors<P: Ord>(
    reader: &mut Reader<'_>,
    mut read: impl FnMut(&mut Reader<'_>, u64, u64) -> Result<P, Rejection>,
) -> Result<BTreeMap<u64, Spans<P>>, Rejection> {
    let mut actors: BTreeMap<u64, Spans<P>> = BTreeMap::new();
    for _ in 0..reader.count()? {
        let actor = reader.number64()?;
        if actors.last_key_value().is_some_and(|(&before, _)| actor <= before) {
            return Err(Rejection::malformed("actors are not in order"));
        }
        let spans = reader.separately(|reader| read_spans(reader, &mut read))?;
        if spans.is_empty() {
            return Err(Rejection::malformed("an actor without spans"));
        }
        actors.insert(actor, spans);
    }
    Ok(actors)
}

#[inline(always)]
fn read_spans<P: Ord>(
    reader: &mut Reader<'_>,
    mut read: impl FnMut(&mut Reader<'_>, u64, u64) -> Result<P, Rejection>,
) -> Result<Spans<P>, Rejection> {
    let count = reader.count()?;
    // Most calls add one span.
    let mut spans = Spans::with_capacity(count.min(COUNT_TRUSTED) + 1);
    let mut last = 0;
    for _ in 0..count {
        let (first_kind, head) = match reader.number64()? {
            0 => (KINDS_IN_HEAD, reader.number64()?),
            head => (0, head),
        };
        let after = if head & APART == 0 { last } else { reader.from(last)? };
        let upto = after.saturating_add(head >> 3);
        if upto > COUNTER_MAX || (head & APART != 0 && after == last) {
            return Err(Rejection::malformed("a span is out of range, or apart from none"));
        }
        if !spans.push(after, upto, read(reader, first_kind + head % KINDS_IN_HEAD, upto)?) {
            return Err(Rejection::malformed("spans are empty or not in order"));
        }
        last = upto;
    }
    Ok(spans)
}
