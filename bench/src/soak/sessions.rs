//! Sessions that are written once and expire. Each must be readable until then, and never afterwards.

use super::ledger::{Ledger, increment};
use anyhow::Result;
use futures::TryStreamExt as _;
use merganser_client::{Keyspace, State};
use merganser_load::workload::random_value;
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    time::{Duration, Instant},
};

const VALUE_BYTES: usize = 1 << 10;
/// This close to its expiry, a session may be present or absent.
const CLOCK_MARGIN: Duration = Duration::from_secs(2);
const SAMPLE_MAX: usize = 10_000;

#[derive(Clone, Copy)]
struct Session {
    number: u64,
    sent: Instant,
    acknowledged: Instant,
}

pub(super) struct Sessions {
    keys: Keyspace,
    ttl: Duration,
    created: Cell<u64>,
    /// The sessions that may be live, oldest first.
    recent: RefCell<VecDeque<Session>>,
    /// A uniform sample of all sessions.
    sample: RefCell<Vec<Session>>,
}

impl Sessions {
    pub(super) fn new(keys: &Keyspace, ttl: Duration) -> Sessions {
        let keys = keys.with_ttl(ttl);
        Sessions { keys, ttl, created: Cell::new(0), recent: RefCell::default(), sample: RefCell::default() }
    }

    pub(super) async fn create(&self, number: u64) -> Result<()> {
        let sent = Instant::now();
        self.keys.put_blind(key(number), random_value(VALUE_BYTES)).await?;
        let session = Session { number, sent, acknowledged: Instant::now() };
        self.recent.borrow_mut().push_back(session);
        let place = rand::random_range(0..increment(&self.created) as usize);
        let mut sample = self.sample.borrow_mut();
        if sample.len() < SAMPLE_MAX {
            sample.push(session);
        } else if place < SAMPLE_MAX {
            sample[place] = session;
        }
        Ok(())
    }

    pub(super) async fn read_recent(&self, ledger: &Ledger) -> Result<()> {
        let place = rand::random_range(0..self.live().max(1));
        let session = self.recent.borrow().get(place).copied();
        self.read(session, ledger).await
    }

    /// Reads a session of any age. Most have expired and were collected.
    pub(super) async fn read_any(&self, ledger: &Ledger) -> Result<()> {
        let place = rand::random_range(0..self.sample.borrow().len().max(1));
        let session = self.sample.borrow().get(place).copied();
        self.read(session, ledger).await
    }

    async fn read(&self, session: Option<Session>, ledger: &Ledger) -> Result<()> {
        let Some(Session { number, sent, acknowledged }) = session else { return Ok(()) };
        let may_be_live = acknowledged.elapsed() < self.ttl + CLOCK_MARGIN;
        if self.keys.get(key(number)).await?.state() == State::Found {
            ledger.check(may_be_live, || format!("session {number} is present after its expiry"));
        } else {
            ledger.check(sent.elapsed() + CLOCK_MARGIN > self.ttl, || format!("session {number} was lost"));
        }
        Ok(())
    }

    /// Returns the number of sessions that may be live, and forgets the others.
    pub(super) fn live(&self) -> usize {
        let mut recent = self.recent.borrow_mut();
        let expired =
            recent.partition_point(|session| session.acknowledged.elapsed() >= self.ttl + CLOCK_MARGIN);
        recent.drain(..expired);
        recent.len()
    }

    pub(super) fn expired(&self) -> u64 {
        let has_expired = |session: &Session| session.acknowledged.elapsed() >= self.ttl;
        let recent = self.recent.borrow();
        self.created.get() - (recent.len() - recent.partition_point(has_expired)) as u64
    }

    /// Checks that no session is left, once all have expired. The last request ended at `load_ended`.
    pub(super) async fn verify(&self, load_ended: Instant, ledger: &Ledger) -> Result<()> {
        tokio::time::sleep_until((load_ended + self.ttl + CLOCK_MARGIN).into()).await;
        let left = self.keys.scan().keys().try_next().await?;
        ledger.check(left.is_none(), || format!("a session is listed after its expiry: {left:?}"));
        Ok(())
    }
}

fn key(number: u64) -> String {
    format!("session-{number}")
}
