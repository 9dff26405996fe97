//! Applies patches to JSON documents, within limits on depth, work and the size of the result.

mod json;
mod json_patch;
mod merge_patch;
mod recheck;
mod workers;

pub(super) use workers::{Job, Workers};

use bytes::Bytes;
use json::Json;
use merganser_core::base::limits::VALUE_BYTES_MAX;
use merganser_core::model::plugin::{CurrentValue, PatchFormat, PluginAnswer};
use merganser_plugin_host::{RejectionKind, printable};

/// The kind of rejection for a well-formed patch that does not fit the document.
pub(crate) const CONFLICT: &str = "conflict";
/// How deep a patch may reach into a document. This bounds all recursion.
const DEPTH_MAX: usize = 128;
/// The work of one patch, roughly in bytes read or allocated. Each `copy` can double a document.
const WORK_MAX: usize = 64 << 20;
/// A message may quote a path of any length.
const MESSAGE_BYTES_MAX: usize = 512;

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{0}")]
    Malformed(String),
    #[error("{0}")]
    Conflict(String),
    #[error("the patch reaches more than {DEPTH_MAX} levels deep")]
    TooDeep,
    #[error("the patch needs too much work; split it, or put the whole document")]
    TooMuchWork,
    #[error("the current value is not known, so the tests cannot be checked")]
    CurrentUnknown,
}

/// The work that a patch may still do.
struct Budget(usize);

impl Budget {
    fn spend(&mut self, work: usize) -> Result<(), Error> {
        self.0 = self.0.checked_sub(work).ok_or(Error::TooMuchWork)?;
        Ok(())
    }
}

/// Returns whether a JSON Patch has a `test`. One that is malformed counts as such, and is refused when it is applied.
pub(crate) fn has_test(patch: &[u8]) -> bool {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum Merged {
        Add,
        Remove,
        Replace,
        Move,
        Copy,
    }
    #[derive(serde::Deserialize)]
    struct Operation {
        #[serde(rename = "op")]
        _op: Merged,
    }
    serde_json::from_slice::<Vec<Operation>>(patch).is_err()
}

fn answer(
    format: PatchFormat,
    document: Option<&Bytes>,
    current: &CurrentValue,
    patch: &Bytes,
) -> PluginAnswer {
    match apply(format, document, current, patch) {
        Ok(result) if result.len() > VALUE_BYTES_MAX => {
            PluginAnswer::TooLarge { size_bytes: result.len() as u64, limit_bytes: VALUE_BYTES_MAX as u64 }
        }
        Ok(result) => PluginAnswer::Value(result),
        Err(error) => {
            let kind = match error {
                Error::Malformed(_) => RejectionKind::Malformed.name(),
                Error::Conflict(_) => CONFLICT,
                Error::TooDeep | Error::TooMuchWork => RejectionKind::TooLarge.name(),
                Error::CurrentUnknown => return PluginAnswer::Unresolved(error.to_string()),
            };
            PluginAnswer::Rejected {
                kind: kind.into(),
                message: printable(&error.to_string(), MESSAGE_BYTES_MAX),
            }
        }
    }
}

fn apply(
    format: PatchFormat,
    base: Option<&Bytes>,
    current: &CurrentValue,
    patch: &Bytes,
) -> Result<Bytes, Error> {
    let budget = &mut Budget(WORK_MAX);
    let patch =
        Json::parse(patch).map_err(|why| Error::Malformed(format!("the patch is not JSON: {why}")))?;
    let document = base.map(Json::parse).transpose();
    let document = document.map_err(|why| Error::Conflict(format!("the stored value is not JSON: {why}")));
    match format {
        PatchFormat::MergePatch => {
            let mut document = document?.unwrap_or(Json::NULL);
            merge_patch::apply(&mut document, patch, 0, budget)?;
            Ok(document.to_bytes())
        }
        PatchFormat::JsonPatch => {
            let operations = json_patch::parse(patch, budget)?;
            let Some(mut document) = document? else {
                return Err(Error::Conflict(
                    "the key has no document; create it with a put or a merge patch".into(),
                ));
            };
            let original = document.clone();
            for operation in &operations {
                operation.apply(&mut document, budget)?;
            }
            if *current != CurrentValue::Known(base.cloned()) {
                recheck::tests(&operations, original, current)?;
            }
            Ok(document.to_bytes())
        }
    }
}

#[cfg(test)]
mod patch_test;
