//! Maps a request's consistency level to the quorum that it stands for, and feeds the checkers of local levels
//! (C41) and of the copies in each datacenter (C43).

use super::clients::Attempt;
use super::datacenters::FIRST_PARTITION_US;
use super::machine::Machine;
use super::world::World;
use crate::history::KeyIndex;
use crate::properties::{Check, c41_local_levels, c43_partitions};
use crate::quorums::Quorum;
use merganser_core::base::id::Dot;
use merganser_core::base::ring::Datacenter;
use merganser_core::model::request::{Acks, Level, Outcome};
use merganser_core::model::version::Stamp;

/// Where and when a request entered the cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) key: KeyIndex,
    pub(super) begun_us: u64,
    /// The datacenter of the node that received the request.
    datacenter: Datacenter,
    /// Whether that datacenter has copies of the key and keeps them, according to the node's metadata.
    has_copies: bool,
}

impl Entry {
    /// Returns the quorum that a level stands for.
    pub(super) fn quorum(self, level: Level, is_write: bool) -> Quorum {
        match level {
            Level::Keyspace if is_write => Quorum::DefaultWrite(self.datacenter),
            Level::Keyspace => Quorum::DefaultRead(self.datacenter),
            Level::One => Quorum::Count(1),
            Level::Quorum => Quorum::Majority,
            Level::All => Quorum::All,
            Level::Count(count) => Quorum::Count(count),
            Level::LocalOne => Quorum::LocalOne(self.datacenter),
            Level::LocalQuorum => Quorum::LocalMajority(self.datacenter),
            Level::EachQuorum => Quorum::EachMajority,
        }
    }
}

fn is_local(level: Level) -> bool {
    matches!(level, Level::Keyspace | Level::LocalOne | Level::LocalQuorum)
}

impl World {
    /// Describes a request for `key` that is sent to `node` now.
    pub(super) fn entry(&self, node: usize, key: KeyIndex) -> Entry {
        let (datacenter, replicas) = (self.machines[node].datacenter, self.replicas_at(node, key));
        let mut factors = replicas.next_factor().into_iter().chain([replicas.factor()]);
        Entry {
            key,
            begun_us: self.now_us,
            datacenter,
            has_copies: factors.all(|it| it.copies_in(datacenter) > 0),
        }
    }

    /// Returns the quorum of a client's attempt.
    pub(super) fn quorum_of(&self, attempt: usize, is_write: bool) -> Quorum {
        let Attempt { entry, request, .. } = &self.attempts[attempt];
        entry.quorum(request.level, is_write)
    }

    /// Returns the quorum with which the condition of a client's write was checked: R in the coordinator's
    /// datacenter. That is unknown if the level is not local, or a retry went to another datacenter.
    ///
    /// See limitations.md, "Datacenters".
    pub(super) fn condition_quorum(&self, attempt: usize) -> Quorum {
        let Attempt { op, entry, request, .. } = &self.attempts[attempt];
        let is_elsewhere = |other: &Attempt| other.op == *op && other.entry.datacenter != entry.datacenter;
        match self.options.wan_ms > 0 && (!is_local(request.level) || self.attempts.iter().any(is_elsewhere))
        {
            true => Quorum::Count(1),
            false => entry.quorum(Level::Keyspace, false),
        }
    }

    /// Returns the datacenters of which a read may ask only one, or `None` if it may ask all replicas.
    pub(super) fn local_datacenters(&self, entry: Entry, level: Level) -> Option<Vec<Datacenter>> {
        if self.options.wan_ms == 0 || !is_local(level) {
            return None;
        }
        let all = self.primaries(entry.key).into_iter().map(|id| self.datacenter_of(id));
        Some(if entry.has_copies { vec![entry.datacenter] } else { all.collect() })
    }

    /// Checks C41 for the reply to a client's attempt at `node`.
    pub(super) fn check_local_level(
        &mut self,
        node: usize,
        attempt: usize,
        outcome: &Outcome,
        acks: Option<&Acks>,
    ) -> Check {
        let Attempt { op, entry, ref request, .. } = self.attempts[attempt];
        let keeps_copies = self
            .history
            .replications
            .since(self.history.keys[entry.key].keyspace_id, entry.begun_us)
            .all(|it| it.factor.copies_in(entry.datacenter) > 0);
        if self.options.wan_ms == 0 || !is_local(request.level) || !entry.has_copies || !keeps_copies {
            return Ok(());
        }
        let counted = acks.into_iter().flat_map(|acks| &acks.replicas);
        c41_local_levels::on_reply(op, entry.datacenter, counted.map(|id| self.datacenter_of(*id)))?;
        if entry.begun_us < FIRST_PARTITION_US || !self.is_calm_at(node, entry.begun_us) {
            return Ok(());
        }
        // A checked write needs a majority of all datacenters.
        if let Outcome::Failed(problem) = outcome
            && !(request.operation.is_checked() && self.options.wan_fault_period_us > 0)
        {
            return c41_local_levels::on_problem(op, problem, self.may_be_stale(attempt, problem));
        }
        if self.network.has_blocked_links() {
            self.count("local answer in a partition");
        }
        Ok(())
    }

    /// Checks C43 for a write that is acknowledged now, unless members or copies have changed since `begun_us`.
    pub(super) fn check_copies_in_each(
        &self,
        (key, begun_us): (KeyIndex, u64),
        asked: Quorum,
        dot: Dot,
        stamp: Stamp,
    ) -> Check {
        let facts = &self.history.keys[key];
        let replication = self.history.replications.since(facts.keyspace_id, begun_us).next();
        let Some(replication) =
            replication.filter(|_| self.options.wan_ms > 0 && self.moves.is_still_since(begun_us))
        else {
            return Ok(());
        };
        let (primaries, ids) =
            (self.primaries(key), self.machines.iter().map(|it| it.id).collect::<Vec<_>>());
        // Quorums are smaller while a datacenter has fewer nodes than copies (guarantees.md, below P8).
        if primaries.len() < replication.factor.total() as usize {
            return Ok(());
        }
        let holds = |machine: &&Machine| {
            machine
                .kept_state(&self.options, &facts.storage_key, &ids)
                .is_some_and(|it| it.covers(dot, stamp))
        };
        replication.factor.iter().try_for_each(|(datacenter, _)| {
            let needed = asked.needed_in(replication, datacenter) as usize;
            let there = self.machines.all().filter(|machine| machine.datacenter == datacenter);
            c43_partitions::on_ack(dot, datacenter, needed, there.filter(holds).take(needed).count())
        })
    }
}
