//! Parsers for durations, addresses and list items, in the forms in which people type them.
//!
//! Durations are not parsed with `humantime`, which reads `6M` as months and accepts times below a millisecond. As a
//! time to live, those would mean "never".

use merganser_client::{ActorId, Dot};
use merganser_core::model::catalog::{CONFLICT_LOG_MS_MAX, TTL_MS_MAX, WRITE_BACK_DELAY_MS_MAX};
use std::{convert::Infallible, time::Duration};

/// The default port for clients.
pub(crate) const PORT_DEFAULT: u16 = 7401;

/// One year: a limit far below the durations that could overflow when added to the clock.
const YEAR_MS: u64 = 365 * DAY_MS;
const DAY_MS: u64 = 86_400_000;

/// Parses a timeout or interval such as `500ms`, `10s`, `2m`, `12h` or `30d`. It must be positive and at most
/// a year.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    match duration_up_to(text, YEAR_MS)? {
        Duration::ZERO => Err("must be greater than 0".into()),
        duration => Ok(duration),
    }
}

/// Parses a dot as the commands print it.
pub(crate) fn dot(text: &str) -> Result<Dot, &'static str> {
    let parse = || {
        let (actor, counter) = text.split_once(':')?;
        Some(Dot { actor: ActorId(u64::from_str_radix(actor, 16).ok()?), counter: counter.parse().ok()? })
    };
    parse().ok_or("expected a dot such as 793fdf5d688bb71e:3")
}

/// Parses a time to live of at most a hundred years. `never` and `0` give zero, which means that values do
/// not expire.
pub(crate) fn ttl(text: &str) -> Result<Duration, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "never" | "0" => Ok(Duration::ZERO),
        _ => duration_up_to(text, TTL_MS_MAX).map_err(|why| format!("{why}, or never")),
    }
}

/// Parses how long a dropped keyspace stays restorable: at most a year.
pub(crate) fn keep(text: &str) -> Result<Duration, String> {
    match text.trim() {
        "0" => Ok(Duration::ZERO),
        text => duration_up_to(text, 365 * DAY_MS).map_err(|why| format!("{why}, or 0")),
    }
}

/// Parses how long a conflict log keeps its entries. `off` and `0` give zero.
pub(crate) fn conflict_log(text: &str) -> Result<Duration, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "off" | "0" => Ok(Duration::ZERO),
        _ => duration_up_to(text, CONFLICT_LOG_MS_MAX).map_err(|why| format!("{why}, or off")),
    }
}

/// Parses how long a change feed keeps its entries. `off` and `0` give zero.
pub(crate) fn change_feed(text: &str) -> Result<Duration, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "off" | "0" => Ok(Duration::ZERO),
        _ => duration_up_to(text, YEAR_MS).map_err(|why| format!("{why}, or off")),
    }
}

/// Parses how long a key's owner waits before it writes back a resolution.
pub(crate) fn write_back_delay(text: &str) -> Result<Duration, String> {
    duration_up_to(text, WRITE_BACK_DELAY_MS_MAX.into())
}

/// Parses the round-trip time between the datacenters of `dev`. Nodes could not connect over a much longer one.
pub(crate) fn wan_delay(text: &str) -> Result<Duration, String> {
    match text.trim() {
        "0" => Ok(Duration::ZERO),
        text => Some(duration_up_to(text, u64::MAX)?)
            .filter(|delay| *delay <= Duration::from_secs(1))
            .ok_or_else(|| "must be at most 1s".into()),
    }
}

/// Parses whole numbers with units, the largest unit first, such as `90s`, `1h30m` or `1H 30min`.
fn duration_up_to(text: &str, most_ms: u64) -> Result<Duration, String> {
    let malformed = || {
        "expected a duration such as 500ms, 10s, 2m, 12h or 30d, or a combination such as 1h30m".to_owned()
    };
    let too_long = || format!("must be at most {} d", most_ms / DAY_MS);
    let (mut rest, mut total_ms, mut larger_unit_ms) = (text.trim(), 0_u64, u64::MAX);
    loop {
        let (number, after) = split_while(rest, |c| c.is_ascii_digit());
        let (unit, after) = split_while(after, |c| c.is_ascii_alphabetic());
        // Read as minutes, a time to live of six months would expire almost at once.
        if unit == "M" && larger_unit_ms != 3_600_000 && after.is_empty() {
            return Err("M could mean minutes or months; use m for minutes, or d for days".into());
        }
        let unit_ms = match unit.to_ascii_lowercase().as_str() {
            "ms" => 1,
            "s" | "sec" => 1000,
            "m" | "min" => 60_000,
            "h" => 3_600_000,
            "d" => DAY_MS,
            _ => return Err(malformed()),
        };
        if number.is_empty() || unit_ms >= larger_unit_ms {
            return Err(malformed());
        }
        let sum =
            number.parse::<u64>().ok().and_then(|number| number.checked_mul(unit_ms)?.checked_add(total_ms));
        total_ms = sum.filter(|ms| *ms <= most_ms).ok_or_else(too_long)?;
        if after.is_empty() {
            return Ok(Duration::from_millis(total_ms));
        }
        (rest, larger_unit_ms) = (after, unit_ms);
    }
}

/// Splits off the leading characters of one kind, and drops the spaces after them.
fn split_while(text: &str, is_of_kind: fn(char) -> bool) -> (&str, &str) {
    let (head, rest) = text.split_at(text.find(|c| !is_of_kind(c)).unwrap_or(text.len()));
    (head, rest.trim_start())
}

/// Trims an item of a list such as `a, b`.
pub(crate) fn list_item(text: &str) -> Result<String, Infallible> {
    Ok(text.trim().to_owned())
}

/// Parses `INDEX/COUNT`, which chooses one of up to `count_max` `things`.
pub(crate) fn index_of_count(text: &str, things: &str, count_max: u32) -> Result<(u32, u32), String> {
    let number = |digits: &str| digits.trim().parse::<u32>().ok();
    let numbers = text.split_once('/').and_then(|(index, count)| number(index).zip(number(count)));
    let (index, count) = numbers.ok_or("expected two numbers, such as 2/8")?;
    if !(1..=count_max).contains(&count) {
        return Err(format!("there can be 1 to {count_max} {things}"));
    }
    if index >= count {
        return Err(format!("{things} are counted from 0, so the last one is {}/{count}", count - 1));
    }
    Ok((index, count))
}

/// Completes an address to `HOST:PORT`, keeping its scheme if it has one.
///
/// An invalid address is rejected only when a command connects, because `MERGANSER_NODE` is also parsed for
/// commands that never do.
pub(super) fn node_address(text: &str) -> Result<String, Infallible> {
    let text = text.trim();
    let (scheme, address) = match text.split_once("://") {
        Some((scheme, rest)) => (format!("{}://", scheme.to_ascii_lowercase()), rest.trim_end_matches('/')),
        None => (String::new(), text),
    };
    // A number alone is more likely a port than a host.
    let is_host =
        address.ends_with(']') || !(address.contains(':') || address.bytes().all(|b| b.is_ascii_digit()));
    Ok(if is_host { format!("{scheme}{address}:{PORT_DEFAULT}") } else { format!("{scheme}{address}") })
}
