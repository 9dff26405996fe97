//! Feeds the checkers of conflict logs (C35) and conflict listings (C36).

use super::workload::CONFLICT_LOG_MS;
use super::world::World;
use crate::history::KeyIndex;
use crate::properties::{Check, violated};
use merganser_core::base::id::{KeyspaceId, Millis};
use merganser_core::model::catalog::KeyspaceEntry;
use merganser_core::model::storage_key;
use merganser_core::model::version::{KeyState, Register, Siblings, codec};
use merganser_core::protocol::event::Record;

impl World {
    /// Records the logs of the clients' keyspaces that a node knows after an upgrade.
    pub(super) fn learn_started_logs(&mut self, node: usize) {
        let Some(process) = self.machines[node].process.as_ref().filter(|_| self.options.upgrade == 1) else {
            return;
        };
        let names = self.first.catalog.keyspaces.keys().map(|name| KeyspaceEntry::log_name(name));
        let logs = names.filter_map(|name| process.node.catalog().keyspaces.get(&name));
        self.conflict_log.started.extend(logs.map(|log| log.id));
    }

    /// Checks a state of a key that is not one of the clients' keys, which only a conflict log may have.
    pub(super) fn check_other_state(
        &mut self,
        keyspace: KeyspaceId,
        key: &[u8],
        record: Option<&Record>,
    ) -> Check {
        if self.backups.is_restored(keyspace) || self.administration.is_scratch(keyspace) {
            return Ok(());
        }
        if keyspace == self.atomic.keyspace {
            return self.check_atomic_state(key, record);
        }
        let mut logs =
            self.first.catalog.keyspaces.values().filter(|it| KeyspaceEntry::is_log_name(&it.name));
        if !logs.any(|log| log.id == keyspace) && !self.conflict_log.started.contains(&keyspace) {
            return violated("C9", format!("a state of a key that no client used: {key:?}"));
        }
        match record.map(codec::state) {
            Some(Ok(KeyState::Lww(Register { winner, .. }))) => {
                if let Some(at) =
                    winner.as_ref().map(|(_, row)| Millis(row.stamp.millis).after(CONFLICT_LOG_MS))
                {
                    self.conflict_log.on_expiry(storage_key::object(keyspace, key), at);
                }
                let Some(value) = winner.as_ref().and_then(|(_, row)| row.content.value()) else {
                    return Ok(());
                };
                if let Some(entry) =
                    self.conflict_log.on_row(&storage_key::object(keyspace, key), key, value)?
                {
                    self.history.ledger.on_logged(&entry);
                }
                Ok(())
            }
            Some(other) => violated("C35", format!("a conflict log holds {other:?}")),
            None => Ok(()),
        }
    }

    /// Checks the rest of C35 at the end of a run.
    pub(super) fn check_conflict_log(&mut self) -> Check {
        if self.options.conflict_log == 0 {
            return Ok(());
        }
        let on_disks = self.machines.iter().flat_map(|machine| machine.keys_on_disk()).collect();
        self.conflict_log.check_kept(&self.history, &on_disks, self.latest_clock)?;
        self.wait_until(5_000_000, |world| world.conflict_log.unlogged().next().is_none())?;
        self.conflict_log.check_shown(&self.history.losses, self.log_misses())
    }

    /// Returns how many entries the running nodes have failed to log.
    fn log_misses(&self) -> u64 {
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        let metrics = processes.flat_map(|process| process.node.status(Millis(0)).metrics);
        let misses = metrics.filter(|(name, ..)| ["conflict_log_misses", "merges_unlogged"].contains(name));
        misses.map(|(_, _, count)| count as u64).sum()
    }

    /// Returns the keys of the same keyspace as `of` that all primaries hold alike, without expiring versions.
    pub(super) fn agreed_siblings(&self, of: KeyIndex) -> Vec<(KeyIndex, Siblings)> {
        // A node that is behind a membership change, or a second process of a member, reads other copies.
        let has_other_copies =
            self.options.move_period_us > 0 || self.coverage.contains_key("fault SecondProcess");
        if (has_other_copies && !self.healthy)
            || self.machines.inside().any(|machine| machine.process.is_none())
        {
            return Vec::new();
        }
        let keys = &self.history.keys;
        let ends = (0..keys.len())
            .filter(|key| keys[*key].keyspace_id == keys[of].keyspace_id)
            .map(|key| self.final_state(key));
        let agreed =
            ends.filter(|end| end.replicas.iter().all(|(_, state)| state.digest() == end.joined.digest()));
        agreed
            .filter_map(|end| match end.joined {
                KeyState::Causal(it)
                    if !it.is_empty() && it.iter().all(|(_, version)| version.expires_at.is_none()) =>
                {
                    Some((end.key, it))
                }
                _ => None,
            })
            .collect()
    }
}
