//! The ids of a set's or map's folded writes. Few calls need them, so they stay encoded.
//!
//! ```text
//!   for each write, in the order of their dots: difference from the previous counter, id (`ids.rs`)
//! ```

use merganser_plugin_sdk::Rejection;

use crate::codec::{Reader, Writer};
use crate::ids::{Names, OpId};
use crate::packed::compare_words;

/// Counters of one actor, each with the id of its operation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WriteIds(Vec<u8>);

impl Ord for WriteIds {
    fn cmp(&self, other: &WriteIds) -> std::cmp::Ordering {
        compare_words(&self.0, &other.0)
    }
}

impl PartialOrd for WriteIds {
    fn partial_cmp(&self, other: &WriteIds) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl WriteIds {
    pub(crate) fn of(writes: &[(u64, OpId)]) -> WriteIds {
        let (mut writer, mut names, mut last) = (Writer::part(4 * writes.len()), Names::new(), 0);
        for &(counter, id) in writes {
            writer.distance(last, counter);
            names.write(&mut writer, id, 0);
            last = counter;
        }
        WriteIds(writer.finish())
    }

    /// Reads the bytes without validating them.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<WriteIds, Rejection> {
        Ok(WriteIds(reader.bytes()?.to_vec()))
    }

    pub(crate) fn write(&self, writer: &mut Writer) {
        writer.bytes(&self.0);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn decode(&self) -> Result<Vec<(u64, OpId)>, Rejection> {
        let (mut reader, mut names, mut counter) = (Reader::part(&self.0), Names::new(), 0);
        let mut writes = Vec::new();
        while !reader.is_at_end() {
            counter = reader.from(counter)?;
            let (id, 0) = names.read(&mut reader)? else {
                return Err(Rejection::malformed("the id of a write has a minute"));
            };
            writes.push((counter, id));
        }
        Ok(writes)
    }
}
