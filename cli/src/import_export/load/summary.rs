//! Counts the outcomes of an import, and reports them.
//!
//! Each record is counted once: as a failure, as a duplicate if another record wins its key, or else under the
//! outcome for its key.
//!
//! A key that differs fails only at the end, because in a repeated import the first record of a key meets the value of
//! the last. The outcome for each key is remembered, so that `--last-wins` can tell the import's own earlier record
//! from a value that was there before.

use super::{
    Reading,
    sink::{Note, Place},
};
use crate::{
    failure::{Exit, describe},
    import_export::{
        jsonl::{Failures, Outcome, Record, differs},
        key_table::{IN_MEMORY_BYTES_MAX, KeyTable, NO_TEMPORARY_FILE},
    },
    key,
    output::{Output, time},
};
use anyhow::{Context as _, Result};
use indicatif::ProgressBar;
use serde_json::{Value, json};
use std::{
    io::{BufRead as _, BufReader, BufWriter, Seek as _, Write as _},
    time::Instant,
};
use tempfile::SpooledTempFile;

/// How many records a dry run shows, and how much of each value.
const SAMPLES_MAX: usize = 3;
const SAMPLE_CHARS_MAX: usize = 200;
/// After how many records the progress bar gets new counts.
const PROGRESS_STEP: u64 = 100;

/// The outcome for a key, after its records so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Seen {
    Stored,
    Unchanged,
    Superseded,
    Expired,
    /// The key holds another value, which a later record may still turn out to have.
    Differs,
    /// The key differs, and that has been reported.
    Reported,
}

const ALL: [Seen; 6] =
    [Seen::Stored, Seen::Unchanged, Seen::Superseded, Seen::Expired, Seen::Differs, Seen::Reported];

pub(super) struct Summary {
    /// For each key, the index of its outcome in [`ALL`].
    seen: KeyTable<1>,
    /// The place and key of each record that differed from its key's value, as lines of JSON. These fail only
    /// at the end, because in a repeated import the key may hold the value of a later record.
    differing: BufWriter<SpooledTempFile>,
    /// The number of keys for each [`Seen`].
    keys: [u64; ALL.len()],
    duplicates: u64,
    accepts_warnings: bool,
    failures: Failures,
    pub(super) failures_in_row: u64,
    records: u64,
    /// The first records, in a dry run.
    samples: Option<Vec<(Place, Record)>>,
    files: Vec<String>,
    began: Instant,
    bar: ProgressBar,
    output: Output,
}

impl Summary {
    pub(super) fn new(
        is_preview: bool,
        accepts_warnings: bool,
        files: Vec<String>,
        bar: ProgressBar,
        output: Output,
    ) -> Result<Summary> {
        Ok(Summary {
            seen: KeyTable::new(IN_MEMORY_BYTES_MAX)?,
            differing: BufWriter::new(SpooledTempFile::new(IN_MEMORY_BYTES_MAX)),
            keys: Default::default(),
            duplicates: 0,
            accepts_warnings,
            failures: Failures::default(),
            failures_in_row: 0,
            records: 0,
            samples: is_preview.then(Vec::new),
            files,
            began: Instant::now(),
            bar,
            output,
        })
    }

    /// Returns what became of the key's earlier records, if it has any that did not fail.
    pub(super) fn earlier(&mut self, key: &[u8]) -> Result<Option<Seen>> {
        Ok(self.seen.get(key)?.map(|[index]| ALL[usize::from(index)]))
    }

    pub(super) fn count(
        &mut self,
        place: Place,
        record: &Record,
        earlier: Option<Seen>,
        outcome: Result<Outcome>,
    ) -> Result<()> {
        let seen = match outcome {
            Ok(Outcome::Stored | Outcome::Replaced) => Seen::Stored,
            Ok(Outcome::Unchanged | Outcome::Superseded) if earlier == Some(Seen::Stored) => Seen::Stored,
            Ok(Outcome::Unchanged) => Seen::Unchanged,
            Ok(Outcome::Superseded) => Seen::Superseded,
            Ok(Outcome::Expired) => Seen::Expired,
            Ok(Outcome::Differs) => Seen::Differs,
            Err(error) => {
                self.fail(place, Some(&record.key), &error);
                return Ok(());
            }
        };
        self.seen.set(&record.key, [seen as u8])?;
        if seen == Seen::Differs {
            writeln!(self.differing, "{}", json!([place, hex::encode(&record.key)]))
                .context(NO_TEMPORARY_FILE)?;
        }
        self.keys[seen as usize] += 1;
        if let Some(earlier) = earlier {
            self.keys[earlier as usize] -= 1;
            self.duplicates += 1;
        }
        if let Some(samples) = &mut self.samples {
            // Records finish in any order.
            let index = samples.partition_point(|(other, _)| *other <= place);
            samples.insert(index, (place, record.clone()));
            samples.truncate(SAMPLES_MAX);
        }
        self.failures_in_row = 0;
        self.advance();
        Ok(())
    }

    pub(super) fn has_failures(&self) -> bool {
        self.failures.count > 0
    }

    /// Returns whether there is a warning that the user has not accepted.
    pub(super) fn refuses(&self, notes: &[Note]) -> bool {
        !self.accepts_warnings && notes.iter().any(Note::is_warning)
    }

    pub(super) fn fail(&mut self, place: Place, key: Option<&[u8]>, error: &anyhow::Error) {
        let shown = key.map(|key| format!(" ({})", key::shown(key))).unwrap_or_default();
        let subject = format!("{}{shown}", self.shown(place));
        let mut json = self.with_file(place, json!(place));
        json["key"] = json!(key.map(String::from_utf8_lossy));
        self.bar.suspend(|| self.failures.add(&subject, json, error, self.output));
        self.failures_in_row += 1;
        self.advance();
    }

    fn shown(&self, place: Place) -> String {
        match place.file {
            Some(index) => format!("{}, {place}", self.files[index]),
            None => place.to_string(),
        }
    }

    /// Replaces the index of the file with its name, in an object that has the fields of the place.
    fn with_file(&self, place: Place, mut json: Value) -> Value {
        if let Some(index) = place.file {
            json["file"] = self.files[index].as_str().into();
        }
        json
    }

    fn advance(&mut self) {
        self.records += 1;
        if self.records.is_multiple_of(PROGRESS_STEP) {
            let failed = self.failures.count + self.keys[Seen::Differs as usize];
            self.bar.set_message(format!("{} records, {failed} failed", self.records));
        }
    }

    /// Reports the keys that still differ after all their records.
    fn fail_differing(&mut self) -> Result<()> {
        let mut file = std::mem::replace(&mut self.differing, BufWriter::new(SpooledTempFile::new(0)));
        file.rewind()?;
        for line in BufReader::new(file.get_mut()).lines() {
            let (place, digits): (Place, String) = serde_json::from_str(&line?)?;
            let key = hex::decode(digits)?;
            if self.earlier(&key)? == Some(Seen::Differs) {
                self.seen.set(&key, [Seen::Reported as u8])?;
                self.fail(place, Some(&key), &differs());
            }
        }
        Ok(())
    }

    /// Prints the summary of an import that the check of its input has stopped.
    pub(super) fn finish_refused(self, reading: Reading) -> Result<Exit> {
        let result =
            reading.result.and(Err(anyhow::anyhow!("the input is refused, and nothing was written")));
        self.finish(Reading { result, repeats: 0, ..reading })
    }

    /// Prints the summary.
    pub(super) fn finish(mut self, Reading { notes, repeats, result }: Reading) -> Result<Exit> {
        self.bar.finish_and_clear();
        let output = self.output;
        let result = result.and(self.fail_differing().context(NO_TEMPORARY_FILE));
        let incomplete = result.err().map(|error| describe(&error));
        let duplicates = self.duplicates + repeats;
        for note in &notes {
            let more = if note.count > 1 { format!(" and {} more", note.count - 1) } else { String::new() };
            output.note(format!("{}: {}{more}: {}", note.label(), self.shown(note.first), note.message));
        }
        let is_refused = self.refuses(&notes);
        if is_refused {
            output.note("  next: a warning means that data may be missing or altered; correct its cause, or add --accept-warnings");
        }
        let [stored, equal, superseded, expired] =
            [Seen::Stored, Seen::Unchanged, Seen::Superseded, Seen::Expired]
                .map(|seen| self.keys[seen as usize]);
        if superseded > 0 {
            output.note(format!(
                "note: {superseded} of the unchanged keys have later changes, which a merge does not undo; \
                 to take them back to the exported state, add --overwrite"
            ));
        }
        if let Some(report) = &incomplete {
            output.note(format!("merganser: {}", report.message));
            if !report.hint.is_empty() {
                output.note(format!("  next: {}", report.hint));
            }
        }
        let listed = |are_warnings: bool| {
            let notes = notes.iter().filter(|note| note.is_warning() == are_warnings);
            Vec::from_iter(notes.map(|note| self.with_file(note.first, json!(note))))
        };
        let (unchanged, failed) = (equal + superseded, self.failures.count);
        let seconds = self.began.elapsed().as_secs_f64();
        let samples = Vec::from_iter(
            self.samples.iter().flatten().map(|(place, record)| sample(&self.shown(*place), record)),
        );
        output.result(
            || {
                let mut text: String = samples.iter().map(|sample| format!("{sample}\n")).collect();
                text += &match self.samples {
                    Some(_) => format!("dry run: {stored} keys would be stored"),
                    None => format!("{stored} keys stored"),
                };
                text += &format!(", {unchanged} unchanged, {expired} expired, {failed} failed");
                if duplicates > 0 {
                    text += &format!(", {duplicates} duplicates");
                }
                format!("{text}, in {seconds:.1} s")
            },
            || {
                json!({
                    "stored": stored,
                    "unchanged": unchanged,
                    "superseded": superseded,
                    "expired": expired,
                    "duplicates": duplicates,
                    "seconds": seconds,
                    "failed": self.failures.listed,
                    "failed_count": failed,
                    "incomplete": incomplete.as_ref().map(|report| &report.message),
                    "warnings": listed(true),
                    "notes": listed(false),
                    "dry_run": self.samples.is_some(),
                })
            },
        )?;
        Ok(if failed == 0 && incomplete.is_none() && !is_refused { Exit::Ok } else { Exit::Error })
    }
}

/// Shows a record as it would be stored.
fn sample(place: &str, record: &Record) -> String {
    let mut text = format!("{place}: {}", key::shown(&record.key));
    for version in &record.versions {
        let value =
            String::from_utf8_lossy(version.value.as_deref().unwrap_or(b"(deleted)")).replace('\n', "\\n");
        text += &match value.char_indices().nth(SAMPLE_CHARS_MAX) {
            Some((end, _)) => format!(" = {}…", &value[..end]),
            None => format!(" = {value}"),
        };
        if let Some(at_ms) = version.expires_at_ms {
            text += &format!(" (expires {})", time(at_ms));
        }
    }
    text
}
