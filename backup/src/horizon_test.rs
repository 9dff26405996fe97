//! Tests that the horizon shortens listings, and never changes which backups exist.

use super::{Fake, now};
use crate::horizon::HORIZON;
use crate::{Error, Manifest, Retention};

impl Fake {
    /// Makes backups, and prunes after each.
    fn rotate(&self, rounds: u32) {
        for round in 0..rounds {
            self.back_up(0..4, round).unwrap();
            self.prune().unwrap();
        }
    }

    /// Returns a location whose first backup stays, because it is the last one of the keyspace `orders`.
    fn with_old_backup() -> Fake {
        let fake = Fake { others: vec!["orders"].into(), ..Fake::default() };
        fake.back_up(0..4, 0).unwrap();
        fake.others.take();
        fake
    }
}

#[test]
fn listings_do_not_grow_even_if_an_old_backup_stays() {
    let [early, late] = [3, 30].map(|rounds| {
        let fake = Fake::with_old_backup();
        fake.rotate(rounds);
        let newest = u64::from(rounds) + 1;
        fake.listed.set(0);
        assert_eq!(fake.backups(), [1, newest]);
        assert_eq!(now(fake.repository().last_id()).unwrap(), newest);
        fake.listed.get()
    });
    assert_eq!(early, late);
}

#[test]
fn an_outdated_damaged_or_missing_horizon_changes_nothing() {
    let fake = Fake::with_old_backup();
    fake.rotate(2);
    let outdated = fake.objects.borrow()[HORIZON].clone();
    fake.rotate(2);
    let repository = fake.repository();
    let retention = Retention { forgotten: vec!["orders".into()], ..Default::default() };
    let plan = now(repository.plan_prune(retention)).unwrap();
    now(repository.prune(&plan)).unwrap();
    let found = || (fake.backups(), now(repository.last_id()).unwrap());
    assert_eq!(found(), (vec![5], 5));
    fake.objects.borrow_mut().insert(HORIZON.into(), outdated);
    assert_eq!(found(), (vec![5], 5));
    fake.flip(HORIZON);
    assert_eq!(found(), (vec![5], 5));
    fake.objects.borrow_mut().remove(HORIZON);
    assert_eq!(found(), (vec![5], 5));
}

#[test]
fn a_backup_during_a_prune_stays_and_a_slow_one_gets_no_pruned_number() {
    let fake = Fake::default();
    fake.back_up(0..4, 1).unwrap();
    let slow = fake.back_up(0..4, 2).unwrap().manifest;
    fake.back_up(0..4, 3).unwrap();
    let repository = fake.repository();
    let plan = now(repository.plan_prune(Retention::default())).unwrap();
    fake.back_up(0..4, 4).unwrap();
    now(repository.prune(&plan)).unwrap();
    let rival = Manifest { ended_ms: slow.ended_ms + 1, ..slow };
    assert!(matches!(now(repository.commit(&rival, false)), Err(Error::Overtaken(2))));
    assert_eq!(fake.backups(), [3, 4]);
    assert_eq!(fake.contents(4).unwrap(), *fake.source.borrow());
}

#[test]
fn a_lost_marker_after_the_horizon_is_reported_and_its_number_is_not_reused() {
    let fake = Fake::default();
    fake.rotate(3);
    fake.objects.borrow_mut().remove("commits/0000000003");
    assert_eq!(fake.back_up(0..4, 3).unwrap().manifest.id, 4);
    assert_eq!(fake.backups(), [3, 4]);
}
