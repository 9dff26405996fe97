//! Inspection of tables and value files.

use std::path::Path;
use std::sync::Arc;

use super::{Damage, Entry, TableReport, ValueFileReport, damage_of, entry, kind_of, read_whole};
use crate::error::Error;
use crate::fragment::Value;
use crate::fs::Fs;
use crate::levels::manifest;
use crate::names::{self, FileKind};
use crate::options::Options;
use crate::table::files::Files;
use crate::table::outline::{Partition, read_meta_blocks};
use crate::table::{Table, TableMeta};

/// Inspects a table, and lists all its fragments if `with_entries` is set. Separately stored bodies are
/// always verified, including those in the value files beside it.
pub fn table(
    fs: &(impl Fs + Clone + 'static),
    path: &Path,
    with_entries: bool,
) -> Result<TableReport, Error> {
    let bytes = read_whole(fs, path)?;
    let (file_bytes, digest) = (bytes.len() as u64, blake3::hash(&bytes));
    let mut report =
        TableReport { file_bytes, digest: digest.to_hex().to_string(), ..TableReport::default() };
    let file = fs.open_read(path).map_err(|e| Error::io("open", path, e))?;
    let properties = match read_meta_blocks(file.as_ref(), path, file_bytes) {
        Ok(described) => described.properties,
        Err(error @ Error::UnsupportedVersion { .. }) => return Err(error),
        Err(error) => return Ok(TableReport { damage: vec![damage_of(path, &error)], ..report }),
    };
    let meta = TableMeta { number: 0, file_bytes, digest: digest.into(), properties };
    let table = Table::new(&files_beside(fs, path), path.to_owned(), meta, Vec::new());
    report.damage = walk(&table, &mut |entry| {
        report.entries.extend(with_entries.then_some(entry));
        true
    });
    let properties = &table.meta().properties;
    report.version = properties.version();
    report.value_files = table.meta().value_refs().map(|listed| (listed.number, listed.bytes)).collect();
    report.first_key = properties.first_key.to_vec();
    report.last_key = properties.last_key.to_vec();
    report.keys = properties.keys;
    report.fragments = properties.fragments;
    report.removes = properties.removes;
    report.sequence_first = properties.sequence_first;
    report.sequence_last = properties.sequence_last;
    report.value_bytes = properties.value_bytes;
    report.data_blocks = properties.data_blocks;
    report.resident_bytes = table.resident_bytes();
    Ok(report)
}

/// Inspects a value file and verifies its live bodies. It must be in its database's directory, because the
/// tables hold its keys and checksums.
pub fn value_file(fs: &(impl Fs + Clone + 'static), path: &Path) -> Result<ValueFileReport, Error> {
    let file_bytes =
        fs.open_read(path).and_then(|file| file.len()).map_err(|e| Error::io("open", path, e))?;
    let files = files_beside(fs, path);
    let (Some(FileKind::Values(number)), Some(current)) = (kind_of(path), manifest::current(fs, &files.dir)?)
    else {
        return Err(Error::io(
            "inspect",
            path,
            std::io::Error::other("not a value file in a data directory"),
        ));
    };
    let mut report = ValueFileReport { file_bytes, ..ValueFileReport::default() };
    for meta in manifest::load(fs, &files.dir, current)?.levels.tables.into_values() {
        let Some(listed) = meta.value_refs().find(|listed| listed.number == number) else { continue };
        report.live_bytes += listed.bytes;
        report.tables.push(meta.number);
        let table = Table::new(&files, names::table(&files.dir, meta.number), meta, Vec::new());
        report.damage.extend(walk(&table, &mut |entry| {
            let is_here = entry.value_file == Some(number);
            report.entries.extend(is_here.then_some(entry));
            is_here
        }));
    }
    report.entries.sort_by_key(|entry| entry.body_offset);
    Ok(report)
}

fn files_beside(fs: &(impl Fs + Clone + 'static), path: &Path) -> Arc<Files> {
    let options = Options { cache_bytes: 0, open_files_max: 128, ..Options::default() };
    Files::new(Arc::new(fs.clone()), path.parent().unwrap_or(path), &options, 0)
}

/// Passes each readable fragment to `visit`, verifies its body if that returns true, and returns the damage.
fn walk(table: &Arc<Table>, visit: &mut dyn FnMut(Entry) -> bool) -> Vec<Damage> {
    let mut errors = Vec::new();
    let outline = table.outline().map_err(|error| errors.push(error));
    for at in 0..outline.map_or(0, |outline| outline.partitions.len()) {
        errors.extend(table.verify_partition(at).err());
        let Ok(partition) = table.partition(at) else { continue };
        for block in 0..partition.index.len() {
            let walked = walk_block(table, &partition, block, visit, &mut errors);
            errors.extend(walked.err());
        }
    }
    let mut damage: Vec<Damage> = errors.iter().map(|error| damage_of(table.path(), error)).collect();
    // Each body in a missing file fails in the same way.
    damage.sort_by(|a, b| (&a.file, a.offset).cmp(&(&b.file, b.offset)));
    damage.dedup();
    damage
}

fn walk_block(
    table: &Arc<Table>,
    partition: &Partition,
    at: usize,
    visit: &mut dyn FnMut(Entry) -> bool,
    errors: &mut Vec<Error>,
) -> Result<(), Error> {
    let block = table.read_block(partition, at)?;
    for group in 0..block.count() {
        let (key, fragments) = block.group(group, table).ok_or_else(|| table.undecodable(partition, at))?;
        for fragment in &fragments {
            if visit(entry(&key, fragment))
                && let Value::At(_, frame) = &fragment.value
            {
                errors.extend(table.read_value(&key, frame).err());
            }
        }
    }
    Ok(())
}
