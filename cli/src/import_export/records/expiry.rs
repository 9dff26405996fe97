//! Reads times of expiry, and refuses those that could mean more than one time.

use super::{args::RecordArgs, bad_record, mapping::Note, quoted};
use crate::import_export::jsonl::now_ms;
use anyhow::Result;
use merganser_core::model::catalog::TTL_MS_MAX;
// TOML's times are those of RFC 3339, with the time and the offset optional.
use toml::value::{Datetime, Offset};

/// September 2001. A smaller number is more likely a duration or a date such as 20300131.
const SECONDS_MIN: u64 = 1_000_000_000;
/// The same time in milliseconds. As seconds it would be in the year 33658, so the two units cannot be confused.
const MILLISECONDS_MIN: u64 = 1_000 * SECONDS_MIN;

/// Returns the time of expiry in Unix milliseconds, or `None` for never.
pub(super) fn parse(text: &str, args: &RecordArgs, note: Note) -> Result<Option<u64>> {
    if matches!(text, "" | "0") {
        return Ok(None);
    }
    let latest_ms = now_ms() + TTL_MS_MAX;
    let at_ms = match unix_time_ms(text) {
        Some(at_ms) if (MILLISECONDS_MIN..latest_ms).contains(&at_ms) => at_ms,
        Some(_) => {
            let what = format!(
                "{} is not a Unix time in seconds or milliseconds, between 2001 and a hundred years from now",
                quoted(text)
            );
            return Err(bad_record(what, "give the time of expiry, not a time to live"));
        }
        None => calendar_time_ms(text, args.utc_offset)?,
    };
    let at_ms = at_ms + args.expires_after.unwrap_or_default().as_millis() as u64;
    if at_ms >= latest_ms {
        note("a record that expires in more than a hundred years is stored without expiry");
        return Ok(None);
    }
    Ok(Some(at_ms))
}

fn unix_time_ms(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    match whole.parse::<u64>().ok()? {
        milliseconds @ MILLISECONDS_MIN.. => Some(milliseconds),
        seconds => Some(seconds * 1_000 + format!("{fraction:0<3}")[..3].parse::<u64>().ok()?),
    }
}

fn calendar_time_ms(text: &str, default_offset: Option<i16>) -> Result<u64> {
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
        let seconds = (i64::from(time.hour) * 60 + i64::from(time.minute)) * 60 + i64::from(time.second);
        at_ms += seconds * 1_000 + i64::from(time.nanosecond / 1_000_000);
    }
    // Programs write 1970-01-01 or 0001-01-01 for a time that is not set.
    match u64::try_from(at_ms) {
        Ok(at_ms @ 1..) => Ok(at_ms),
        _ => Err(bad_record(
            format!("{} could mean long ago or never", quoted(text)),
            "leave the field empty for never",
        )),
    }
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
    match with_full_offset(&format!("2000-01-01T00:00:00{text}")).parse() {
        Ok(Datetime { offset: Some(offset), .. }) => Ok(minutes(offset)),
        _ => Err("must be an offset such as +00:00 or -05:00".into()),
    }
}
