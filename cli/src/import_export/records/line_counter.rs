//! Follows the line number through an input.

/// Counts lines that end with LF, CRLF or CR.
#[derive(Clone)]
pub(super) struct LineCounter {
    /// The line of the next byte.
    pub(super) line: u64,
    is_after_cr: bool,
}

impl LineCounter {
    pub(super) fn new() -> LineCounter {
        LineCounter { line: 1, is_after_cr: false }
    }

    pub(super) fn pass(&mut self, bytes: &[u8]) {
        // Most of the bytes are far from a line end, and `contains` is faster than the loop.
        let (body, end) = bytes.split_at(bytes.len().saturating_sub(1));
        let has_lines = body.contains(&b'\n') || body.contains(&b'\r');
        self.is_after_cr &= has_lines || body.is_empty();
        for &byte in if has_lines { bytes } else { end } {
            self.line += u64::from(byte == b'\r' || (byte == b'\n' && !self.is_after_cr));
            self.is_after_cr = byte == b'\r';
        }
    }
}
