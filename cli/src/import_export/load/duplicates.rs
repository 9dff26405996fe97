//! Decides what becomes of a record whose key an earlier record has.

use super::Parsed;
use crate::{
    failure::Failure,
    import_export::{
        jsonl::Record,
        key_table::{IN_MEMORY_BYTES_MAX, KeyTable},
    },
    key,
};
use anyhow::Result;
use std::hash::{BuildHasher as _, RandomState};

/// The code of a record that differs from an earlier one of its key.
pub(super) const CODE: &str = "duplicate_key";

/// The records so far.
pub(super) struct Duplicates {
    /// For each key, the hash of the record that it is to hold.
    hashes: KeyTable<8>,
    hasher: RandomState,
    /// What to do about records that differ, or `None` if they may.
    refusal_hint: Option<String>,
    /// The number of records that were dropped because they equal the one before them.
    pub(super) repeats: u64,
}

impl Duplicates {
    pub(super) fn new(refusal_hint: Option<String>) -> Result<Duplicates> {
        let hashes = KeyTable::new(IN_MEMORY_BYTES_MAX)?;
        Ok(Duplicates { hashes, hasher: RandomState::new(), refusal_hint, repeats: 0 })
    }

    /// Returns the record or its refusal, or `None` for a mere repetition. An outer error ends the import.
    pub(super) fn admit(&mut self, Parsed { record, supersedes }: Parsed) -> Result<Option<Result<Record>>> {
        let hash = self.hasher.hash_one(&record).to_be_bytes();
        match (self.hashes.get(&record.key)?, &self.refusal_hint) {
            (Some(earlier), _) if earlier == hash => {
                self.repeats += 1;
                Ok(None)
            }
            (Some(_), Some(hint)) if !supersedes => {
                let what = format!(
                    "an earlier record with the key {} differs from this one",
                    key::shown(&record.key)
                );
                Ok(Some(Err(Failure::new(CODE, what, hint).into())))
            }
            _ => {
                self.hashes.set(&record.key, hash)?;
                Ok(Some(Ok(record)))
            }
        }
    }
}
