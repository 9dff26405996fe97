//! Backups and prunes during a disaster, and a restore into the cluster that is left.
//!
//! C38 and C40 hold throughout. Once the advice has been followed, a backup of all keyspaces must succeed, and any
//! remaining backup must be restorable (C39), also one that was taken of more nodes or datacenters.
//! Until a loss is declared, a backup must fail rather than lack a write of the destroyed machines.

use super::restore::EXTEND_TTL_MS;
use super::store::{Contents, decoded};
use super::{RESTORED, Stage};
use crate::properties::Check;
use crate::properties::c38_backups::{Writes, on_restored};
use crate::sim::rng::SeededRng;
use crate::sim::world::World;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use merganser_backup::{Replicas, Restore};
use std::cell::{RefCell, RefMut};
use std::task::{Context, Waker};

/// The time between two polls of the operators.
const POLL_US: u64 = 1_000;

/// Advances the world for code that is not asynchronous, and with it the operators of backups, if the run has any.
pub(in crate::sim) struct Timeline<'a, 'w> {
    stage: &'a Stage<'w>,
    operators: Option<LocalBoxFuture<'a, ()>>,
}

impl Timeline<'_, '_> {
    pub(in crate::sim) fn world(&self) -> RefMut<'_, World> {
        self.stage.world()
    }

    /// Processes the next event.
    pub(in crate::sim) fn step(&mut self) -> Check {
        self.poll()?;
        self.world().step()
    }

    pub(in crate::sim) fn run_for(&mut self, us: u64) -> Check {
        if self.operators.is_none() {
            return self.world().run_for(us);
        }
        for _ in 0..us.div_ceil(POLL_US) {
            self.poll()?;
            self.world().run_for(POLL_US)?;
        }
        Ok(())
    }

    fn poll(&mut self) -> Check {
        if let Some(operators) = &mut self.operators {
            let polled = operators.poll_unpin(&mut Context::from_waker(Waker::noop()));
            assert!(polled.is_pending(), "the operators never stop");
        }
        self.world().backups.violation.take().map_or(Ok(()), Err)
    }
}

impl World {
    /// Runs a script, during which backups are created and pruned.
    pub(in crate::sim) fn beside_backups<T>(&mut self, script: impl FnOnce(&mut Timeline) -> T) -> T {
        // Forking the world's generator would also change the runs without backups.
        let (period_us, rng) =
            (self.options.disaster_backup_period_us, SeededRng::new(self.options.seed).fork(18));
        let stage = Stage { rng: RefCell::new(rng), world: RefCell::new(self) };
        let operators = (period_us != 0).then(|| stage.keep_operating(period_us).boxed_local());
        script(&mut Timeline { stage: &stage, operators })
    }

    /// Checks C38 without excusing the disaster, until a loss is declared. So far a backup still needs the destroyed
    /// replicas, and must fail rather than lack their writes.
    pub(super) fn check_saved_in_disaster(&mut self, contents: &Contents) -> Check {
        if self.disaster.destroyed.is_empty() {
            return Ok(());
        }
        if self.disaster.is_declared {
            self.count("backup after a loss was declared");
            return Ok(());
        }
        self.count("backup before a loss was declared");
        let disaster_us = self.history.losses.disaster_us.take();
        let check = self.check_saved(contents);
        self.history.losses.disaster_us = disaster_us;
        check
    }

    /// Takes a backup, and restores a keyspace from that or an earlier one. The cluster must have recovered.
    pub(in crate::sim) fn check_backups_after_disaster(&mut self) -> Check {
        if self.options.disaster_backup_period_us == 0 {
            return Ok(());
        }
        let stage = Stage::new(self);
        stage.run(stage.restore_into_survivors())?
    }
}

impl Stage<'_> {
    async fn restore_into_survivors(&self) -> Check {
        let Some(source) = self.choose_source() else { return Ok(()) };
        let contents @ Contents { manifest, states } = &self.choose_backup(&source.name).await?;
        let saved = contents.keyspace(&source.name).expect("the chosen backup has it");
        let (name, n, extend_ttl_ms) = (RESTORED, saved.keyspace.n, EXTEND_TTL_MS);
        self.restore(&Restore {
            manifest,
            saved,
            name,
            n,
            copies: None,
            extend_ttl_ms,
            replicas: Replicas::All,
        })
        .await?;
        for key in self.keys_of(&source) {
            let saved = states.get(&(source.name.clone(), key.clone())).map(decoded);
            let found = self.read(&key).await?;
            on_restored(&source.settings.policy, saved.as_ref(), &Writes::default(), found.as_ref())?;
        }
        self.world().count("restore after a disaster");
        Ok(())
    }
}
