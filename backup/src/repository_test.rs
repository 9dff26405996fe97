//! Tests with a cluster and a store in memory. The simulator adds concurrency and real nodes.

#[path = "parts_test.rs"]
mod in_parts;
#[path = "locations_test.rs"]
mod shared_locations;
#[path = "horizon_test.rs"]
mod with_horizon;
#[path = "changed_test.rs"]
mod with_logs;

use crate::repository::with_checksum;
use crate::run::Position;
use crate::*;
use bytes::Bytes;
use futures::FutureExt as _;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

type Keys = BTreeMap<Bytes, Bytes>;

#[derive(Default)]
struct Fake {
    objects: RefCell<BTreeMap<String, Bytes>>,
    /// The number of objects that listings of the store have returned.
    listed: Cell<usize>,
    source: RefCell<Keys>,
    restored: RefCell<Keys>,
    is_open: Cell<bool>,
    /// The number of writes, to the store or the cluster, after which all fail.
    writes_left: Cell<Option<usize>>,
    /// Every listing of the source truncates it, this many times.
    truncations_left: Cell<u32>,
    ignores_conditions: bool,
    /// Conditional writes below these directories succeed, as if each had checked before any other wrote.
    races: Vec<&'static str>,
    /// The names of further keyspaces, which are empty.
    others: RefCell<Vec<&'static str>>,
    is_unreadable: Cell<bool>,
    fails_next_listing: Cell<bool>,
    /// The change log of the source, if it has one.
    log: RefCell<Option<Vec<Bytes>>>,
    /// The slots of a node that is down.
    down: RefCell<Vec<(u16, u16)>>,
    /// The slots for which the last cursor lacks a log.
    unlogged: RefCell<Vec<(u16, u16)>>,
    now_ms: Cell<u64>,
}

fn check(state: &Bytes) -> Option<Summary> {
    let expires_at_ms =
        state.strip_prefix(b"until ").map(|at| std::str::from_utf8(at).unwrap().parse().unwrap());
    Some(Summary { digest: *blake3::hash(state).as_bytes().first_chunk()?, expires_at_ms })
}

fn now<T>(work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    std::iter::repeat_with(|| work.as_mut().now_or_never()).flatten().next().unwrap()
}

impl Fake {
    fn repository(&self) -> Repository<&Fake> {
        let mut repository = Repository::new(self, Codec { check, extend_ttl: |_, _| None });
        repository.sizes = Sizes { segments: 2, block_bytes: 1_000, runs_max: 4 };
        repository
    }

    fn keyspace(&self) -> Keyspace {
        let id = self.truncations_left.get();
        Keyspace {
            name: "source".into(),
            id,
            epoch: 1,
            n: 3,
            w: 2,
            settings: String::new(),
            settings_version: 0,
            plugin: None,
        }
    }

    fn write(&self) -> Result<(), Cause> {
        let left = self.writes_left.get().map(|left| left.checked_sub(1).ok_or("stopped")).transpose()?;
        self.writes_left.set(left);
        Ok(())
    }

    fn back_up(&self, changed: std::ops::Range<u32>, version: u32) -> Result<Created, Error> {
        let entry = |key: u32| (key.to_string().into(), format!("{key:50}{version:50}").into());
        self.source.borrow_mut().extend(changed.map(entry));
        now(self.repository().create(self, &CreateOptions::default()))
    }

    fn prune(&self) -> Result<(), Error> {
        let repository = self.repository();
        now(repository.prune(&now(repository.plan_prune(Retention::default()))?))
    }

    fn backups(&self) -> Vec<u64> {
        now(self.repository().ids()).unwrap()
    }

    fn contents(&self, id: u64) -> Result<Keys, Error> {
        let keys = RefCell::new(Keys::new());
        now(self.repository().verify(id, |_, key, state| drop(keys.borrow_mut().insert(key, state))))?;
        Ok(keys.take())
    }

    fn flip(&self, path: &str) {
        let mut objects = self.objects.borrow_mut();
        let mut bytes = objects[path].to_vec();
        bytes[0] ^= 1;
        objects.insert(path.into(), bytes.into());
    }

    fn restore(&self, manifest: &Manifest) -> Result<Option<Restored>, Error> {
        self.restore_with(manifest, None)
    }

    fn restore_with(&self, manifest: &Manifest, salvage: Salvage) -> Result<Option<Restored>, Error> {
        now(self.repository().restore(self, &restore(manifest), salvage))
    }
}

fn restore(manifest: &Manifest) -> Restore<'_> {
    let saved = &manifest.keyspaces[0];
    Restore {
        manifest,
        saved,
        name: "restored",
        n: 3,
        copies: None,
        extend_ttl_ms: 0,
        replicas: Replicas::All,
    }
}

impl Store for &Fake {
    async fn get(&self, path: &str) -> Result<Option<Bytes>, Cause> {
        Ok(self.objects.borrow().get(path).cloned())
    }

    async fn put(&self, path: &str, bytes: Bytes) -> Result<(), Cause> {
        self.write().map(|()| drop(self.objects.borrow_mut().insert(path.into(), bytes)))
    }

    async fn put_new(&self, path: &str, bytes: Bytes) -> Result<bool, Cause> {
        let is_checked = !self.ignores_conditions && !self.races.iter().any(|it| path.starts_with(it));
        let is_refused = is_checked && self.objects.borrow().contains_key(path);
        if is_refused { Ok(false) } else { self.put(path, bytes).await.map(|()| true) }
    }

    async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>, Cause> {
        self.list_after(directory, "").await
    }

    async fn list_after(&self, directory: &str, offset: &str) -> Result<Vec<(String, u64)>, Cause> {
        let mut objects = self.objects.borrow().clone();
        objects.retain(|path, _| path.starts_with(directory) && path.as_str() > offset);
        self.listed.update(|listed| listed + objects.len());
        Ok(objects.into_iter().map(|(path, bytes)| (path, bytes.len() as u64)).collect())
    }

    async fn delete(&self, path: &str) -> Result<(), Cause> {
        self.write().map(|()| drop(self.objects.borrow_mut().remove(path)))
    }
}

impl Cluster for Fake {
    fn now_ms(&self) -> u64 {
        self.now_ms.get()
    }

    async fn describe(&self, name: Option<&str>) -> Result<Vec<Keyspace>, Cause> {
        let mut all = vec![self.keyspace()];
        for other in self.others.borrow().iter() {
            all.push(Keyspace { name: other.to_string(), id: 1_000, ..self.keyspace() });
        }
        all.retain(|keyspace| name.is_none_or(|name| keyspace.name == name));
        Ok(all)
    }

    async fn module(&self, _: &str) -> Result<Bytes, Cause> {
        Err("no plugins".into())
    }

    async fn list(&self, listing: &Listing<'_>, replicas: Replicas) -> Result<Page, Cause> {
        if self.fails_next_listing.take() || (listing.keyspace == "source" && self.is_unreadable.get()) {
            return Err("too few replicas".into());
        }
        let position = |key: &Bytes| Position::of(&self.keyspace(), key.clone());
        let mut keys = Vec::from_iter(
            if listing.keyspace == "source" { &self.source } else { &self.restored }.borrow().clone(),
        );
        keys.retain(|(key, _)| {
            (((position(key).token >> 48) + 1) * u64::from(listing.segments) - 1) >> 16
                == u64::from(listing.segment)
        });
        if let Some((first, last)) = listing.slots {
            keys.retain(|(key, _)| (first..=last).contains(&position(key).slot()));
        }
        keys.iter().try_for_each(|(key, _)| self.reach(key, replicas))?;
        keys.sort_by_cached_key(|(key, _)| position(key));
        if let Some(left) = self.truncations_left.get().checked_sub(1) {
            self.truncations_left.set(left);
            self.source.take();
        }
        let listed = |(key, state)| Listed { key, summary: check(&state).unwrap(), state: None };
        Ok(Page { items: keys.into_iter().map(listed).collect(), next: None })
    }

    async fn changed(&self, _: &str, slots: (u16, u16), cursor: Option<Bytes>) -> Result<ChangedPage, Cause> {
        self.read_log(slots, cursor)
    }

    async fn get(&self, _: &str, keys: &[Bytes], replicas: Replicas) -> Result<Vec<Option<Bytes>>, Cause> {
        keys.iter().try_for_each(|key| self.reach(key, replicas))?;
        Ok(keys.iter().take(3).map(|key| self.source.borrow().get(key).cloned()).collect())
    }

    async fn begin_restore(&self, _: &Keyspace, _: Option<Bytes>, _: &str) -> Result<bool, Cause> {
        Ok(self.is_open.get())
    }

    async fn import(&self, _: &str, states: Vec<(Bytes, Bytes)>, _: Replicas) -> Result<(), Cause> {
        // The keys of a batch arrive in any order.
        states
            .into_iter()
            .rev()
            .try_for_each(|entry| self.write().map(|()| self.restored.borrow_mut().extend([entry])))
    }

    async fn finish_restore(&self, _: &str, _: &str) -> Result<(), Cause> {
        self.write().map(|()| self.is_open.set(true))
    }
}

#[test]
fn runs_and_garbage_stay_bounded_and_a_large_run_is_not_uploaded_again() {
    let fake = Fake::default();
    fake.back_up(0..200, 0).unwrap();
    for round in 1..12 {
        fake.source.borrow_mut().pop_last();
        let manifest = fake.back_up(round..round + 5, round).unwrap().manifest;
        fake.prune().unwrap();
        assert_eq!(fake.contents(manifest.id).unwrap(), *fake.source.borrow());
        assert!(
            manifest.keyspaces[0]
                .segments
                .iter()
                .all(|it| it.runs.len() <= 4 && it.runs[0][0].keys.backup == 1)
        );
    }
    fake.source.take();
    fake.back_up(0..1, 0).unwrap();
    assert_eq!(fake.back_up(0..1, 0).unwrap().manifest.objects().count(), 2);
}

#[test]
fn stopping_at_any_write_leaves_every_listed_backup_whole() {
    for writes in 0.. {
        let fake = Fake::default();
        fake.back_up(0..20, 1).unwrap();
        let first = fake.source.borrow().clone();
        fake.writes_left.set(Some(writes));
        let is_done = fake.back_up(5..30, 2).and_then(|_| fake.prune()).is_ok();
        let ids = now(fake.repository().ids()).unwrap();
        assert!(!ids.is_empty());
        for id in ids {
            assert_eq!(fake.contents(id).unwrap(), if id == 1 { first.clone() } else { fake.source.take() });
        }
        if is_done {
            break;
        }
    }
}

#[test]
fn every_flipped_byte_and_every_missing_object_is_named() {
    let fake = Fake::default();
    fake.back_up(0..4, 1).unwrap();
    let intact = fake.objects.take();
    for (path, bytes) in intact.iter().filter(|(path, _)| path.contains('/')) {
        fake.objects.replace(intact.clone());
        for at in 0..bytes.len() {
            let mut flipped = bytes.to_vec();
            flipped[at] ^= 1;
            fake.objects.borrow_mut().insert(path.clone(), flipped.into());
            assert!(matches!(fake.contents(1), Err(Error::Damaged(named, _)) if named == *path));
        }
        fake.objects.borrow_mut().remove(path);
        assert!(matches!(fake.contents(1), Err(Error::Missing(named)) if named == *path));
        assert!(fake.prune().is_err());
        let next = fake.back_up(0..0, 0).unwrap().manifest.id;
        assert_eq!(fake.contents(next).unwrap(), *fake.source.borrow());
    }
}

#[test]
fn damaged_states_are_not_inherited() {
    for (rereads_all, backups) in [(true, 1), (false, 2)] {
        for segment in 0..2 {
            let fake = Fake::default();
            let first = fake.back_up(0..40, 1).unwrap().manifest;
            fake.flip(&first.keyspaces[0].segments[segment].runs[0][1].states.path());
            let options = CreateOptions { rereads_all, ..Default::default() };
            let back_up = |_| now(fake.repository().create(&fake, &options)).unwrap().earlier_damage.len();
            assert_eq!((0..backups).map(back_up).sum::<usize>(), 1);
            assert_eq!(fake.contents(1 + backups).unwrap(), *fake.source.borrow());
        }
    }
}

#[test]
fn a_salvage_reports_every_key_that_may_be_wrong() {
    let fake = Fake::default();
    fake.back_up(0..60, 1).unwrap();
    fake.source.borrow_mut().retain(|key, _| !key.ends_with(b"7"));
    let manifest = fake.back_up(40..80, 2).unwrap().manifest;
    let (intact, source) = (fake.objects.take(), fake.source.take());
    for object in manifest.objects() {
        fake.objects.replace(intact.clone());
        fake.flip(&object.path());
        fake.is_open.set(false);
        fake.restored.take();
        let losses = RefCell::new(Vec::new());
        let salvage = |loss| losses.borrow_mut().push(loss);
        // The salvage resumes the restore that the damage stopped.
        if fake.restore(&manifest).is_err() {
            let keys = fake.restore_with(&manifest, Some(&salvage)).unwrap().unwrap().keys;
            assert_eq!(keys as usize, fake.restored.borrow().len());
        }
        let (restored, losses) = (fake.restored.take(), losses.take());
        let lacks_list = matches!(losses.first(), Some(Loss::KeyList(_)));
        assert!(fake.is_open.get() && restored.len() + 10 >= source.len());
        for key in source.keys().chain(restored.keys()) {
            let is_missing = losses.iter().any(|loss| matches!(loss, Loss::Missing(it) if it == key));
            let is_doubted = losses.iter().any(|loss| matches!(loss, Loss::MaybeOutdated(it) if it == key));
            match restored.get(key) {
                None => assert!(is_missing || lacks_list, "{key:?}"),
                state => assert!(!is_missing && (is_doubted || state == source.get(key)), "{key:?}"),
            }
            assert!(lacks_list || !is_doubted, "{key:?}");
        }
    }
}

#[test]
fn an_unreadable_keyspace_keeps_its_earlier_copy() {
    let fake = Fake::default();
    fake.back_up(0..20, 1).unwrap();
    let first = fake.source.borrow().clone();
    fake.is_unreadable.set(true);
    assert!(matches!(fake.back_up(0..20, 2), Err(Error::Unreadable(..))), "nothing is left to save");
    fake.others.replace(vec!["other"]);
    for id in [2, 3] {
        let Created { manifest, failures, .. } = fake.back_up(0..20, 2).unwrap();
        assert!(manifest.failed == ["source"] && failures.len() == 1);
        assert_eq!(manifest.keyspace("other").unwrap().kept_from, None);
        assert_eq!(manifest.keyspace("source").unwrap().kept_from.unwrap().id, 1);
        fake.prune().unwrap();
        assert_eq!(fake.contents(id).unwrap(), first);
    }
    fake.is_unreadable.set(false);
    assert_eq!(fake.back_up(0..0, 0).unwrap().manifest.keyspaces[0].kept_from, None);
    assert_eq!(fake.contents(4).unwrap(), *fake.source.borrow());
}

#[test]
fn a_backup_during_a_restore_keeps_all_keyspaces() {
    let fake = Fake { others: vec!["begun", "waiting"].into(), ..Fake::default() };
    fake.back_up(0..4, 1).unwrap();
    fake.others.take();
    let back_up = |restoring: &str| {
        let options = CreateOptions { restoring: vec![restoring.into()], ..Default::default() };
        let created = now(fake.repository().create(&fake, &options)).unwrap();
        (created.manifest.keyspaces.len(), created.gone.len())
    };
    assert_eq!(back_up("begun"), (3, 0));
    assert_eq!(back_up("a-copy"), (1, 2));
}

#[test]
fn a_selection_reads_exactly_its_keys() {
    let fake = Fake::default();
    fake.back_up(0..60, 1).unwrap();
    let manifest = fake.back_up(30..40, 2).unwrap().manifest;
    let read = |selection| {
        let mut keys = Keys::new();
        let visit = async |key, state| {
            keys.insert(key, state);
            Ok::<(), Error>(())
        };
        now(fake.repository().read_keys(&manifest.keyspaces[0], &selection, None, visit)).unwrap();
        keys
    };
    let mut source = fake.source.take();
    for (key, state) in source.clone() {
        assert_eq!(read(Selection::Key(key.clone())), Keys::from([(key, state)]));
    }
    source.retain(|key, _| key.starts_with(b"3"));
    assert_eq!(read(Selection::Prefix("3".into())), source);
}

#[test]
fn a_later_format_is_refused_and_left_as_it_is() {
    let fake = Fake::default();
    fake.back_up(0..4, 1).unwrap();
    fake.objects.borrow_mut().insert("commits/0000000002".into(), with_checksum(br#"{"format":3}"#));
    fake.writes_left.set(Some(0));
    for result in [fake.back_up(0..4, 2).map(drop), fake.prune(), fake.contents(2).map(drop)] {
        assert!(matches!(result, Err(Error::UnknownFormat(3))), "{result:?}");
    }
}

#[test]
fn a_store_that_ignores_conditions_needs_a_single_writer() {
    let fake = Fake { ignores_conditions: true, ..Fake::default() };
    assert!(matches!(fake.back_up(0..4, 1), Err(Error::NoConditionalWrites)));
    now(fake.repository().create(&fake, &CreateOptions { is_single_writer: true, ..Default::default() }))
        .unwrap();
    assert_eq!(fake.contents(1).unwrap().len(), 4);
}

#[test]
fn a_keyspace_that_is_truncated_meanwhile_is_read_again() {
    let fake = Fake { truncations_left: 1.into(), ..Fake::default() };
    assert_eq!(fake.back_up(0..20, 1).unwrap().manifest.keyspaces[0].keyspace, fake.keyspace());
    fake.truncations_left.set(100);
    assert!(matches!(fake.back_up(0..20, 1), Err(Error::KeepsChanging(_))));
}

#[test]
fn a_restore_resumes_at_its_last_batches_and_opens_only_an_equal_keyspace() {
    let fake = Fake::default();
    let manifest = fake.back_up(0..60, 1).unwrap().manifest;
    for writes in 0..=60 {
        fake.restored.take();
        fake.writes_left.set(Some(writes));
        assert!(fake.restore(&manifest).is_err() && !fake.is_open.get());
        fake.writes_left.set(None);
        let imported = fake.restore(&manifest).unwrap().unwrap().imported_keys;
        assert!(imported as usize + writes <= 60 + 2 * 10, "{imported} after {writes}");
        assert!(fake.is_open.take() && fake.restored == fake.source);
    }
    fake.restored.borrow_mut().retain(|key, _| key.len() > 1);
    assert_eq!(fake.restore(&manifest).unwrap().unwrap().imported_keys, 60);
    fake.is_open.set(false);
    fake.restored.borrow_mut().insert("foreign".into(), "state".into());
    assert!(matches!(fake.restore(&manifest), Err(Error::Differs(_))) && !fake.is_open.get());
}

#[test]
fn an_object_is_compressed_unless_nearly_all_of_it_is_random() {
    let fake = Fake::default();
    let repository = fake.repository();
    let mut random = vec![0; 1 << 20];
    blake3::Hasher::new().finalize_xof().fill(&mut random);
    // Digits repeat nothing, so only the full compression shrinks them.
    let digits = Vec::from_iter(random.iter().map(|byte| b'0' + byte % 10));
    for (plain, percent_max) in [([&random[..], &digits].concat(), 75), (digits, 50), (random, 101)] {
        let object = now(repository.upload(1, &plain)).unwrap();
        assert!(object.stored_bytes * 100 <= object.plain_bytes * percent_max, "{object:?}");
        assert!(now(repository.download(&object)).unwrap() == plain);
    }
}
