//! Runs the patches that `core` asks for, and gives it their results as a plugin's answers.

mod workers;

pub(super) use workers::{Job, Workers};

use bytes::Bytes;
use merganser_core::base::limits::VALUE_BYTES_MAX;
use merganser_core::model::plugin::{CurrentValue, PatchFormat, PluginAnswer};
use merganser_json_edit::Error;
use merganser_json_edit::patch::{self, Current};
use merganser_plugin_host::printable;

/// A message may quote a path of any length.
const MESSAGE_BYTES_MAX: usize = 512;

/// Returns the kind and the message with which an edit is rejected.
pub(crate) fn rejection(error: &Error) -> (String, String) {
    (error.kind().into(), printable(&error.to_string(), MESSAGE_BYTES_MAX))
}

fn answer(
    format: PatchFormat,
    document: Option<&Bytes>,
    current: &CurrentValue,
    patch: &Bytes,
) -> PluginAnswer {
    let document = document.map(|document| &document[..]);
    let current = match current {
        CurrentValue::Known(value) => Current::Known(value.as_deref()),
        CurrentValue::Unknown => Current::Unknown,
    };
    let result = match format {
        PatchFormat::MergePatch => patch::merge_patch(document, patch),
        PatchFormat::JsonPatch => patch::json_patch(document, current, patch),
    };
    match result {
        Ok(result) if result.len() > VALUE_BYTES_MAX => {
            PluginAnswer::TooLarge { size_bytes: result.len() as u64, limit_bytes: VALUE_BYTES_MAX as u64 }
        }
        Ok(result) => PluginAnswer::Value(result.into_boxed_slice().into()),
        Err(error @ Error::CurrentUnknown) => PluginAnswer::Unresolved(error.to_string()),
        Err(error) => {
            let (kind, message) = rejection(&error);
            PluginAnswer::Rejected { kind, message }
        }
    }
}

#[cfg(test)]
mod patch_test;
