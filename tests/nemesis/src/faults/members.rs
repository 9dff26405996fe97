//! Membership changes, each with a disturbance in one of its phases.
//!
//! ```text
//!   invite, start ─▶ preview ─▶ commit ─▶ chosen phase ─▶ disturbance ─▶ ended on all members ─▶ leavers exit
//! ```
//!
//! It is a violation if a change does not end, a leaving member keeps running, or two competing commits both
//! succeed. `operator` sends the requests, and `inflict` injects the faults.

use super::{Action, Fault, Kind, inflict::Nemesis, operator::Operator};
use crate::cluster::{
    MachineRole,
    network::{self, Direction},
};
use anyhow::{Context as _, ensure};
use merganser_client::proto::{
    Edit, Phase,
    edit::{self, Plain},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom, seq::SliceRandom};
use std::time::Duration;

/// With fewer members a lost disk may be the last copy of an acknowledged write.
pub(super) const MEMBERS_MIN: usize = 3;
/// The phases of a change that is not aborted.
pub(super) const PHASES: [Phase; 4] = [Phase::Copy, Phase::Join, Phase::Switch, Phase::Settled];

/// A planned change. The affected nodes are chosen once the members are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    /// The number of members afterwards, or `None` for a random edit.
    pub(super) size: Option<usize>,
    pub(super) disturbance: Disturbance,
    pub(super) seed: u64,
}

/// What happens during a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Disturbance {
    None,
    /// Another fault hits the node with this role, in this phase.
    Fault(Role, Phase, Box<Fault>),
    /// The change is aborted in this phase, and then committed again.
    Abort(Phase),
    /// A member is partitioned from the others, and a competing change is committed there at the same time.
    Rival,
    /// Another change is queued behind this one.
    Queue,
    /// A member is killed, declared lost and replaced. It is then restarted on its old disk.
    Death,
}

/// A member's role in a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Joiner,
    Donor,
    /// The voter that proposes the next phase.
    Rebalancer,
}

impl Role {
    pub(super) const ALL: [Role; 3] = [Role::Joiner, Role::Donor, Role::Rebalancer];

    fn name(self) -> &'static str {
        match self {
            Role::Joiner => "joiner",
            Role::Donor => "donor",
            Role::Rebalancer => "rebalancer",
        }
    }
}

/// The edits of a change, for the current members.
#[derive(Debug, Default)]
struct Edits {
    list: Vec<Edit>,
    joiners: Vec<usize>,
    leavers: Vec<usize>,
    /// The member whose weight changes.
    weighed: Option<usize>,
}

impl Edits {
    fn push(&mut self, node: usize, change: edit::Change) {
        self.list.push(Edit { node: network::name(node), change: Some(change) });
    }

    fn resize(members: &[usize], spares: &[usize], size: usize) -> Edits {
        let mut edits = Edits {
            joiners: spares.iter().copied().take(size.saturating_sub(members.len())).collect(),
            leavers: members.iter().copied().skip(size).collect(),
            ..Edits::default()
        };
        edits.joiners.clone().into_iter().for_each(|node| edits.push(node, edit::Change::Add(Plain {})));
        edits.leavers.clone().into_iter().for_each(|node| edits.push(node, edit::Change::Leave(Plain {})));
        edits
    }

    fn replace(leaver: usize, joiner: usize) -> Edits {
        let mut edits = Edits { joiners: vec![joiner], leavers: vec![leaver], ..Edits::default() };
        edits.push(leaver, edit::Change::ReplaceBy(network::name(joiner)));
        edits
    }

    /// Gives a member a new random weight.
    fn weigh(node: usize, rng: &mut StdRng) -> Edits {
        let mut edits = Edits { weighed: Some(node), ..Edits::default() };
        edits.push(node, edit::Change::Weight(rng.random_range(0.5..2.0)));
        edits
    }

    /// Chooses the edits of a change. `members` and `spares` must be shuffled.
    fn draw(change: &Change, members: &[usize], spares: &[usize], rng: &mut StdRng) -> Edits {
        let count = members.len();
        let needs_joiner =
            matches!(change.disturbance, Disturbance::Fault(Role::Joiner, ..) | Disturbance::Death);
        match (change.size, spares.first(), rng.random_range(u8::from(needs_joiner) * 2..4)) {
            (Some(size), ..) if size != count => Edits::resize(members, spares, size),
            (Some(_), ..) | (None, _, 0) => Edits::weigh(members[0], rng),
            (None, None, _) => Edits::resize(members, spares, count - 1),
            (None, Some(_), 1) if count > MEMBERS_MIN => Edits::resize(members, spares, count - 1),
            // The last spare machine is kept for a replacement.
            (None, Some(_), 1 | 2) if spares.len() > 1 && change.disturbance != Disturbance::Death => {
                Edits::resize(members, spares, count + 1)
            }
            (None, Some(spare), _) => Edits::replace(members[0], *spare),
        }
    }

    /// Returns the node in whose row the report draws the change.
    fn subject(&self) -> Option<usize> {
        self.joiners.first().or(self.leavers.first()).copied().or(self.weighed)
    }
}

impl Nemesis {
    /// Carries out one change, from the invitations to the exit of the last leaver.
    pub(super) async fn change_members(&self, change: &Change, length: Duration) -> anyhow::Result<()> {
        let mut rng = StdRng::seed_from_u64(change.seed);
        let mut members = self.cluster.members();
        let mut spares: Vec<usize> = (0..self.cluster.len()).filter(|node| !members.contains(node)).collect();
        members.shuffle(&mut rng);
        spares.shuffle(&mut rng);
        let mut edits = Edits::draw(change, &members, &spares, &mut rng);
        let subject = edits.subject().context("a change affects at least one node")?;
        let entry = self.log.begin(Kind::Members, subject, "a change is prepared".into(), self.clock.now());
        let done = async {
            let operator = Operator::new(&self.cluster, self.rebuild.timeout);
            for joiner in &edits.joiners {
                operator.invite(*joiner, None).await?;
                self.log.comes_up(*joiner, self.clock.now());
            }
            let dead = self.kill_replaced(change, &mut edits).await?;
            let death = dead.map(|dead| {
                self.log.begin(Kind::Kill, dead, "kill -9, to be replaced".into(), self.clock.now())
            });
            edits.leavers.iter().for_each(|leaver| self.cluster.set_role(*leaver, MachineRole::Leaving));
            let plan = self.commit_with_rival(&operator, change, &edits, &members, (entry, length)).await?;
            self.disturb(&operator, change, &edits, (&plan, entry), &mut rng).await?;
            operator.ended(&plan).await?;
            if let Some((dead, death)) = dead.zip(death) {
                self.log.end(death, self.clock.now());
                self.log.note(entry, format!("{} is started again on its old disk", network::name(dead)));
                self.cluster.node(dead).lock().await.start()?;
            }
            for leaver in &edits.leavers {
                operator.left(*leaver).await?;
                self.log.goes_down(*leaver, self.clock.now());
            }
            anyhow::Ok(())
        };
        let done = done.await;
        self.log.end(entry, self.clock.now());
        done
    }

    /// Kills the member that is being replaced, if the change calls for that and a disk loss is tolerable.
    /// Adds an edit that declares its disk lost.
    async fn kill_replaced(&self, change: &Change, edits: &mut Edits) -> anyhow::Result<Option<usize>> {
        let ([dead], [_]) = (edits.leavers.as_slice(), edits.joiners.as_slice()) else { return Ok(None) };
        let dead = *dead;
        if change.disturbance != Disturbance::Death || !self.may_lose_data().await {
            return Ok(None);
        }
        self.kill(dead).await?;
        edits.push(dead, edit::Change::Lose(Plain {}));
        edits.list.rotate_right(1);
        Ok(Some(dead))
    }

    /// Commits the edits and returns their plan. With `Disturbance::Rival`, it also commits other edits
    /// concurrently at a partitioned member.
    async fn commit_with_rival(
        &self,
        operator: &Operator<'_>,
        change: &Change,
        edits: &Edits,
        members: &[usize],
        (entry, length): (usize, Duration),
    ) -> anyhow::Result<String> {
        let preview = operator.preview(&edits.list).await?;
        self.log.describe(entry, preview.edits.join(", "));
        let has_rival = change.disturbance == Disturbance::Rival
            && self.cluster.capabilities.partition
            && members.len() >= MEMBERS_MIN;
        let Some(&alone) = members.last().filter(|_| has_rival) else {
            return operator.commit(&edits.list, &preview.plan).await.map(|()| preview.plan);
        };
        let rival = Edits::weigh(alone, &mut StdRng::seed_from_u64(!change.seed)).list;
        let rival_plan = operator.preview(&rival).await?.plan;
        let others: Vec<usize> = (0..self.cluster.len()).filter(|other| *other != alone).collect();
        let partition_entry =
            self.log.begin(Kind::Part, alone, "partitioned for a competing commit".into(), self.clock.now());
        self.cluster.network.block(alone, &others, Direction::Both)?;
        let (own, theirs) = tokio::join!(
            operator.commit(&edits.list, &preview.plan),
            operator.commit_once(alone, &rival, &rival_plan)
        );
        self.quiet(length).await;
        self.cluster.network.heal(alone)?;
        self.log.end(partition_entry, self.clock.now());
        let name = network::name(alone);
        match theirs {
            Ok(()) => self.log.violate(
                "C31",
                &name,
                "it committed a change while partitioned from the others".into(),
            ),
            Err(error) => self
                .log
                .note(entry, format!("{name}, partitioned, rejects a competing commit: {}", error.what())),
        }
        own.map(|()| preview.plan)
    }

    /// Applies the disturbance once the change has reached the chosen phase. If that phase ends unobserved,
    /// the next one is used.
    async fn disturb(
        &self,
        operator: &Operator<'_>,
        change: &Change,
        edits: &Edits,
        (plan, entry): (&str, usize),
        rng: &mut StdRng,
    ) -> anyhow::Result<()> {
        match &change.disturbance {
            Disturbance::Fault(role, phase, fault) => {
                if fault.kind.loses_data() && !self.is_fully_replicated_with(edits) {
                    return Ok(());
                }
                let Some((phase, rebalancer)) = operator.reached(plan, *phase).await? else { return Ok(()) };
                let mut old = self.cluster.members();
                old.retain(|node| !edits.joiners.contains(node));
                let donors = if edits.leavers.is_empty() { &old } else { &edits.leavers };
                let (role, victim) = match (role, edits.joiners.choose(rng)) {
                    (Role::Rebalancer, _) => (Role::Rebalancer, rebalancer),
                    (Role::Joiner, Some(joiner)) => (Role::Joiner, *joiner),
                    _ => (Role::Donor, *donors.choose(rng).context("a cluster has members")?),
                };
                self.log.note(
                    entry,
                    format!("{} of the {} in {}", fault.kind.name(), role.name(), name_of(phase)),
                );
                self.inject(&fault.aimed_at(victim, &self.cluster.members())).await
            }
            Disturbance::Abort(phase) => {
                let Some((phase, _)) = operator.reached(plan, *phase).await? else { return Ok(()) };
                let refusal = operator.abort().await.err();
                if !operator.ended(plan).await?.aborted {
                    let refusal = refusal.context("an abort was acknowledged, but the change continued")?;
                    self.log.note(entry, format!("not aborted in {}: {}", name_of(phase), refusal.what()));
                    return Ok(());
                }
                self.log.note(entry, format!("aborted in {}, and committed again", name_of(phase)));
                let again = operator.preview(&edits.list).await?.plan;
                operator.commit(&edits.list, &again).await?;
                ensure!(!operator.ended(&again).await?.aborted, "a change was aborted without a request");
                Ok(())
            }
            Disturbance::Queue => {
                let stays = |node: &usize| !edits.leavers.contains(node);
                let weighed = self.cluster.members().into_iter().rfind(stays).context("a member stays")?;
                let queued = operator.queue(&Edits::weigh(weighed, rng).list).await?;
                let ended = operator.ended(&queued).await?;
                ensure!(!ended.aborted, "a queued change never began: {}", ended.refusal);
                self.log.note(entry, format!("queued behind it: {}", ended.summary));
                Ok(())
            }
            Disturbance::None | Disturbance::Rival | Disturbance::Death => Ok(()),
        }
    }

    /// Returns whether every key has three complete copies both before and after the edits.
    fn is_fully_replicated_with(&self, edits: &Edits) -> bool {
        let changing = edits.joiners.len().max(edits.leavers.len());
        self.rebuild.is_idle() && self.cluster.members().len() >= MEMBERS_MIN + changing
    }
}

pub(super) fn name_of(phase: Phase) -> String {
    phase.as_str_name().trim_start_matches("PHASE_").to_lowercase()
}

impl Fault {
    /// Maps a planned fault, whose nodes are indexes into a fixed-length list, onto the current members.
    pub(super) fn among(&self, members: &[usize]) -> Fault {
        self.aimed_at(members[self.node % members.len()], members)
    }

    fn aimed_at(&self, node: usize, members: &[usize]) -> Fault {
        let others: Vec<usize> = members.iter().copied().filter(|other| *other != node).collect();
        // Map the planned indexes onto the other members, as far as there are any.
        let others_at = |places: &[usize]| {
            let places = places.iter().filter(|place| **place != self.node && !others.is_empty());
            let at = |place: &usize| others[(place - usize::from(*place > self.node)) % others.len()];
            places.map(at).collect::<std::collections::BTreeSet<usize>>()
        };
        let action = match &self.action {
            Action::Cut { peers, direction } => {
                let peers =
                    if peers.len() > 1 { others.clone() } else { others_at(peers).into_iter().collect() };
                Action::Cut { peers, direction: *direction }
            }
            Action::Part { minority } => {
                let mut minority = others_at(minority);
                minority.insert(node);
                Action::Part { minority: minority.into_iter().collect() }
            }
            action => action.clone(),
        };
        Fault { node, action, ..*self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::Plan;

    #[test]
    fn a_fault_among_the_first_members_is_the_drawn_one_and_among_others_strikes_only_those() {
        for fault in Plan::new(3, vec![Kind::Cut, Kind::Part, Kind::Kill], 5, false).take(60) {
            assert_eq!(fault.among(&[0, 1, 2, 3, 4]), fault);
            for members in [&[6][..], &[1, 4, 6]] {
                let Fault { node, action, .. } = fault.among(members);
                let named = match action {
                    Action::Cut { peers, .. } => peers,
                    Action::Part { minority } => minority,
                    _ => Vec::new(),
                };
                assert!(named.iter().chain([&node]).all(|named| members.contains(named)), "{fault:?}");
            }
        }
    }

    #[test]
    fn drawn_edits_keep_three_members_and_a_spare_machine() {
        let (mut rng, mut count) = (StdRng::seed_from_u64(1), 3);
        for fault in Plan::new(1, vec![Kind::Members], 3, false).take(500) {
            let Action::Members(change) = fault.action else { panic!("{fault:?}") };
            let (members, spares): (Vec<usize>, Vec<usize>) = (0..6).partition(|node| *node < count);
            let edits = Edits::draw(&change, &members, &spares, &mut rng);
            count = count + edits.joiners.len() - edits.leavers.len();
            assert!((MEMBERS_MIN..6).contains(&count) && !edits.list.is_empty(), "{edits:?}");
        }
    }
}
