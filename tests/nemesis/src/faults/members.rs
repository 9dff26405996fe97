//! Changes of members, each with some trouble in one of its phases.
//!
//! ```text
//!   invite, start ─▶ preview ─▶ commit ─▶ the drawn phase ─▶ trouble ─▶ the end at all members ─▶ leavers end by themselves
//! ```
//!
//! In: a drawn change. Out: another set of members, and what the cluster did that it must not: a change that does not end, a leaver that
//! stays, two commits that both hold. Absent: how an operator asks (`operator`); the faults themselves (`inflict`).

use super::{Deed, Fault, Kind, inflict::Nemesis, operator::Operator};
use crate::cluster::{
    Standing,
    network::{self, Direction},
};
use anyhow::{Context as _, ensure};
use merganser_client::proto::{
    Edit, Phase,
    edit::{self, Plain},
};
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom, seq::SliceRandom};
use std::time::Duration;

/// With fewer members a lost disk may be the last copy of an acknowledged write.
pub(super) const MEMBERS_MIN: usize = 3;
/// The phases of a change that is not aborted.
pub(super) const PHASES: [Phase; 4] = [Phase::Copy, Phase::Join, Phase::Switch, Phase::Settled];

/// A change to come. Whom it concerns is drawn when the members are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    /// How many members there are afterwards; None: an edit is drawn.
    pub(super) size: Option<usize>,
    pub(super) trouble: Trouble,
    pub(super) dice: u64,
}

/// What happens beside a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    None,
    /// Another fault strikes whoever has this role, in this phase.
    Fault(Role, Phase, Box<Fault>),
    /// The change is aborted in this phase, and then committed again.
    Abort(Phase),
    /// A member is cut off, and another change is committed there at the same time.
    Rival,
    /// Another change is queued behind it.
    Queue,
    /// A member dies for good and is replaced. Its disk comes back afterwards.
    Death,
}

/// What a member is to a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Joiner,
    Donor,
    /// The voter that proposes the next phase.
    Steward,
}

impl Role {
    pub(super) const ALL: [Role; 3] = [Role::Joiner, Role::Donor, Role::Steward];

    fn name(self) -> &'static str {
        match self {
            Role::Joiner => "joiner",
            Role::Donor => "donor",
            Role::Steward => "steward",
        }
    }
}

/// A change among the present members.
#[derive(Debug, Default)]
struct Edits {
    list: Vec<Edit>,
    joiners: Vec<usize>,
    leavers: Vec<usize>,
    /// Who gets another weight.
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

    /// The weight is one that the member does not have yet.
    fn weigh(node: usize, dice: &mut StdRng) -> Edits {
        let mut edits = Edits { weighed: Some(node), ..Edits::default() };
        edits.push(node, edit::Change::Weight(dice.random_range(0.5..2.0)));
        edits
    }

    /// `members` and `spares` are shuffled.
    fn draw(change: &Change, members: &[usize], spares: &[usize], dice: &mut StdRng) -> Edits {
        let count = members.len();
        let needs_joiner = matches!(change.trouble, Trouble::Fault(Role::Joiner, ..) | Trouble::Death);
        match (change.size, spares.first(), dice.random_range(u8::from(needs_joiner) * 2..4)) {
            (Some(size), ..) if size != count => Edits::resize(members, spares, size),
            (Some(_), ..) | (None, _, 0) => Edits::weigh(members[0], dice),
            (None, None, _) => Edits::resize(members, spares, count - 1),
            (None, Some(_), 1) if count > MEMBERS_MIN => Edits::resize(members, spares, count - 1),
            // The last spare machine is kept for a replacement.
            (None, Some(_), 1 | 2) if spares.len() > 1 && change.trouble != Trouble::Death => {
                Edits::resize(members, spares, count + 1)
            }
            (None, Some(spare), _) => Edits::replace(members[0], *spare),
        }
    }

    /// In whose row of the report the change is drawn.
    fn subject(&self) -> Option<usize> {
        self.joiners.first().or(self.leavers.first()).copied().or(self.weighed)
    }
}

impl Nemesis {
    /// One change, from the invitations to the exit of the last leaver.
    pub(super) async fn change_members(&self, change: &Change, length: Duration) -> anyhow::Result<()> {
        let mut dice = StdRng::seed_from_u64(change.dice);
        let mut members = self.cluster.members();
        let mut spares: Vec<usize> = (0..self.cluster.len()).filter(|node| !members.contains(node)).collect();
        members.shuffle(&mut dice);
        spares.shuffle(&mut dice);
        let mut edits = Edits::draw(change, &members, &spares, &mut dice);
        let subject = edits.subject().context("a change concerns somebody")?;
        let entry = self.log.begin(Kind::Members, subject, "a change is prepared".into(), self.clock.now());
        let done = async {
            let operator = Operator::new(&self.cluster, self.refill.patience);
            for joiner in &edits.joiners {
                operator.invite(*joiner).await?;
                self.log.comes_up(*joiner, self.clock.now());
            }
            let dead = self.dies(change, &mut edits).await?;
            let death = dead.map(|dead| {
                self.log.begin(Kind::Kill, dead, "kill -9, to be replaced".into(), self.clock.now())
            });
            edits.leavers.iter().for_each(|leaver| self.cluster.stands(*leaver, Standing::Leaving));
            let plan = self.commit_beside(&operator, change, &edits, &members, (entry, length)).await?;
            self.trouble(&operator, change, &edits, (&plan, entry), &mut dice).await?;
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

    /// Kills the member that is replaced, where the change says so and the atlas allows it. The edits lose its disk then.
    async fn dies(&self, change: &Change, edits: &mut Edits) -> anyhow::Result<Option<usize>> {
        let ([dead], [_]) = (edits.leavers.as_slice(), edits.joiners.as_slice()) else { return Ok(None) };
        let dead = *dead;
        if change.trouble != Trouble::Death || !self.may_lose_data().await {
            return Ok(None);
        }
        self.kill(dead).await?;
        edits.push(dead, edit::Change::Lose(Plain {}));
        edits.list.rotate_right(1);
        Ok(Some(dead))
    }

    /// Commits the edits, and answers their plan. A rival commits other edits at the same time, at a member that is cut off.
    async fn commit_beside(
        &self,
        operator: &Operator<'_>,
        change: &Change,
        edits: &Edits,
        members: &[usize],
        (entry, length): (usize, Duration),
    ) -> anyhow::Result<String> {
        let preview = operator.preview(&edits.list).await?;
        self.log.describe(entry, preview.edits.join(", "));
        let has_rival =
            change.trouble == Trouble::Rival && self.cluster.rights.cut && members.len() >= MEMBERS_MIN;
        let Some(&alone) = members.last().filter(|_| has_rival) else {
            return operator.commit(&edits.list, &preview.plan).await.map(|()| preview.plan);
        };
        let rival = Edits::weigh(alone, &mut StdRng::seed_from_u64(!change.dice)).list;
        let rival_plan = operator.preview(&rival).await?.plan;
        let others: Vec<usize> = (0..self.cluster.len()).filter(|other| *other != alone).collect();
        let cut = self.log.begin(Kind::Part, alone, "cut off for a rival commit".into(), self.clock.now());
        self.cluster.network.cut(alone, &others, Direction::Both)?;
        let (own, theirs) = tokio::join!(
            operator.commit(&edits.list, &preview.plan),
            operator.commit_once(alone, &rival, &rival_plan)
        );
        self.quiet(length).await;
        self.cluster.network.heal(alone)?;
        self.log.end(cut, self.clock.now());
        let name = network::name(alone);
        match theirs {
            Ok(()) => self.log.violate("C31", &name, "it has committed a change while it was cut off".into()),
            Err(error) => {
                self.log.note(entry, format!("{name}, cut off, says to a rival commit: {}", error.what()))
            }
        }
        own.map(|()| preview.plan)
    }

    /// What happens once the change has come to the drawn phase. A phase may be over before anybody has seen it: then the next one counts.
    async fn trouble(
        &self,
        operator: &Operator<'_>,
        change: &Change,
        edits: &Edits,
        (plan, entry): (&str, usize),
        dice: &mut StdRng,
    ) -> anyhow::Result<()> {
        match &change.trouble {
            Trouble::Fault(role, phase, fault) => {
                if fault.kind.loses_data() && !self.is_whole_with(edits) {
                    return Ok(());
                }
                let Some((phase, steward)) = operator.reached(plan, *phase).await? else { return Ok(()) };
                let mut old = self.cluster.members();
                old.retain(|node| !edits.joiners.contains(node));
                let donors = if edits.leavers.is_empty() { &old } else { &edits.leavers };
                let (role, victim) = match (role, edits.joiners.choose(dice)) {
                    (Role::Steward, _) => (Role::Steward, steward),
                    (Role::Joiner, Some(joiner)) => (Role::Joiner, *joiner),
                    _ => (Role::Donor, *donors.choose(dice).context("a cluster has members")?),
                };
                self.log.note(
                    entry,
                    format!("{} of the {} in {}", fault.kind.name(), role.name(), name_of(phase)),
                );
                self.one(&fault.aimed_at(victim, &self.cluster.members())).await
            }
            Trouble::Abort(phase) => {
                let Some((phase, _)) = operator.reached(plan, *phase).await? else { return Ok(()) };
                let refusal = operator.abort().await.err();
                if !operator.ended(plan).await?.aborted {
                    let refusal = refusal.context("an abort was acknowledged, and the change went on")?;
                    self.log.note(entry, format!("not aborted in {}: {}", name_of(phase), refusal.what()));
                    return Ok(());
                }
                self.log.note(entry, format!("aborted in {}, and committed again", name_of(phase)));
                let again = operator.preview(&edits.list).await?.plan;
                operator.commit(&edits.list, &again).await?;
                ensure!(!operator.ended(&again).await?.aborted, "a change was aborted by nobody");
                Ok(())
            }
            Trouble::Queue => {
                let stays = |node: &usize| !edits.leavers.contains(node);
                let weighed = self.cluster.members().into_iter().rfind(stays).context("a member stays")?;
                let queued = operator.queue(&Edits::weigh(weighed, dice).list).await?;
                let ended = operator.ended(&queued).await?;
                ensure!(!ended.aborted, "a change that has waited never began: {}", ended.refusal);
                self.log.note(entry, format!("queued behind it: {}", ended.summary));
                Ok(())
            }
            Trouble::None | Trouble::Rival | Trouble::Death => Ok(()),
        }
    }

    /// Whether every key has three whole copies before the edits and after them.
    fn is_whole_with(&self, edits: &Edits) -> bool {
        let apart = edits.joiners.len().max(edits.leavers.len());
        self.refill.is_idle() && self.cluster.members().len() >= MEMBERS_MIN + apart
    }
}

fn name_of(phase: Phase) -> String {
    phase.as_str_name().trim_start_matches("PHASE_").to_lowercase()
}

impl Fault {
    /// The same fault among the present members. The plan has drawn places in a list of a fixed length.
    pub(super) fn among(&self, members: &[usize]) -> Fault {
        self.aimed_at(members[self.node % members.len()], members)
    }

    fn aimed_at(&self, node: usize, members: &[usize]) -> Fault {
        let others: Vec<usize> = members.iter().copied().filter(|other| *other != node).collect();
        // Of the drawn places, as many others as there are.
        let others_at = |places: &[usize]| {
            let places = places.iter().filter(|place| **place != self.node && !others.is_empty());
            let at = |place: &usize| others[(place - usize::from(*place > self.node)) % others.len()];
            places.map(at).collect::<std::collections::BTreeSet<usize>>()
        };
        let deed = match &self.deed {
            Deed::Cut { peers, direction } => {
                let peers =
                    if peers.len() > 1 { others.clone() } else { others_at(peers).into_iter().collect() };
                Deed::Cut { peers, direction: *direction }
            }
            Deed::Part { minority } => {
                let mut minority = others_at(minority);
                minority.insert(node);
                Deed::Part { minority: minority.into_iter().collect() }
            }
            deed => deed.clone(),
        };
        Fault { node, deed, ..*self }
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
                let Fault { node, deed, .. } = fault.among(members);
                let named = match deed {
                    Deed::Cut { peers, .. } => peers,
                    Deed::Part { minority } => minority,
                    _ => Vec::new(),
                };
                assert!(named.iter().chain([&node]).all(|named| members.contains(named)), "{fault:?}");
            }
        }
    }

    #[test]
    fn drawn_edits_keep_three_members_and_a_spare_machine() {
        let (mut dice, mut count) = (StdRng::seed_from_u64(1), 3);
        for fault in Plan::new(1, vec![Kind::Members], 3, false).take(500) {
            let Deed::Members(change) = fault.deed else { panic!("{fault:?}") };
            let (members, spares): (Vec<usize>, Vec<usize>) = (0..6).partition(|node| *node < count);
            let edits = Edits::draw(&change, &members, &spares, &mut dice);
            count = count + edits.joiners.len() - edits.leavers.len();
            assert!((MEMBERS_MIN..6).contains(&count) && !edits.list.is_empty(), "{edits:?}");
        }
    }
}
