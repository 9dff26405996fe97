//! C50, watches and backups (P9, R24): each shows an atomic key as a get could have, at some time between its
//! request and its reply. It therefore shows only chosen values. A restored key has its saved value, and can be
//! written.

use super::{Check, c48_linearizable, violated};
use crate::atomic_history::{AtomicHistory, Reader};
use bytes::Bytes;

/// Checks all reads of a key.
pub fn on_history(history: &AtomicHistory, key: usize) -> Check {
    let readers = [Reader::Get, Reader::Scan, Reader::Watch, Reader::Backup];
    c48_linearizable::check(history, key, "C50", &readers)
}

/// Checks the value of a restored key against the one that was saved, or written since.
pub fn on_restored(key: &Bytes, expected: Option<&Bytes>, found: Option<&Bytes>) -> Check {
    if expected == found {
        return Ok(());
    }
    violated("C50", format!("the restored key {key:?} has {found:?} instead of {expected:?}"))
}
