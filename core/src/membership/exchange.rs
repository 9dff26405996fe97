//! A round of gossip: what is asked, answered and believed.
//!
//! In: [`Gossip`] of members, by links that prove who speaks. Out: answers, heartbeats for the
//! detector, entries. A member passes on what others said of themselves; of itself it believes only
//! itself (`own_disk` judges what others know of this node). What is said of nodes that are no members
//! is dropped. Absent: bytes (`message::gossip`), how new an entry is (`life`).

use super::{Ask, Membership};
use crate::catalog::CatalogDigest;
use crate::event::{Effect, Notice};
use crate::id::NodeId;
use crate::life::{Entry, Novelty};
use crate::message::Message;
use crate::message::gossip::{Beat, Gossip};
use crate::moment::{Moment, Told};
use crate::turn::Turn;
use std::collections::BTreeMap;

/// Entries in one message; those that did not fit follow with the next round.
const NEWS_MAX: usize = 64;
/// A member whose catalog differs is told this node's head at most so often, unless either changes.
const PUSH_AGAIN_MS: u64 = 1_000;

/// What an answer says beside its entries. The other rooms hear of the entries first.
#[derive(Debug, PartialEq)]
pub(crate) struct RestOfAnswer {
    from: NodeId,
    catalog: CatalogDigest,
    asked: Option<Moment>,
    knows_you: bool,
    keeps_you: bool,
    beats: Vec<Beat>,
    want: Vec<NodeId>,
}

impl Membership {
    fn own_beat(&self) -> Beat {
        let (told, durable) = (&self.own.life, self.identity.durable());
        assert_eq!(
            (told.boots, told.tick),
            (durable.boots, durable.tick),
            "R16: members hear only what is durable"
        );
        beat_of(&self.own, self.beat)
    }

    fn beats(&self) -> Vec<Beat> {
        let known = |peer: &super::Peer| peer.entry.as_ref().map(|entry| beat_of(entry, peer.beat));
        [self.own_beat()].into_iter().chain(self.peers.values().filter_map(known)).collect()
    }

    fn beat_of(&self, node: NodeId) -> Option<Beat> {
        if node == self.own.node {
            return Some(self.own_beat());
        }
        let peer = self.peers.get(&node)?;
        peer.entry.as_ref().map(|entry| beat_of(entry, peer.beat))
    }

    /// Whether a member's boot is on this node's disk.
    fn keeps(&self, node: NodeId, session: u64) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.kept_session == Some(session))
    }
}

fn beat_of(entry: &Entry, beat: u64) -> Beat {
    let Entry { node, revision, life, .. } = entry;
    Beat { node: *node, boots: life.boots, session: life.session, revision: *revision, beat }
}

impl Membership {
    /// Tells a few members, at random, how far it knows all of them.
    pub(super) fn gossip_with_some(&mut self, turn: &mut Turn) {
        let mut peers: Vec<NodeId> = self.linked().collect();
        for index in 0..peers.len().min(turn.config.fanout) {
            let other = index + (turn.random() % (peers.len() - index) as u64) as usize;
            peers.swap(index, other);
            self.gossip_with(turn, peers[index]);
        }
    }

    /// Tells one member how far it knows all of them.
    pub(crate) fn gossip_with(&mut self, turn: &mut Turn, to: NodeId) {
        if !self.arrival.has_read() {
            return;
        }
        self.counters.rounds += 1;
        let gossip = Gossip::Digest {
            joining: !self.is_intact(),
            running_ms: self.running_ms,
            stamped_ms: self.clock.highest().millis,
            catalog: self.own.catalog,
            beats: self.beats(),
        };
        turn.send(to, Message::Gossip(gossip));
    }

    /// A member gossips.
    pub(crate) fn gossip(&mut self, turn: &mut Turn, from: NodeId, gossip: Gossip) {
        if let Gossip::InUse(rival) = gossip {
            return self.told_of_rival(turn, from, rival);
        }
        // Until it has read what it knew before its boot, a node has nothing to compare with.
        if !self.arrival.has_read() || !self.peers.contains_key(&from) {
            return;
        }
        if self.is_spoken_for(turn, from, &gossip) {
            return;
        }
        match gossip {
            Gossip::InUse(_) => {}
            Gossip::Digest { joining, running_ms, stamped_ms, catalog, beats } => {
                let asked = self.hear_time(from, running_ms, stamped_ms, &beats);
                let message = self.answer_to(turn, from, asked, joining, &beats);
                self.hear_who_speaks(from, &beats);
                self.hear_intact(from, !joining);
                self.hear_of_myself(turn, from, &beats);
                if self.is_leaving() {
                    return;
                }
                turn.send(from, Message::Gossip(message));
                self.compare_catalogs(from, catalog);
            }
            Gossip::Answer {
                running_ms,
                stamped_ms,
                wall,
                asked,
                catalog,
                knows_you,
                keeps_you,
                beats,
                news,
                want,
            } => {
                self.hear_time(from, running_ms, stamped_ms, &beats);
                self.hear_clock(turn, from, wall, asked);
                self.arrival.rivals.word_is_over(from);
                self.learn_all(turn, from, news);
                self.asks.push(Ask::GoOn(RestOfAnswer {
                    from,
                    asked,
                    catalog,
                    knows_you,
                    keeps_you,
                    beats,
                    want,
                }));
            }
            Gossip::News { news } => self.learn_all(turn, from, news),
        }
    }

    /// Takes in the rest of a member's answer.
    pub(crate) fn go_on(&mut self, turn: &mut Turn, rest: RestOfAnswer) {
        let RestOfAnswer { from, asked, catalog, knows_you, keeps_you, beats, want } = rest;
        self.hear(turn, &beats);
        self.hear_who_speaks(from, &beats);
        // A member that keeps an earlier boot of this node has judged nothing of this one.
        let named = beats.iter().filter(|beat| beat.node == self.own.node).map(|beat| beat.session);
        if named.chain(asked.map(|asked| asked.session)).all(|session| session == self.session()) {
            self.answered(turn, from, knows_you, keeps_you);
        }
        self.compared_catalogs(catalog);
        self.try_to_join(turn);
        if self.is_leaving() {
            return;
        }
        let news: Vec<Entry> =
            want.iter().filter_map(|node| self.entry(*node)).take(NEWS_MAX).cloned().collect();
        if !news.is_empty() {
            let gossip = Gossip::News { news };
            turn.send(from, Message::Gossip(gossip));
        }
        self.compare_catalogs(from, catalog);
    }

    /// What the asker lacks, and what it knows better.
    fn answer_to(
        &mut self,
        turn: &mut Turn,
        from: NodeId,
        asked: Option<Moment>,
        joining: bool,
        beats: &[Beat],
    ) -> Gossip {
        let known: BTreeMap<NodeId, &Beat> = beats.iter().map(|beat| (beat.node, beat)).collect();
        let (mut newer, mut news, mut want) = (vec![self.own_beat()], Vec::new(), Vec::new());
        for mine in self.beats() {
            match known.get(&mine.node) {
                Some(theirs) if theirs.session == mine.session => {
                    if mine.revision > theirs.revision || mine.boots > theirs.boots {
                        news.push(mine.node);
                    } else if mine.beat > theirs.beat && mine.node != self.own.node {
                        newer.push(mine);
                    }
                }
                // Of different sessions the one with fewer boots may be an old disk's: both hear.
                Some(theirs) if mine.boots >= theirs.boots => news.push(mine.node),
                Some(_) => {}
                None => news.push(mine.node),
            }
        }
        for theirs in beats {
            let Some(mine) = self.beat_of(theirs.node) else {
                if self.peers.contains_key(&theirs.node) {
                    want.push(theirs.node);
                }
                continue;
            };
            let newer = match theirs.session == mine.session {
                true => (theirs.boots, theirs.revision) > (mine.boots, mine.revision),
                false => theirs.boots >= mine.boots || theirs.node == self.own.node,
            };
            // Of this very boot nobody knows more than this node does.
            if newer && theirs.session != self.own.life.session {
                want.push(theirs.node);
            }
        }
        // Where many members change all the time, the same ones must not be left out in every round.
        for nodes in [&mut news, &mut want].into_iter().filter(|nodes| nodes.len() > NEWS_MAX) {
            let first = turn.random_below(nodes.len() as u64);
            nodes.rotate_left(first as usize);
        }
        let knows_you = self.entry(from).is_some();
        if joining && knows_you {
            // First, so that it is among those that fit.
            news.retain(|node| *node != from);
            news.insert(0, from);
        }
        let keeps_you = known.get(&from).is_some_and(|beat| self.keeps(from, beat.session));
        let news = news.iter().filter_map(|node| self.entry(*node)).take(NEWS_MAX).cloned().collect();
        want.truncate(NEWS_MAX);
        let answer = Gossip::Answer {
            running_ms: self.running_ms,
            stamped_ms: self.clock.highest().millis,
            wall: self.wall(turn.now),
            asked,
            catalog: self.own.catalog,
            knows_you,
            keeps_you,
            beats: newer,
            news,
            want,
        };
        self.hear(turn, beats);
        if joining {
            self.keep_boots(turn);
        }
        answer
    }

    /// A member says how long it has run, and beside its own heartbeat in which session: the moment at which it spoke.
    fn hear_time(
        &mut self,
        from: NodeId,
        running_ms: u64,
        stamped_ms: u64,
        beats: &[Beat],
    ) -> Option<Moment> {
        let session = beats.iter().find(|beat| beat.node == from)?.session;
        let peer = self.peers.get_mut(&from)?;
        Told::hear(&mut peer.time, session, running_ms, self.running_ms);
        peer.stamped_ms = stamped_ms;
        Some(Moment { session, running_ms })
    }

    /// A peer says as which boot it speaks: what it says of keys counts if that is the one that this node knows.
    fn hear_who_speaks(&mut self, from: NodeId, beats: &[Beat]) {
        let Some(own) = beats.iter().find(|beat| beat.node == from) else { return };
        if let Some(peer) = self.peers.get_mut(&from) {
            let is_known = peer.entry.as_ref().is_some_and(|entry| entry.life.session == own.session);
            peer.speaks = is_known.then_some(own.session);
        }
    }

    /// Heartbeats come in. Those of lives that are not known yet do not count.
    fn hear(&mut self, turn: &mut Turn, beats: &[Beat]) {
        let (lived_ms, patience) = (self.time.lived_ms(), self.patience);
        for beat in beats {
            let Some(peer) = self.peers.get_mut(&beat.node) else { continue };
            let is_newer = peer.entry.as_ref().is_some_and(|entry| entry.life.session == beat.session)
                && beat.beat > peer.beat;
            if is_newer {
                peer.beat = beat.beat;
                peer.detector.heard(lived_ms, &patience);
                if peer.detector.state() != super::MemberState::Down {
                    self.unkept |= std::mem::take(&mut peer.down_ms) > 0;
                }
                self.state_may_differ(turn, beat.node);
            }
        }
    }

    fn learn_all(&mut self, turn: &mut Turn, from: NodeId, news: Vec<Entry>) {
        let mut learned = false;
        for entry in news {
            if entry.node == from {
                self.compared_catalogs(entry.catalog);
            }
            match entry.node == self.own.node {
                true => self.learn_of_myself(turn, from, &entry),
                false => learned |= self.learn(turn, from, entry),
            }
        }
        if self.is_leaving() {
            return;
        }
        self.keep_boots(turn);
        if learned {
            self.asks.push(Ask::Learned);
        }
    }

    /// What another member says of itself, perhaps passed on; whether it was new.
    fn learn(&mut self, turn: &mut Turn, from: NodeId, entry: Entry) -> bool {
        let node = entry.node;
        assert_ne!(node, self.own.node, "R16: of itself a node believes only itself");
        if self.rival_of(node, entry.life.session).is_some() {
            // Another process of that name is heard: this one does not take its place.
            return false;
        }
        let patience = self.patience;
        let Some(peer) = self.peers.get_mut(&node) else { return false };
        if peer.second == Some(entry.life.session) {
            // Others may know that one still.
            return false;
        }
        let novelty = peer.entry.as_ref().map_or(Novelty::Newer, |known| known.judge(&entry));
        match novelty {
            Novelty::Stale => {
                let differs =
                    peer.entry.as_ref().is_some_and(|known| known.life.session != entry.life.session);
                if from == node && !differs {
                    peer.speaks = Some(entry.life.session);
                } else if from == node {
                    self.tell_what_is_known(turn, node);
                }
                return false;
            }
            Novelty::OldDisk => {
                if peer.old_session.replace(entry.life.session) != Some(entry.life.session) {
                    self.counters.old_disks += 1;
                    turn.effects.push(Effect::Notice(Notice::OldDisk { node, disk: entry.life.disk }));
                }
                if from == node {
                    self.tell_what_is_known(turn, node);
                }
                return false;
            }
            Novelty::Newer | Novelty::Rebooted | Novelty::EmptyDisk => {}
        }
        let before = peer.entry.replace(entry.clone());
        if from == node {
            peer.speaks = Some(entry.life.session);
        }
        self.counters.entries += 1;
        if before.as_ref().is_none_or(|before| before.life.session != entry.life.session) {
            // It is there, or was: the time for which it has been away does not count against a disk that is new.
            (peer.beat, peer.down_ms) = (0, 0);
            before.iter().for_each(|before| peer.displaces(before, &patience));
        }
        if novelty == Novelty::EmptyDisk {
            peer.unfilled_ms = turn.config.forget_ms;
            (peer.is_intact, peer.began_empty) = (false, entry.life.replaced_a_disk_with_an_empty_one());
            self.asks.push(Ask::DiskIsNew(node));
            turn.effects.push(Effect::Notice(Notice::EmptyDisk { node, disk: entry.life.disk }));
        }
        if let Some(before) = &before
            && before.life.address != entry.life.address
        {
            let address = entry.life.address.clone();
            turn.effects.push(Effect::Notice(Notice::AddressChanged { node, address }));
        }
        let life_is_another = before.is_none_or(|before| before.life != entry.life);
        if life_is_another {
            self.unkept = true;
            self.index_dead_actors();
        }
        true
    }

    /// A member has spoken as somebody that is not whom this node knows: it judges itself by that.
    fn tell_what_is_known(&mut self, turn: &mut Turn, node: NodeId) {
        if let Some(entry) = self.entry(node).cloned() {
            let gossip = Gossip::News { news: vec![entry] };
            turn.send(node, Message::Gossip(gossip));
        }
    }

    /// A member that has booted need not wait for its next question.
    pub(super) fn tell_that_it_is_kept(&mut self, turn: &mut Turn, node: NodeId) {
        let gossip = Gossip::Answer {
            running_ms: self.running_ms,
            stamped_ms: self.clock.highest().millis,
            wall: self.wall.unwrap_or_default(),
            asked: None,
            catalog: self.own.catalog,
            // As far as its own answer to the first question said.
            knows_you: false,
            keeps_you: self.keeps(node, self.entry(node).map_or(0, |e| e.life.session)),
            // The second one says which boot is kept.
            beats: [self.own_beat()].into_iter().chain(self.beat_of(node)).collect(),
            news: Vec::new(),
            want: Vec::new(),
        };
        turn.send(node, Message::Gossip(gossip));
    }

    /// A member whose catalog differs is told this node's head; whoever is behind then catches up.
    fn compare_catalogs(&mut self, from: NodeId, theirs: CatalogDigest) {
        let mine = self.own.catalog;
        if theirs == mine {
            return;
        }
        let lived_ms = self.time.lived_ms();
        let Some(peer) = self.peers.get_mut(&from) else { return };
        // Both digests as one: a change of either is pushed at once.
        let both = CatalogDigest(std::array::from_fn(|index| theirs.0[index] ^ mine.0[index]));
        let again = peer.pushed.is_none_or(|(at, digests)| digests != both || lived_ms - at >= PUSH_AGAIN_MS);
        if again {
            peer.pushed = Some((lived_ms, both));
            self.asks.push(Ask::TellHead(from));
        }
    }
}
