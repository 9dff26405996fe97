//! What an operator wants of the members, and the change that it comes to.
//!
//! In: edits, in their order. Out: the layout in which the change has begun, with a digest that names it; or why it cannot be, with the
//! way out (E47). Absent: who is up, and what the change would move (`preview`).

use super::members::Admission;
use super::{Layout, Move, MoveRecord, Phase};
use crate::id::{DiskId, Millis, NodeId};
use crate::ring::{self, Arcs, RingArc, RingNode, TokenFunction, WEIGHT_MAX};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

/// Longest name of a zone.
pub const ZONE_BYTES_MAX: usize = 64;
/// Longest summary of a change that is kept.
const SUMMARY_CHARS_MAX: usize = 400;

/// One thing that is to change. Each names members by their names.
#[derive(Clone, Debug, PartialEq)]
pub enum Edit {
    /// A candidate becomes a member, of weight 1 unless another edit says otherwise.
    Add(String),
    /// A member gives its keys away, and is none afterwards.
    Leave(String),
    /// A member's share of the keys, relative to the others. With 0 it is a witness.
    Weight(String, f64),
    /// Where a member stands.
    Zone(String, String),
    /// The second one, a candidate, takes the place of the first: no other keys move.
    Replace(String, String),
    /// A member is stopped, and its disk never comes back (E31). Nobody waits for it any more.
    Lose(String),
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
        }
    }
}

/// Names what some edits come to on one plan. An operator commits what was previewed by it (E6). As text: 8 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlanDigest(pub u32);

impl PlanDigest {
    pub(super) fn of(words: &str) -> PlanDigest {
        let hash = blake3::hash(words.as_bytes());
        PlanDigest(u32::from_be_bytes(std::array::from_fn(|index| hash.as_bytes()[index])))
    }
}

impl MoveRecord {
    /// Of edits that are committed `at` that time.
    pub(super) fn new(digest: PlanDigest, edits: &[Edit], at: Millis) -> MoveRecord {
        let summary = edits.iter().map(Edit::to_string).collect::<Vec<_>>().join(", ");
        let summary = if edits.is_empty() { "even the shares" } else { &summary };
        let summary = summary.chars().take(SUMMARY_CHARS_MAX).collect();
        MoveRecord { digest, summary, is_aborted: false, refusal: None, began: at, since: at }
    }

    /// Of a change that has waited, and will not begin for this reason.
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

/// The roles as the edits so far leave them.
struct Draft<'a> {
    layout: &'a Layout,
    roles: BTreeMap<NodeId, RingNode>,
    joiners: BTreeSet<NodeId>,
    leavers: BTreeSet<NodeId>,
}

impl Layout {
    /// The edits that nobody has to spell out: all candidates are added.
    pub fn obvious_edits(&self) -> Vec<Edit> {
        let candidates =
            self.members.iter().filter(|member| self.admission(member.ring.id) == Admission::Candidate);
        candidates.map(|member| Edit::Add(member.name.clone())).collect()
    }

    /// Names these edits on this layout.
    pub fn digest_of(&self, edits: &[Edit]) -> PlanDigest {
        PlanDigest::of(&format!("{} {:?} {edits:?}", self.plan.0, self.lost))
    }

    /// The layout after these edits were committed `at` that time. `disk_of`: the disk that a member was last heard with.
    pub(crate) fn edited(
        &self,
        edits: &[Edit],
        at: Millis,
        disk_of: impl Fn(NodeId) -> Option<DiskId>,
    ) -> Result<Layout, String> {
        let mut next = self.clone();
        for edit in edits {
            let Edit::Lose(name) = edit else { continue };
            let node = self.role_of(name)?.id;
            match disk_of(node).or(self.disks.get(&node).copied()) {
                Some(disk) if !self.is_invited(node) => next.lose(node, disk),
                _ => return Err(format!("{name} has no disk that could be lost; let it leave")),
            }
        }
        if next.voters.iter().filter(|node| !next.is_absent(**node)).count() < next.votes_needed() {
            return Err("most voters would be lost; see `merganser cluster recover --help`".into());
        }
        if !edits.is_empty() && edits.iter().all(|edit| matches!(edit, Edit::Lose(_))) {
            return Ok(next);
        }
        if let Some(MoveRecord { summary, .. }) = self.pending().next() {
            return Err(format!(
                "another change is under way ({summary}); wait for its end, say --queue, or `merganser cluster abort`"
            ));
        }
        let mut draft = Draft {
            layout: &next,
            roles: BTreeMap::new(),
            joiners: BTreeSet::new(),
            leavers: BTreeSet::new(),
        };
        edits.iter().try_for_each(|edit| draft.apply(edit))?;
        // A replacement moves no other keys, and neither does an edit of a member without any.
        let has_keys = |role: &RingNode| role.weight > 0.0;
        let moves_keys = draft.roles.values().any(has_keys)
            || next.members.iter().any(|it| has_keys(&it.ring) && draft.roles.contains_key(&it.ring.id));
        let only_replaces = edits.iter().all(|edit| matches!(edit, Edit::Replace(..) | Edit::Lose(_)));
        if edits.is_empty() || (moves_keys && !only_replaces) {
            draft.balance();
        }
        draft.check()?;
        let Draft { roles, joiners, leavers, .. } = draft;
        let record = MoveRecord::new(self.digest_of(edits), edits, at);
        let (phase, arc, moved) = (Phase::Copy, RingArc::WHOLE, Arcs::NONE);
        next.moving = Some(Move { phase, arc, moved, roles, joiners, leavers, is_paused: false, record });
        Ok(next)
    }

    fn role_of(&self, name: &str) -> Result<&RingNode, String> {
        let missing = || format!("there is no member {name:?}; `merganser cluster invite {name}` makes one");
        self.member(name).map(|member| &member.ring).ok_or_else(missing)
    }
}

impl Draft<'_> {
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
                *role = RingNode { id: role.id, ..old_role };
                self.leave(old)?;
            }
            Edit::Lose(_) => {}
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

    /// The role of one that is a member, or becomes one.
    fn member(&mut self, name: &str) -> Result<&mut RingNode, String> {
        let node = self.layout.role_of(name)?.id;
        if self.layout.admission(node) != Admission::Member && !self.joiners.contains(&node) {
            return Err(format!("{name} is no member yet; add it, too"));
        }
        self.role(name)
    }

    fn join(&mut self, name: &str) -> Result<&mut RingNode, String> {
        let node = self.layout.role_of(name)?.id;
        match self.layout.admission(node) {
            Admission::Invited => {
                Err(format!("{name} has not come yet; start it with `merganser serve --join TOKEN`"))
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
            Err(format!("{name} cannot come and leave at once"))
        } else {
            Ok(())
        }
    }

    /// Members whose shares would be uneven are trimmed. Where another weight moves every token, nobody is.
    fn balance(&mut self) {
        if self.layout.tokens == TokenFunction::Nested {
            let present = self.layout.members.iter().map(|member| &member.ring);
            let mut roles = present.map(|role| self.roles.get(&role.id).unwrap_or(role).clone()).collect();
            ring::balance(&mut roles);
            self.roles = roles.into_iter().map(|role| (role.id, role)).collect();
        }
    }

    /// What is wrong with the change as a whole.
    fn check(&mut self) -> Result<(), String> {
        let layout = self.layout;
        self.roles.retain(|_, role| layout.members.iter().all(|member| member.ring != *role));
        if self.roles.is_empty() && self.joiners.is_empty() && self.leavers.is_empty() {
            return Err("nothing would change; say what is to, or invite a node and start it".into());
        }
        let weighs = |role: &RingNode| self.roles.get(&role.id).unwrap_or(role).weight > 0.0;
        let holders = || layout.members.iter().filter(|member| weighs(&member.ring));
        if holders().next().is_none() {
            return Err("no member would be left that holds keys".into());
        }
        match holders().find(|member| layout.is_absent(member.ring.id)) {
            Some(lost) => Err(format!(
                "{0} is lost, and could be given no keys; start {0} with an empty directory, or let it leave or be replaced, too",
                lost.name
            )),
            None => Ok(()),
        }
    }
}
