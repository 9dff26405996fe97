//! The progress and the pace of a background pass over all data of a node. The scrub, the server's verifier
//! and the walk of tombstone GC each store their progress, and continue from it after a restart.
//!
//! The record is not synced, and one that cannot be read is ignored: losing it only repeats work.

use crate::base::id::Millis;
use crate::base::record::{Record, WriteOp};
use crate::base::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, Bytes, BytesMut};

const FORMAT: u8 = 1;
/// The minimum interval between two writes of a position. A restart repeats about this much work.
const SAVE_INTERVAL_MS: u64 = 1_000;
/// A pass is paced to fit into its period this many times, which leaves room for downtime and slow reads.
const PACE_MARGIN: u64 = 2;

/// The progress of the current pass, or of the previous one if none is in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pass {
    /// The number of passes that were begun, including this one.
    pub number: u64,
    /// When the pass began.
    pub began: Millis,
    /// The bytes that the pass has read.
    pub bytes: u64,
    /// Where the pass continues, or `None` if it has ended.
    pub position: Option<Bytes>,
    saved_at: Option<Millis>,
}

impl Pass {
    /// Begins the next pass.
    pub fn begin(&mut self, now: Millis, position: Bytes) {
        let number = self.number.saturating_add(1);
        *self = Pass { number, began: now, bytes: 0, position: Some(position), saved_at: None };
    }

    /// Records a read, after which the pass continues at `position`, or ends.
    pub fn advance(&mut self, bytes: u64, position: Option<Bytes>) {
        self.bytes = self.bytes.saturating_add(bytes);
        self.position = position;
    }

    /// Returns when the pass should end, or `None` if it has ended.
    pub fn deadline(&self, period_ms: u64) -> Option<Millis> {
        self.position.is_some().then_some(self.began.after(period_ms))
    }

    /// Returns whether this pass has a stored record.
    pub fn is_saved(&self) -> bool {
        self.saved_at.is_some()
    }

    /// Returns the write that stores the progress under `key`, if the pass has ended or a write is due.
    pub fn save(&mut self, key: Bytes, now: Millis) -> Option<WriteOp> {
        let is_recent = now.since(self.saved_at.unwrap_or(self.began)) < SAVE_INTERVAL_MS;
        if is_recent && self.position.is_some() {
            return None;
        }
        self.saved_at = Some(now);
        let mut body = BytesMut::new();
        body.put_u8(FORMAT);
        body.varint(self.number);
        body.varint(self.began.0);
        body.varint(self.bytes);
        Writer::bytes(&mut body, self.position.as_deref().unwrap_or_default());
        Some(WriteOp::Put { key, record: Record { head: Bytes::new(), body: body.freeze() } })
    }

    /// Returns the stored progress. Without a usable record, no pass has begun.
    pub fn load(record: Option<Record>, now: Millis) -> Pass {
        match record.map(|record| Pass::decode(record.body)) {
            Some(Ok(pass)) if pass.began <= now => pass,
            // The clock was set back, which must not postpone the next pass.
            Some(Ok(pass)) if pass.position.is_some() => Pass { began: now, ..pass },
            _ => Pass::default(),
        }
    }

    fn decode(body: Bytes) -> Result<Pass, Malformed> {
        const WHAT: &str = "the progress of a pass";
        let mut reader = Reader::new(body);
        if reader.u8(WHAT)? != FORMAT {
            return Err(Malformed(WHAT));
        }
        let number = reader.varint(WHAT)?;
        let began = Millis(reader.varint(WHAT)?);
        let bytes = reader.varint(WHAT)?;
        let position = reader.bytes(WHAT)?;
        reader.end(WHAT)?;
        let position = (!position.is_empty()).then_some(position);
        Ok(Pass { number, began, bytes, position, saved_at: Some(Millis(0)) })
    }
}

/// The settings that decide how fast a pass reads.
#[derive(Clone, Copy, Debug)]
pub struct PassRate {
    /// The time within which a pass should end.
    pub period_ms: u64,
    /// The lowest read rate. A pass reads faster if it would otherwise not end in time.
    pub bytes_per_s: u64,
}

impl PassRate {
    /// Returns how long reading `bytes` should take, in a pass over `total_bytes`.
    pub fn duration_ms(&self, bytes: u64, total_bytes: u64) -> u64 {
        let on_time = total_bytes.saturating_mul(PACE_MARGIN * 1_000) / self.period_ms.max(1);
        let rate = self.bytes_per_s.max(on_time).max(1);
        bytes.saturating_mul(1_000).div_ceil(rate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begun() -> Pass {
        let mut pass = Pass::default();
        pass.begin(Millis(5_000), "a".into());
        pass.advance(7, Some("b".into()));
        pass
    }

    fn saved(pass: &mut Pass, now: u64) -> Option<Record> {
        match pass.save(Bytes::new(), Millis(now))? {
            WriteOp::Put { record, .. } => Some(record),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn progress_is_saved_each_second() {
        let mut pass = begun();
        let is_saved = [5_999, 6_000, 6_999, 7_000].map(|now| saved(&mut pass, now).is_some());
        assert_eq!(is_saved, [false, true, false, true]);
        pass.advance(1, None);
        let loaded = Pass::load(saved(&mut pass, 7_001), Millis(9_000));
        assert_eq!((loaded.number, loaded.began, loaded.bytes, loaded.position), (1, Millis(5_000), 8, None));
    }

    #[test]
    fn a_truncated_record_is_ignored() {
        let record = saved(&mut begun(), 6_000).unwrap();
        for length in 0..record.body.len() {
            let cut = Record { head: Bytes::new(), body: record.body.slice(..length) };
            assert_eq!(Pass::load(Some(cut), Millis(9_000)), Pass::default());
        }
    }

    #[test]
    fn a_clock_that_was_set_back_postpones_nothing() {
        let mut pass = begun();
        assert_eq!(Pass::load(saved(&mut pass, 6_000), Millis(10)).deadline(5), Some(Millis(15)));
        pass.advance(0, None);
        assert_eq!(Pass::load(saved(&mut pass, 6_000), Millis(10)), Pass::default());
    }

    #[test]
    fn the_rate_follows_the_data() {
        let pace = PassRate { period_ms: 100_000, bytes_per_s: 10 };
        assert_eq!(pace.duration_ms(100, 100), 10_000);
        assert_eq!(pace.duration_ms(5_000, 5_000), 50_000);
    }
}
