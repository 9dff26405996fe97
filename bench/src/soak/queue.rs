//! A queue in one partition. Its consumer always scans from the start, so it meets every item that comes back.

use super::ledger::{Ledger, increment, is_uncertain};
use anyhow::{Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, future::join_all};
use merganser_client::{Entry, Keyspace, key, key_parts};
use merganser_load::workload::random_value;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

const PARTITION: &str = "jobs";
const VALUE_BYTES: usize = 100;
/// The number of items that the consumer leaves in the queue.
const LENGTH: usize = 50;
/// Bounds the ledger if the consumer falls behind.
const LENGTH_MAX: usize = 100_000;
const BATCH_MIN: usize = 16;
const BATCH_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Item {
    Sending,
    Stored,
    /// Its put or its delete may have taken effect.
    Uncertain,
}

pub(super) struct Queue {
    keys: Keyspace,
    /// An item that is not listed here must be absent.
    items: RefCell<BTreeMap<u64, Item>>,
    is_consuming: Cell<bool>,
    pub(super) deleted: Cell<u64>,
}

impl Queue {
    pub(super) fn new(keys: Keyspace) -> Queue {
        Queue { keys, items: RefCell::default(), is_consuming: Cell::new(false), deleted: Cell::new(0) }
    }

    pub(super) fn length(&self) -> usize {
        self.items.borrow().len()
    }

    /// Appends an item, and consumes a batch if one is ready and no other call is doing so.
    pub(super) async fn advance(&self, number: u64, ledger: &Ledger) -> Result<()> {
        let appended = self.append(number).await;
        let surplus = self.length().saturating_sub(LENGTH);
        if surplus >= BATCH_MIN && !self.is_consuming.replace(true) {
            let consumed = self.consume(surplus.min(BATCH_MAX), ledger).await;
            self.is_consuming.set(false);
            consumed?;
        }
        appended
    }

    pub(super) async fn verify(&self, ledger: &Ledger) -> Result<()> {
        self.read_head(usize::MAX, ledger).await.map(drop)
    }

    async fn append(&self, number: u64) -> Result<()> {
        ensure!(self.length() < LENGTH_MAX, "the queue is full");
        let key = key(PARTITION, number.to_be_bytes())?;
        self.items.borrow_mut().insert(number, Item::Sending);
        let outcome = self.keys.put_blind(key, random_value(VALUE_BYTES)).await;
        let mut items = self.items.borrow_mut();
        match &outcome {
            Ok(_) => items.insert(number, Item::Stored),
            Err(error) if is_uncertain(error) => items.insert(number, Item::Uncertain),
            Err(_) => items.remove(&number),
        };
        outcome?;
        Ok(())
    }

    async fn consume(&self, limit: usize, ledger: &Ledger) -> Result<()> {
        // A put that is in flight during the scan may store another attempt, which a delete would not cover.
        let sending = self.numbers(Item::Sending, usize::MAX);
        let newest = self.items.borrow().keys().next_back().copied();
        let mut deletes = Vec::new();
        for (number, entry) in self.read_head(limit, ledger).await? {
            if Some(number) <= newest && !sending.contains(&number) {
                deletes.push(self.delete(number, entry));
            }
        }
        join_all(deletes).await.into_iter().collect()
    }

    async fn delete(&self, number: u64, mut entry: Entry) -> Result<()> {
        self.items.borrow_mut().insert(number, Item::Uncertain);
        entry.delete().await?;
        self.items.borrow_mut().remove(&number);
        increment(&self.deleted);
        Ok(())
    }

    /// Returns the first items in this state.
    fn numbers(&self, state: Item, limit: usize) -> Vec<u64> {
        let items = self.items.borrow();
        items.iter().filter(|(_, item)| **item == state).map(|(number, _)| *number).take(limit).collect()
    }

    async fn read_head(&self, limit: usize, ledger: &Ledger) -> Result<BTreeMap<u64, Entry>> {
        let stored = self.numbers(Item::Stored, limit);
        let scan = self.keys.scan_partition(PARTITION).page_limit(limit.min(BATCH_MAX) as u32);
        let mut entries = scan.entries().take(limit);
        let (mut head, mut last) = (BTreeMap::new(), 0);
        while let Some(entry) = entries.try_next().await? {
            let number = u64::from_be_bytes(key_parts(entry.key()).1.try_into()?);
            let may_exist = self.items.borrow().contains_key(&number);
            ledger.check(may_exist, || format!("queue item {number} is present, but was deleted or refused"));
            head.insert(number, entry);
            last = number;
        }
        for number in stored {
            if number <= last || head.len() < limit {
                ledger.check(head.contains_key(&number), || format!("queue item {number} was lost"));
            }
        }
        Ok(head)
    }
}
