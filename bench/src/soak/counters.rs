//! Counters, which must count each acknowledged increment once, and each uncertain one at most once.

use super::ledger::{Ledger, increment, is_uncertain};
use anyhow::Result;
use merganser_client::{Keyspace, State};
use std::cell::Cell;

const COUNTERS: usize = 500;

#[derive(Clone, Default)]
struct Increments {
    acknowledged: Cell<u64>,
    /// Also counts those that are in flight or uncertain.
    possible: Cell<u64>,
}

pub(super) struct Counters {
    keys: Keyspace,
    increments: Vec<Increments>,
}

impl Counters {
    pub(super) fn new(keys: Keyspace) -> Counters {
        Counters { keys, increments: vec![Increments::default(); COUNTERS] }
    }

    pub(super) async fn add(&self) -> Result<()> {
        let number = rand::random_range(0..COUNTERS);
        let Increments { acknowledged, possible } = &self.increments[number];
        increment(possible);
        let outcome = self.keys.apply(key(number), "+1").await;
        if outcome.as_ref().is_err_and(|error| !is_uncertain(error)) {
            possible.set(possible.get() - 1);
        }
        outcome?;
        increment(acknowledged);
        Ok(())
    }

    pub(super) async fn read_any(&self, ledger: &Ledger) -> Result<()> {
        self.read(rand::random_range(0..COUNTERS), ledger).await
    }

    pub(super) async fn verify(&self, ledger: &Ledger) -> Result<()> {
        for number in 0..COUNTERS {
            self.read(number, ledger).await?;
        }
        Ok(())
    }

    async fn read(&self, number: usize, ledger: &Ledger) -> Result<()> {
        let Increments { acknowledged, possible } = &self.increments[number];
        let (key, least) = (key(number), acknowledged.get());
        let answer = self.keys.query(&key, "").await?;
        let total: u64 =
            if answer.state == State::Found { std::str::from_utf8(&answer.result)?.parse()? } else { 0 };
        ledger.check_between(&key, total, least, possible.get());
        Ok(())
    }
}

fn key(number: usize) -> String {
    format!("counter-{number}")
}
