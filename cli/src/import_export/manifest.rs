//! The format of `--manifest` files, which list what an import has stored.
//!
//! ```text
//! merganser-manifest 1
//! <crc32> <blake3> <size> <key as a JSON string>
//! …
//! ```
//!
//! Each key has one self-contained line, so if the writer is killed, only the last line can be incomplete. A
//! later line for a key replaces an earlier one.

use crate::lines::lines;
use std::{collections::BTreeMap, io};

pub(super) const HEADER: &str = "merganser-manifest 1\n";

/// The maximum line length, far above that of a line with the longest key.
const LINE_BYTES_MAX: usize = 1 << 16;

/// The hash and size of the value that was stored under a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) blake3: blake3::Hash,
    pub(super) size_bytes: u64,
}

impl Stored {
    pub(super) fn of(bytes: &[u8]) -> Stored {
        Stored { blake3: blake3::hash(bytes), size_bytes: bytes.len() as u64 }
    }
}

/// A manifest's entries, by key.
pub(super) type Entries = BTreeMap<String, Stored>;

/// Formats one entry as a line, including the newline.
pub(super) fn line(key: &str, stored: &Stored) -> String {
    let key = serde_json::Value::from(key);
    let body = format!("{} {} {key}", stored.blake3.to_hex(), stored.size_bytes);
    format!("{:08x} {body}\n", crc32fast::hash(body.as_bytes()))
}

/// Parses a manifest. An error names the line that is wrong.
pub(super) fn read(source: impl io::Read) -> io::Result<Entries> {
    let mut lines = lines(source, LINE_BYTES_MAX)?;
    let first = lines.next().transpose()?.and_then(|line| line.text.ok());
    if first.as_deref().map(str::trim) != Some(HEADER.trim()) {
        return Err(io::Error::other("the file does not begin with a manifest header of this version"));
    }
    let mut entries = Entries::new();
    for line in lines {
        let line = line?;
        match line.text.as_deref().map(|text| parse(text.trim())) {
            Ok(Some((key, stored))) => drop(entries.insert(key, stored)),
            // Ignore a last line that the writer did not finish.
            _ if !line.has_newline => {}
            Ok(None) => return Err(io::Error::other(format!("line {} is damaged", line.number))),
            Err(why) => return Err(io::Error::other(format!("line {}: {why}", line.number))),
        }
    }
    Ok(entries)
}

fn parse(line: &str) -> Option<(String, Stored)> {
    let (crc, body) = line.split_once(' ')?;
    if crc != format!("{:08x}", crc32fast::hash(body.as_bytes())) {
        return None;
    }
    let mut parts = body.splitn(3, ' ');
    let blake3 = blake3::Hash::from_hex(parts.next()?).ok()?;
    let size_bytes = parts.next()?.parse().ok()?;
    let key: String = serde_json::from_str(parts.next()?).ok()?;
    Some((key, Stored { blake3, size_bytes }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(keys: &[&str]) -> String {
        let lines = keys.iter().map(|key| line(key, &Stored::of(key.as_bytes())));
        HEADER.to_owned() + &lines.collect::<String>()
    }

    #[test]
    fn any_key_that_is_text_comes_back() {
        let keys = ["a/b", "with space", "line\nend \"quoted\" \\", "ä\u{1f}", ""];
        let entries = read(text(&keys).as_bytes()).unwrap();
        assert_eq!(entries.len(), keys.len());
        for key in keys {
            assert_eq!(entries[key], Stored::of(key.as_bytes()));
        }
    }

    #[test]
    fn a_truncated_last_line_is_ignored_and_any_other_damage_is_reported() {
        let whole = text(&["a", "ä"]);
        for missing in 2..line("ä", &Stored::of("ä".as_bytes())).len() {
            let entries = read(&whole.as_bytes()[..whole.len() - missing]).unwrap();
            assert_eq!(entries.keys().collect::<Vec<_>>(), ["a"]);
        }
        let damaged = whole.replacen(" 1 ", " 2 ", 1);
        assert_eq!(read(damaged.as_bytes()).unwrap_err().to_string(), "line 2 is damaged");
        assert!(read(&b"hello"[..]).unwrap_err().to_string().contains("manifest"));
    }

    #[test]
    fn a_manifest_is_read_as_editors_and_windows_save_it() {
        let plain = text(&["a", "ä"]);
        let windows = format!("\u{feff}{}", plain.replace('\n', " \r\n\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [plain.trim_end().as_bytes(), windows.as_bytes(), &utf16] {
            assert_eq!(read(saved).unwrap().keys().collect::<Vec<_>>(), ["a", "ä"]);
        }
    }

    #[test]
    fn a_later_line_of_a_key_replaces_an_earlier_one() {
        let again = line("a", &Stored::of(b"newer"));
        assert_eq!(read((text(&["a"]) + &again).as_bytes()).unwrap()["a"], Stored::of(b"newer"));
    }
}
