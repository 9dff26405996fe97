//! Parses keys from the command line, and prints keys in a form that can be typed in again.
//!
//! A key can be any bytes. An argument is used as it is, or decoded from hexadecimal with `--key-hex`. A key
//! is printed as it is if every character is visible, in quotes if a Unix shell needs them, and otherwise as
//! `--key-hex DIGITS`. The cluster, not the CLI, enforces the limits on keys.

use crate::{failure::Failure, output::clean};
use anyhow::Result;
use clap::Args;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

/// The keyspace and the key of a command.
#[derive(Debug, Args)]
pub(crate) struct KeyArgs {
    /// The name of the keyspace.
    pub(crate) keyspace: String,
    /// The key, used byte for byte, or hexadecimal digits with --key-hex.
    key: OsString,
    /// KEY is given as hexadecimal digits, which is how other commands print keys that are not plain text.
    #[arg(long)]
    key_hex: bool,
    /// The sort key, which orders the entries that share KEY (a partition). `scan` lists them in this order.
    #[arg(long, value_name = "SORT_KEY")]
    sort: Option<OsString>,
}

impl KeyArgs {
    /// Returns the full key, including the sort key.
    pub(crate) fn key(&self) -> Result<Vec<u8>> {
        let key = bytes(&self.key, self.key_hex)?;
        match &self.sort {
            Some(sort) => Ok(merganser_client::key(key, sort.as_bytes())?.into()),
            None => Ok(key),
        }
    }
}

/// Returns the bytes of a key that was given as an argument.
pub(crate) fn bytes(argument: &OsStr, is_hex: bool) -> Result<Vec<u8>> {
    if !is_hex {
        return Ok(argument.to_owned().into_vec());
    }
    let digits = std::str::from_utf8(argument.as_bytes()).ok().and_then(|digits| hex::decode(digits).ok());
    digits.ok_or_else(|| {
        let what = format!("the key {argument:?} is not hexadecimal");
        Failure::usage(what, "give two digits of 0-9 and a-f for each byte, or leave --key-hex out").into()
    })
}

/// Formats a key as command-line arguments.
pub(crate) fn shown(key: &[u8]) -> String {
    let plain = |part| std::str::from_utf8(part).ok().and_then(argument);
    match merganser_client::key_parts(key) {
        (partition, []) => plain(partition),
        (partition, sort) => {
            plain(partition).zip(plain(sort)).map(|(key, sort)| format!("{key} --sort {sort}"))
        }
    }
    .unwrap_or_else(|| format!("--key-hex {}", hex::encode(key)))
}

/// Quotes the text as one argument for a Unix shell. Returns `None` if a character would be invisible, or if
/// the text would be parsed as an option.
fn argument(text: &str) -> Option<String> {
    let is_quoting = |c: char| " \\\"`$&|;<>()*?[]{}!#~".contains(c);
    let is_unfit = |c: char| c == '\'' || (c.is_whitespace() && c != ' ');
    let is_fit =
        !text.is_empty() && !text.starts_with('-') && !text.contains(is_unfit) && clean(text) == text;
    is_fit.then(|| if text.contains(is_quoting) { format!("'{text}'") } else { text.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_printed_of_a_key_names_the_key_again() {
        let keys: [&[u8]; 9] = [
            b"alice",
            "zoë/cart".as_bytes(),
            b"\xff\x00",
            b"a\x1b[2J",
            "\u{202e}abc".as_bytes(),
            b"-x",
            b"a b",
            b"\\x41",
            b"'q'",
        ];
        for key in keys {
            let text = shown(key);
            let (digits, is_hex) = match text.strip_prefix("--key-hex ") {
                Some(digits) => (digits, true),
                None => (text.trim_matches('\''), false),
            };
            assert_eq!(bytes(OsStr::new(digits), is_hex).unwrap(), key, "{text}");
        }
        assert_eq!(shown(b"alice"), "alice");
        assert_eq!(shown(b"\xff\x00"), "--key-hex ff00");
        let pair = |key: &[u8], sort: &[u8]| merganser_client::key(key, sort).unwrap();
        assert_eq!(shown(&pair(b"alice", b"2026-11-30")), "alice --sort 2026-11-30");
        assert_eq!(shown(&pair(b"my docs", b"vec!.html")), "'my docs' --sort 'vec!.html'");
        assert_eq!(shown(&pair(b"a", b"\0")), "--key-hex 61c19d4e72d326b81500");
    }

    #[test]
    fn an_argument_need_not_be_text_and_wrong_digits_are_refused() {
        assert_eq!(bytes(OsStr::from_bytes(b"\xffk"), false).unwrap(), b"\xffk");
        for wrong in ["f", "0g", "zz"] {
            assert!(bytes(OsStr::new(wrong), true).is_err(), "{wrong}");
        }
    }
}
