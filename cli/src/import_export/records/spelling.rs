//! Gives each typed value in a key one spelling, whichever way it was exported.

use super::{
    args::{Format, RecordArgs},
    bad_record, expiry, json, quoted,
};
use anyhow::Result;

/// A number that needs more zeros than this keeps an exponent, so that it fits in a key. None of DynamoDB does.
const ZEROS_MAX: i64 = 130;

/// Returns whether a number stands for its value. In CSV and plain JSON, 1.1 and 1.10 may be two identifiers.
pub(super) fn is_typed(field: &str, args: &RecordArgs) -> bool {
    matches!(args.format, Some(Format::Dynamodb | Format::Mongodb)) || field.starts_with(r#"{"$"#)
}

/// Returns the spelling to use. `field` is the JSON text, and `written` its content.
pub(super) fn of(field: &str, written: Vec<u8>, is_padded: bool, args: &RecordArgs) -> Result<Vec<u8>> {
    let text = String::from_utf8_lossy(&written);
    let spelled = if field.starts_with(r#"{"$date""#) {
        let Some(date) = date(field, is_padded) else {
            let what = format!("{} is not a time with a zone in the years 0 to 9999", quoted(field));
            return Err(bad_record(what, "correct the date, or make another field the key"));
        };
        Some(date.into_bytes())
    } else if field.starts_with(r#"{"$oid""#) {
        Some(written.to_ascii_lowercase())
    } else if field.starts_with(r#"{"$uuid""#) {
        // `mongoexport` writes the same value as `$binary`.
        hex::decode(text.replace('-', "")).ok().filter(|bytes| !bytes.is_empty())
    } else if field.starts_with(r#"{"$number"#) || (is_typed(field, args) && json::is_number(field)) {
        number(&text).map(String::into_bytes)
    } else {
        None
    };
    Ok(spelled.unwrap_or(written))
}

/// Spells a date with a fixed width, so that it sorts by time.
fn date(field: &str, is_padded: bool) -> Option<String> {
    let at_ms = expiry::mongodb_date_ms(field, None).ok()?;
    if is_padded {
        return Some(at_ms.to_string());
    }
    let at = time::OffsetDateTime::from_unix_timestamp(at_ms.div_euclid(1_000)).ok()?;
    let seconds = format!("{}T{:02}:{:02}:{:02}", at.date(), at.hour(), at.minute(), at.second());
    (0..=9999).contains(&at.year()).then(|| format!("{seconds}.{:03}Z", at_ms.rem_euclid(1_000)))
}

/// Spells a JSON number without an exponent or needless zeros. It moves digits, and so rounds nothing.
pub(super) fn number(text: &str) -> Option<String> {
    if !json::is_number(text) {
        return None;
    }
    let (sign, text) = text.split_at(usize::from(text.starts_with('-')));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let joined = format!("{whole}{fraction}");
    let digits = joined.trim_matches('0');
    if digits.is_empty() {
        return Some("0".into());
    }
    // The value is `digits` times ten to the power of `exponent`, and has `point` digits before its point.
    let exponent = i64::from(exponent.parse::<i32>().ok()?) + whole.len() as i64
        - joined.trim_end_matches('0').len() as i64;
    let point = digits.len() as i64 + exponent;
    let zeros = |count: i64| "0".repeat(count as usize);
    Some(if exponent > ZEROS_MAX || point < -ZEROS_MAX {
        format!("{sign}{digits}E{exponent}")
    } else if exponent >= 0 {
        format!("{sign}{digits}{}", zeros(exponent))
    } else if point > 0 {
        let (whole, fraction) = digits.split_at(point as usize);
        format!("{sign}{whole}.{fraction}")
    } else {
        format!("{sign}0.{}{digits}", zeros(-point))
    })
}
