//! A three-way merge of texts, line by line, like `diff3`.
//!
//! A text is any bytes without NUL. Edits overlap unless a line that both sides kept lies between them, or both only
//! remove lines. An edit among repeated lines spans all that it may concern. Edits that overlap are unresolved,
//! unless the plugin configuration is `{"overlap":"latest"}`, which keeps the later sibling's lines, or
//! `{"overlap":"both"}`, which keeps the earlier sibling's and then the later one's.
//!
//! The text's outline refines that. An edit that begins with a block may touch another, and the merge reports that
//! as a guess. It also reports a new line that ends up under another heading than its writer saw.
//! The report names each place by its first line in the base, such as `line 7`.

mod align;
mod edit;
#[cfg(test)]
mod lib_test;
mod merge;
mod outline;
#[cfg(test)]
mod random_actions_test;
mod text;

use merganser_plugin_sdk::testing::Choices;
use merganser_plugin_sdk::{Base, KeyInfo, Rejection, Report, Sibling, ThreeWay, Verdict, export_three_way};
use serde_json::{Map, Value};

use crate::merge::Overlap;
use crate::text::BYTE_ORDER_MARK;

/// The largest value that a keyspace stores.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// The plugin.
pub struct TextMerge;

impl ThreeWay for TextMerge {
    /// A diff of many short lines that are all similar costs more for each byte than the standard amount allows.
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
        configured(&key.config).map_err(Rejection::forbidden)?;
        check(value).map_err(Rejection::malformed)
    }

    fn generate(seed: &[u8]) -> Option<Vec<u8>> {
        let mut choices = Choices::new(seed);
        let mut lines = vec!["one", "two", "three", "", "four", "five", "", "six", "seven"];
        for _ in 0..choices.below(3) {
            let at = choices.below(lines.len() as u64) as usize;
            let new = (choices.below(3) > 0).then(|| *choices.pick(&["", "one", "new", "NEW"]));
            lines.splice(at..at + choices.below(2) as usize, new);
        }
        let ending = *choices.pick(&["\n", "\n", "\r\n"]);
        Some((lines.join(ending) + if choices.below(3) > 0 { ending } else { "" }).into())
    }
}

export_three_way!(TextMerge);

fn check(value: &[u8]) -> Result<(), &'static str> {
    match value.contains(&0) {
        true => Err("not a text: it contains a NUL byte, as binary files and UTF-16 do"),
        false => Ok(()),
    }
}

fn configured(config: &[u8]) -> Result<Overlap, String> {
    let config = config.strip_prefix(BYTE_ORDER_MARK).unwrap_or(config);
    if config.trim_ascii().is_empty() {
        return Ok(Overlap::Unresolved);
    }
    let overlap = serde_json::from_slice(config).ok().and_then(|mut members: Map<String, Value>| {
        let overlap = match members.remove("overlap").as_ref().map_or(Some("unresolved"), Value::as_str)? {
            "unresolved" => Overlap::Unresolved,
            "latest" => Overlap::Latest,
            "both" => Overlap::Both,
            _ => return None,
        };
        members.is_empty().then_some(overlap)
    });
    let expected = r#"{"overlap":"unresolved"}, {"overlap":"latest"} or {"overlap":"both"}"#;
    overlap.ok_or_else(|| format!("the keyspace's plugin configuration is invalid: expected {expected}"))
}

/// Returns the merged text, or why there is none. `None` stands for a delete, in the arguments too.
fn merged(
    key: &KeyInfo,
    base: &Base,
    earlier: Option<&[u8]>,
    later: Option<&[u8]>,
    report: &mut Report,
) -> Result<Option<Vec<u8>>, String> {
    let overlap = configured(&key.config)?;
    // A sibling may have been stored without validation.
    earlier.into_iter().chain(later).try_for_each(check).map_err(|why| format!("a sibling is {why}"))?;
    let is_lost = *base == Base::Lost;
    if !is_lost && earlier == base.value() {
        return Ok(later.map(Vec::from));
    }
    if earlier == later {
        report.coincided.push(String::new());
        return Ok(later.map(Vec::from));
    }
    if is_lost {
        return Err("the common ancestor is lost, so a removed line cannot be told from an added one".into());
    }
    if later == base.value() {
        return Ok(earlier.map(Vec::from));
    }
    let Some((earlier, later)) = earlier.zip(later) else {
        report.discarded.push(String::new());
        return match overlap {
            Overlap::Unresolved => Err("one side changed the text, and the other deleted it".into()),
            Overlap::Latest => Ok(later.map(Vec::from)),
            Overlap::Both => Ok(earlier.or(later).map(Vec::from)),
        };
    };
    let texts = text::read([base.value().unwrap_or_default(), earlier, later])?;
    let merged = text::write(&merge::lines(&texts, overlap, report)?, &texts);
    if merged.len() > VALUE_BYTES_MAX {
        return Err(format!(
            "the merged text has {} bytes, and the limit is {VALUE_BYTES_MAX}",
            merged.len()
        ));
    }
    Ok(Some(merged))
}
