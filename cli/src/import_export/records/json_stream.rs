//! Finds the records in a stream of JSON, holding only one at a time.
//!
//! The stream is any sequence of these:
//!
//! ```text
//!   {…}                        a record
//!   [{…},{…}]                  an array of records
//!   {"count":2,"rows":[…]}     an envelope: an object with the records in a field whose name the format knows
//! ```
//!
//! This module only matches brackets and quotes; `json` checks each record. If the first record fits on a line,
//! the stream is NDJSON, and a line with unbalanced brackets fails alone. Otherwise nothing shows where the next
//! record begins, so such an error ends the input.
//!
//! `serde_json` cannot find the records, because it can neither limit the size of one nor go on after a bad one.

use super::{
    RECORD_BYTES_MAX, bad_input, bad_record, json,
    line_counter::LineCounter,
    quoted,
    start::{BUFFER_BYTES, MARK},
};
use crate::import_export::{load::Place, source::Source};
use anyhow::{Context as _, Result};
use std::io::{BufRead as _, BufReader};

/// What the stream holds, as compact JSON.
pub(super) enum Found {
    /// A record outside of any array.
    Single(String),
    Element(String),
    /// An envelope without its records, after the last of them.
    Envelope(String),
    Invalid(anyhow::Error),
}

type Receiver<'a> = &'a mut dyn FnMut(Place, Found) -> Result<()>;

/// Reads the stream to its end. `lists` are the paths under which an envelope holds its records.
pub(super) fn read(text: Source, lists: &[&str], receive: Receiver) -> Result<()> {
    let text = BufReader::with_capacity(BUFFER_BYTES, text);
    let mut stream = Stream { text, lines: LineCounter::new(), is_ndjson: None };
    while let Some(first) = stream.skip_space()? {
        match first {
            b'[' => stream.array(receive)?,
            b'{' => stream.object(lists, receive)?,
            _ => stream.other(receive)?,
        }
    }
    Ok(())
}

struct Stream {
    text: BufReader<Source>,
    lines: LineCounter,
    /// Unknown until the first record outside of an array has ended.
    is_ndjson: Option<bool>,
}

/// A value that is being read.
#[derive(Default)]
struct Value {
    /// Its text, cut off soon after [`RECORD_BYTES_MAX`].
    bytes: Vec<u8>,
    depth: usize,
    /// For each open object on the way to the records, how many bytes of their path lead into it.
    entered: Vec<usize>,
    is_in_string: bool,
    is_escaped: bool,
}

/// Why the reading of a value stopped.
#[derive(PartialEq)]
enum Stop {
    Complete,
    /// An array begins directly within the value, or within the object that was entered last. Its bracket has not
    /// been consumed.
    Array,
    /// The same for an object.
    Object,
    LineEnd,
    InputEnd,
}

impl Stream {
    fn object(&mut self, lists: &[&str], receive: Receiver) -> Result<()> {
        let (place, mut value) = (Place::line(self.lines.line), Value::default());
        let mut is_envelope = false;
        loop {
            let is_one_line = self.is_ndjson == Some(true) && !is_envelope;
            match self.scan(&mut value, is_one_line, !lists.is_empty())? {
                Stop::Array if lists.iter().any(|path| value.is_at_field(value.rest_of(path))) => {
                    self.array(receive)?;
                    value.push(b"[]");
                    is_envelope = true;
                }
                Stop::Array => {
                    self.consume(1);
                    value.push(b"[");
                    value.depth += 1;
                }
                Stop::Object => {
                    let entered = lists.iter().find_map(|path| value.step_along(path));
                    value.entered.extend(entered);
                    self.consume(1);
                    value.push(b"{");
                    value.depth += 1;
                }
                Stop::Complete if is_envelope => return receive(place, value.finish(None, Found::Envelope)),
                Stop::Complete => {
                    self.is_ndjson.get_or_insert(self.lines.line == place.line);
                    return receive(place, value.finish(Some(place.line), Found::Single));
                }
                Stop::LineEnd | Stop::InputEnd if is_one_line => {
                    let what = "the line ends before its record does";
                    return receive(
                        place,
                        Found::Invalid(bad_record(what, "put each record on one line, like the first")),
                    );
                }
                stop => return Err(self.unfinished(place, &stop)),
            }
        }
    }

    fn array(&mut self, receive: Receiver) -> Result<()> {
        self.consume(1);
        for element in 1.. {
            match self.skip_space()? {
                // This also accepts a comma after the last element, which can mean only one thing.
                Some(b']') => break,
                Some(b',' | b'}') | None => return Err(self.expected("a record")),
                Some(_) => {}
            }
            let place = Place { element: Some(element), ..Place::line(self.lines.line) };
            let mut value = Value::default();
            match self.scan(&mut value, false, false)? {
                Stop::Complete => receive(place, value.finish(Some(place.line), Found::Element))?,
                stop => return Err(self.unfinished(place, &stop)),
            }
            match self.skip_space()? {
                Some(b',') => self.consume(1),
                Some(b']') => break,
                _ => return Err(self.expected(&format!("`,` or `]` after the record of {place}"))),
            }
        }
        self.consume(1);
        Ok(())
    }

    /// Handles text that is neither an object nor an array.
    fn other(&mut self, receive: Receiver) -> Result<()> {
        // Files that were joined have a byte order mark each.
        let mut line = Vec::new();
        for &expected in MARK {
            if self.fill()?.first() != Some(&expected) {
                break;
            }
            self.consume(1);
            line.push(expected);
        }
        if line == MARK {
            return Ok(());
        }
        if self.is_ndjson != Some(true) {
            return Err(self.expected("a JSON object or array"));
        }
        let place = Place::line(self.lines.line);
        let error = bad_record(format!("{} is not a JSON object", self.upcoming()), "");
        loop {
            let bytes = self.fill()?;
            match bytes.iter().take_while(|byte| !matches!(byte, b'\n' | b'\r')).count() {
                0 => return receive(place, Found::Invalid(error)),
                count => self.consume(count),
            }
        }
    }

    /// Reads on in a value.
    fn scan(&mut self, value: &mut Value, stops_at_line_end: bool, seeks_list: bool) -> Result<Stop> {
        loop {
            let bytes = self.fill()?;
            if bytes.is_empty() {
                return Ok(Stop::InputEnd);
            }
            let (count, stop) = value.scan(bytes, stops_at_line_end, seeks_list);
            value.push(&bytes[..count]);
            self.consume(count);
            if let Some(stop) = stop {
                return Ok(stop);
            }
        }
    }

    /// Skips white space, and returns the next byte without consuming it.
    fn skip_space(&mut self) -> Result<Option<u8>> {
        loop {
            let bytes = self.fill()?;
            match bytes.len() - bytes.trim_ascii_start().len() {
                0 => return Ok(bytes.first().copied()),
                count => self.consume(count),
            }
        }
    }

    fn fill(&mut self) -> Result<&[u8]> {
        let line = self.lines.line;
        self.text.fill_buf().with_context(|| format!("failed to read line {line}"))
    }

    fn consume(&mut self, count: usize) {
        self.lines.pass(&self.text.buffer()[..count]);
        self.text.consume(count);
    }

    fn upcoming(&self) -> String {
        let bytes = self.text.buffer();
        match bytes.is_empty() {
            true => "the end of the input".into(),
            false => quoted(&String::from_utf8_lossy(&bytes[..bytes.len().min(200)])),
        }
    }

    fn expected(&self, what: &str) -> anyhow::Error {
        let what = format!("line {}: expected {what}, but found {}", self.lines.line, self.upcoming());
        bad_input(what, "correct the file, and run the command again")
    }

    fn unfinished(&self, place: Place, stop: &Stop) -> anyhow::Error {
        let what = match stop {
            Stop::LineEnd => format!("line {}: a string has no closing quote", self.lines.line),
            _ => format!("{place}: the object that begins here does not end; the input may be truncated"),
        };
        bad_input(what, "correct the file, and run the command again")
    }
}

impl Value {
    /// Returns how many of the bytes belong to the value, and why it stops after them, if it does.
    fn scan(&mut self, bytes: &[u8], stops_at_line_end: bool, seeks_list: bool) -> (usize, Option<Stop>) {
        let mut index = 0;
        while index < bytes.len() {
            match bytes[index] {
                b'\n' | b'\r' if self.is_in_string || stops_at_line_end => {
                    return (index, Some(Stop::LineEnd));
                }
                _ if self.is_escaped => self.is_escaped = false,
                b'"' => self.is_in_string = !self.is_in_string,
                b'\\' => self.is_escaped = self.is_in_string,
                _ if self.is_in_string => {}
                b'[' if seeks_list && self.depth == self.entered.len() + 1 => {
                    return (index, Some(Stop::Array));
                }
                b'{' if seeks_list && self.depth == self.entered.len() + 1 => {
                    return (index, Some(Stop::Object));
                }
                b'{' | b'[' => self.depth += 1,
                // An element that is neither an object nor an array ends before the next punctuation.
                b',' | b'}' | b']' if self.depth == 0 => return (index, Some(Stop::Complete)),
                b'}' | b']' if self.depth == 1 => return (index + 1, Some(Stop::Complete)),
                b'}' | b']' => {
                    self.depth -= 1;
                    self.entered.truncate(self.depth - 1);
                }
                _ => {}
            }
            index += 1;
        }
        (index, None)
    }

    fn push(&mut self, bytes: &[u8]) {
        if self.bytes.len() <= RECORD_BYTES_MAX {
            self.bytes.extend_from_slice(bytes);
        }
    }

    /// Returns the part of the path that lies within the object that was entered last.
    fn rest_of<'a>(&self, path: &'a str) -> &'a str {
        path.get(self.entered.last().copied().unwrap_or(0)..).unwrap_or_default()
    }

    /// Returns how many bytes of the path lead into the object that begins here, if the path leads through it.
    fn step_along(&self, path: &str) -> Option<usize> {
        let rest = self.rest_of(path);
        let (dot, _) = rest.match_indices('.').find(|(dot, _)| self.is_at_field(&rest[..*dot]))?;
        Some(path.len() - rest.len() + dot + 1)
    }

    /// Returns whether the text ends with `"name":`.
    fn is_at_field(&self, name: &str) -> bool {
        let before = || {
            let text = self.bytes.trim_ascii_end().strip_suffix(b":")?.trim_ascii_end();
            text.strip_suffix(b"\"")?.strip_suffix(name.as_bytes())?.strip_suffix(b"\"")
        };
        before().is_some_and(|before| matches!(before.trim_ascii_end().last(), Some(b'{' | b',')))
    }

    fn finish(self, line: Option<u64>, found: fn(String) -> Found) -> Found {
        if self.bytes.len() > RECORD_BYTES_MAX {
            let what = format!("the record has more than {RECORD_BYTES_MAX} bytes");
            return Found::Invalid(bad_record(
                what,
                "if the records are an array within this object, name it with --array FIELD",
            ));
        }
        json::compact(&self.bytes, line).map_or_else(Found::Invalid, found)
    }
}
