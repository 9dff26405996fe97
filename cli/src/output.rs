//! Prints results, notes and errors for terminals, pipes and programs.
//!
//! Values and tables go to stdout, and notes to stderr. With `--json`, stdout gets one JSON document and
//! nothing else.
//!
//! If the reader closes its pipe, the rest of the output is dropped, and neither the command's effect nor its
//! exit code changes. Any other failure to write to stdout fails the command. Nothing here uses the printing
//! macros, which would panic.

use crate::failure::{Exit, Failure};
use merganser_client::proto::Copies;
use serde_json::Value;
use std::{
    io::{self, IsTerminal, Write},
    sync::atomic::{AtomicBool, Ordering},
};

/// Whether a write to stdout has failed.
static STDOUT_LOST: AtomicBool = AtomicBool::new(false);

/// The output mode of this run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Output {
    /// Whether to print JSON instead of text.
    pub(crate) json: bool,
    /// Whether each result replaces the previous one on a terminal, as with `--watch`.
    pub(crate) redraw: bool,
}

/// The escape sequence that moves the cursor to the top left and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

impl Output {
    /// Prints raw bytes. On a terminal, adds a final newline if there is none.
    pub(crate) fn raw(&self, bytes: &[u8]) -> io::Result<()> {
        let end = if io::stdout().is_terminal() && !bytes.ends_with(b"\n") { "\n" } else { "" };
        print(&[bytes, end.as_bytes()])
    }

    /// Prints a result: `json` with `--json`, and `text` otherwise.
    pub(crate) fn result(
        &self,
        text: impl FnOnce() -> String,
        json: impl FnOnce() -> Value,
    ) -> io::Result<()> {
        let line = if self.json { json().to_string() } else { clean(&text()) };
        let before = match self.redraw && !self.json {
            true if io::stdout().is_terminal() => CLEAR,
            true => "\n",
            false => "",
        };
        print(&[before, &line, "\n"].map(str::as_bytes))
    }

    /// Prints a result that cannot be retrieved again, such as a new access token. Here a closed pipe is a
    /// failure too. `hint` says how to get a replacement.
    pub(crate) fn only_copy(
        &self,
        text: impl FnOnce() -> String,
        json: impl FnOnce() -> Value,
        hint: impl Into<String>,
    ) -> Result<(), Failure> {
        let why = match self.result(text, json) {
            Ok(()) if !self.is_stdout_lost() => return Ok(()),
            Ok(()) => "standard output is closed".to_owned(),
            Err(error) => error.kind().to_string(),
        };
        Err(Failure::new(
            "output_lost",
            format!("the change was made, but its token was not printed: {why}"),
            hint,
        ))
    }

    /// Returns whether stdout can no longer be written. A command that only reads should then stop.
    pub(crate) fn is_stdout_lost(&self) -> bool {
        STDOUT_LOST.load(Ordering::Relaxed)
    }

    /// Prints a note on stderr, unless the output is JSON.
    pub(crate) fn note(&self, text: impl std::fmt::Display) {
        if !self.json {
            self.warn(text);
        }
    }

    /// Prints on stderr even with `--json`, for information that the result does not contain.
    pub(crate) fn warn(&self, text: impl std::fmt::Display) {
        // If stderr is closed, only the exit code can report a problem.
        let _ = writeln!(io::stderr().lock(), "{}", clean(&text.to_string()));
    }

    /// Prints an error and its hint, and returns the exit code.
    pub(crate) fn error(&self, error: &anyhow::Error) -> Exit {
        let report = crate::failure::describe(error);
        if self.json && self.result(String::new, || report.json()).is_ok() && !self.is_stdout_lost() {
            return report.exit;
        }
        self.warn(format_args!("merganser: {}", report.message));
        if !report.hint.is_empty() {
            self.warn(format_args!("  next: {}", report.hint));
        }
        report.exit
    }

    /// Returns a progress bar on stderr. It is hidden with `--json`, or if stderr is not a terminal.
    pub(crate) fn bar(&self, length: u64, template: &str) -> indicatif::ProgressBar {
        let bar = if self.json || !io::stderr().is_terminal() {
            indicatif::ProgressBar::hidden()
        } else {
            indicatif::ProgressBar::new(length)
        };
        match indicatif::ProgressStyle::with_template(template) {
            Ok(style) => bar.with_style(style),
            Err(_) => bar,
        }
    }
}

fn print(parts: &[&[u8]]) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    let Err(error) = parts.iter().try_for_each(|part| stdout.write_all(part)).and_then(|()| stdout.flush())
    else {
        return Ok(());
    };
    STDOUT_LOST.store(true, Ordering::Relaxed);
    match error.kind() {
        io::ErrorKind::BrokenPipe => Ok(()),
        kind => {
            let what = format!(
                "failed to write to standard output: {error}; any change that was made remains in \
                 effect"
            );
            Err(io::Error::new(kind, what))
        }
    }
}

/// Escapes control characters and invisible characters, except newlines and tabs. Names, versions and reasons
/// come from plugins, peers and other clients, and must not be able to control the terminal.
pub(crate) fn clean(text: &str) -> String {
    let is_hidden = |c: char| match c {
        '\n' | '\t' => false,
        '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{feff}' => true,
        '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' => true,
        '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e0fff}' => true,
        c => c.is_control(),
    };
    let mut cleaned = String::with_capacity(text.len());
    for c in text.chars() {
        match is_hidden(c) {
            true => cleaned.extend(c.escape_unicode()),
            false => cleaned.push(c),
        }
    }
    cleaned
}

/// Encodes bytes for JSON: as text if they are valid UTF-8, and as hex otherwise.
pub(crate) fn bytes_json(bytes: &[u8]) -> Value {
    match std::str::from_utf8(bytes) {
        Ok(text) => serde_json::json!({ "encoding": "utf-8", "data": text }),
        Err(_) => serde_json::json!({ "encoding": "hex", "data": hex::encode(bytes) }),
    }
}

/// Formats a byte count with a binary unit, such as KiB.
pub(crate) fn size(bytes: u64) -> String {
    indicatif::BinaryBytes(bytes).to_string()
}

/// Formats a Unix time as in RFC 3339.
pub(crate) fn time(at_ms: u64) -> String {
    let Ok(at) = time::OffsetDateTime::from_unix_timestamp((at_ms / 1_000) as i64) else {
        return at_ms.to_string();
    };
    format!("{}T{:02}:{:02}:{:02}.{:03}Z", at.date(), at.hour(), at.minute(), at.second(), at_ms % 1_000)
}

/// Formats a table with aligned columns and no borders.
pub(crate) fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING).set_header(header.iter().copied());
    table.add_rows(rows);
    let lines: Vec<String> = table.lines().map(|line| line.trim_end().to_owned()).collect();
    lines.join("\n")
}

/// Formats the copies in each datacenter as the command line takes them: `eu=3,us=3`.
pub(crate) fn copies_text(copies: &[Copies]) -> String {
    copies.iter().map(|Copies { datacenter, n }| format!("{datacenter}={n}")).collect::<Vec<_>>().join(",")
}

/// Returns an object with the number of copies in each datacenter.
pub(crate) fn copies_json(copies: &[Copies]) -> Value {
    Value::Object(
        copies.iter().map(|Copies { datacenter, n }| (datacenter.clone(), Value::from(*n))).collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_that_a_terminal_would_obey_is_printed() {
        assert_eq!(clean("a\x1b[2J\r\u{9b}31m\u{202e}b"), "a\\u{1b}[2J\\u{d}\\u{9b}31m\\u{202e}b");
        assert_eq!(clean("zoë 漢字 🦆\n\tend"), "zoë 漢字 🦆\n\tend");
    }

    #[test]
    fn bytes_that_are_no_text_travel_as_hex() {
        assert_eq!(bytes_json(b"a")["encoding"], "utf-8");
        assert_eq!(bytes_json(&[0xff])["data"], "ff");
    }

    #[test]
    fn a_table_has_no_spaces_at_line_ends() {
        let table = table(&["node", "zone"], [vec!["a".into(), String::new()]]);
        assert!(table.lines().all(|line| line == line.trim_end()), "{table:?}");
        assert_eq!(table.lines().count(), 2);
    }
}
