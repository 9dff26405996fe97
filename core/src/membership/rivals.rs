//! Two processes of one name: which of them goes on.
//!
//! ```text
//!   newcomer ── Digest, session 2 ──▶ member that hears session 1 ── InUse(session 1, address) ──▶ newcomer
//!     joining: waits, and stops once that has gone on for long enough, unless a majority takes it in; its disk stays as it is
//!     serving: a majority says so (it stood still, and another has taken its place meanwhile): serves no more, and stops soon
//! ```
//!
//! Each boot has a random session, so members tell processes of one name apart, also where a directory was copied. A process
//! that ends closes its links: the next one is let in at once. One that is heard goes on, whoever else comes up under its name;
//! one that was silent for as long as the detector takes is succeeded. A link that breaks looks like an end: whoever was let in meanwhile
//! gives the name back when the first returns within that time. Nobody sets a disk aside while another process of its
//! name is heard (R16). A member that was late to notice an end speaks of a heart that beats no more, so nobody ends but for one whose
//! heartbeats go on. In: sessions of heartbeats, links. Out: refusals, and the end of the process that lost. Absent: which
//! disk is older (`life`, `join`).

use super::detector::Patience;
use super::{MemberState, Membership, Peer};
use crate::catalog::Protocol;
use crate::event::{Effect, Notice};
use crate::id::NodeId;
use crate::life::Entry;
use crate::message::Message;
use crate::message::gossip::Gossip;
use crate::mutant::Mutant;
use crate::presence::{Rival, StandDown};
use crate::turn::Turn;
use std::collections::BTreeMap;

/// How long a member's word that another process is heard counts: longer than a pause between two attempts to link …
const WORD_MS: u64 = 5_000;
/// … and than so many periods, so that the next word can tell of another heartbeat.
const WORD_PERIODS: u64 = 4;
/// A process that is joining waits so long for the other to end.
const PATIENCE_MS: u64 = 15_000;
/// One that was succeeded while it stood still does so; longer than members take to find that an earlier boot is gone.
const PATIENCE_ONCE_SERVED_MS: u64 = 7_000;
/// A heartbeat of a process whose link is down, passed on by others, proves nothing until so many periods after that.
const PASSED_ON_PERIODS: u64 = 4;

/// Who had a name until another process came under it.
pub(super) struct Displaced {
    entry: Entry,
    /// Until then it may come back, in own time: it has been silent for less than the detector takes.
    until_ms: u64,
}

/// What members have said of other processes of this node's name.
#[derive(Default)]
pub(super) struct Rivals {
    /// By who said so.
    words: BTreeMap<NodeId, Sighting>,
    /// When the first of them came without a pause since.
    first_ms: u64,
    /// This process served, until a majority said so, or it was found that its disk is an old one.
    had_served: bool,
}

/// What one member has said.
struct Sighting {
    rival: Rival,
    /// When it last said so, in own time.
    at_ms: u64,
    /// When it last told of a heartbeat that it had not told of before: the rival lives.
    beat_ms: Option<u64>,
}

impl Rivals {
    /// A member answers this process, as it does not while it hears another: what it said before is past.
    pub(super) fn word_is_over(&mut self, from: NodeId) {
        self.words.remove(&from);
    }

    /// Those that count still, and of them those that tell of a heart that goes on beating.
    fn count(&self, lived_ms: u64, word_ms: u64) -> (usize, usize) {
        let is_recent = |at_ms: u64| lived_ms - at_ms < word_ms;
        let words = self.words.values().filter(|word| is_recent(word.at_ms));
        let tells_of_life = |word: &&Sighting| word.beat_ms.is_some_and(is_recent);
        (words.clone().count(), words.filter(tells_of_life).count())
    }
}

impl Peer {
    /// Another process has come under this name, in the place of `before`.
    pub(super) fn displaces(&mut self, before: &Entry, patience: &Patience) {
        let until_ms = self.detector.last_heard_ms().unwrap_or(0).saturating_add(patience.silence_ms());
        self.displaced = Some(Displaced { entry: before.clone(), until_ms });
    }
}

impl Membership {
    /// A process is back in whose place another one has come: it had not ended, but for its link. So it is the first of its name, and
    /// has that again.
    fn takes_back(&mut self, node: NodeId, session: u64) -> bool {
        let lived_ms = self.time.lived_ms();
        let Some(peer) = self.peers.get_mut(&node) else { return false };
        let is_back =
            |first: &mut Displaced| first.entry.life.session == session && lived_ms <= first.until_ms;
        let Some(first) = peer.displaced.take_if(is_back) else { return false };
        peer.second = peer.entry.replace(first.entry).map(|second| second.life.session);
        peer.beat = 0;
        self.unkept = true;
        self.index_dead_actors();
        true
    }

    /// The boot that [`crate::event::Event::Link`] will be about.
    fn will_be_linked(&mut self, node: NodeId, session: u64, protocol: Protocol) {
        if let Some(peer) = self.peers.get_mut(&node) {
            (peer.let_in, peer.protocol) = (Some(session), protocol);
            // Nobody else is heard: it may have the name now.
            peer.second.take_if(|second| *second == session);
        } else {
            let stranger = self.strangers.entry(node).or_default();
            (stranger.session, stranger.protocol) = (Some(session), protocol);
        }
    }

    /// Another process than `session` that this node hears under the name of `node`.
    pub(super) fn rival_of(&self, node: NodeId, session: u64) -> Option<Rival> {
        let peer = self.peers.get(&node)?;
        let life = &peer.entry.as_ref().filter(|entry| entry.life.session != session)?.life;
        let (heard_ms, lived_ms) = (peer.detector.last_heard_ms()?, self.time.lived_ms());
        let is_silent = peer.detector.state() == MemberState::Down
            || peer.detector.phi(lived_ms, &self.patience) >= self.patience.phi_down;
        let by_its_link = [peer.speaks, peer.linked].contains(&Some(life.session));
        let late = peer.link_changed_ms.saturating_add(PASSED_ON_PERIODS * self.patience.period_ms);
        if is_silent || !(by_its_link || heard_ms > late) {
            return None;
        }
        let heard_ms_ago = lived_ms.saturating_sub(heard_ms);
        Some(Rival { session: life.session, address: life.address.clone(), beat: peer.beat, heard_ms_ago })
    }

    /// Another process of this node's name, as a member has said lately.
    fn rival_heard(&self) -> Option<Rival> {
        let (lived_ms, word_ms) = (self.time.lived_ms(), self.word_ms());
        let words = self.arrival.rivals.words.values().filter(|word| lived_ms - word.at_ms < word_ms);
        words.max_by_key(|word| word.at_ms).map(|word| word.rival.clone())
    }

    fn word_ms(&self) -> u64 {
        WORD_MS.max(WORD_PERIODS * self.patience.period_ms)
    }

    /// Whether this process serves, or did until a majority named another.
    fn has_served(&self) -> bool {
        self.is_serving() || self.arrival.rivals.had_served
    }

    pub(super) fn hears_of_rival(&self) -> bool {
        self.rival_heard().is_some()
    }

    /// Whether a process that is joining waits for another one: not for what a minority hears.
    pub(super) fn gives_way_to_rival(&self) -> bool {
        self.hears_of_rival() && !self.is_known_to_most()
    }

    /// Whether a process that has proven itself to be `peer`, in that session, and speaks `protocol`, may be linked: asked before
    /// [`crate::event::Event::Link`] says so. If not, this is to be sent to it before the connection is closed, and the link that
    /// there is stays.
    pub(crate) fn may_link(
        &mut self,
        peer: NodeId,
        session: u64,
        protocol: Protocol,
    ) -> Result<(), Box<Message>> {
        if !self.takes_back(peer, session) {
            self.may_speak_as(peer, session)?;
        }
        self.will_be_linked(peer, session, protocol);
        Ok(())
    }

    fn may_speak_as(&self, peer: NodeId, session: u64) -> Result<(), Box<Message>> {
        match self.rival_of(peer, session) {
            Some(rival) if !self.mutant(Mutant::SecondProcessSucceeds) => {
                Err(Box::new(Message::Gossip(Gossip::InUse(rival))))
            }
            _ => Ok(()),
        }
    }

    /// Whether gossip comes from a second process of a name that another is heard under; that one is told so.
    pub(super) fn is_spoken_for(&mut self, turn: &mut Turn, from: NodeId, gossip: &Gossip) -> bool {
        let session = match gossip {
            Gossip::Digest { beats, .. } | Gossip::Answer { beats, .. } => {
                beats.iter().find(|beat| beat.node == from).map(|beat| beat.session)
            }
            Gossip::News { news, .. } => {
                news.iter().find(|entry| entry.node == from).map(|entry| entry.life.session)
            }
            Gossip::InUse(_) => None,
        };
        let Some(Err(message)) = session.map(|session| self.may_speak_as(from, session)) else {
            return false;
        };
        self.counters.names_in_use += 1;
        turn.send(from, *message);
        true
    }

    /// A member hears another process of this node's name.
    pub(super) fn told_of_rival(&mut self, turn: &mut Turn, from: NodeId, rival: Rival) {
        let is_other = rival.session != self.own.life.session && self.peers.contains_key(&from);
        if !is_other || self.is_leaving() {
            return;
        }
        let (lived_ms, was_heard, needed) =
            (self.time.lived_ms(), self.hears_of_rival(), self.words_needed());
        self.arrival.words.known_no_more(from);
        let (is_serving, is_known) = (self.is_serving(), self.is_known_to_most());
        let word_ms = self.word_ms();
        let rivals = &mut self.arrival.rivals;
        if !was_heard {
            (rivals.first_ms, rivals.had_served) = (lived_ms, false);
            rivals.words.clear();
            turn.effects.push(Effect::Notice(Notice::NameInUse { by: from, rival: rival.clone() }));
        }
        let before = rivals.words.remove(&from).filter(|before| before.rival.session == rival.session);
        let beat_ms = before.and_then(|before| match rival.beat > before.rival.beat {
            true => Some(lived_ms),
            false => before.beat_ms,
        });
        rivals.words.insert(from, Sighting { rival: rival.clone(), at_ms: lived_ms, beat_ms });
        let (words, of_life) = rivals.count(lived_ms, word_ms);
        rivals.had_served |= is_serving && words >= needed;
        let (patience_ms, ends_at) = match rivals.had_served {
            true => (PATIENCE_ONCE_SERVED_MS, needed),
            false => (PATIENCE_MS, 1),
        };
        let is_over = lived_ms - rivals.first_ms >= patience_ms && of_life >= ends_at;
        if is_known || (is_serving && words < needed) {
            return;
        }
        self.arrival.serves_no_more();
        if is_over {
            self.stand_down(turn, rival);
        }
    }

    /// This node's disk is to be set aside, and another process of its name is heard: it waits until either that one is silent, or
    /// the wait ends this process.
    pub(super) fn waits_for_rival(&mut self) -> bool {
        let is_heard = self.hears_of_rival();
        if is_heard {
            self.arrival.rivals.had_served |= self.is_serving();
            self.arrival.serves_no_more();
        }
        is_heard
    }

    /// This process ends; its disk stays as it is.
    fn stand_down(&mut self, turn: &mut Turn, rival: Rival) {
        let had_served = self.has_served();
        self.fall_silent(turn);
        turn.effects.push(Effect::StandDown(StandDown { rival, had_served }));
    }
}
