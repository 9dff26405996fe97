//! A simulated operator who changes the membership while clients run and faults happen.
//!
//! The operator invites, adds, reweights, replaces and removes members, declares dead machines lost, and
//! pauses and aborts changes. `copies` adds changes of N and of datacenters. After faults stop, every machine is made a member again. This module also
//! tracks the newest layout for the checkers.

use super::faults::{FaultKind, Undo};
use super::machine::Machine;
use super::rng::SeededRng;
use super::world::{Due, World};
use crate::exemptions::Exemption;
use crate::history::{Key, KeyIndex};
use crate::properties::{Check, c32_moves, c33_unnoticed};
use merganser_core::base::id::{ClientTicket, DiskId, Dot, NodeId};
use merganser_core::base::ring::{PlanVersion, ReplicaMap, ReplicationFactor, Ring, token};
use merganser_core::model::catalog::CatalogDigest;
use merganser_core::model::layout::{Admission, ChangeId, Edit, Layout, Metadata, Phase};
use merganser_core::model::version::KeyState;
use merganser_core::protocol::admin::{AdminReply, AdminRequest, ChangeControl, Invitation, When};
use merganser_core::protocol::event::Event;
use merganser_storage::fs::sim::SimFs;
use std::collections::{BTreeMap, BTreeSet};

/// The ticket of all requests of this operator.
pub(super) const TICKET: ClientTicket = ClientTicket((1 << 62) - 3);
/// How often the operator polls the cluster after faults have stopped.
const POLL_US: u64 = 100_000;
/// The number of polls within which all membership changes must finish.
const POLLS_MAX: u64 = 1_200;
/// The number of polls within which a change request that was waiting at a node is chosen.
const QUIET_POLLS: u64 = 8;
/// The number of polls without new metadata after which the operator requests a recovery.
const STUCK_POLLS: u64 = 100;

/// The time within which a new process has links to all members.
const STARTING_US: u64 = 500_000;
/// The time within which both ends of a new link have verified each other.
const HANDSHAKE_US: u64 = 50_000;

/// The membership according to the newest metadata, and the operator's state.
pub(super) struct Moves {
    pub(super) layout: Layout,
    ring: Ring,
    /// For each key, the replicas of its keyspace.
    pub(super) replicas: Vec<ReplicaMap>,
    /// The same before the current change.
    replicas_before: Vec<ReplicaMap>,
    /// The copies of each keyspace, except for conflict logs.
    pub(super) factors: BTreeMap<String, ReplicationFactor>,
    /// The disks of former members that were lost when they left. The layout lists only the lost disks of members.
    pub(super) left_while_lost: BTreeMap<NodeId, DiskId>,
    /// The new disks on which lost members were running when they left.
    pub(super) left_unlisted: BTreeMap<NodeId, DiskId>,
    /// When the last change ended.
    ended_us: u64,
    pub(super) generation: u64,
    version: u64,
    /// For each key, every node that has held it in any ring.
    pub(super) holders: Vec<BTreeSet<NodeId>>,
    /// When the current `Join` phase began, and the states that the primaries of its keys had then.
    pub(super) at_join: (u64, BTreeMap<KeyIndex, Vec<Option<KeyState>>>),
    /// For each key, the last dot of each actor that had written the key when its node removed the key.
    pub(super) ended: BTreeMap<KeyIndex, Vec<Dot>>,
    /// A machine that stays off until the cluster has declared it lost.
    pub(super) dead: Option<usize>,
    /// The time by which every refused link will be up again.
    linked_us: u64,
    /// The placement of the node that is handling an event, at the start of that step.
    pub(super) placed_before: PlanVersion,
    pub(super) rng: SeededRng,
}

impl Moves {
    pub(super) fn new(first: &Metadata, keys: &[Key], rng: SeededRng) -> Moves {
        let (layout, holders) = (first.layout.clone(), vec![BTreeSet::new(); keys.len()]);
        let ring = layout.ring();
        let replicas: Vec<_> = keys.iter().map(|key| replica_map(first, first, &ring, key)).collect();
        Moves {
            ring,
            replicas_before: replicas.clone(),
            replicas,
            factors: BTreeMap::new(),
            left_while_lost: BTreeMap::new(),
            left_unlisted: BTreeMap::new(),
            ended_us: 0,
            linked_us: 0,
            placed_before: layout.placed,
            layout,
            generation: first.head.generation,
            version: first.head.version,
            holders,
            at_join: Default::default(),
            ended: BTreeMap::new(),
            dead: None,
            rng,
        }
    }

    /// Returns whether no change has been in progress since `at_us`.
    pub(super) fn is_still_since(&self, at_us: u64) -> bool {
        self.layout.moving.is_none() && self.ended_us <= at_us
    }
}

/// Returns the replicas of a key's keyspace. Metadata without the keyspace takes it from the `first`.
pub(super) fn replica_map(first: &Metadata, metadata: &Metadata, ring: &Ring, key: &Key) -> ReplicaMap {
    let entry = metadata.catalog.keyspaces.get(&key.keyspace);
    metadata.replica_map(ring, entry.unwrap_or_else(|| &first.catalog.keyspaces[&key.keyspace]))
}

/// Returns the names of the members with this admission status.
fn names(layout: &Layout, admission: Admission) -> Vec<String> {
    let members = layout.members.iter().filter(|member| layout.admission(member.ring.id) == admission);
    members.map(|member| member.name.clone()).collect()
}

impl World {
    /// Takes the operator's next step, and schedules the one after it.
    pub(super) fn move_members(&mut self) -> Check {
        if !self.faults_enabled {
            return Ok(());
        }
        let after = self.moves.rng.between(1, 2 * self.options.move_period_us);
        self.schedule(after, Due::Move);
        // Changes take longer between datacenters, so they are interrupted less often.
        let interrupt_us = 1_500_000 + self.options.wan_ms * 60_000;
        let request = match (self.moves.dead, &self.moves.layout.moving) {
            (Some(dead), _) => Some(self.declare_lost(dead)),
            (None, Some(moving)) if moving.is_paused => Some(AdminRequest::Control(ChangeControl::Resume)),
            (None, Some(_))
                if self.options.queue_permille > 0 && self.moves.rng.chance(self.options.queue_permille) =>
            {
                self.queue_request()
            }
            (None, Some(_)) => match self.moves.rng.below(interrupt_us) / self.options.move_period_us {
                0 if self.moves.rng.chance(500) => Some(AdminRequest::Control(ChangeControl::Abort)),
                0 if self.moves.rng.chance(400) => Some(AdminRequest::Control(ChangeControl::Pause)),
                0 => return self.kill_for_good(),
                1 => self.invitation(),
                _ => None,
            },
            (None, None) if self.moves.rng.chance(30) => return self.kill_for_good(),
            (None, None) if self.moves.rng.chance(600) && self.invitation().is_some() => self.invitation(),
            (None, None) => self.some_edits(&self.moves.layout.clone()).map(|edits| self.commit(edits)),
        };
        request.map_or(Ok(()), |request| self.send_to_any_member(request))
    }

    pub(super) fn send_to_any_member(&mut self, request: AdminRequest) -> Check {
        let is_there = |node: &usize| {
            self.machines[*node].process.is_some() && self.machines[*node].paused_until_us.is_none()
        };
        let there: Vec<usize> = (0..self.machines.len()).filter(is_there).collect();
        let Some(&node) = self.moves.rng.pick(&there) else { return Ok(()) };
        self.trace.note(self.now_us, "mv", [node as u64, 0, 0], || format!("n{node} {request:?}"));
        self.feed(node, Event::Admin { ticket: TICKET, request })
    }

    pub(super) fn on_move_reply(&mut self, reply: &AdminReply) {
        self.trace.note(self.now_us, "mv", [0, u64::from(matches!(reply, AdminReply::Failed(_))), 1], || {
            format!("{reply:?}")
        });
    }

    pub(super) fn commit(&self, edits: Vec<Edit>) -> AdminRequest {
        AdminRequest::Commit { digest: self.moves.layout.digest_of(&edits), edits, when: When::Now }
    }

    /// Returns a request that queues a change or clears the queue. A queued change may be rejected later, so
    /// only the first one may remove a holder.
    fn queue_request(&mut self) -> Option<AdminRequest> {
        if self.moves.rng.chance(100) {
            return Some(AdminRequest::Control(ChangeControl::ClearQueue));
        }
        let mut edits = self.some_edits(&self.moves.layout.projected())?;
        if !self.moves.layout.queued.is_empty() {
            edits.retain(|edit| !matches!(edit, Edit::Leave(_) | Edit::Weight(_, 0.0)));
        }
        Some(AdminRequest::Commit {
            digest: self.moves.layout.digest_behind(&edits),
            edits,
            when: When::Queued,
        })
    }

    /// Returns an invitation for the first machine that is not a member.
    pub(super) fn invitation(&self) -> Option<AdminRequest> {
        let machine =
            self.machines.iter().find(|machine| self.moves.layout.member(&machine.member).is_none())?;
        let (zone, client_address, peer_address) = Default::default();
        let (name, datacenter) =
            (machine.member.clone(), (self.options.datacenters > 0).then_some(machine.datacenter));
        Some(AdminRequest::Invite(Invitation { name, zone, datacenter, client_address, peer_address }))
    }

    fn names(&self, admission: Admission) -> Vec<String> {
        names(&self.moves.layout, admission)
    }

    /// Returns random edits of members or copies, after which the cluster survives this run's faults.
    fn some_edits(&mut self, layout: &Layout) -> Option<Vec<Edit>> {
        if self.options.copies_permille == 0 {
            return self.member_edits(layout);
        }
        let edits = match self.moves.rng.chance(self.options.copies_permille) {
            true => Some(self.copies_edits(layout)),
            false => self.member_edits(layout),
        };
        edits.filter(|edits| !edits.is_empty() && self.keeps_enough_copies(layout, edits))
    }

    /// Returns one to three random edits that leave enough members with keys to survive this run's faults.
    fn member_edits(&mut self, layout: &Layout) -> Option<Vec<Edit>> {
        let (mut members, mut candidates) =
            (names(layout, Admission::Member), names(layout, Admission::Candidate));
        let rng = &mut self.moves.rng;
        let weighs =
            |name: &str| u64::from(layout.member(name).is_some_and(|member| member.ring.weight > 0.0));
        let (mut holders, mut edits) = (members.iter().map(|name| weighs(name)).sum::<u64>(), Vec::new());
        for _ in 0..rng.between(1, 3) {
            let choice = rng.below(10);
            if choice < 5
                && let Some(candidate) = candidates.pop()
            {
                holders += 1;
                edits.push(Edit::Add(candidate));
                continue;
            }
            if members.is_empty() {
                break;
            }
            let member = members.swap_remove(rng.below(members.len() as u64) as usize);
            let before = weighs(&member);
            let (after, edit) = match (choice, rng.below(5)) {
                (5 | 6, _) if !candidates.is_empty() => (before, Edit::Replace(member, candidates.remove(0))),
                (_, 0) => (1, Edit::Weight(member, [0.25, 1.0, 3.0][rng.below(3) as usize])),
                (_, 1) => (before, Edit::Zone(member, format!("z{}", rng.below(2)))),
                (_, 2) if before == 1 && rng.chance(300) => (0, Edit::Weight(member, 0.0)),
                _ => (0, Edit::Leave(member)),
            };
            holders = holders + after - before;
            edits.push(edit);
        }
        (holders >= self.options.holders_min()).then_some(edits)
    }

    /// Turns a machine off permanently, if the fault atlas allows a disk to be lost.
    fn kill_for_good(&mut self) -> Check {
        let node = self.moves.rng.below(self.machines.len() as u64) as usize;
        let is_member = self.moves.layout.disks.contains_key(&self.machines[node].id)
            && self.machines[node].process.is_some();
        let is_allowed = self.options.allows(FaultKind::DiskLoss) && self.options.forget_ms == 0;
        if is_member && is_allowed && self.may_stop() && self.may_lose_a_disk() {
            self.record_fault(FaultKind::DiskLoss, node, 0);
            self.kill(node, "KI", None);
            self.history.losses.disk_lost(self.now_us, node);
            self.moves.dead = Some(node);
        }
        Ok(())
    }

    /// Returns a request that declares a dead machine lost. A candidate may replace it, if there is one and
    /// no change is in progress.
    fn declare_lost(&mut self, dead: usize) -> AdminRequest {
        let name = self.machines[dead].member.clone();
        let datacenter = self.machines[dead].datacenter;
        let members = self.moves.layout.members.iter().filter(|member| member.ring.datacenter == datacenter);
        let is_alone = self.options.wan_ms > 0 && members.count() == 1;
        let mut edits =
            vec![if is_alone { Edit::LoseDatacenter(datacenter) } else { Edit::Lose(name.clone()) }];
        if let Some(candidate) = self.names(Admission::Candidate).pop().filter(|_| self.moves.rng.chance(800))
        {
            edits.push(Edit::Replace(name, candidate));
        }
        self.commit(edits)
    }

    /// Returns whether a request that began at `node` at `begun_us` must be unaffected by membership changes.
    /// A node that is starting, joining or leaving may reject clients.
    pub(super) fn is_calm_at(&self, node: usize, begun_us: u64) -> bool {
        let (machine, layout) = (&self.machines[node], &self.moves.layout);
        let has_started = machine.process.as_ref().is_some_and(|it| it.begun_us + STARTING_US <= begun_us);
        let joins = layout.moving.as_ref().is_some_and(|moving| moving.joiners.contains(&machine.id));
        let is_member = layout.has(machine.id) && layout.admission(machine.id) == Admission::Member;
        let stays = is_member && !joins && !layout.is_leaving(machine.id);
        self.options.calm == 1 && has_started && stays && self.moves.linked_us <= begun_us
    }

    /// Records that a refused link will be dialled again after `for_us`. A link that is down counts as a
    /// fault, even in a calm run.
    pub(super) fn link_is_missing(&mut self, for_us: u64) {
        self.moves.linked_us = self.moves.linked_us.max(self.now_us + for_us + HANDSHAKE_US);
    }

    /// Adopts the metadata that a node has learned, if it is the newest.
    pub(super) fn follow_members(&mut self, node: usize, metadata: &Metadata) -> Check {
        if self.options.move_period_us == 0 {
            return Ok(());
        }
        // Two nodes gossip only while each considers the other a member.
        (0..self.machines.len()).for_each(|other| self.mark_link_unreliable(node, other));
        // A recovery begins a generation, and may reuse versions that only the lost disks knew.
        if (metadata.head.generation, metadata.head.version) <= (self.moves.generation, self.moves.version) {
            return Ok(());
        }
        let (layout, ring) = (&metadata.layout, metadata.layout.ring_after(&self.moves.ring));
        let replicas: Vec<_> =
            self.history.keys.iter().map(|key| replica_map(&self.first, metadata, &ring, key)).collect();
        self.check_phase(metadata, &replicas)?;
        if layout.moving.is_none() {
            if self.moves.layout.moving.is_some() {
                self.moves.ended_us = self.now_us;
            }
            if self.moves.layout.moving.as_ref().is_some_and(|moving| moving.record.is_aborted) {
                c33_unnoticed::on_aborted(&self.history, &self.moves.replicas_before, &replicas)?;
            }
            self.moves.replicas_before.clone_from(&replicas);
        }
        let digest_of = |layout: &Layout| layout.moving.as_ref().map(|moving| moving.record.digest);
        if self.moves.layout.phase() == Some(Phase::Settled)
            && digest_of(layout) != digest_of(&self.moves.layout)
        {
            // The next change may replace this one without a version between them.
            self.moves.replicas_before.clone_from(&self.moves.replicas);
        }
        let was_next = self.moves.layout.queued.first().map(|queued| queued.record.digest);
        if layout.moving.as_ref().is_some_and(|moving| Some(moving.record.digest) == was_next) {
            self.count("queued move began");
        }
        if layout.plan != self.moves.layout.plan {
            self.count(&match (layout.phase(), layout.ended.first()) {
                (Some(Phase::Copy), _) if self.moves.layout.phase() == Some(Phase::Join) => {
                    "move fell back".to_owned()
                }
                (Some(Phase::Join), _) if layout.moving.iter().any(|it| it.record.is_aborted) => {
                    "arc on its way back".to_owned()
                }
                (Some(phase), _) => format!("move in {phase:?}"),
                (None, Some(ended)) if self.moves.layout.moving.is_some() && ended.is_aborted => {
                    "move aborted".to_owned()
                }
                (None, _) if self.moves.layout.moving.is_some() => {
                    format!("move ended with {} members", layout.members.len())
                }
                (None, _) => "member invited".to_owned(),
            });
        }
        let primaries_before: Vec<_> = (0..replicas.len()).map(|key| self.primaries(key)).collect();
        let before = std::mem::replace(&mut self.moves.layout, layout.clone());
        self.moves.left_while_lost.extend(&before.lost);
        self.moves.left_while_lost.retain(|node, _| !layout.has(*node));
        for machine in self.machines.iter().filter(|it| !layout.has(it.id)) {
            if let (Some(lost), Some(disk)) = (before.lost.get(&machine.id), machine.running_disk())
                && *lost != disk
            {
                self.moves.left_unlisted.insert(machine.id, disk);
            }
        }
        self.moves.ring = ring;
        (self.moves.generation, self.moves.version) = (metadata.head.generation, metadata.head.version);
        for ((key, replicas), holders) in self.history.keys.iter().zip(&replicas).zip(&mut self.moves.holders)
        {
            holders.extend(
                layout.nodes().filter(|node| replicas.holds(*node, token(key.keyspace_id, &key.key))),
            );
        }
        self.moves.replicas = replicas;
        self.follow_copies(metadata)?;
        if !self.disaster.destroyed.is_empty() {
            self.follow_disaster(&before, &primaries_before)?;
        }
        for node in 0..self.machines.len() {
            let machine = &mut self.machines[node];
            if let Some(newcomer) = layout.newcomers.get(&machine.id) {
                machine.invited_at = Some(newcomer.since);
                if std::mem::take(&mut machine.is_outside) {
                    let after = self.moves.rng.below(100_000);
                    self.schedule(after, Due::Undo(Undo::Restart { node }));
                }
            }
            let id = self.machines[node].id;
            if self.moves.dead == Some(node) && !layout.disks.contains_key(&id) {
                self.count("dead machine given up");
                let after = self.moves.rng.below(2_000_000);
                self.schedule(after, Due::Undo(Undo::Restart { node }));
                self.revive();
            }
        }
        Ok(())
    }

    /// Lets the dead machine start again, either empty or, contrary to the operator's declaration, with its
    /// old disk.
    pub(super) fn revive(&mut self) {
        let Some(node) = self.moves.dead.take() else { return };
        self.machines[node].was_declared_lost = true;
        match self.moves.rng.chance(500) {
            true => self.machines[node].replace_disk(SimFs::new(), false),
            false => self.history.losses.disk_aged(self.now_us, node),
        }
    }

    /// Checks a node that removes a key for which it is not a primary.
    pub(super) fn check_drop(
        &mut self,
        node: usize,
        key: KeyIndex,
        dropped: &KeyState,
        primaries: &[NodeId],
    ) -> Check {
        self.count("a former replica dropped a key");
        let last = self.machines[node].process.as_ref().map(|process| process.node.last_dot());
        if let Some(last) =
            last.filter(|last| !matches!(dropped, KeyState::Lww(_)) && dropped.seen().last(last.actor) > 0)
        {
            self.moves.ended.entry(key).or_default().push(last);
        }
        let storage_key = &self.history.keys[key].storage_key;
        let present = self.machines.iter().filter(|machine| {
            primaries.contains(&machine.id) && !self.moves.layout.lost.contains_key(&machine.id)
        });
        let held: Vec<_> = present
            .map(|machine| (machine.name.clone(), machine.durable_state(&self.options, storage_key)))
            .collect();
        let check = c32_moves::on_dropped(&self.history, &self.machines[node].name, key, dropped, &held);
        Exemption::CopyLost
            .excuse(check, self.lacks_copy_among(primaries) || self.is_declared_lost(&self.machines[node]))
    }

    /// Returns whether one of these members has lost its disk, and may not be repaired yet.
    pub(super) fn lacks_copy_among(&self, members: &[NodeId]) -> bool {
        let losses = &self.history.losses;
        (losses.is_at_risk() || !self.moves.layout.lost.is_empty())
            && losses.disk_losses().any(|(_, node)| members.contains(&self.machines[node].id))
    }

    /// Handles a node that reports that it has left: kills its process and wipes its disk.
    pub(super) fn machine_leaves(&mut self, node: usize) -> Check {
        let machine = &self.machines[node];
        // The change may have ended while the node was away, so that the layout no longer lists its disk.
        let was_lost = self.is_declared_lost(machine)
            || machine
                .running_disk()
                .is_some_and(|disk| self.moves.left_while_lost.get(&machine.id) == Some(&disk));
        // The keys of a keyspace that is gone for good are not handed over.
        let mut keys = machine.keys_on_disk();
        keys.retain(|key| !machine.must_purge(key));
        match c32_moves::on_left(&machine.name, &keys) {
            Err(_) if Exemption::DiskDeclaredLost.applies_if(was_lost) => {
                self.history.losses.disk_lost(self.now_us, node)
            }
            checked => checked?,
        }
        self.count("member left");
        self.kill(node, "KI", None);
        let is_invited = self.moves.layout.member(&self.machines[node].member).is_some();
        let machine = &mut self.machines[node];
        machine.replace_disk(SimFs::new(), false);
        (machine.is_outside, machine.was_declared_lost) = (!is_invited, false);
        self.boot(node)
    }

    /// After faults have stopped, waits for pending changes to end and makes every machine a member with
    /// keys.
    pub(super) fn settle_membership(&mut self) -> Check {
        if self.options.move_period_us == 0 {
            return Ok(());
        }
        let (mut since, troubled) = ((self.moves.version, 0), self.moves.version);
        for poll in 0..POLLS_MAX {
            let layout = &self.moves.layout;
            let witnesses = self
                .names(Admission::Member)
                .into_iter()
                .filter(|name| layout.member(name).is_some_and(|it| it.ring.weight == 0.0));
            let edits: Vec<Edit> = layout
                .default_edits()
                .into_iter()
                .chain(witnesses.map(|name| Edit::Weight(name, 1.0)))
                .collect();
            let has_newest = |machine: &Machine| {
                machine.process.as_ref().is_some_and(|process| {
                    process.joined && process.node.metadata().head.version == self.moves.version
                })
            };
            if since.0 != self.moves.version {
                since = (self.moves.version, poll);
            }
            let request = match &layout.moving {
                _ if (poll - since.1) % STUCK_POLLS >= STUCK_POLLS - 10 => {
                    Some(AdminRequest::Recover { lost: Vec::new() })
                }
                Some(moving) => (moving.is_paused || (poll - since.1) % STUCK_POLLS == 5)
                    .then_some(AdminRequest::Control(ChangeControl::Resume)),
                None if !layout.queued.is_empty() => None,
                None if self.invitation().is_some() => self.invitation(),
                None if !self.names(Admission::Invited).is_empty() => None,
                None if !edits.is_empty() => Some(self.commit(edits)),
                // A voter may have accepted a commit that nobody has chosen yet.
                None if self.moves.version == troubled => {
                    let change = ChangeId { version: troubled + 1, digest: CatalogDigest([0; 16]) };
                    Some(AdminRequest::GetOutcome { change })
                }
                None if self.machines.iter().all(has_newest) && poll - since.1 >= QUIET_POLLS => {
                    return Ok(());
                }
                None => None,
            };
            request.map_or(Ok(()), |request| self.send_to_any_member(request))?;
            self.run_for(POLL_US)?;
        }
        c32_moves::on_stall(&self.moves.layout, &self.describe_transfers())
    }

    /// Describes each machine's part in the change, for the report of a stall.
    pub(super) fn describe_transfers(&self) -> String {
        let describe = |machine: &Machine| {
            let node = machine.process.as_ref().map(|process| &process.node);
            let now = machine.now(self.now_us);
            let facts = node.map(|node| {
                (
                    node.metadata().head.version,
                    node.awaited(),
                    node.is_rebuilding(),
                    node.transfer(now),
                    node.hints(now),
                )
            });
            format!("  {} {:?} {facts:?}\n", machine.name, machine.id)
        };
        self.machines.iter().map(describe).collect()
    }
}
