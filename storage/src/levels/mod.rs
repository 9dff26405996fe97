//! Which tables and logs make up the database, and the log of changes to that.
//!
//! In: edits. Out: the state that they add up to, durably. `edit` knows the bytes of one change, `manifest`
//! those of the file. The order is always: file synced, directory synced, edit synced, installed.
//! Deliberately absent: open tables (`db::shape`) and the choice what to change (`compaction`).

pub(crate) mod edit;
pub(crate) mod manifest;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::key_span::{self, KeySpan};
use crate::table::TableMeta;
use edit::Change;

/// What the manifest's edits add up to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Levels {
    pub(crate) hash_seed: u64,
    /// By file number.
    pub(crate) tables: BTreeMap<u64, TableMeta>,
    /// Logs below this number are not needed.
    pub(crate) log_floor: u64,
    /// Sequence of the last write that is in tables.
    pub(crate) sequence_flushed: u64,
    /// What was given up, by table; in order and apart.
    pub(crate) excised: BTreeMap<u64, Vec<KeySpan>>,
    /// What was removed by spans, likewise. Each edit copies the levels, and shares these lists.
    pub(crate) removed: BTreeMap<u64, Arc<Vec<KeySpan>>>,
}

impl Levels {
    /// The same state as one edit.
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

    /// Applies an edit. The text says what in it contradicts the state.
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
                    return Err(format!("keys of table {table} go, but it was never added"));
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

    /// Runs from newest to oldest, the tables of each in order of keys; the text says which two tables overlap.
    pub(crate) fn newest_first(&self) -> Result<Vec<Vec<TableMeta>>, String> {
        let mut tables: Vec<&TableMeta> = self.tables.values().collect();
        tables.sort_by_key(|meta| (Reverse(meta.properties.sequence_last), &meta.properties.first_key));
        let mut runs: Vec<Vec<TableMeta>> = Vec::new();
        for meta in tables {
            let Some(run) = runs.last_mut() else {
                runs.push(vec![meta.clone()]);
                continue;
            };
            let before = &run[run.len() - 1];
            let (newer, older) = (&before.properties, &meta.properties);
            let written_together = (newer.sequence_first, newer.sequence_last)
                == (older.sequence_first, older.sequence_last)
                && newer.last_key < older.first_key;
            if written_together {
                run.push(meta.clone());
            } else if newer.sequence_first > older.sequence_last {
                runs.push(vec![meta.clone()]);
            } else {
                return Err(format!("tables {} and {} overlap in time", before.number, meta.number));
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

    /// Tables as `first key-last key@first sequence-last sequence`; runs parted by `|`.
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
            let numbers = |run: &Vec<TableMeta>| run.iter().map(|meta| meta.number.to_string()).collect();
            runs.iter().map(numbers).collect::<Vec<Vec<String>>>().iter().map(|run| run.join(" ")).collect()
        });
        assert_eq!(runs.ok().map(|runs: Vec<String>| runs.join(" | ")).as_deref(), expected, "{tables}");
    }

    #[test]
    fn tables_of_one_piece_of_history_are_a_run_if_they_are_apart_in_keys() {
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
