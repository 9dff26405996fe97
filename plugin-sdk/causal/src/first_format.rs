//! Reads the histories that the built-in types of release 0.1.0 wrote.
//!
//! ```text
//!   history   number of actors, then for each: id, mark, sum up to the mark, recent operations, spent ids
//!   recent    count, then for each: counter, hash of the id or 0, amount
//!   spent     count, then for each: counter, hash of the id of an operation that the sum includes
//! ```
//!
//! The result contains exactly the same dots, so converting two histories and joining them gives the same answers
//! as joining them first.

use merganser_plugin_sdk::Rejection;

use crate::codec::Reader;
use crate::history::{COUNTER_MAX, Folded, History, Said, Tally};
use crate::ids::{self, OpId, Run};
use crate::packed::Packed;
use crate::spans::Spans;

/// The first format has no times, so its ids count as the oldest.
const MINUTE: u64 = 0;

impl<T: Tally> History<T> {
    /// Decodes a history in the first format. `read_one` decodes the amount of one operation.
    pub fn read_first_format(
        reader: &mut Reader<'_>,
        read_one: impl Fn(&mut Reader<'_>) -> Result<T::One, Rejection>,
    ) -> Result<History<T>, Rejection> {
        let mut history = History::default();
        for _ in 0..reader.count()? {
            let actor = reader.number64()?;
            let (mark, sum) = (read_counter(reader)?, T::read(reader)?);
            let (mut recent, mut last) = (Vec::new(), mark);
            for _ in 0..reader.count()? {
                let counter = read_counter(reader)?;
                if counter <= last {
                    return Err(Rejection::malformed("operations are not in order"));
                }
                let named = OpId::of_first_hash(reader.number64()?).map(|id| (id, MINUTE));
                recent.push((counter, Said::One(named, read_one(reader)?)));
                last = counter;
            }
            let mut spent = Vec::new();
            for _ in 0..reader.count()? {
                read_counter(reader)?;
                if let Some(first) = OpId::of_first_hash(reader.number64()?) {
                    spent.push(Run { first, last: first.sequence, minute: MINUTE, age: 0 });
                }
            }
            if last == 0 || history.actors.last_key_value().is_some_and(|(&before, _)| actor <= before) {
                return Err(Rejection::malformed("actors are empty or not in order"));
            }
            let mut spans = Spans::default();
            if mark > 0 {
                spans.insert(
                    0,
                    mark,
                    Said::Many(Box::new(Folded::new(sum, Packed::of(&ids::joined(spent))))),
                );
            }
            for (counter, said) in recent {
                spans.insert(counter - 1, counter, said);
            }
            history.actors.insert(actor, spans);
        }
        Ok(history)
    }

    /// Returns whether an operation with this id was recorded in the first format.
    pub(crate) fn knows_from_first_format(&self, op_id: &[u8]) -> bool {
        let id = OpId::in_first_format(op_id);
        for spans in self.actors.values() {
            for (_, _, said) in spans.iter() {
                match said {
                    Said::Many(folded) if folded.ids.contains(id) => return true,
                    Said::One(Some((known, _)), _) if *known == id => return true,
                    // All later operations of this actor are newer too.
                    Said::One(Some((_, minute)), _) if *minute > MINUTE => break,
                    Said::One(..) | Said::Retry(_) | Said::Many(_) => {}
                }
            }
        }
        false
    }
}

fn read_counter(reader: &mut Reader<'_>) -> Result<u64, Rejection> {
    Ok(reader.number(COUNTER_MAX.into())? as u64)
}
