//! What the reader of a format hands to the import: records, failures, warnings and notes, each with its place.

use crate::import_export::jsonl::Record;
use anyhow::Result;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Where a record begins in the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Place {
    /// The index of its file, if there are several. The sink sets it, and the summary shows the file's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) file: Option<usize>,
    pub(crate) line: u64,
    /// Its position in a JSON array, counted from 1, because a whole array can be on one line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) element: Option<u64>,
}

impl Place {
    pub(crate) fn line(line: u64) -> Place {
        Place { file: None, line, element: None }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.element {
            Some(element) => write!(f, "line {}, element {element}", self.line),
            None => write!(f, "line {}", self.line),
        }
    }
}

/// What a message about the input means for the import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Severity {
    /// Every value arrives as its source means it.
    Info,
    /// A sign of missing or altered data. The import fails without `--accept-warnings`.
    Warning,
    /// Usual in some records, but such a sign if it concerns them all.
    WarningIfAll,
}

/// Something that the import noticed, and how often.
#[derive(Debug, Serialize)]
pub(crate) struct Note {
    #[serde(skip)]
    severity: Severity,
    pub(crate) message: String,
    pub(crate) count: u64,
    #[serde(flatten)]
    pub(crate) first: Place,
}

impl Note {
    pub(crate) fn is_warning(&self) -> bool {
        self.severity == Severity::Warning
    }

    pub(crate) fn label(&self) -> &'static str {
        if self.is_warning() { "warning" } else { "note" }
    }
}

/// A record of the input.
pub(crate) struct Parsed {
    pub(crate) record: Record,
    /// Whether the source system prefers it to the earlier record of its key.
    pub(crate) supersedes: bool,
}

impl From<Record> for Parsed {
    fn from(record: Record) -> Parsed {
        Parsed { record, supersedes: false }
    }
}

/// Receives what a reader finds.
pub(crate) struct Sink<'a> {
    deliver: &'a mut dyn FnMut(Place, Result<Parsed>) -> Result<()>,
    notes: Vec<Note>,
    /// The file that is being read, as in [`Place`].
    pub(crate) file: Option<usize>,
    /// The number of records and failures so far.
    pub(crate) sent: u64,
    records: u64,
}

impl<'a> Sink<'a> {
    pub(crate) fn new(deliver: &'a mut dyn FnMut(Place, Result<Parsed>) -> Result<()>) -> Sink<'a> {
        Sink { deliver, notes: Vec::new(), file: None, sent: 0, records: 0 }
    }

    /// Passes on a record, or the reason why it cannot be read. Waits while the queue is full, and fails if the
    /// import has stopped.
    pub(crate) fn send(&mut self, place: Place, record: Result<Record>) -> Result<()> {
        self.send_parsed(place, record.map(Parsed::from))
    }

    /// Like [`Sink::send`], for a record that may supersede an earlier one.
    pub(crate) fn send_parsed(&mut self, place: Place, parsed: Result<Parsed>) -> Result<()> {
        self.sent += 1;
        self.records += u64::from(parsed.is_ok());
        (self.deliver)(Place { file: self.file, ..place }, parsed)
    }

    /// Adds a message to the summary. Equal messages are counted, so a message must not quote its record.
    pub(crate) fn note(&mut self, place: Place, severity: Severity, message: &str) {
        let place = Place { file: self.file, ..place };
        match self.notes.iter_mut().find(|note| note.message == message) {
            Some(note) => note.count += 1,
            None => self.notes.push(Note { severity, message: message.into(), count: 1, first: place }),
        }
    }

    /// Returns the notes and warnings, once the input has ended.
    pub(crate) fn finish(mut self) -> Vec<Note> {
        for note in &mut self.notes {
            if note.severity == Severity::WarningIfAll && note.count >= self.records {
                note.severity = Severity::Warning;
            }
        }
        self.notes
    }
}
