//! Lists and counts what `backup restore --salvage` could not restore.

use super::report::counted;
use crate::failure::Failure;
use crate::key;
use crate::output::Output;
use merganser_backup::Loss;
use serde_json::{Value, json};

/// The losses of one keyspace. Their number has no limit, so each is printed at once, and only counted here.
#[derive(Default)]
pub(super) struct Losses {
    missing_keys: u64,
    maybe_outdated_keys: u64,
    key_lists: u64,
}

impl Losses {
    pub(super) fn add(&mut self, keyspace: &str, loss: Loss, output: Output) {
        match loss {
            Loss::Object(error) => output.warn(format_args!("warning: in {keyspace}, {error}")),
            Loss::KeyList(error) => {
                self.key_lists += 1;
                output.warn(format_args!(
                    "warning: in {keyspace}, {error}; the keys that only it named are lost"
                ));
            }
            Loss::Missing(key) => {
                self.missing_keys += 1;
                output.warn(format_args!("missing: {keyspace} {}", key::shown(&key)));
            }
            Loss::MaybeOutdated(key) => {
                self.maybe_outdated_keys += 1;
                output.warn(format_args!("maybe outdated: {keyspace} {}", key::shown(&key)));
            }
        }
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "missing_keys": self.missing_keys,
            "maybe_outdated_keys": self.maybe_outdated_keys,
            "key_lists": self.key_lists,
        })
    }

    /// Returns the failure to report, unless no key is affected.
    pub(super) fn failure(&self) -> Option<Failure> {
        if self.missing_keys == 0 && self.key_lists == 0 {
            return None;
        }
        let mut what =
            format!("the keyspace is open, but lacks {}", counted(self.missing_keys, "listed key"));
        if self.key_lists > 0 {
            let (lists, outdated) =
                (counted(self.key_lists, "block"), counted(self.maybe_outdated_keys, "key"));
            what += &format!(" and {lists} of unknown keys, and has {outdated} that may be outdated");
        }
        Some(Failure::new("restore_incomplete", what, "look for those keys in another backup"))
    }
}
