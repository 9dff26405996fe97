//! Tests backups and restores in parts.

use super::{Fake, now, restore};
use crate::index::segments_for;
use crate::manifest::objects;
use crate::{CreateOptions, Created, Error, Job, Manifest, Outcome, Part, Restored, uploader};
use std::collections::BTreeSet;
use std::ops::Range;

fn job(name: &str, index: u32, count: u32) -> Job<'_> {
    Job { name, part: Part { index, count } }
}

impl Fake {
    fn fill(&self, keys: Range<u32>, version: u32) {
        for key in keys {
            self.source.borrow_mut().insert(key.to_string().into(), format!("{key:50}{version:50}").into());
        }
    }

    fn part(&self, job: Job<'_>) -> Result<Outcome<Created>, Error> {
        now(self.repository().create_part(self, &CreateOptions::default(), job, drop))
    }

    fn all_parts(&self, name: &str, count: u32) -> Manifest {
        for index in 1..count {
            assert!(matches!(self.part(job(name, index, count)), Ok(Outcome::Awaits(_))));
        }
        let Outcome::Finished(created) = self.part(job(name, 0, count)).unwrap() else {
            panic!("not finished")
        };
        assert_eq!(self.contents(created.manifest.id).unwrap(), *self.source.borrow());
        created.manifest
    }

    fn compare(&self, manifest: &Manifest, job: Job<'_>) -> Result<Outcome<Restored>, Error> {
        now(self.repository().compare_part(self, &restore(manifest), job, None))
    }

    /// Asserts that the store has exactly the data objects of this backup.
    fn assert_holds_only(&self, id: u64) {
        let repository = self.repository();
        let (root, manifest) = now(repository.open(id)).unwrap();
        let mut needed = BTreeSet::from([root.path()]);
        for index in manifest.indexes() {
            let runs = now(repository.read_index(&index.object)).unwrap();
            needed.extend(objects(&runs).chain([&index.object]).map(|object| object.path()));
        }
        let stored = self.objects.borrow();
        assert_eq!(BTreeSet::from_iter(stored.keys().filter(|it| uploader(it).is_some()).cloned()), needed);
    }
}

#[test]
fn four_parts_each_move_at_most_30_percent() {
    let fake = Fake::default();
    fake.fill(0..2_000, 1);
    let uploaded = [0, 1, 2, 3].map(|index| {
        let repository = fake.repository();
        now(repository.create_part(&fake, &CreateOptions::default(), job("a", index, 4), drop)).unwrap();
        repository.progress.uploaded_bytes.get()
    });
    let repository = fake.repository();
    let manifest = now(repository.manifest(1)).unwrap();
    let imported = [0, 1, 2, 3].map(|index| {
        now(repository.import_part(&fake, &restore(&manifest), job("a", index, 4), None)).unwrap();
        repository.progress.keys.get()
    });
    let compared = [0, 1, 2, 3].map(|index| {
        assert!(!fake.is_open.get());
        now(repository.compare_part(&fake, &restore(&manifest), job("a", index, 4), None)).unwrap();
        repository.progress.keys.get()
    });
    assert!(fake.is_open.get() && fake.restored == fake.source);
    println!("bytes uploaded: {uploaded:?}; keys imported: {imported:?}; keys compared: {compared:?}");
    for shares in [uploaded, imported, compared] {
        assert!(shares.iter().all(|share| share * 100 <= shares.iter().sum::<u64>() * 30), "{shares:?}");
    }
}

#[test]
fn the_manifest_does_not_grow_with_the_blocks() {
    let [(small, _), (large, per_block)] = [100, 1_000].map(|keys| {
        let fake = Fake::default();
        fake.fill(0..keys, 1);
        let index = fake.all_parts("a", 2).indexes().next().unwrap().object.clone();
        let blocks = now(fake.repository().read_index(&index)).unwrap()[0].len() as u64;
        let root = now(fake.repository().open(1)).unwrap().0;
        (root.plain_bytes, index.plain_bytes / blocks)
    });
    // A first backup of 1 PiB in 16 parts, and one that knows the size from its predecessor.
    let indexes =
        [segments_for(0, 16 * 8), segments_for(1 << 50, 8)].map(|it| (1 << 28) / u64::from(it) * per_block);
    println!("manifest: {small} and {large} bytes; index: {per_block} bytes a block, {indexes:?} at 1 PiB");
    assert!(large * 100 <= small * 105 && indexes.iter().all(|bytes| *bytes < (1 << 30)));
}

#[test]
fn a_failed_part_is_repeated_alone() {
    for writes in 0.. {
        let fake = Fake::default();
        // The base has no indexes.
        fake.back_up(0..40, 1).unwrap();
        fake.fill(30..50, 2);
        fake.part(job("a", 0, 2)).unwrap();
        fake.writes_left.set(Some(writes));
        if fake.part(job("a", 1, 2)).is_ok() {
            break;
        }
        fake.writes_left.set(None);
        fake.prune().unwrap();
        assert_eq!(fake.backups(), [1]);
        assert!(matches!(fake.part(job("a", 1, 2)), Ok(Outcome::Finished(_))));
        fake.prune().unwrap();
        assert!(matches!(fake.part(job("a", 0, 2)), Err(Error::JobFinished(_, 2))));
        assert_eq!(fake.contents(2).unwrap(), *fake.source.borrow());
        assert!(fake.objects.borrow().keys().any(|path| uploader(path) == Some(1)), "the base is reused");
        fake.assert_holds_only(2);
    }
}

#[test]
fn parts_that_differ_are_not_joined() {
    let fake = Fake::default();
    fake.fill(0..20, 1);
    fake.part(job("a", 0, 2)).unwrap();
    assert!(matches!(fake.part(job("b", 1, 2)), Ok(Outcome::Awaits(parts)) if parts == [0]));
    assert!(matches!(fake.part(job("a", 1, 3)), Err(Error::OtherJob(_))));
    fake.is_unreadable.set(true);
    assert!(matches!(fake.part(job("a", 1, 2)), Err(Error::Unreadable(..))));
    assert!(fake.backups().is_empty());
    fake.is_unreadable.set(false);
    fake.part(job("b", 0, 2)).unwrap();
    assert!(matches!(fake.part(job("a", 1, 2)), Err(Error::Overtaken(1))));

    // Only the first part can read the base, so the second cuts the ring differently.
    fake.part(job("c", 0, 3)).unwrap();
    fake.flip("commits/0000000001");
    fake.part(job("c", 1, 3)).unwrap();
    assert!(matches!(fake.part(job("c", 2, 3)), Err(Error::KeepsChanging(_))));
    assert_eq!(fake.backups(), [1]);
}

#[test]
fn parts_that_each_win_the_plan_make_one_backup() {
    let fake = Fake { races: vec!["meta/jobs"], ..Fake::default() };
    fake.fill(0..40, 1);
    for (index, now_ms) in [(2, 10), (0, 20), (3, 30)] {
        fake.now_ms.set(now_ms);
        assert!(matches!(fake.part(job("a", index, 4)), Ok(Outcome::Awaits(_))));
    }
    // The last plan has a keyspace that the others lack.
    fake.others.replace(vec!["later"]);
    fake.now_ms.set(40);
    let Ok(Outcome::Finished(created)) = fake.part(job("a", 1, 4)) else { panic!("not finished") };
    assert_eq!((created.manifest.began_ms, created.manifest.ended_ms, created.failures.len()), (10, 40, 0));
    assert_eq!(fake.contents(1).unwrap(), *fake.source.borrow());

    // If such a store also lets two parts commit, the second must not replace the manifest that a prune has seen.
    let marker = fake.objects.borrow_mut().remove("commits/0000000001").unwrap();
    fake.now_ms.set(50);
    assert!(matches!(fake.part(job("a", 0, 4)), Ok(Outcome::Finished(_))));
    assert_eq!(fake.objects.borrow()["commits/0000000001"], marker);
}

#[test]
fn parts_of_other_options_or_clusters_are_refused_whoever_wins_the_plan() {
    let first = CreateOptions { disks: vec![1], ..Default::default() };
    for races in [vec![], vec!["meta/jobs"]] {
        for second in [
            CreateOptions { is_full: true, ..first.clone() },
            CreateOptions { disks: vec![2], ..first.clone() },
        ] {
            let fake = Fake { races: races.clone(), ..Fake::default() };
            now(fake.repository().create_part(&fake, &first, job("a", 0, 2), drop)).unwrap();
            let outcome = now(fake.repository().create_part(&fake, &second, job("a", 1, 2), drop));
            assert!(matches!(outcome, Err(Error::OtherJob(_))) && fake.backups().is_empty(), "{outcome:?}");
        }
    }
}

#[test]
fn increments_heal_and_leave_no_garbage() {
    let fake = Fake::default();
    fake.fill(0..80, 1);
    fake.part(job("abandoned", 0, 3)).unwrap();
    let first = fake.all_parts("a", 2);
    assert_eq!(fake.all_parts("unchanged", 4).added_bytes(), 0);
    fake.flip(&first.indexes().next().unwrap().object.path());
    assert!(fake.contents(2).is_err() && fake.prune().is_err());
    assert!((1..first.added_bytes()).contains(&fake.all_parts("healed", 2).added_bytes()));
    fake.back_up(0..5, 2).unwrap();
    fake.prune().unwrap();
    fake.assert_holds_only(4);
    fake.all_parts("more parts than segments", 5);
    fake.prune().unwrap();
    fake.assert_holds_only(5);
    let meta = fake.objects.borrow().keys().filter(|path| path.starts_with("meta/")).count();
    assert_eq!(meta, 2, "one plan and one layout marker remain");
}

#[test]
fn a_restore_needs_all_parts_and_keeps_its_backup() {
    let fake = Fake::default();
    // One part finds no key when it compares.
    let manifest = fake.back_up(0..1, 1).unwrap().manifest;
    let (repository, jobs) = (fake.repository(), [job("a", 0, 2), job("a", 1, 2)]);
    now(repository.import_part(&fake, &restore(&manifest), jobs[0], None)).unwrap();
    assert!(matches!(fake.compare(&manifest, jobs[0]), Err(Error::NotImported(parts)) if parts == [1]));
    fake.back_up(0..1, 2).unwrap();
    fake.prune().unwrap();
    assert_eq!(fake.backups(), [1, 2]);
    now(repository.import_part(&fake, &restore(&manifest), jobs[1], None)).unwrap();
    assert_eq!(fake.compare(&manifest, jobs[0]).unwrap(), Outcome::Awaits(vec![1]));
    for job in [jobs[1], jobs[0]] {
        fake.is_open.set(false);
        let dropped = fake.restored.take();
        assert!(matches!(fake.compare(&manifest, job), Err(Error::Differs(_))) && !fake.is_open.get());
        fake.restored.replace(dropped);
        assert!(matches!(fake.compare(&manifest, job), Ok(Outcome::Finished(Restored { keys: 1, .. }))));
    }
    assert_eq!(fake.compare(&manifest, jobs[0]).unwrap(), Outcome::FinishedEarlier);
    fake.prune().unwrap();
    assert_eq!(fake.backups(), [2]);
}

#[test]
fn a_repeated_part_hides_no_loss() {
    for is_damaged in [false, true] {
        let fake = Fake::default();
        fake.fill(0..40, 1);
        let manifest = fake.all_parts("a", 2);
        if is_damaged {
            fake.flip(&manifest.indexes().next().unwrap().object.path());
        }
        let ignore: &dyn Fn(crate::Loss) = &drop;
        let (repository, jobs) = (fake.repository(), [job("a", 0, 2), job("a", 1, 2)]);
        for job in [jobs, jobs].concat() {
            now(repository.import_part(&fake, &restore(&manifest), job, Some(ignore))).unwrap();
        }
        fake.compare(&manifest, jobs[0]).unwrap();
        let outcome = fake.compare(&manifest, jobs[1]).unwrap();
        assert!(matches!(outcome, Outcome::Finished(restored) if restored.has_losses == is_damaged));
        let repeated = fake.compare(&manifest, jobs[0]).unwrap();
        assert_eq!(repeated, if is_damaged { outcome } else { Outcome::FinishedEarlier });
    }
}

#[test]
fn a_dropped_keyspace_needs_a_new_job() {
    let fake = Fake::default();
    let manifest = fake.back_up(0..40, 1).unwrap().manifest;
    let (repository, restore) = (fake.repository(), restore(&manifest));
    now(repository.import_part(&fake, &restore, job("a", 0, 2), None)).unwrap();
    fake.restored.take();
    for index in [1, 0] {
        let outcome = now(repository.import_part(&fake, &restore, job("a", index, 2), None));
        assert!(matches!(outcome, Err(Error::ImportsGone(_))));
    }
    now(repository.import_part(&fake, &restore, job("b", 0, 1), None)).unwrap();
    assert_eq!(fake.restored, fake.source);
}

#[test]
fn a_keyspace_that_one_part_missed_is_kept() {
    for comes_back in [false, true] {
        let fake = Fake::default();
        fake.others.replace(vec!["other"]);
        fake.all_parts("a", 3);
        fake.part(job("b", 0, 3)).unwrap();
        let others = fake.others.take();
        fake.part(job("b", 1, 3)).unwrap();
        if comes_back {
            fake.others.replace(others);
        }
        let Ok(Outcome::Finished(created)) = fake.part(job("b", 2, 3)) else { panic!("not finished") };
        assert_eq!(created.manifest.keyspace("other").is_some(), comes_back);
        assert_eq!(created.failures.len(), usize::from(comes_back));
    }
}

#[test]
fn a_large_segment_gets_an_index() {
    let fake = Fake::default();
    fake.fill(0..600, 1);
    let mut repository = fake.repository();
    (repository.sizes.segments, repository.sizes.block_bytes) = (1, 1);
    let manifest = now(repository.create(&fake, &CreateOptions::default())).unwrap().manifest;
    assert_eq!(manifest.indexes().count(), 1);
}

#[test]
fn a_refused_part_does_not_take_the_name_of_the_job() {
    let own = CreateOptions { disks: vec![1], ..Default::default() };
    let other = CreateOptions { disks: vec![2], ..Default::default() };
    for next in [own.clone(), CreateOptions { takes_over: true, ..other.clone() }] {
        let fake = Fake::default();
        now(fake.repository().create(&fake, &own)).unwrap();
        let refused = now(fake.repository().create_part(&fake, &other, job("a", 0, 1), drop));
        assert!(matches!(refused, Err(Error::OtherCluster(1))), "{refused:?}");
        now(fake.repository().create_part(&fake, &next, job("a", 0, 1), drop)).unwrap();
        assert_eq!(fake.backups(), [1, 2]);
    }
}

#[test]
fn an_old_job_is_not_finished() {
    let fake = Fake::default();
    fake.now_ms.set(0);
    fake.part(job("a", 0, 3)).unwrap();
    fake.now_ms.set(3 * 86_400_000);
    fake.part(job("a", 1, 3)).unwrap();
    fake.now_ms.set(3 * 86_400_000 + 1);
    assert!(matches!(fake.part(job("a", 2, 3)), Err(Error::JobTooOld(..))));
    assert!(fake.backups().is_empty());
}
