//! Lists and counts what `restore` and `restore-keys` with `--salvage` could not restore.

use super::report::counted;
use crate::failure::Failure;
use crate::key;
use crate::output::Output;
use merganser_backup::Loss;
use serde_json::{Value, json};

/// The losses of one keyspace. Their number has no limit, so each is printed at once, and only counted here.
#[derive(Default)]
pub(super) struct Losses {
    pub(super) missing_keys: u64,
    maybe_outdated_keys: u64,
    key_lists: u64,
    /// The least number of keys that were lost with their names, if a whole keyspace was read.
    unnamed_keys: u64,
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

    /// Accounts for all `saved` keys of a keyspace, of which `read` were restored. The rest is a lower bound, because
    /// a damaged list may have deleted some of the keys that were read.
    pub(super) fn count_unnamed(&mut self, saved: u64, read: u64) {
        self.unnamed_keys = saved.saturating_sub(read + self.missing_keys);
    }

    /// Disregards the damaged lists of keys, unless they may have changed a key that was read. That is right if no
    /// other key is wanted.
    pub(super) fn disregard_other_keys(&mut self) {
        if self.maybe_outdated_keys == 0 {
            self.key_lists = 0;
        }
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "missing_keys": self.missing_keys,
            "maybe_outdated_keys": self.maybe_outdated_keys,
            "key_lists": self.key_lists,
            "unnamed_keys": self.unnamed_keys,
        })
    }

    /// Returns the failure to report, unless no key is affected. `subject` begins its message.
    pub(super) fn failure(&self, subject: &str) -> Option<Failure> {
        if self.missing_keys == 0 && self.key_lists == 0 {
            return None;
        }
        let mut what = format!("{subject} lacks {}", counted(self.missing_keys, "listed key"));
        if self.key_lists > 0 {
            let unnamed = match self.unnamed_keys {
                0 => "perhaps others".to_owned(),
                keys => format!("at least {keys} more"),
            };
            let outdated = counted(self.maybe_outdated_keys, "key");
            what += &format!(" and {unnamed} whose names are lost, and has {outdated} that may be outdated");
        }
        Some(Failure::new("restore_incomplete", what, "look for those keys in another backup"))
    }
}
