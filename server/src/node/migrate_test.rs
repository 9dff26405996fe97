//! The migration on a simulated disk, with the directories that the program of 0.1.0 wrote.

use crate::base::config::Config;
use crate::base::error::Error;
use crate::node::boot::boot;
use crate::node::store::CoreFold;
use bytes::Bytes;
use merganser_core::model::layout::Metadata;
use merganser_core::model::leaf::LeafRecord;
use merganser_core::model::storage_key;
use merganser_storage::fs::sim::SimFs;
use merganser_storage::{Db, NoSink, Options, PageRequest, Record};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::path::Path;
use std::sync::Arc;

const FIXTURE: &[u8] = include_bytes!("../../../tests/compatibility/releases/0.1.0/data.tar.gz");
const DIR: &str = "/data";

/// The configuration and the disk of one node of the fixture.
fn fixture(node: &str) -> (Config, SimFs) {
    let unpacked = tempfile::tempdir().expect("a directory");
    tar::Archive::new(flate2::read::GzDecoder::new(FIXTURE)).unpack(unpacked.path()).expect("an archive");
    let config =
        Config::load(Some(&unpacked.path().join(format!("{node}.toml"))), &[]).expect("a configuration");
    let fs = SimFs::new();
    for entry in std::fs::read_dir(unpacked.path().join(node)).expect("the node's directory") {
        let entry = entry.expect("a file");
        fs.install(&Path::new(DIR).join(entry.file_name()), &std::fs::read(entry.path()).expect("its bytes"));
    }
    (config, fs)
}

fn open(fs: &SimFs) -> Result<Db, Error> {
    Ok(Db::open(
        Arc::new(fs.clone()),
        Path::new(DIR),
        Options::stepped(),
        Arc::new(CoreFold),
        Arc::new(NoSink),
    )?
    .0)
}

fn start(config: &Config, fs: &SimFs) -> Result<(Db, Metadata), Error> {
    let db = open(fs)?;
    let node = boot(&mut config.clone(), &db, &mut StdRng::seed_from_u64(1))?;
    Ok((db, node.metadata().clone()))
}

fn records(db: &Db, (from, to): (Bytes, Bytes)) -> Vec<(Bytes, Record)> {
    let (records_max, bytes_max) = (usize::MAX, usize::MAX);
    let all = PageRequest {
        from,
        to,
        records_max,
        bytes_max,
        heads_only: false,
        backwards: false,
        above_damage: false,
    };
    let page = db.page(&all).expect("a page");
    assert!(page.damaged.is_empty() && page.next.is_none());
    page.entries
}

/// All records but the identity, which counts the starts.
fn contents(db: &Db) -> Vec<(Bytes, Record)> {
    records(db, (storage_key::metadata(), storage_key::end()))
}

#[test]
#[ignore = "long: crashes at every I/O"]
fn a_crash_at_any_point_of_the_migration_ends_in_the_same_data() {
    let (config, original) = fixture("a");
    let whole = original.crash_image(0);
    let first = whole.ops();
    let (db, _) = start(&config, &whole).expect("the migration");
    let (last, expected) = (whole.ops(), contents(&db));
    assert!(last - first > 20, "only {} operations", last - first);
    let power_losses = merganser_long_tests::reduced_unless_exhaustive(1, 3);
    for point in first..last {
        let fs = original.crash_image(0);
        fs.kill_at(point);
        drop(start(&config, &fs));
        // A killed process loses nothing that it wrote. Each seed is another way to lose power.
        let mut outcomes: Vec<SimFs> =
            (0..power_losses).map(|seed| fs.crash_image(3 * point + seed)).collect();
        fs.heal();
        outcomes.push(fs);
        for fs in outcomes {
            let (db, _) = start(&config, &fs).unwrap_or_else(|error| panic!("after point {point}: {error}"));
            assert!(contents(&db) == expected, "other records after a crash at point {point}");
        }
    }
}

#[test]
fn keys_and_hints_stay_as_they_are_and_only_leaves_of_lattices_turn_stale() {
    let (config, fs) = fixture("a");
    let kept =
        |db: &Db| [storage_key::objects_all(), storage_key::hints_all()].map(|range| records(db, range));
    let before = kept(&open(&fs).expect("the old directory"));
    let (db, metadata) = start(&config, &fs).expect("the migration");
    assert!(before.iter().all(|records| !records.is_empty()) && kept(&db) == before);
    for (_, record) in &before[0] {
        assert!(merganser_core::model::version::codec::is_sound(&crate::node::store::to_core(
            record.clone()
        )));
    }
    for keyspace in metadata.catalog.keyspaces.values() {
        let leaves = records(&db, storage_key::leaves_of(keyspace.id)).into_iter();
        let mut leaves = leaves
            .map(|(_, record)| LeafRecord::decode(&crate::node::store::to_core(record)).expect("a leaf"));
        match keyspace.name.as_str() {
            "counters" | "sets" | "maps" | "documents" => assert!(leaves.all(|leaf| leaf.stale)),
            "plain" | "carts" => assert!(leaves.any(|leaf| !leaf.stale)),
            _ => {}
        }
    }
}

#[test]
fn a_configuration_of_another_node_or_other_members_migrates_nothing() {
    let (config, fs) = fixture("a");
    let before = contents(&open(&fs).expect("the old directory"));
    let (mut other_node, mut other_members) = (config.clone(), config.clone());
    other_node.node.name = "b".into();
    other_members.cluster.members[2].name = "d".into();
    for config in [other_node, other_members] {
        assert!(matches!(start(&config, &fs), Err(Error::NotMigrated { .. })));
        assert!(contents(&open(&fs).expect("the old directory")) == before);
    }
    start(&config, &fs).expect("the right configuration");
}
