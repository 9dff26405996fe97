//! The binary encoding of a [`History`].
//!
//! ```text
//!   history   number of actors, then the id and spans of each; then the same for cleared spans
//!   spans     count, then for each: head, distance from the previous end if there is a gap, payload
//!   head      length of the span << 3 | whether there is a gap << 2 | kind
//!   payload   0 one operation without an id: amount
//!             1 one with an id: id, amount
//!             2 one with the next id of the same client, in the same minute: amount
//!             3 many: sum, ids (`packed.rs`)
//! ```
//!
//! An unfolded operation takes two or three bytes if one client writes the key through one node, otherwise
//! about five, and eight more if its client was not seen recently.

use std::collections::BTreeMap;

use merganser_plugin_sdk::Rejection;

use crate::codec::{COUNT_TRUSTED, Encoded, Reader, Writer};
use crate::history::{COUNTER_MAX, Folded, History, Said, Tally};
use crate::ids::Names;
use crate::packed::Packed;
use crate::spans::Spans;

/// Flag in a span's head: the span does not begin where the previous one ends.
const APART: u64 = 4;

impl<T: Tally> History<T> {
    /// Encodes the history.
    pub fn write(&self, writer: &mut Writer) {
        let mut names = Names::new();
        write_actors(writer, &self.actors, |writer, head, said| match said {
            Said::One(None, worth) => {
                head.write(writer, 0);
                worth.write(writer);
            }
            Said::One(Some((id, minute)), worth) => {
                if names.next() == (*id, *minute) {
                    names.advance();
                    head.write(writer, 2);
                } else {
                    head.write(writer, 1);
                    names.write(writer, *id, *minute);
                }
                worth.write(writer);
            }
            Said::Many(folded) => {
                head.write(writer, 3);
                folded.sum.write(writer);
                folded.ids.write(writer);
            }
        });
        write_actors(writer, &self.cleared, |writer, head, sum| {
            head.write(writer, 0);
            sum.write(writer);
        });
    }

    /// Decodes a history. Defects that only [`History::check`] detects are harmless to the other methods.
    pub fn read(reader: &mut Reader<'_>) -> Result<History<T>, Rejection> {
        let mut names = Names::new();
        let actors = read_actors(reader, |reader, kind| {
            Ok(match kind {
                0 => Said::One(None, T::One::read(reader)?),
                1 => {
                    let (next, named) = (names.next(), names.read(reader)?);
                    if named == next {
                        return Err(Rejection::malformed("an id is not in its one form"));
                    }
                    Said::One(Some(named), T::One::read(reader)?)
                }
                2 => {
                    let named = names.next();
                    names.advance();
                    Said::One(Some(named), T::One::read(reader)?)
                }
                _ => reader.separately(|reader| {
                    let folded = Folded { sum: T::read(reader)?, ids: Packed::read(reader)? };
                    Ok(Said::Many(Box::new(folded)))
                })?,
            })
        })?;
        let cleared = read_actors(reader, |reader, kind| match kind {
            0 => T::read(reader),
            _ => Err(Rejection::malformed("what is taken off is no sum")),
        })?;
        let history = History { actors, cleared };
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

/// The bounds of a span, and the end of the previous one.
struct Head {
    after: u64,
    upto: u64,
    last: u64,
}

impl Head {
    #[inline]
    fn write(&self, writer: &mut Writer, kind: u64) {
        let head = (self.upto - self.after) << 3 | kind;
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
    mut read: impl FnMut(&mut Reader<'_>, u64) -> Result<P, Rejection>,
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
    mut read: impl FnMut(&mut Reader<'_>, u64) -> Result<P, Rejection>,
) -> Result<Spans<P>, Rejection> {
    let count = reader.count()?;
    // Most calls add one span.
    let mut spans = Spans::with_capacity(count.min(COUNT_TRUSTED) + 1);
    let mut last = 0;
    for _ in 0..count {
        let head = reader.number64()?;
        let after = if head & APART == 0 { last } else { reader.from(last)? };
        let upto = after.saturating_add(head >> 3);
        if upto > COUNTER_MAX || (head & APART != 0 && after == last) {
            return Err(Rejection::malformed("a span is out of range, or apart from none"));
        }
        if !spans.push(after, upto, read(reader, head & 3)?) {
            return Err(Rejection::malformed("spans are empty or not in order"));
        }
        last = upto;
    }
    Ok(spans)
}
