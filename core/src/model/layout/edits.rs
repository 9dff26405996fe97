//! Membership edits, and the change that results from them.
//!
//! Edits are applied in order. The result is either the layout in which the change has begun, with a digest
//! that identifies it, or a refusal that gives the reason and what to do. Liveness is not considered here,
//! and `preview` computes what the change would move.

use super::members::Admission;
use super::{Layout, Move, MoveRecord, Phase};
use crate::base::id::{DiskId, Millis, NodeId};
use crate::base::ring::{
    self, Arcs, Datacenter, ReplicationFactor, RingArc, RingNode, TokenFunction, WEIGHT_MAX,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

/// Maximum length of a zone name.
pub const ZONE_BYTES_MAX: usize = 64;
/// Maximum length of the stored summary of a change.
const SUMMARY_CHARS_MAX: usize = 400;
/// What follows a member's name in the refusal of a change that would give it keys.
const IS_LOST: &str = " is lost and cannot receive keys";

/// One edit of the membership or of a replication factor. Members and keyspaces are identified by name.
///
/// The `Debug` output is hashed into [`PlanDigest`], so renaming a variant changes digests.
#[derive(Clone, Debug, PartialEq)]
pub enum Edit {
    /// Makes a candidate a member, with weight 1 unless another edit sets it.
    Add(String),
    /// Decommissions a member: it hands over its keys and then leaves the cluster.
    Leave(String),
    /// Sets a member's share of the keys, relative to the others. With weight 0 it is a witness.
    Weight(String, f64),
    /// Sets a member's zone.
    Zone(String, String),
    /// Replaces the first member with the second, a candidate. No other keys move.
    Replace(String, String),
    /// Declares that a member is stopped and its disk will never return. Changes no longer wait for it.
    Lose(String),
    /// Like `Lose`, for all members of a datacenter.
    LoseDatacenter(Datacenter),
    /// Sets a keyspace's replication factor.
    Copies(String, ReplicationFactor),
    /// Sets the number of copies in each of a keyspace's datacenters. It is turned into `Copies` before it is
    /// applied or queued.
    CopiesInEach(String, u32),
}

impl Edit {
    /// Returns whether the edit only declares disks lost, which moves no keys.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self, Edit::Lose(_) | Edit::LoseDatacenter(_))
    }
}

impl fmt::Display for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Edit::Add(name) => write!(f, "add {name}"),
            Edit::Leave(name) => write!(f, "leave {name}"),
            Edit::Weight(name, weight) => write!(f, "weight {name}={weight}"),
            Edit::Zone(name, zone) => write!(f, "zone {name}={zone}"),
            Edit::Replace(old, new) => write!(f, "replace {old}={new}"),
            Edit::Lose(name) => write!(f, "lose {name}"),
            Edit::LoseDatacenter(datacenter) => write!(f, "lose-datacenter {datacenter}"),
            Edit::Copies(keyspace, factor) => write!(f, "copies {keyspace}:{factor}"),
            Edit::CopiesInEach(keyspace, n) => write!(f, "copies {keyspace}:{n}"),
        }
    }
}

/// Identifies a list of edits on one plan. A commit must present the digest of its preview, so that only what
/// was previewed is applied. Its text form is 8 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlanDigest(pub u32);

impl PlanDigest {
    pub(super) fn of(words: &str) -> PlanDigest {
        let hash = blake3::hash(words.as_bytes());
        PlanDigest(u32::from_be_bytes(std::array::from_fn(|index| hash.as_bytes()[index])))
    }
}

impl MoveRecord {
    /// Creates the record of edits that are committed at time `at`.
    pub(super) fn new(digest: PlanDigest, edits: &[Edit], at: Millis) -> MoveRecord {
        let summary = edits.iter().map(Edit::to_string).collect::<Vec<_>>().join(", ");
        let summary = if edits.is_empty() { "even the shares" } else { &summary };
        let summary = summary.chars().take(SUMMARY_CHARS_MAX).collect();
        MoveRecord { digest, summary, is_aborted: false, refusal: None, began: at, since: at }
    }

    /// Says in the summary that this move is the first of two, and returns the record of the second.
    pub(super) fn divide(&mut self) -> MoveRecord {
        let second = MoveRecord { summary: format!("{}; step 2 of 2", self.summary), ..self.clone() };
        self.summary.push_str("; step 1 of 2, one copy in each new datacenter");
        second
    }

    /// Marks a queued change as refused for this reason.
    pub(super) fn refused(self, reason: &str) -> MoveRecord {
        MoveRecord {
            is_aborted: true,
            refusal: Some(reason.chars().take(SUMMARY_CHARS_MAX).collect()),
            ..self
        }
    }
}

impl fmt::Display for PlanDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl FromStr for PlanDigest {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<PlanDigest, &'static str> {
        let digest = u32::from_str_radix(text, 16).ok().map(PlanDigest);
        digest
            .filter(|digest| digest.to_string() == text)
            .ok_or("must be the 8 digits that the preview printed")
    }
}

/// The members' roles after the edits that have been applied so far.
struct RoleDraft<'a> {
    layout: &'a Layout,
    roles: BTreeMap<NodeId, RingNode>,
    copies: BTreeMap<String, ReplicationFactor>,
    joiners: BTreeSet<NodeId>,
    leavers: BTreeSet<NodeId>,
}

impl Layout {
    /// Returns the default edits, which add all candidates.
    pub fn default_edits(&self) -> Vec<Edit> {
        let candidates =
            self.members.iter().filter(|member| self.admission(member.ring.id) == Admission::Candidate);
        candidates.map(|member| Edit::Add(member.name.clone())).collect()
    }

    /// Returns why a queued change never began. The stored reason may advise what to do about a lost member, which
    /// is left out once that member has left or returned.
    pub fn refusal_of(&self, record: &MoveRecord) -> Option<String> {
        let refusal = record.refusal.as_ref()?;
        Some(match refusal.split_once(IS_LOST) {
            Some((name, _)) if !self.is_absent(NodeId::from_name(name)) => {
                format!("{name} was lost when the change was due")
            }
            _ => refusal.clone(),
        })
    }

    /// Returns the digest of these edits on this layout.
    pub fn digest_of(&self, edits: &[Edit]) -> PlanDigest {
        PlanDigest::of(&format!("{} {:?} {edits:?}", self.plan.0, self.lost))
    }

    /// Returns the layout after these edits are committed at time `at`. `disk_of` returns a member's last
    /// known disk.
    pub(crate) fn edited(
        &self,
        edits: &[Edit],
        at: Millis,
        disk_of: impl Fn(NodeId) -> Option<DiskId>,
    ) -> Result<Layout, String> {
        let mut next = self.clone();
        for name in self.lost_by(edits) {
            let node = self.role_of(name)?.id;
            match disk_of(node).or(self.disks.get(&node).copied()) {
                Some(disk) if !self.is_invited(node) => next.lose(node, disk),
                _ => return Err(format!("{name} has no disk that could be lost; let it leave")),
            }
        }
        if next.voters.iter().filter(|node| !next.is_absent(**node)).count() < next.votes_needed() {
            return Err("most voters would be lost; see `merganser cluster recover --help`".into());
        }
        if !edits.is_empty() && edits.iter().all(Edit::is_loss) {
            return Ok(next);
        }
        if let Some(MoveRecord { summary, .. }) = self.pending().next() {
            if edits.iter().any(Edit::is_loss) {
                return Err(format!(
                    "another change is under way ({summary}); commit the loss alone first, and then run \
                     `merganser cluster status` for the next step"
                ));
            }
            return Err(format!(
                "another change is under way ({summary}); wait for it to end, pass --queue, or run \
                 `merganser cluster abort`"
            ));
        }
        let mut draft = RoleDraft {
            layout: &next,
            roles: BTreeMap::new(),
            copies: BTreeMap::new(),
            joiners: BTreeSet::new(),
            leavers: BTreeSet::new(),
        };
        edits.iter().try_for_each(|edit| draft.apply(edit))?;
        // A replacement moves no other keys, and neither does an edit of a member that has no keys.
        let moves_keys = |role: &&RingNode| {
            draft.roles.get(&role.id).is_some_and(|edited| edited.weight > 0.0 || role.weight > 0.0)
        };
        let edited = next.members.iter().map(|member| &member.ring).filter(moves_keys);
        let edited: BTreeSet<Datacenter> = edited.map(|role| role.datacenter).collect();
        let keeps_shares =
            |edit: &Edit| edit.is_loss() || matches!(edit, Edit::Replace(..) | Edit::Copies(..));
        if edits.is_empty() {
            draft.balance(&next.datacenters());
        } else if !edits.iter().all(keeps_shares) {
            draft.balance(&edited);
        }
        draft.check()?;
        let RoleDraft { roles, copies, joiners, leavers, .. } = draft;
        let record = MoveRecord::new(self.digest_of(edits), edits, at);
        let (phase, arc, moved) = (Phase::Copy, RingArc::WHOLE, Arcs::NONE);
        next.moving =
            Some(Move { phase, arc, moved, roles, copies, joiners, leavers, is_paused: false, record });
        Ok(next)
    }

    /// Returns the names of the members whose disks these edits declare lost.
    pub(crate) fn lost_by<'a>(&'a self, edits: &'a [Edit]) -> Vec<&'a str> {
        let mut names = Vec::new();
        for edit in edits {
            match edit {
                Edit::Lose(name) => names.push(name.as_str()),
                Edit::LoseDatacenter(datacenter) => {
                    let is_lost =
                        |role: &RingNode| role.datacenter == *datacenter && !self.is_invited(role.id);
                    let members = self.members.iter().filter(|member| is_lost(&member.ring));
                    names.extend(members.map(|member| member.name.as_str()));
                }
                _ => {}
            }
        }
        names
    }

    fn role_of(&self, name: &str) -> Result<&RingNode, String> {
        let missing =
            || format!("there is no member {name:?}; invite it with `merganser cluster invite {name}`");
        self.member(name).map(|member| &member.ring).ok_or_else(missing)
    }
}

impl RoleDraft<'_> {
    fn apply(&mut self, edit: &Edit) -> Result<(), String> {
        match edit {
            Edit::Add(name) => self.join(name)?.weight = 1.0,
            Edit::Leave(name) => self.leave(name)?,
            Edit::Weight(_, weight) if !(0.0..=WEIGHT_MAX).contains(weight) => {
                return Err(format!("a weight must be 0 to {WEIGHT_MAX}, is {weight}"));
            }
            Edit::Weight(name, weight) => self.member(name)?.weight = *weight,
            Edit::Zone(_, zone) if zone.len() > ZONE_BYTES_MAX => {
                return Err(format!("a zone must have at most {ZONE_BYTES_MAX} bytes"));
            }
            Edit::Zone(name, zone) => self.member(name)?.zone.clone_from(zone),
            Edit::Replace(old, new) => {
                let old_role = self.member(old)?.clone();
                let role = self.join(new)?;
                if role.datacenter != old_role.datacenter {
                    return Err(format!(
                        "{new} is in {}, so it cannot replace {old} in {1}; invite a node with --datacenter {1}",
                        role.datacenter, old_role.datacenter
                    ));
                }
                *role = RingNode { id: role.id, ..old_role };
                self.leave(old)?;
            }
            Edit::Copies(keyspace, factor) => drop(self.copies.insert(keyspace.clone(), factor.clone())),
            Edit::CopiesInEach(keyspace, _) => {
                return Err(format!("the datacenters of {keyspace} are unknown"));
            }
            Edit::Lose(_) | Edit::LoseDatacenter(_) => {}
        }
        Ok(())
    }

    fn role(&mut self, name: &str) -> Result<&mut RingNode, String> {
        let role = self.layout.role_of(name)?;
        if self.leavers.contains(&role.id) {
            return Err(format!("{name} leaves by an earlier edit"));
        }
        Ok(self.roles.entry(role.id).or_insert_with(|| role.clone()))
    }

    /// Returns the role of a node that is a member or becomes one.
    fn member(&mut self, name: &str) -> Result<&mut RingNode, String> {
        let node = self.layout.role_of(name)?.id;
        if self.layout.admission(node) != Admission::Member && !self.joiners.contains(&node) {
            return Err(format!("{name} is not a member yet; add it too"));
        }
        self.role(name)
    }

    fn join(&mut self, name: &str) -> Result<&mut RingNode, String> {
        let node = self.layout.role_of(name)?.id;
        match self.layout.admission(node) {
            Admission::Invited => {
                Err(format!("{name} has not joined yet; start it with `merganser serve --join TOKEN`"))
            }
            Admission::Candidate if self.joiners.insert(node) => self.role(name),
            Admission::Candidate => Err(format!("{name} is added twice")),
            Admission::Member => Err(format!("{name} is a member already")),
        }
    }

    fn leave(&mut self, name: &str) -> Result<(), String> {
        let role = self.role(name)?;
        role.weight = 0.0;
        let node = role.id;
        self.leavers.insert(node);
        if self.joiners.contains(&node) {
            Err(format!("{name} cannot be added and leave in the same change"))
        } else {
            Ok(())
        }
    }

    /// Trims the members of these datacenters whose shares would be uneven. Does nothing under the token function
    /// in which a new weight moves every ring token.
    fn balance(&mut self, datacenters: &BTreeSet<Datacenter>) {
        if self.layout.tokens == TokenFunction::Nested {
            let present = self.layout.members.iter().map(|member| &member.ring);
            let present = present.filter(|role| datacenters.contains(&role.datacenter));
            let mut roles = present.map(|role| self.roles.get(&role.id).unwrap_or(role).clone()).collect();
            ring::balance(&mut roles);
            self.roles.extend(roles.into_iter().map(|role| (role.id, role)));
        }
    }

    /// Validates the change as a whole.
    fn check(&mut self) -> Result<(), String> {
        let layout = self.layout;
        self.roles.retain(|_, role| layout.members.iter().all(|member| member.ring != *role));
        if self.roles.is_empty()
            && self.copies.is_empty()
            && self.joiners.is_empty()
            && self.leavers.is_empty()
        {
            return Err("nothing would change; specify an edit, or invite a node and start it".into());
        }
        let weighs = |role: &RingNode| self.roles.get(&role.id).unwrap_or(role).weight > 0.0;
        let holders = || layout.members.iter().filter(|member| weighs(&member.ring));
        if holders().next().is_none() {
            return Err("no member would be left to hold keys".into());
        }
        // Keyspaces may have to leave a lost datacenter in several changes, and its members stay until the last.
        let is_being_vacated = |datacenter: Datacenter| {
            let mut there = holders().filter(|member| member.ring.datacenter == datacenter);
            !self.copies.is_empty()
                && self.copies.values().all(|factor| factor.copies_in(datacenter) == 0)
                && there.all(|member| layout.is_absent(member.ring.id))
        };
        match holders().find(|it| layout.is_absent(it.ring.id) && !is_being_vacated(it.ring.datacenter)) {
            Some(lost) => Err(format!(
                "{0}{IS_LOST}; start {0} with an empty directory, or let it \
                 leave or replace it in the same change",
                lost.name
            )),
            None => Ok(()),
        }
    }
}
