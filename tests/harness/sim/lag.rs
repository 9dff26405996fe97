//! Samples what each node has stored and the replication lag that it reports, for C45.

use super::world::{Due, World};
use crate::exemptions::Exemption;
use crate::history::KeyIndex;
use crate::properties::Check;
use crate::properties::c45_lag::{self, Lag};
use merganser_core::base::id::Dot;
use merganser_core::base::ring::Datacenter;
use merganser_core::model::version::{KeyState, codec};
use merganser_core::protocol::event::Durability;
use std::collections::BTreeMap;

/// The time between two samples.
const PERIOD_US: u64 = 40_000;

/// For each machine and key, the writes that were live at the last sample, and since when they were seen.
pub(super) type StoredWrites = BTreeMap<(usize, KeyIndex), BTreeMap<Dot, u64>>;

impl World {
    /// Checks the lag that every node reports, and schedules the next sample.
    pub(super) fn sample_lag(&mut self) -> Check {
        if !self.faults_enabled {
            return Ok(());
        }
        self.schedule(PERIOD_US, Due::Lag);
        if !self.moves.is_still_since(self.now_us) {
            return Ok(());
        }
        let mut reports = Vec::new();
        for node in 0..self.machines.len() {
            let machine = &mut self.machines[node];
            let (now, wall) = (machine.now(self.now_us), machine.wall(self.now_us));
            if let Some(process) = machine.process.as_mut().filter(|_| machine.paused_until_us.is_none()) {
                process.node.set_time((self.now_us - process.begun_us) / 1000, wall);
                let views = process.node.datacenter_views(now);
                reports.extend(views.iter().filter_map(|view| Some((node, view.datacenter, view.lag_ms?))));
            }
        }
        if !reports.is_empty() {
            self.count("lag checked");
        }
        (0..self.history.keys.len()).try_for_each(|key| self.check_lag_of_key(key, &reports))
    }

    fn check_lag_of_key(&mut self, key: KeyIndex, reports: &[(usize, Datacenter, u64)]) -> Check {
        // The states in each datacenter, or `None` if one of its primaries cannot be read.
        let mut held: BTreeMap<Datacenter, Option<Vec<KeyState>>> = BTreeMap::new();
        let primaries: Vec<usize> =
            self.primaries(key).into_iter().filter_map(|id| self.node_of(id)).collect();
        for &node in &primaries {
            let machine = &self.machines[node];
            let read = self
                .read_now(node, &self.history.keys[key].storage_key)
                .ok()
                .filter(|_| machine.process.is_some());
            let there = held.entry(machine.datacenter).or_insert(Some(Vec::new()));
            if read.is_none() {
                *there = None;
            }
            let state = read.flatten().and_then(|record| codec::state(&record).ok());
            let before = self.stored_writes.remove(&(node, key)).unwrap_or_default();
            let since = |dot| (dot, before.get(&dot).copied().unwrap_or(self.now_us));
            self.stored_writes
                .insert((node, key), state.iter().flat_map(KeyState::live_dots).map(since).collect());
            there.iter_mut().zip(state).for_each(|(there, state)| there.push(state));
        }
        let (losses, is_synced) =
            (&self.history.losses, self.history.keys[key].durability == Durability::Sync);
        let may_be_lost = |at_us: u64| {
            losses.is_short_of_a_copy()
                || (!is_synced && losses.any_power_loss_since(at_us))
                || losses.disk_losses().any(|(lost_us, _)| lost_us >= at_us)
        };
        for &(node, datacenter, lag_ms) in reports.iter().filter(|(node, ..)| primaries.contains(node)) {
            let Some(Some(held)) = held.get(&datacenter) else { continue };
            let lag = Lag { node: &self.machines[node].name, datacenter, lag_ms };
            for (dot, at_us) in &self.stored_writes[&(node, key)] {
                let check =
                    c45_lag::on_lag(&self.history, &lag, (key, *dot), (self.now_us - at_us) / 1000, held);
                let check = Exemption::LagInMove.excuse(check, !self.moves.is_still_since(*at_us));
                Exemption::CopyLost.excuse(check, may_be_lost(*at_us))?;
            }
        }
        Ok(())
    }
}
