//! A three-way merge of JSON documents: field by field, so that concurrent edits and removals of different
//! fields all apply. Arrays merge as sequences, and objects with ids are followed between them.
//! Wherever both sides changed a value, the report has its JSON Pointer.
//!
//! A document is any JSON value in UTF-8, with or without a byte order mark, in which no object has a name twice.
//! Values are compared by meaning, because clients write what they read with other spacing, order, escapes and
//! number formats. The result is compact, and keeps every name, string and number as a client wrote it.
//!
//! `rules` describes the plugin configuration, which decides what happens when both sides changed one value.

mod generate;
mod items;
#[cfg(test)]
mod lib_test;
mod merge;
#[cfg(test)]
mod moves_test;
#[cfg(test)]
mod random_moves_test;
#[cfg(test)]
mod random_repeats_test;
mod rows;
mod rules;
mod sequence;
mod transfers;

use merganser_json::{Document, Value, parse, same_bytes};
use merganser_plugin_sdk::{Base, KeyInfo, Rejection, Report, Sibling, ThreeWay, Verdict, export_three_way};

use crate::rows::Versions;
use crate::rules::Rules;

/// The largest value that a keyspace stores.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// The plugin.
pub struct JsonMerge;

impl ThreeWay for JsonMerge {
    /// A diff of many short elements costs more for each byte than the standard amount allows.
    const BUDGET: u32 = 5;

    fn merge(key: &KeyInfo, base: &Base, left: &Sibling, right: &Sibling) -> Verdict {
        // Everything else sees the siblings in this order, so the answer cannot depend on which one is `left`.
        let is_ordered = (left.order(), left.value()) <= (right.order(), right.value());
        let (earlier, later) = if is_ordered { (left, right) } else { (right, left) };
        let mut report = Report::empty();
        let merged = merged(key, base, earlier.value(), later.value(), &mut report);
        report.submit();
        match merged {
            Ok(Some(value)) => Verdict::keep(value),
            Ok(None) => Verdict::Delete,
            Err(reason) => Verdict::Unresolved(reason),
        }
    }

    fn validate(key: &KeyInfo, value: &[u8]) -> Result<(), Rejection> {
        // The configuration comes first, so that a node can test it with any value before it goes live.
        Rules::parse(&key.config).map_err(Rejection::forbidden)?;
        match parse(value) {
            Ok(_) => Ok(()),
            Err(invalid) if invalid.is_too_deep => Err(Rejection::too_large(invalid.message)),
            Err(invalid) => Err(Rejection::malformed(invalid.message)),
        }
    }

    fn generate(seed: &[u8]) -> Option<Vec<u8>> {
        Some(generate::document(seed).into())
    }
}

export_three_way!(JsonMerge);

/// With the stack and the data, this fills the 256 KiB that the host keeps mapped. It suffices for 10 KB documents.
#[cfg(target_arch = "wasm32")]
#[global_allocator]
static ALLOCATOR: merganser_plugin_sdk::Arena<{ 176 << 10 }> = merganser_plugin_sdk::Arena::new();

/// Returns the merged document, or why there is none. `None` stands for a delete, in the arguments too.
fn merged(
    key: &KeyInfo,
    base: &Base,
    earlier: Option<&[u8]>,
    later: Option<&[u8]>,
    report: &mut Report,
) -> Result<Option<Vec<u8>>, String> {
    let rules = Rules::parse(&key.config)?;
    let mut documents = [sibling(earlier)?, sibling(later)?];
    let same =
        |one: Option<&[u8]>, other: Option<&[u8]>| one.zip(other).is_some_and(|(a, b)| same_bytes(a, b));
    if same(earlier, base.value()) {
        return Ok(later.map(Vec::from));
    }
    if same(earlier, later) {
        report.coincided.push(String::new());
        return Ok(later.map(Vec::from));
    }
    if same(later, base.value()) {
        return Ok(earlier.map(Vec::from));
    }

    let bytes = [base.value(), earlier, later].into_iter().flatten().map(<[u8]>::len).sum();
    let (mut ancestor, is_lost) = match base {
        // A base that is not JSON was written under another policy, and says nothing about fields.
        Base::Value(kept) => parse(&kept.value).map_or((None, true), |document| (Some(document), false)),
        // Against a delete, even an empty object is an addition.
        Base::None => (earlier.and(later).and_then(|_| parse(b"{}").ok()), false),
        Base::Lost => (None, true),
    };
    let mut serial = 0;
    for document in ancestor.iter_mut().chain(documents.iter_mut().flatten()) {
        serial = document.number_from(serial);
    }
    let [earlier, later] = documents.each_ref().map(|document| document.as_ref().map(Document::root));
    if is_lost && !rules.unites_if_lost && earlier.map(Value::meaning) != later.map(Value::meaning) {
        return Err("the common ancestor is lost, so a removal cannot be told from an addition; \
                    merge the siblings in a client, and put the result with their context"
            .into());
    }
    let versions = Versions { base: ancestor.as_ref().map(Document::root), earlier, later };
    let Some(out) = merge::document(versions, &rules, is_lost, bytes, report)? else {
        return Ok(None);
    };
    if out.len() > VALUE_BYTES_MAX {
        return Err(format!(
            "the merged document has {} bytes, and the limit is {VALUE_BYTES_MAX}",
            out.len()
        ));
    }
    Ok(Some(out))
}

/// Parses a sibling, which may have been stored without validation.
fn sibling(value: Option<&[u8]>) -> Result<Option<Document<'_>>, String> {
    value.map(parse).transpose().map_err(|invalid| format!("a sibling is invalid: {}", invalid.message))
}
