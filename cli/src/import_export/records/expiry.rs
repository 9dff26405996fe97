//! Reads times of expiry, and refuses those that could mean more than one time.
//!
//! A record that DynamoDB or MongoDB would never expire is live data, so their exports follow their rules.

use super::{
    args::{Format, RecordArgs},
    bad_record,
    json::{self, Object},
    mapping::{Note, unwrapped},
    quoted, spelling,
};
use crate::import_export::{
    jsonl::now_ms,
    load::Severity::{Info, WarningIfAll},
};
use anyhow::Result;
use merganser_core::model::catalog::TTL_MS_MAX;
use std::borrow::Cow;
// TOML's times are those of RFC 3339, with the time and the offset optional.
use toml::value::{Datetime, Offset};

/// September 2001. A smaller number is more likely a duration or a date such as 20300131.
const SECONDS_MIN: u64 = 1_000_000_000;
/// The same time in milliseconds. As seconds it would be in the year 33658, so the two units cannot be confused.
const MILLISECONDS_MIN: u64 = 1_000 * SECONDS_MIN;
/// DynamoDB ignores a time that is more than five years in the past.
const DYNAMODB_AGE_MS_MAX: u64 = (5 * 365 + 1) * 86_400_000;

const MISSING: &str = "a record lacks the field of --expires, and never expires";
const DYNAMODB_IGNORES: &str = "DynamoDB expires only by a top-level number of Unix seconds, at most five years ago, so an item \
    is stored without expiry";
const MONGODB_IGNORES: &str = "MongoDB expires only by a date, so a document is stored without expiry; \
    --format json --key _id reads numbers and strings as times too";

/// Returns the time of expiry in Unix milliseconds, or `None` for never.
pub(super) fn of(document: &Object, name: &str, args: &RecordArgs, note: Note) -> Result<Option<u64>> {
    let field = document.find(name)?;
    let (at_ms, ignored) = match args.format {
        // DynamoDB adds no duration, so with --expires-after the field is not its TTL attribute.
        Some(Format::Dynamodb) if args.expires_after.is_none() => {
            (document.get(name)?.and_then(dynamodb_time_ms), Some(DYNAMODB_IGNORES))
        }
        Some(Format::Mongodb) => (earliest_date_ms(document.text, name, args)?, Some(MONGODB_IGNORES)),
        _ => (any_time_ms(field.unwrap_or("null"), args)?, None),
    };
    let Some(at_ms) = at_ms else {
        match (field, ignored) {
            (None, _) => note(WarningIfAll, MISSING),
            (Some("null" | "0" | r#""""#), _) | (_, None) => {}
            (_, Some(message)) => note(WarningIfAll, message),
        }
        return Ok(None);
    };
    let after_ms = i64::try_from(args.expires_after.unwrap_or_default().as_millis()).unwrap_or(i64::MAX);
    // A time before 1970 has passed like any other.
    let at_ms = at_ms.saturating_add(after_ms).max(1) as u64;
    if at_ms >= now_ms() + TTL_MS_MAX {
        note(Info, "a record that expires in more than a hundred years is stored without expiry");
        return Ok(None);
    }
    Ok(Some(at_ms))
}

/// Every number counts as seconds, so one that was meant as milliseconds is never reached.
fn dynamodb_time_ms(field: &str) -> Option<i64> {
    let at_ms = seconds_as_ms(&spelling::number(field)?)?;
    let now_ms = now_ms();
    (now_ms.saturating_sub(DYNAMODB_AGE_MS_MAX)..now_ms + TTL_MS_MAX).contains(&at_ms).then_some(at_ms as i64)
}

/// Returns the earliest date at a path, which may lead through arrays, as that of a TTL index may.
fn earliest_date_ms(value: &str, path: &str, args: &RecordArgs) -> Result<Option<i64>> {
    let values = if value.starts_with('[') { json::elements(value)? } else { vec![value] };
    let mut dates = Vec::new();
    for value in values {
        if path.is_empty() && value.starts_with(r#"{"$date""#) {
            dates.push(mongodb_date_ms(value, args.utc_offset)?);
        } else if !path.is_empty() && value.starts_with('{') {
            let object = Object::parse(value)?;
            let (name, rest) = path.split_once('.').filter(|_| !object.has(path)).unwrap_or((path, ""));
            if let Some(inner) = object.get(name)? {
                dates.extend(earliest_date_ms(inner, rest, args)?);
            }
        }
    }
    Ok(dates.into_iter().min())
}

/// Reads `{"$date":…}`, in which a number always counts milliseconds.
pub(super) fn mongodb_date_ms(field: &str, default_offset: Option<i16>) -> Result<i64> {
    let text = content(field)?;
    match spelling::number(&text).and_then(|digits| digits.parse::<i64>().ok()) {
        Some(at_ms) => Ok(at_ms),
        None => calendar_time_ms(&text, default_offset),
    }
}

fn content(field: &str) -> Result<Cow<'_, str>> {
    let text = unwrapped(field)?;
    if text.starts_with('"') { json::string(text) } else { Ok(text.into()) }
}

fn any_time_ms(field: &str, args: &RecordArgs) -> Result<Option<i64>> {
    let text = content(field)?;
    let text = text.trim();
    if unwrapped(field)? == "null" || matches!(text, "" | "0") {
        return Ok(None);
    }
    let latest_ms = now_ms() + TTL_MS_MAX;
    let at_ms = match unix_time_ms(text) {
        Some(at_ms) if (MILLISECONDS_MIN..latest_ms).contains(&at_ms) => at_ms as i64,
        Some(_) => {
            let what = format!(
                "{} is not a Unix time in seconds or milliseconds, between 2001 and a hundred years from now",
                quoted(text)
            );
            return Err(bad_record(what, "give the time of expiry, not a time to live"));
        }
        None => calendar_time_ms(text, args.utc_offset)?,
    };
    // Programs write 1970-01-01 or 0001-01-01 for a time that is not set.
    if at_ms <= 0 {
        let what = format!("{} could mean long ago or never", quoted(text));
        return Err(bad_record(what, "leave the field empty for never"));
    }
    Ok(Some(at_ms))
}

fn unix_time_ms(text: &str) -> Option<u64> {
    let at_ms = seconds_as_ms(text)?;
    let whole = at_ms / 1_000;
    Some(if whole >= MILLISECONDS_MIN { whole } else { at_ms })
}

fn seconds_as_ms(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let fraction_ms = format!("{fraction:0<3}")[..3].parse::<u64>().ok()?;
    Some(whole.parse::<u64>().ok()?.saturating_mul(1_000).saturating_add(fraction_ms))
}

fn calendar_time_ms(text: &str, default_offset: Option<i16>) -> Result<i64> {
    let unknown = || {
        let hint = "write it as 2030-01-31T12:00:00Z or as Unix seconds; in 01/02/2030, either number could be the month";
        bad_record(format!("{} is not a time in a known form", quoted(text)), hint)
    };
    let Ok(Datetime { date: Some(date), time, offset }) = with_full_offset(text).parse() else {
        return Err(unknown());
    };
    let Some(offset_minutes) = offset.map(minutes).or(default_offset) else {
        return Err(bad_record(
            format!("{} has no time zone", quoted(text)),
            "name it, as with --utc-offset +00:00",
        ));
    };
    let month = time::Month::try_from(date.month).map_err(|_| unknown())?;
    let day = time::Date::from_calendar_date(date.year.into(), month, date.day).map_err(|_| unknown())?;
    let mut at_ms = (day.midnight().assume_utc().unix_timestamp() - i64::from(offset_minutes) * 60) * 1_000;
    if let Some(time) = time {
        let (second, nanosecond) = (time.second.unwrap_or(0), time.nanosecond.unwrap_or(0));
        let seconds = (i64::from(time.hour) * 60 + i64::from(time.minute)) * 60 + i64::from(second);
        at_ms += seconds * 1_000 + i64::from(nanosecond / 1_000_000);
    }
    Ok(at_ms)
}

/// Writes the offsets `+01` of PostgreSQL and `+0100` of older MongoDB tools as `+01:00`.
fn with_full_offset(text: &str) -> String {
    match text.rfind(['+', '-']).map(|sign| text.split_at(sign)) {
        Some((time, offset)) if time.contains(':') && offset.is_ascii() && matches!(offset.len(), 3 | 5) => {
            format!("{time}{}:{:0>2}", &offset[..3], &offset[3..])
        }
        _ => text.into(),
    }
}

fn minutes(offset: Offset) -> i16 {
    match offset {
        Offset::Z => 0,
        Offset::Custom { minutes } => minutes,
    }
}

/// Parses the argument of `--utc-offset`.
pub(super) fn offset_minutes(text: &str) -> Result<i16, String> {
    offset_of(&format!("2000-01-01T00:00:00{text}"))
        .ok_or_else(|| "must be an offset such as +00:00 or -05:00".into())
}

/// Returns the offset in minutes, if the text is a time that has one.
pub(super) fn offset_of(text: &str) -> Option<i16> {
    with_full_offset(text).parse::<Datetime>().ok()?.offset.map(minutes)
}
