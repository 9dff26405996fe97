//! Tests that backups of other clusters and selections do not displace the last copy of a keyspace.

use super::{Fake, now};
use crate::{CreateOptions, Error, Manifest, Retention, User, Users};

/// Returns the options for a cluster with these disks. Without any, the manifest names no cluster.
fn of(disks: &[u64]) -> CreateOptions {
    CreateOptions { disks: disks.into(), ..Default::default() }
}

fn only_source(disks: &[u64]) -> CreateOptions {
    CreateOptions { keyspaces: vec!["source".into()], ..of(disks) }
}

impl Fake {
    fn with_orders() -> Fake {
        Fake { others: vec!["orders"].into(), ..Fake::default() }
    }

    fn create(&self, options: CreateOptions) -> Result<Manifest, Error> {
        Ok(now(self.repository().create(self, &options))?.manifest)
    }

    fn remaining(&self) -> Vec<u64> {
        self.prune().unwrap();
        self.backups()
    }
}

#[test]
fn another_cluster_is_refused_but_disks_may_be_replaced() {
    let fake = Fake::with_orders();
    fake.create(of(&[1, 2])).unwrap();
    fake.create(of(&[2, 3])).unwrap();
    fake.others.take();
    assert!(matches!(fake.create(of(&[4])), Err(Error::OtherCluster(2))));
    fake.create(CreateOptions { takes_over: true, ..of(&[4]) }).unwrap();
    fake.create(of(&[4])).unwrap();
    assert_eq!(fake.remaining(), [2, 4]);
}

#[test]
fn a_namesake_in_another_cluster_replaces_no_keyspace() {
    let fake = Fake::default();
    for disks in [[1, 2], [2, 3], [3, 4]] {
        fake.create(of(&disks)).unwrap();
    }
    fake.create(CreateOptions { takes_over: true, ..of(&[5]) }).unwrap();
    fake.create(of(&[5])).unwrap();
    assert_eq!(fake.remaining(), [3, 5]);
    let retention = Retention { forgotten: vec!["source".into()], ..Default::default() };
    assert_eq!(now(fake.repository().plan_prune(retention)).unwrap().removed, [3]);
}

#[test]
fn a_selection_may_grow_and_lose_only_dropped_keyspaces() {
    let fake = Fake::with_orders();
    fake.create(only_source(&[1])).unwrap();
    fake.create(of(&[1])).unwrap();
    assert!(matches!(fake.create(only_source(&[1])), Err(Error::OtherSelection(name)) if name == "orders"));
    fake.others.take();
    assert_eq!(fake.create(only_source(&[1])).unwrap().dropped, ["orders"]);
    fake.create(only_source(&[1])).unwrap();
    assert_eq!(fake.remaining(), [4]);
}

#[test]
fn the_last_copy_stays_until_it_is_replaced_or_forgotten() {
    for disks in [&[][..], &[1]] {
        for is_replaced in [false, true] {
            let fake = Fake::with_orders();
            fake.create(of(disks)).unwrap();
            fake.create(of(disks)).unwrap();
            fake.create(CreateOptions { takes_over: true, ..only_source(disks) }).unwrap();
            fake.create(only_source(disks)).unwrap();
            assert_eq!(fake.remaining(), [2, 4]);
            fake.contents(2).unwrap();
            if is_replaced {
                fake.create(of(disks)).unwrap();
                assert_eq!(fake.remaining(), [5]);
            } else {
                let retention = Retention { forgotten: vec!["orders".into()], ..Default::default() };
                assert_eq!(now(fake.repository().plan_prune(retention)).unwrap().removed, [2]);
            }
        }
    }
}

#[test]
fn a_namesake_replaces_no_keyspace_unless_both_backups_name_a_cluster_or_neither_does() {
    for (earlier, later) in [(&[][..], &[1][..]), (&[1], &[])] {
        let fake = Fake::default();
        for disks in [earlier, earlier, later, later] {
            fake.create(of(disks)).unwrap();
        }
        assert_eq!(fake.remaining(), [2, 4]);
        fake.contents(2).unwrap();
        let retention = Retention { forgotten: vec!["source".into()], ..Default::default() };
        assert_eq!(now(fake.repository().plan_prune(retention)).unwrap().removed, [2]);
    }
}

#[test]
fn a_backup_of_an_unknown_cluster_keeps_its_last_copies() {
    let fake = Fake::with_orders();
    fake.create(of(&[])).unwrap();
    fake.others.take();
    fake.create(of(&[1])).unwrap();
    fake.create(of(&[1])).unwrap();
    assert_eq!(fake.remaining(), [1, 3]);
}

#[test]
fn a_local_backup_keeps_the_keyspaces_of_other_datacenters() {
    let fake = Fake::with_orders();
    fake.create(of(&[1])).unwrap();
    fake.others.take();
    for id in [2, 3] {
        let local =
            CreateOptions { datacenter: Some("eu".into()), elsewhere: vec!["orders".into()], ..of(&[1]) };
        let manifest = fake.create(local).unwrap();
        assert_eq!(manifest.keyspace("orders").unwrap().kept_from.unwrap().id, 1);
        assert_eq!((manifest.dropped, fake.remaining()), (vec![], vec![id]));
    }
}

#[test]
fn the_last_copy_of_the_users_stays_until_it_is_replaced_or_forgotten() {
    let fake = Fake::default();
    let saved = Users::Saved(vec![User { name: "ada".into(), rights: Vec::new(), had_token: false }]);
    for users in [saved.clone(), saved.clone(), Users::Hidden, Users::Hidden] {
        fake.create(CreateOptions { users, ..of(&[1]) }).unwrap();
    }
    assert_eq!(fake.remaining(), [2, 4]);
    let retention = Retention { forgotten: vec!["@users".into()], ..Default::default() };
    assert_eq!(now(fake.repository().plan_prune(retention)).unwrap().removed, [2]);
    fake.create(CreateOptions { users: saved, ..of(&[1]) }).unwrap();
    assert_eq!(fake.remaining(), [5]);
}
