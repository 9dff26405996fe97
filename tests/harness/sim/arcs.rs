//! Checks the holders of an arc whenever its next phase is chosen, before the simulator adopts the new
//! metadata.
//!
//! The conditions are in `properties::c32_moves` and `properties::c42_level_pairs`.

use super::world::World;
use crate::exemptions::Exemption;
use crate::history::KeyIndex;
use crate::properties::{Check, c32_moves, c42_level_pairs};
use merganser_core::base::id::NodeId;
use merganser_core::base::ring::{Datacenter, Primaries, ReplicaMap, token};
use merganser_core::model::layout::{Metadata, Phase};
use merganser_core::model::version::{KeyState, codec};
use std::collections::BTreeSet;

impl World {
    /// Returns the keys whose writes need two different sets of primaries in `replicas`, each with the set that
    /// is read and the other set.
    fn joint_keys(&self, replicas: &[ReplicaMap]) -> Vec<(KeyIndex, Primaries, Primaries)> {
        let sets = self.history.keys.iter().enumerate().filter_map(|(index, key)| {
            let token = token(key.keyspace_id, &key.key);
            Some((
                index,
                replicas[index].primaries(token).clone(),
                replicas[index].second_primaries(token)?.clone(),
            ))
        });
        sets.filter(|(_, read, other)| {
            read.len() != other.len() || read.iter().any(|node| !other.contains(node))
        })
        .collect()
    }

    /// Returns a node's state of a key. The outer `None` means that the node is not running or cannot read
    /// the key.
    fn state_at(&self, node: NodeId, key: KeyIndex) -> Option<Option<KeyState>> {
        let node = self.node_of(node).filter(|node| self.machines[*node].process.is_some())?;
        let record = self.read_now(node, &self.history.keys[key].storage_key).ok()?;
        Some(record.and_then(|record| codec::state(&record).ok()))
    }

    /// Checks C42 for the old and the new primaries of a key, each with their states.
    fn check_switch_in_each(&self, key: KeyIndex, sides: [(&Primaries, &[Option<KeyState>]); 2]) -> Check {
        let [(_, before), (new, _)] = sides;
        let datacenters: BTreeSet<Datacenter> = new.iter().map(|node| self.datacenter_of(*node)).collect();
        for datacenter in
            datacenters.into_iter().map(Some).chain([None]).filter(|_| self.options.datacenters > 0)
        {
            let is_there = |node: &NodeId| datacenter.is_none_or(|it| it == self.datacenter_of(*node));
            let [old, new] = sides.map(|(nodes, states)| {
                let there = nodes.iter().zip(states).filter(|(node, _)| is_there(node));
                there.map(|(_, state)| state.as_ref()).collect::<Vec<_>>()
            });
            let place = datacenter.as_ref().map_or("all datacenters", Datacenter::as_str);
            for dot in before.iter().flatten().flat_map(KeyState::live_dots) {
                c42_level_pairs::on_switched(&self.history, (key, dot), place, [&old, &new])?;
            }
        }
        Ok(())
    }

    /// Checks the phase change from the simulator's current layout to that of `metadata`.
    pub(super) fn check_phase(&mut self, metadata: &Metadata, replicas: &[ReplicaMap]) -> Check {
        let (next, losses) = (&metadata.layout, &self.history.losses);
        // A recovery continues from the survivors' metadata, so it undoes a phase that only lost disks knew.
        let is_undone =
            metadata.head.generation != self.moves.generation && next.plan < self.moves.layout.plan;
        let Some(moving) = self.moves.layout.moving.as_ref().filter(|_| next.plan != self.moves.layout.plan)
        else {
            return Ok(());
        };
        let (since_us, at_join) = std::mem::take(&mut self.moves.at_join);
        let stays = next.moving.as_ref().is_some_and(|next| next.joint() == moving.joint());
        for (key, read, other) in self.joint_keys(&self.moves.replicas) {
            let holders = [&read[..], &other[..]].concat();
            let may_lack_copy = self.lacks_copy_among(&holders) || losses.any_power_loss_since(since_us);
            match (moving.phase, next.phase()) {
                (Phase::Join, Some(Phase::Switch | Phase::Back)) if stays => {
                    let after: Option<Vec<_>> = other.iter().map(|node| self.state_at(*node, key)).collect();
                    if let (Some(before), Some(after)) = (at_join.get(&key), after) {
                        let check =
                            c32_moves::on_switched(&self.history, key, before, &after).and_then(|()| {
                                self.check_switch_in_each(key, [(&read, before), (&other, &after)])
                            });
                        Exemption::CopyLost.excuse(check, may_lack_copy)?;
                    }
                }
                (Phase::Switch, Some(Phase::Copy | Phase::Join | Phase::Settled)) if !is_undone => {
                    for holder in
                        self.machines.iter().filter(|it| read.contains(&it.id) || other.contains(&it.id))
                    {
                        let Some(process) = &holder.process else { continue };
                        let check = c32_moves::on_arrived(
                            &holder.name,
                            process.node.ring().version(),
                            self.moves.layout.plan,
                        );
                        Exemption::CopyLost.excuse(
                            check,
                            self.lacks_copy_among(&[holder.id]) || next.lost.contains_key(&holder.id),
                        )?;
                    }
                }
                _ => {}
            }
        }
        if next.phase() == Some(Phase::Join) {
            let states = |(key, read, _): (KeyIndex, Primaries, _)| {
                (key, read.iter().map(|node| self.state_at(*node, key)?).collect())
            };
            self.moves.at_join = (self.now_us, self.joint_keys(replicas).into_iter().map(states).collect());
        }
        Ok(())
    }
}
