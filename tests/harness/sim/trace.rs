//! The trace of a run: a hash of every step, and optionally one line of text per step.
//!
//! The hash is always computed, and is equal for identical runs. Lines are formatted only if requested.

use super::rng::mix;

/// The trace of a run so far.
#[derive(Debug, Default)]
pub struct Trace {
    hash: u64,
    steps: u64,
    /// The lines of the trace, if requested.
    pub lines: Option<Vec<String>>,
}

/// The code at the start of a line; see [`LEGEND`].
pub type Code = &'static str;

/// Explains the trace's lines.
pub const LEGEND: &str = "\
  time ms (virtual) | who | what
  c2         client 2            n1        node 1 (its boot is in [brackets])
  ->  c sends a request   <-  c gets a reply   ??  c gives up
  >>  n sends (Lost: dropped, Partitioned: by a partition)   >|  n receives
  w+  n submits a write   w=  n's group commit is done   rd  n's read is done   pl  plugin answers
  a>  c sends a request for an atomic key   <a  its reply
  dc  a new version of a document, and what it keeps   dm  documents are merged
  up  boots   KI killed   PW loses power   SD shuts down cleanly   PA paused   RE resumed
  **  a fault, or its end    !!  a notice of core    ==  phase";

impl Trace {
    /// Creates an empty trace that keeps lines if `lines` is set.
    pub fn new(lines: bool) -> Trace {
        Trace { lines: lines.then(Vec::new), ..Trace::default() }
    }

    /// Records one step. The time, `code` and `numbers` enter the hash, and `text` produces the line.
    pub fn note(&mut self, now_us: u64, code: Code, numbers: [u64; 3], text: impl FnOnce() -> String) {
        let mut h = self.hash ^ now_us.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        for byte in code.bytes() {
            h = h.wrapping_mul(0x0100_0000_01b3) ^ u64::from(byte);
        }
        for number in numbers {
            h = mix(h ^ number.wrapping_mul(0xc2b2_ae3d_27d4_eb4f));
        }
        self.hash = h;
        self.steps += 1;
        if let Some(lines) = &mut self.lines {
            lines.push(format!("{:>6}.{:03} {code} {}", now_us / 1000, now_us % 1000, text()));
        }
    }

    /// Returns the hash, which is equal for identical runs.
    pub fn hash(&self) -> u64 {
        mix(self.hash ^ self.steps)
    }
}

/// Hashes bytes for the trace.
pub fn hash_bytes(bytes: &[u8]) -> u64 {
    let mut h = 0xcbf2_9ce4_8422_2325u64 ^ bytes.len() as u64;
    let (words, rest) = bytes.as_chunks();
    for word in words {
        h = (h.rotate_left(23) ^ u64::from_le_bytes(*word)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
    mix(mix(h) ^ rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)))
}
