//! Splits a stream into decoded lines without waiting for more input than one line needs.

use crate::{Cause, NotText, encoding::Encoding};
use std::io::{self, Read};

const READ_BYTES: usize = 64 << 10;

/// One line of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The line number, counted from 1 and including blank lines.
    pub number: u64,
    /// The text without its line end, or why the line cannot be read.
    pub text: Result<String, NotText>,
    /// False for a last line that has no line end.
    pub has_newline: bool,
}

impl Line {
    fn is_blank(&self) -> bool {
        self.text.as_ref().is_ok_and(|text| text.trim().is_empty())
    }
}

/// An iterator over the lines of a stream that are not blank.
///
/// A line is returned as soon as its end has arrived. A line that cannot be decoded or is too long does not affect the following
/// ones. An I/O error is the last item.
#[derive(Debug)]
pub struct Lines<R> {
    reader: R,
    line_bytes_max: usize,
    /// The encoding, or `None` until two bytes have arrived.
    encoding: Option<Encoding>,
    pub(crate) buffer: Vec<u8>,
    /// Where the current line starts in `buffer`.
    start: usize,
    /// Up to where `buffer` has been searched for the end of the current line.
    searched: usize,
    /// Whether the start of the current line was discarded because the line is too long.
    is_too_long: bool,
    has_ended: bool,
    number: u64,
    /// A line that `is_ready` has found.
    peeked: Option<Line>,
}

impl<R: Read> Lines<R> {
    /// Creates an iterator over `reader`, which need not be buffered. `line_bytes_max` limits a line's
    /// encoded length, and thereby the memory used.
    pub fn new(reader: R, line_bytes_max: usize) -> Lines<R> {
        Lines {
            reader,
            line_bytes_max,
            encoding: None,
            buffer: Vec::new(),
            start: 0,
            searched: 0,
            is_too_long: false,
            has_ended: false,
            number: 0,
            peeked: None,
        }
    }

    /// Returns whether `next` can return without reading from the stream. This call never reads.
    pub fn is_ready(&mut self) -> bool {
        if self.peeked.is_none() {
            self.peeked = std::iter::from_fn(|| self.buffered_line()).find(|line| !line.is_blank());
        }
        self.peeked.is_some() || self.has_ended
    }

    pub(crate) fn next_or_blank(&mut self) -> io::Result<Option<Line>> {
        loop {
            match self.peeked.take().or_else(|| self.buffered_line()) {
                None if !self.has_ended => self.fill()?,
                line => return Ok(line),
            }
        }
    }

    fn buffered_line(&mut self) -> Option<Line> {
        if self.encoding.is_none() && (self.buffer.len() >= 2 || self.has_ended) {
            self.encoding = Some(Encoding::of(&self.buffer));
        }
        let encoding = self.encoding?;
        let newline = encoding.newline();
        let mut units = self.buffer[self.searched..].chunks_exact(newline.len());
        let rest = units.remainder().len();
        let (end, next) = match units.position(|unit| unit[0] == newline[0] && unit == newline) {
            Some(index) => {
                let end = self.searched + index * newline.len();
                (end, end + newline.len())
            }
            None if self.has_ended && (self.start < self.buffer.len() || self.is_too_long) => {
                (self.buffer.len(), self.buffer.len())
            }
            None => {
                self.searched = self.buffer.len() - rest;
                if self.searched - self.start > self.line_bytes_max {
                    (self.start, self.is_too_long) = (self.searched, true);
                }
                return None;
            }
        };
        let bytes = &self.buffer[self.start..end];
        let text = if self.is_too_long || bytes.len() > self.line_bytes_max {
            Err(Cause::LineTooLong(self.line_bytes_max))
        } else {
            encoding.decode_line(bytes)
        };
        (self.start, self.searched, self.is_too_long) = (next, next, false);
        self.number += 1;
        let text = text.map_err(|cause| NotText { cause, line: None });
        Some(Line { number: self.number, text, has_newline: next > end })
    }

    /// Reads once, so that it blocks only while the stream has no data at all.
    fn fill(&mut self) -> io::Result<()> {
        self.buffer.drain(..self.start);
        (self.start, self.searched) = (0, self.searched - self.start);
        let filled = self.buffer.len();
        self.buffer.resize(filled + READ_BYTES, 0);
        let read = self.reader.read(&mut self.buffer[filled..]);
        self.buffer.truncate(filled + read.as_ref().map_or(0, |count| *count));
        match read {
            Ok(count) => self.has_ended = count == 0,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                // A partial line must not be mistaken for a complete one.
                self.buffer.clear();
                (self.searched, self.is_too_long, self.has_ended) = (0, false, true);
                return Err(error);
            }
        }
        Ok(())
    }
}

impl<R: Read> Iterator for Lines<R> {
    type Item = io::Result<Line>;

    fn next(&mut self) -> Option<io::Result<Line>> {
        std::iter::from_fn(|| self.next_or_blank().transpose())
            .find(|line| !line.as_ref().is_ok_and(Line::is_blank))
    }
}
