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

use crate::{failure, output::Output};
use merganser_client::proto::{DeleteSemantics, KeyspaceSettings};
use serde_json::Value;

/// Failures that a JSON summary lists; all are counted.
const LISTED_MAX: usize = 1_000;

/// The keys or lines that failed.
#[derive(Default)]
struct Failures {
    count: u64,
    listed: Vec<Value>,
    last_hint: String,
}

impl Failures {
    /// `place` says where for people, and the object `json` for programs.
    fn add(&mut self, place: &str, mut json: Value, error: &anyhow::Error, output: Output) {
        let told = failure::tell(error);
        output.note(format!("failed: {place}: {}", told.message));
        if told.hint != self.last_hint && !told.hint.is_empty() {
            output.note(format!("  next: {}", told.hint));
            self.last_hint = told.hint;
        }
        self.count += 1;
        if self.listed.len() < LISTED_MAX {
            json["code"] = told.code.into();
            json["message"] = told.message.into();
            self.listed.push(json);
        }
    }
}

fn is_lattice(policy: &str) -> bool {
    policy.starts_with("lattice:")
}

/// Whether a delete beside a value has a meaning of its own. Elsewhere it hides the value, or has no effect.
fn keeps_deletes(settings: &KeyspaceSettings) -> bool {
    settings.delete_semantics() == DeleteSemantics::PluginDecides
}
