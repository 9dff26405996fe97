//! The set of live tables and logs, and the manifest that records changes to it. RocksDB calls these a
//! Version and its VersionEdits.
//!
//! `edit` encodes one edit, and `manifest` the file. A new table always becomes live in this order: sync the
//! file, sync the directory, sync the edit, install the table in `db::read_state`.

pub(crate) mod edit;
pub(crate) mod manifest;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::key_span::{self, KeySpan};
use crate::names::FileKind;
use crate::table::TableMeta;
use edit::Change;

/// The state that results from applying the manifest's edits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Levels {
    pub(crate) hash_seed: u64,
    /// The live tables, by file number.
    pub(crate) tables: BTreeMap<u64, TableMeta>,
    /// Logs below this number are not needed.
    pub(crate) log_floor: u64,
    /// Sequence number of the last flushed write.
    pub(crate) sequence_flushed: u64,
    /// The excised spans of each table, sorted and disjoint.
    pub(crate) excised: BTreeMap<u64, Vec<KeySpan>>,
    /// The removed spans of each table, sorted and disjoint. They are in an `Arc` because each edit clones
    /// this struct.
    pub(crate) removed: BTreeMap<u64, Arc<Vec<KeySpan>>>,
}

impl Levels {
    /// Returns the live tables and value files.
    pub(crate) fn files(&self) -> BTreeSet<FileKind> {
        let mut files: BTreeSet<_> = self.tables.keys().copied().map(FileKind::Table).collect();
        files.extend(
            self.tables
                .values()
                .flat_map(TableMeta::value_refs)
                .map(|listed| FileKind::Values(listed.number)),
        );
        files
    }

    /// Returns one edit that recreates this state.
    pub(crate) fn snapshot(&self) -> Vec<Change> {
        let mut changes = vec![
            Change::HashSeed(self.hash_seed),
            Change::LogFloor(self.log_floor),
            Change::SequenceFlushed(self.sequence_flushed),
        ];
        changes.extend(self.tables.values().cloned().map(|meta| Change::AddTable(Box::new(meta))));
        for (table, spans) in &self.excised {
            changes.extend(spans.iter().map(|keys| Change::Excise { table: *table, keys: keys.clone() }));
        }
        for (table, spans) in &self.removed {
            changes.extend(spans.iter().map(|keys| Change::RemoveKeys { table: *table, keys: keys.clone() }));
        }
        changes
    }

    /// Applies an edit. The error describes how the edit contradicts the state.
    pub(crate) fn apply(&mut self, changes: &[Change]) -> Result<(), String> {
        for change in changes {
            match change {
                Change::HashSeed(seed) => self.hash_seed = *seed,
                Change::LogFloor(number) if *number < self.log_floor => {
                    return Err(format!("the log floor goes back to {number}"));
                }
                Change::LogFloor(number) => self.log_floor = *number,
                Change::SequenceFlushed(sequence) => self.sequence_flushed = *sequence,
                Change::AddTable(meta) => {
                    if self.tables.insert(meta.number, meta.as_ref().clone()).is_some() {
                        return Err(format!("table {} is added twice", meta.number));
                    }
                }
                Change::RemoveTable(number) => {
                    if self.tables.remove(number).is_none() {
                        return Err(format!("table {number} is removed but was never added"));
                    }
                    self.excised.remove(number);
                    self.removed.remove(number);
                }
                Change::Excise { table, .. } | Change::RemoveKeys { table, .. }
                    if !self.tables.contains_key(table) =>
                {
                    return Err(format!("a span refers to table {table}, which was never added"));
                }
                Change::Excise { table, keys } => {
                    key_span::add(self.excised.entry(*table).or_default(), keys.clone());
                }
                Change::RemoveKeys { table, keys } => {
                    key_span::add(Arc::make_mut(self.removed.entry(*table).or_default()), keys.clone());
                }
            }
        }
        Ok(())
    }

    /// Groups the tables into sorted runs, newest first, each in key order. The error names two tables that
    /// overlap.
    pub(crate) fn newest_first(&self) -> Result<Vec<Vec<&TableMeta>>, String> {
        let mut tables: Vec<&TableMeta> = self.tables.values().collect();
        tables.sort_by_key(|meta| (Reverse(meta.properties.sequence_last), &meta.properties.first_key));
        let mut runs: Vec<Vec<&TableMeta>> = Vec::new();
        for meta in tables {
            let Some(run) = runs.last_mut() else {
                runs.push(vec![meta]);
                continue;
            };
            let before = run[run.len() - 1];
            let (newer, older) = (&before.properties, &meta.properties);
            let is_same_run = (newer.sequence_first, newer.sequence_last)
                == (older.sequence_first, older.sequence_last)
                && newer.last_key < older.first_key;
            if is_same_run {
                run.push(meta);
            } else if newer.sequence_first > older.sequence_last {
                runs.push(vec![meta]);
            } else {
                return Err(format!(
                    "tables {} and {} have overlapping sequence ranges",
                    before.number, meta.number
                ));
            }
        }
        Ok(runs)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::table::format::Properties;

    /// Checks the grouping into runs. Tables are written as `first key-last key@first sequence-last
    /// sequence`, and runs are separated by `|`.
    fn check(tables: &str, expected: Option<&str>) {
        let parse = |(number, table): (u64, &str)| {
            let (keys, history) = table.split_once('@').expect("keys and history");
            let (first_key, last_key) = keys.split_once('-').expect("two keys");
            let (first, last) = history.split_once('-').expect("two sequences");
            let properties = Properties {
                first_key: Bytes::from(first_key.to_owned()),
                last_key: Bytes::from(last_key.to_owned()),
                sequence_first: first.parse().expect("a number"),
                sequence_last: last.parse().expect("a number"),
                ..Properties::default()
            };
            (number, TableMeta { number, file_bytes: 1, digest: [0; 32], properties })
        };
        let levels =
            Levels { tables: (1..).zip(tables.split_whitespace()).map(parse).collect(), ..Levels::default() };
        let runs = levels.newest_first().map(|runs| {
            let numbers = |run: &Vec<&TableMeta>| run.iter().map(|meta| meta.number.to_string()).collect();
            runs.iter().map(numbers).collect::<Vec<Vec<String>>>().iter().map(|run| run.join(" ")).collect()
        });
        assert_eq!(runs.ok().map(|runs: Vec<String>| runs.join(" | ")).as_deref(), expected, "{tables}");
    }

    #[test]
    fn tables_with_one_sequence_range_and_disjoint_keys_form_a_run() {
        for (tables, expected) in [
            ("", Some("")),
            ("a-z@1-5 a-z@6-9", Some("2 | 1")),
            ("m-z@1-5 a-l@1-5 c-d@6-6", Some("3 | 2 1")),
            ("a-m@1-5 m-z@1-5", None),
            ("a-l@1-5 m-z@2-5", None),
            ("a-z@1-5 a-z@5-9", None),
        ] {
            check(tables, expected);
        }
    }
}
