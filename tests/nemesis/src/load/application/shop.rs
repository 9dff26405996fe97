//! Short-lived documents: carts that are deleted and created again, and orders with a contended field.

use super::{
    document::{self, Document},
    user::User,
};
use crate::{
    ledger::{Change, Part},
    load::keyspaces::DOCUMENTS,
    measure::Op,
};
use merganser_client::{Quorum, Strictness};
use std::time::Duration;
use tokio::time::sleep;

/// The field that every cart and order has.
const STATUS: u64 = 0;
/// Long enough for a healthy cluster to collect a tombstone.
const COLLECTION: Duration = Duration::from_millis(1_500);

fn contents(item: u64) -> [Change; 2] {
    [Change::add(item), Change::Set(Part::Field(STATUS), item)]
}

fn removal(item: u64) -> [Change; 2] {
    [Change::Remove(Part::Item(item)), Change::Remove(Part::Field(STATUS))]
}

/// Creates a cart, perhaps edits it, reads and deletes it, and perhaps creates it again.
pub(super) async fn cart(user: &User) -> Option<()> {
    let key = user.new_document("cart");
    let mut item = user.id();
    key.create(&contents(item)).await?;
    if rand::random() {
        user.pause().await?;
        let (mut entry, document) = key.get_with(&[item]).await?;
        let mut changes = vec![Change::Remove(Part::Item(item))];
        item = user.id();
        changes.extend(contents(item));
        key.edit(Op::Put, &changes, entry.put(document.edited(&changes))).await?;
    }
    user.pause().await?;
    let (mut entry, _) = key.get_with(&[item]).await?;
    let deleted = key.edit(Op::Delete, &removal(item), entry.delete()).await?;
    if rand::random() {
        user.pause().await?;
        let changes = contents(user.id());
        let put = key.keys.put(&key.name, Document::default().edited(&changes), &deleted.context);
        key.edit(Op::Put, &changes, put).await?;
    }
    Some(())
}

/// Saves an old copy of a cart that has since been deleted, collected and created again.
pub(super) async fn second_tab(user: &User) -> Option<()> {
    let tab = user.new_document("tab");
    let item = user.id();
    tab.create(&contents(item)).await?;
    let (mut entry, document) = tab.get_with(&[item]).await?;

    // An edit that races with a delete rightly keeps the whole document. These two writes therefore go to all
    // primaries, so that they precede the save on either side of a partition.
    let mut checkout = user.key(&DOCUMENTS, tab.name.clone());
    checkout.keys = checkout.keys.with_write(Quorum::All).with_strictness(Strictness::Strict);
    checkout.edit(Op::Delete, &removal(item), checkout.keys.delete(&tab.name, entry.context())).await?;
    sleep(COLLECTION).await;
    checkout.create(&contents(user.id())).await?;

    user.pause().await?;
    let note = user.id();
    let changes = [Change::Set(Part::Field(note), note)];
    tab.edit(Op::Put, &changes, entry.put(document.edited(&changes))).await.map(drop)
}

/// Lets two patches race for the status of an order, and replaces or removes the status after seeing both.
pub(super) async fn order(user: &User) -> Option<()> {
    let key = user.new_document("order");
    let [created, first, second, last] = std::array::from_fn(|_| user.id());
    key.create(&contents(created)).await?;
    user.pause().await?;

    // Both patches count as begun now, because neither user has seen the other's. The pauses let one patch fall
    // between two attempts of the other.
    let (name, begin) = (&key.name, user.now());
    let race = |id| async move {
        let user = user.colleague(1);
        let key = user.key(&DOCUMENTS, name.clone());
        user.pause().await?;
        let (patch, changes) = document::patch(STATUS, id);
        key.finish(Op::Put, &changes, begin, key.keys.patch(name, patch).await).await
    };
    let (one, other) = tokio::join!(race(first), race(second));
    one.and(other)?;

    let (mut entry, document) = key.get_with(&[first, second]).await?;
    let status = Part::Field(STATUS);
    let changes = [if rand::random() { Change::Set(status, last) } else { Change::Remove(status) }];
    key.edit(Op::Put, &changes, entry.put(document.edited(&changes))).await.map(drop)
}
