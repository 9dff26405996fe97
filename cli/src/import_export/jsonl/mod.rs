//! The lossless form of `export` and `import`: JSON Lines, streamed in bounded memory.
//!
//! ```text
//!   {"merganser_export":1,"keyspace":"orders","policy":"siblings"}
//!   {"key":"ada","sort":"2026-11-30","versions":[{"value":"3 apples","expires_at_ms":1798761600000}]}
//!   {"key_hex":"ff00","versions":[{"value_hex":"00","content_type":"image/png"},{"value":"a sibling"}]}
//!   {"end":{"keys":2,"failed":0}}
//! ```
//!
//! Dots, timestamps and the keyspace's settings are not carried: an import makes ordinary writes.

pub(super) mod export;
mod format;
pub(super) mod import;
mod store;

pub(crate) use format::{Record, Version};
pub(crate) use store::{Mode, Outcome, Store, differs, holds_one_value, now_ms, visible};

use crate::{failure, output::Output};
use merganser_client::proto::{DeleteSemantics, KeyspaceSettings};
use serde_json::Value;

/// The maximum number of failures that a JSON summary lists. All failures are counted.
const LISTED_MAX: usize = 1_000;

/// The keys or lines that failed.
#[derive(Default)]
pub(crate) struct Failures {
    pub(crate) count: u64,
    pub(crate) listed: Vec<Value>,
    last_hint: String,
}

impl Failures {
    /// Reports and counts a failure. `subject` identifies the key or line in text output, and the object `json`
    /// does so in JSON output.
    pub(crate) fn add(&mut self, subject: &str, mut json: Value, error: &anyhow::Error, output: Output) {
        let report = failure::describe(error);
        output.note(format!("failed: {subject}: {}", report.message));
        if report.hint != self.last_hint && !report.hint.is_empty() {
            output.note(format!("  next: {}", report.hint));
            self.last_hint = report.hint;
        }
        self.count += 1;
        if self.listed.len() < LISTED_MAX {
            json["code"] = report.code.into();
            json["message"] = report.message.into();
            self.listed.push(json);
        }
    }
}

pub(crate) fn is_lattice(policy: &str) -> bool {
    policy.starts_with("lattice:")
}

/// Returns whether a tombstone that is a sibling of a value must be preserved. With other delete semantics,
/// it either hides the value or has no effect.
fn keeps_deletes(settings: &KeyspaceSettings) -> bool {
    settings.delete_semantics() == DeleteSemantics::PluginDecides
}
