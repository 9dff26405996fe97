//! Decides, before a start writes anything, whether this release can read a node's own records.
//!
//! Storage has verified the checksums of these records. One that does not decode was therefore written that way, by a program
//! with another format. It is not damage, and the peers cannot repair it.

use super::old_records;
use crate::base::id::DiskId;
use crate::base::record::Record;
use crate::base::ring::TokenFunction;
use crate::base::wire::Malformed;
use crate::model::boot;
use crate::model::boot_info::MemberRecord;
use crate::model::config::Member;
use crate::model::layout::{Layout, Ledger};
use crate::model::storage_key;
use bytes::Bytes;
use std::collections::BTreeMap;

/// A record that this release cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {record} record is marked as format {format}, and this release cannot read its {part}")]
pub struct UnknownFormat {
    record: &'static str,
    format: u8,
    part: &'static str,
}

/// The storage keys of the records that [`check_formats`] needs.
pub fn checked_keys() -> Vec<Bytes> {
    use storage_key::{identity, inherited, journal, members, metadata, stamp_bound};
    vec![identity(), metadata(), journal(), inherited(), members(), stamp_bound()]
}

/// Checks the records that exist at [`checked_keys`]. The caller leaves out those that are damaged.
pub fn check_formats(records: &BTreeMap<Bytes, Record>) -> Result<(), UnknownFormat> {
    let unknown = |record, bytes: &Bytes| {
        let format = bytes.first().copied().unwrap_or(0);
        move |Malformed(part)| UnknownFormat { record, format, part }
    };
    if let Some(identity) = records.get(&storage_key::identity()) {
        boot::decode(identity, &boot::DiskOwner::default()).map_err(unknown("identity", &identity.head))?;
    }
    let metadata = records.get(&storage_key::metadata());
    for record in metadata.into_iter().chain(records.get(&storage_key::inherited())) {
        check_catalog(record).map_err(unknown("catalog", &record.body))?;
    }
    if let Some((metadata, journal)) = metadata.zip(records.get(&storage_key::journal())) {
        let ledger = Ledger::open(Some(metadata.body.clone()), Some(journal.body.clone()), &[], DiskId(0));
        ledger.map_err(unknown("journal", &journal.body))?;
    }
    for record in
        [storage_key::members(), storage_key::stamp_bound()].iter().filter_map(|key| records.get(key))
    {
        let decoded = match old_records::is_old(record) {
            true => old_records::members(record.body.clone()).map(drop),
            false => MemberRecord::decode(record.body.clone()).map(drop),
        };
        decoded.map_err(unknown("members", &record.body))?;
    }
    Ok(())
}

/// Returns the layout of a cluster that cannot roll to this release, because it is not finalized for a protocol that
/// this release speaks. `records` have passed [`check_formats`], and `members` are the configured ones.
pub fn unfinalized_layout(records: &BTreeMap<Bytes, Record>, members: &[Member]) -> Option<Layout> {
    let metadata = records.get(&storage_key::metadata())?;
    if old_records::is_old(metadata) {
        return Some(Layout::first(members, TokenFunction::EqualParts));
    }
    let journal = records.get(&storage_key::journal())?;
    let ledger =
        Ledger::open(Some(metadata.body.clone()), Some(journal.body.clone()), members, DiskId(0)).ok()?;
    ledger.metadata().is_unfinalized().then(|| ledger.metadata().layout.clone())
}

fn check_catalog(record: &Record) -> Result<(), Malformed> {
    match record.body.first() {
        Some(&old_records::FORMAT) => old_records::catalog(record.body.clone()).map(drop),
        _ => super::inherited(record.clone()).map(drop),
    }
}
