//! Tests increments that follow the change logs.

use super::{Fake, Keys, check, now};
use crate::run::Position;
use crate::{Cause, ChangedPage, CreateOptions, Job, Part, Replicas};
use bytes::Bytes;
use merganser_primitives::key::joined;
use std::ops::Range;

const PAGE_ENTRIES: usize = 7;
const HOUR_MS: u64 = 3_600_000;

impl Fake {
    /// A cursor is the number of entries that were read.
    pub(super) fn read_log(&self, slots: (u16, u16), cursor: Option<Bytes>) -> Result<ChangedPage, Cause> {
        let log = self.log.borrow();
        let log = log.as_ref().ok_or("there are none")?;
        let at = |entries: usize| Some(Bytes::from(entries.to_string()));
        let from = cursor.map(|it| std::str::from_utf8(&it).unwrap().parse::<usize>().unwrap());
        let unavailable = self.down.borrow().clone();
        let unknown = [self.unlogged.replace(unavailable.clone()), unavailable.clone()].concat();
        let page = ChangedPage { unknown, unavailable, ..ChangedPage::default() };
        let Some(from) = from.filter(|from| *from <= log.len()) else {
            return Ok(ChangedPage { unknown: vec![slots], cursor: at(log.len()), ..page });
        };
        let to = log.len().min(from + PAGE_ENTRIES);
        let slot = |key: &Bytes| (Position::of(&self.keyspace(), key.clone()).token >> 48) as u16;
        let keys = log[from..to].iter().filter(|key| (slots.0..=slots.1).contains(&slot(key)));
        Ok(ChangedPage { keys: keys.cloned().collect(), cursor: at(to), more: to < log.len(), ..page })
    }

    fn is_down(&self, key: &Bytes) -> bool {
        let slot = || Position::of(&self.keyspace(), key.clone()).slot();
        self.down.borrow().iter().any(|&(first, last)| (first..=last).contains(&slot()))
    }

    pub(super) fn reach(&self, key: &Bytes, replicas: Replicas) -> Result<(), Cause> {
        if replicas == Replicas::All && self.is_down(key) { Err("a node is down".into()) } else { Ok(()) }
    }

    fn with_log() -> Fake {
        Fake { log: Some(Vec::new()).into(), ..Fake::default() }
    }

    /// Writes or removes a key, which three replicas log. No tombstone stays.
    fn change_key(&self, key: Bytes, state: Option<&str>) {
        match state {
            Some(state) => self.source.borrow_mut().insert(key.clone(), state.to_owned().into()),
            None => self.source.borrow_mut().remove(&key),
        };
        if let Some(log) = self.log.borrow_mut().as_mut() {
            log.extend(std::iter::repeat_n(key, 3));
        }
    }

    fn change(&self, keys: Range<u64>, state: Option<&str>) {
        for key in keys {
            self.change_key(key.to_string().into(), state);
        }
    }

    /// Creates a backup that must equal the source. Returns the number of listed keys, and whether it fell back.
    fn increment(&self, parts: u32) -> (u64, bool) {
        let (repository, options) = (self.repository(), CreateOptions::default());
        let id = now(repository.last_id()).unwrap() + 1;
        if parts == 1 {
            now(repository.create(self, &options)).unwrap();
        } else {
            let name = id.to_string();
            for index in 0..parts {
                let job = Job { name: &name, part: Part { index, count: parts } };
                now(repository.create_part(self, &options, job, drop)).unwrap();
            }
        }
        self.prune().unwrap();
        let saved: Keys = self.contents(id).unwrap();
        assert!(saved == *self.source.borrow(), "backup {id} differs");
        assert_eq!(now(repository.manifest(id)).unwrap().keyspaces[0].keys(), saved.len() as u64);
        (repository.progress.listed_keys.get(), !repository.progress.full_listings.take().is_empty())
    }
}

#[test]
fn an_increment_lists_under_2_percent() {
    let is_long = std::env::var("MERGANSER_LONG_TESTS").is_ok_and(|it| it == "all");
    let keys: u64 = if is_long { 285_000 } else { 2_000 };
    for (parts, is_one_slot) in [(1, true), (3, false)] {
        let key = |number: u64| match is_one_slot {
            true => joined(b"partition", &number.to_be_bytes()).unwrap(),
            false => Bytes::from(number.to_string()),
        };
        let fake = Fake::with_log();
        for number in 0..keys {
            fake.change_key(key(number), Some("old"));
        }
        assert_eq!(fake.increment(parts), (keys, false));
        for number in 0..keys / 1_000 {
            fake.change_key(key(number * 1_000), [Some("new"), None][number as usize % 2]);
        }
        let (listed, fell_back) = fake.increment(parts);
        println!("{parts} parts listed {listed} of {keys} keys");
        assert!(listed * 100 < keys * 2 && !fell_back);
    }
}

#[test]
fn a_node_that_is_down_costs_only_its_slots() {
    for parts in [1, 2] {
        let fake = Fake::with_log();
        fake.change(0..1_000, Some("old"));
        // These are 3 in 140 slots, at both ends of the ring and across the edge of a segment.
        fake.down.replace(vec![(0, 350), (9_000, 9_350), (32_600, 32_950), (65_185, u16::MAX)]);
        assert_eq!(fake.increment(parts), (1_000, false));
        let (mut held, others): (Vec<Bytes>, Vec<Bytes>) =
            fake.source.borrow().keys().cloned().partition(|key| fake.is_down(key));
        assert!((8..40).contains(&held.len()));
        for (round, other) in others.into_iter().take(6).enumerate() {
            // Only the node that is down has logged these two changes.
            fake.source.borrow_mut().remove(&held.pop().unwrap());
            fake.source.borrow_mut().insert(held[0].clone(), round.to_string().into());
            fake.change_key(other, Some("new"));
            assert_eq!(fake.increment(parts), (held.len() as u64 + 3, false));
        }
        println!("{parts} parts listed {} of 1,000 keys", held.len() + 3);
    }
}

#[test]
fn a_node_that_returns_costs_one_listing() {
    let fake = Fake::with_log();
    fake.change(0..100, Some("old"));
    fake.down.replace(vec![(10_000, 20_000)]);
    fake.increment(1);
    fake.source.borrow_mut().retain(|key, _| !fake.is_down(key));
    assert!(fake.source.borrow().len() < 100);
    fake.down.take();
    // Only the first of several pages names the node's slots.
    fake.change(200..210, None);
    assert_eq!(fake.increment(1), (30, false));
    assert_eq!(fake.increment(1), (0, false));
}

#[test]
fn replacing_runs_needs_no_listing() {
    let fake = Fake::with_log();
    fake.change(0..400, Some("old"));
    fake.increment(1);
    for round in 0..10 {
        fake.change(round * 3..round * 3 + 4, None);
        fake.change(round..round + 1, Some("again"));
        fake.change(400 + round * 2..403 + round * 2, Some(&round.to_string()));
        fake.change(399 + round..400 + round, None);
        assert_eq!(fake.increment(1), (3 * 9, false));
    }
}

#[test]
fn expiry_needs_no_log_entry() {
    // The first backup records no times of expiry.
    let fake = Fake::default();
    fake.change(0..200, Some("lasting"));
    fake.change(0..10, Some(&format!("until {HOUR_MS}")));
    fake.increment(1);
    fake.log.replace(Some(Vec::new()));
    assert_eq!(fake.increment(1), (200, true));
    fake.change(10..20, Some(&format!("until {}", 2 * HOUR_MS)));
    assert_eq!(fake.increment(1), (30, false));
    for now_ms in [HOUR_MS - 1, HOUR_MS, 2 * HOUR_MS] {
        fake.now_ms.set(now_ms);
        fake.source
            .borrow_mut()
            .retain(|_, state| check(state).unwrap().expires_at_ms.is_none_or(|at| at > now_ms));
        assert_eq!(fake.increment(1), (0, false));
    }
    assert_eq!(fake.source.borrow().len(), 180);
}

#[test]
fn doubt_costs_a_listing() {
    let fake = Fake::with_log();
    fake.change(0..100, Some("old"));
    fake.increment(1);
    fake.change(0..10, None);
    fake.log.replace(Some(Vec::new()));
    assert_eq!(fake.increment(1), (90, true), "the log was lost");
    assert_eq!(fake.increment(1), (0, false));
    assert_eq!(fake.increment(2), (90, true), "the parts differ");
    assert_eq!(fake.increment(1), (90, true), "the first cursor is only for half of the keys");
    fake.change(90..1_100, None);
    assert!(fake.increment(1).1, "too many keys changed");
    fake.log.take();
    fake.change(10..20, None);
    assert_eq!(fake.increment(1), (70, true), "the log cannot be read");
}

#[test]
fn verifying_finds_what_no_log_names() {
    let fake = Fake::with_log();
    fake.change(0..40, Some("old"));
    let overlooked = fake.source.borrow_mut().pop_first();
    fake.increment(1);
    fake.source.borrow_mut().extend(overlooked);
    let options = CreateOptions { rereads_all: true, ..CreateOptions::default() };
    now(fake.repository().create(&fake, &options)).unwrap();
    assert_eq!(fake.increment(1), (0, false));
}

#[test]
fn a_failed_read_costs_only_one_cursor() {
    let fake = Fake::with_log();
    fake.others.replace(vec!["other"]);
    fake.fails_next_listing.set(true);
    let saved = fake.back_up(0..4, 1).unwrap().manifest.keyspaces;
    assert!(saved[0].segments[0].cursor.is_none() && saved[1].segments[0].cursor.is_some());
}
