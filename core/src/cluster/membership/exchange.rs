//! One round of gossip: the digest, its answer, and which entries are accepted.
//!
//! Links authenticate the sender. A member relays the entries of others, but never accepts an entry about
//! itself; `own_disk` evaluates what others know of this node. Entries about non-members are dropped.

use super::{Action, Membership};
use crate::base::id::NodeId;
use crate::base::uptime::{Uptime, UptimeEstimate};
use crate::model::boot_info::{Entry, EntryComparison};
use crate::model::catalog::CatalogDigest;
use crate::protocol::event::{Effect, Notice};
use crate::protocol::message::Message;
use crate::protocol::message::gossip::{Beat, Gossip};
use crate::runtime::step::StepContext;
use std::collections::BTreeMap;

/// Maximum number of entries in one message. The rest follow in later rounds.
const NEWS_MAX: usize = 64;
/// Minimum interval between sending the metadata head to a member whose digest differs, unless either digest
/// changes.
const PUSH_AGAIN_MS: u64 = 1_000;

/// The part of an answer that is handled only after other components have reacted to its entries.
#[derive(Debug, PartialEq)]
pub(crate) struct RestOfAnswer {
    from: NodeId,
    catalog: CatalogDigest,
    asked: Option<Uptime>,
    knows_you: bool,
    keeps_you: bool,
    beats: Vec<Beat>,
    want: Vec<NodeId>,
}

impl Membership {
    fn own_beat(&self) -> Beat {
        let (told, durable) = (&self.own.boot_info, self.identity.durable());
        assert_eq!(
            (told.boots, told.tick),
            (durable.boots, durable.tick),
            "R16: only durable boot info is announced"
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

    /// Returns whether a member's boot is stored on this node's disk.
    fn has_stored_boot(&self, node: NodeId, boot_id: u64) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.stored_boot_id == Some(boot_id))
    }
}

fn beat_of(entry: &Entry, beat: u64) -> Beat {
    let Entry { node, revision, boot_info, .. } = entry;
    Beat { node: *node, boots: boot_info.boots, boot_id: boot_info.boot_id, revision: *revision, beat }
}

impl Membership {
    /// Sends a digest to a few random members.
    pub(super) fn gossip_with_some(&mut self, ctx: &mut StepContext) {
        let mut peers: Vec<NodeId> = self.linked().collect();
        for index in 0..peers.len().min(ctx.config.fanout) {
            let other = index + (ctx.random() % (peers.len() - index) as u64) as usize;
            peers.swap(index, other);
            self.gossip_with(ctx, peers[index]);
        }
    }

    /// Sends a digest to one member.
    pub(crate) fn gossip_with(&mut self, ctx: &mut StepContext, to: NodeId) {
        if !self.join_state.has_read_records() {
            return;
        }
        self.counters.rounds += 1;
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.unanswered_since_ms.get_or_insert(self.running_ms);
        }
        let gossip = Gossip::Digest {
            joining: !self.is_intact(),
            running_ms: self.running_ms,
            stamped_ms: self.clock.highest().millis,
            catalog: self.own.catalog,
            beats: self.beats(),
        };
        ctx.send(to, Message::Gossip(gossip));
    }

    /// Handles a gossip message.
    pub(crate) fn on_gossip(&mut self, ctx: &mut StepContext, from: NodeId, gossip: Gossip) {
        if let Gossip::InUse(rival) = gossip {
            return self.on_rival_reported(ctx, from, rival);
        }
        // Until the member records are read, there is nothing to compare with.
        if !self.join_state.has_read_records() || !self.peers.contains_key(&from) {
            return;
        }
        if self.reject_duplicate_process(ctx, from, &gossip) {
            return;
        }
        match gossip {
            Gossip::InUse(_) => {}
            Gossip::Witnessed { boot_id, actor } => self.on_witnessed(boot_id, actor),
            Gossip::Digest { joining, running_ms, stamped_ms, catalog, beats } => {
                let asked = self.on_peer_time(from, running_ms, stamped_ms, &beats);
                let message = self.answer_to(ctx, from, asked, joining, &beats);
                self.verify_sender(ctx, from, &beats);
                self.on_intact_report(from, !joining);
                self.on_own_heartbeat(ctx, from, &beats);
                if self.is_leaving() {
                    return;
                }
                ctx.send(from, Message::Gossip(message));
                self.compare_catalogs(from, catalog);
            }
            Gossip::Answer {
                running_ms,
                stamped_ms,
                wall,
                asked,
                catalog,
                knows_you,
                stores_your_boot,
                beats,
                news,
                want,
            } => {
                if let Some(answer) = self.on_peer_time(from, running_ms, stamped_ms, &beats)
                    && let Some(asked) = asked
                    && asked.boot_id == self.boot_id()
                {
                    self.other_boots.record(asked.running_ms, answer);
                }
                self.on_peer_clock(ctx, from, wall, asked);
                self.join_state.rivals.clear_report(from);
                self.learn_all(ctx, from, news);
                self.actions.push(Action::FinishAnswer(RestOfAnswer {
                    from,
                    asked,
                    catalog,
                    knows_you,
                    keeps_you: stores_your_boot,
                    beats,
                    want,
                }));
            }
            Gossip::News { news } => self.learn_all(ctx, from, news),
        }
    }

    /// Handles the rest of a member's answer.
    pub(crate) fn finish_answer(&mut self, ctx: &mut StepContext, rest: RestOfAnswer) {
        let RestOfAnswer { from, asked, catalog, knows_you, keeps_you, beats, want } = rest;
        self.on_heartbeats(ctx, &beats);
        self.verify_sender(ctx, from, &beats);
        // A member that has stored an earlier boot of this node has not verified this one.
        let named = beats.iter().filter(|beat| beat.node == self.own.node).map(|beat| beat.boot_id);
        if named.chain(asked.map(|asked| asked.boot_id)).all(|boot_id| boot_id == self.boot_id()) {
            self.on_answered(ctx, from, knows_you, keeps_you);
        }
        self.compared_catalogs(catalog);
        self.try_to_join(ctx);
        if self.is_leaving() {
            return;
        }
        let news: Vec<Entry> =
            want.iter().filter_map(|node| self.entry(*node)).take(NEWS_MAX).cloned().collect();
        if !news.is_empty() {
            let gossip = Gossip::News { news };
            ctx.send(from, Message::Gossip(gossip));
        }
        self.compare_catalogs(from, catalog);
    }

    /// Builds the answer to a digest: the entries that the sender lacks, and requests for those where it is
    /// ahead.
    fn answer_to(
        &mut self,
        ctx: &mut StepContext,
        from: NodeId,
        asked: Option<Uptime>,
        joining: bool,
        beats: &[Beat],
    ) -> Gossip {
        let known: BTreeMap<NodeId, &Beat> = beats.iter().map(|beat| (beat.node, beat)).collect();
        let (mut newer, mut news, mut want) = (vec![self.own_beat()], Vec::new(), Vec::new());
        for mine in self.beats() {
            match known.get(&mine.node) {
                Some(theirs) if theirs.boot_id == mine.boot_id => {
                    if mine.revision > theirs.revision || mine.boots > theirs.boots {
                        news.push(mine.node);
                    } else if mine.beat > theirs.beat && mine.node != self.own.node {
                        newer.push(mine);
                    }
                }
                // If the boot ids differ, the one with fewer boots may be from an outdated disk, so both
                // sides are informed.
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
            let newer = match theirs.boot_id == mine.boot_id {
                true => (theirs.boots, theirs.revision) > (mine.boots, mine.revision),
                false => theirs.boots >= mine.boots || theirs.node == self.own.node,
            };
            // Nobody knows more about this boot than this node does.
            if newer && theirs.boot_id != self.own.boot_info.boot_id {
                want.push(theirs.node);
            }
        }
        // If many members change constantly, do not leave out the same ones in every round.
        for nodes in [&mut news, &mut want].into_iter().filter(|nodes| nodes.len() > NEWS_MAX) {
            let first = ctx.random_below(nodes.len() as u64);
            nodes.rotate_left(first as usize);
        }
        let knows_you = self.entry(from).is_some();
        if joining && knows_you {
            // First, so that it is among those that fit.
            news.retain(|node| *node != from);
            news.insert(0, from);
        }
        let stores_your_boot = known.get(&from).is_some_and(|beat| self.has_stored_boot(from, beat.boot_id));
        let news = news.iter().filter_map(|node| self.entry(*node)).take(NEWS_MAX).cloned().collect();
        want.truncate(NEWS_MAX);
        let answer = Gossip::Answer {
            running_ms: self.running_ms,
            stamped_ms: self.clock.highest().millis,
            wall: self.wall(ctx.now),
            asked,
            catalog: self.own.catalog,
            knows_you,
            stores_your_boot,
            beats: newer,
            news,
            want,
        };
        self.on_heartbeats(ctx, beats);
        if joining {
            self.store_boots(ctx);
        }
        answer
    }

    /// Records a member's uptime and highest timestamp, and returns the uptime at which it sent the message.
    /// Its own heartbeat gives the boot id.
    fn on_peer_time(
        &mut self,
        from: NodeId,
        running_ms: u64,
        stamped_ms: u64,
        beats: &[Beat],
    ) -> Option<Uptime> {
        let boot_id = beats.iter().find(|beat| beat.node == from)?.boot_id;
        let peer = self.peers.get_mut(&from)?;
        UptimeEstimate::update(&mut peer.time, boot_id, running_ms, self.running_ms);
        peer.stamped_ms = stamped_ms;
        Some(Uptime { boot_id, running_ms })
    }

    /// Verifies the sender: its data messages count only if its boot is the one that this node knows.
    fn verify_sender(&mut self, ctx: &mut StepContext, from: NodeId, beats: &[Beat]) {
        let Some(own) = beats.iter().find(|beat| beat.node == from) else { return };
        if let Some(peer) = self.peers.get_mut(&from) {
            let is_known = peer.entry.as_ref().is_some_and(|entry| entry.boot_info.boot_id == own.boot_id);
            peer.verified_boot_id = is_known.then_some(own.boot_id);
        }
        self.witness(ctx, own);
    }

    /// Records heartbeats. Those of unknown boots are ignored.
    fn on_heartbeats(&mut self, ctx: &mut StepContext, beats: &[Beat]) {
        let (local_ms, timeout) = (self.time.local_ms(), self.timeout);
        for beat in beats {
            let Some(peer) = self.peers.get_mut(&beat.node) else { continue };
            let is_newer = peer.entry.as_ref().is_some_and(|entry| entry.boot_info.boot_id == beat.boot_id)
                && beat.beat > peer.beat;
            if is_newer {
                peer.beat = beat.beat;
                peer.detector.on_heartbeat(local_ms, &timeout);
                if peer.detector.state() != super::MemberState::Down {
                    self.records_dirty |= std::mem::take(&mut peer.down_ms) > 0;
                }
                self.report_state_change(ctx, beat.node);
            }
        }
    }

    fn learn_all(&mut self, ctx: &mut StepContext, from: NodeId, news: Vec<Entry>) {
        let mut learned = false;
        for entry in news {
            if entry.node == from {
                self.compared_catalogs(entry.catalog);
            }
            match entry.node == self.own.node {
                true => self.on_own_entry(ctx, from, &entry),
                false => learned |= self.learn(ctx, from, entry),
            }
        }
        if self.is_leaving() {
            return;
        }
        self.store_boots(ctx);
        if learned {
            self.actions.push(Action::EntriesChanged);
        }
    }

    /// Processes another member's entry, which may have been relayed. Returns whether it was new.
    fn learn(&mut self, ctx: &mut StepContext, from: NodeId, entry: Entry) -> bool {
        let node = entry.node;
        assert_ne!(node, self.own.node, "R16: a node accepts no entry about itself");
        if self.rival_of(node, entry.boot_info.boot_id).is_some() {
            // Another process of that name is alive, so this one must not replace it.
            return false;
        }
        let timeout = self.timeout;
        let Some(peer) = self.peers.get_mut(&node) else { return false };
        if peer.duplicate_boot_id == Some(entry.boot_info.boot_id) {
            // Other members may still relay the duplicate's entry.
            return false;
        }
        let novelty = peer.entry.as_ref().map_or(EntryComparison::Newer, |known| known.compare(&entry));
        match novelty {
            EntryComparison::Stale => {
                let differs = peer
                    .entry
                    .as_ref()
                    .is_some_and(|known| known.boot_info.boot_id != entry.boot_info.boot_id);
                if from == node && !differs {
                    peer.verified_boot_id = Some(entry.boot_info.boot_id);
                } else if from == node {
                    self.send_known_entry(ctx, node);
                }
                return false;
            }
            EntryComparison::OldDisk => {
                if peer.outdated_boot_id.replace(entry.boot_info.boot_id) != Some(entry.boot_info.boot_id) {
                    self.counters.old_disks += 1;
                    ctx.effects.push(Effect::Notice(Notice::OldDisk { node, disk: entry.boot_info.disk }));
                }
                if from == node {
                    self.send_known_entry(ctx, node);
                }
                return false;
            }
            EntryComparison::Newer | EntryComparison::Rebooted | EntryComparison::EmptyDisk => {}
        }
        let before = peer.entry.replace(entry.clone());
        if from == node {
            peer.verified_boot_id = Some(entry.boot_info.boot_id);
        }
        self.counters.entries += 1;
        if before.as_ref().is_none_or(|before| before.boot_info.boot_id != entry.boot_info.boot_id) {
            // The member is or was up, and its earlier downtime must not count against a new boot.
            (peer.beat, peer.down_ms) = (0, 0);
            before.iter().for_each(|before| peer.displaces(before, &timeout));
        }
        if novelty == EntryComparison::EmptyDisk {
            peer.unfilled_ms = ctx.config.forget_ms;
            (peer.is_intact, peer.began_empty) = (false, entry.boot_info.replaced_a_disk_with_an_empty_one());
            self.actions.push(Action::DiskIsNew(node));
            ctx.effects.push(Effect::Notice(Notice::EmptyDisk { node, disk: entry.boot_info.disk }));
        }
        if let Some(before) = &before
            && before.boot_info.address != entry.boot_info.address
        {
            let address = entry.boot_info.address.clone();
            ctx.effects.push(Effect::Notice(Notice::AddressChanged { node, address }));
        }
        let boot_info_changed = before.is_none_or(|before| before.boot_info != entry.boot_info);
        if boot_info_changed {
            self.records_dirty = true;
            self.index_dead_actors();
        }
        true
    }

    /// Sends a member the entry that this node has for it, after it announced a conflicting one. The member
    /// then checks its own disk against it.
    fn send_known_entry(&mut self, ctx: &mut StepContext, node: NodeId) {
        if let Some(entry) = self.entry(node).cloned() {
            let gossip = Gossip::News { news: vec![entry] };
            ctx.send(node, Message::Gossip(gossip));
        }
    }

    /// Tells a member that its boot is stored, so that it need not wait for its next round of gossip.
    pub(super) fn confirm_boot_stored(&mut self, ctx: &mut StepContext, node: NodeId) {
        let gossip = Gossip::Answer {
            running_ms: self.running_ms,
            stamped_ms: self.clock.highest().millis,
            wall: self.wall.unwrap_or_default(),
            asked: None,
            catalog: self.own.catalog,
            // The answer to the member's digest has already reported this.
            knows_you: false,
            stores_your_boot: self.has_stored_boot(node, self.entry(node).map_or(0, |e| e.boot_info.boot_id)),
            // The second heartbeat identifies the stored boot.
            beats: [self.own_beat()].into_iter().chain(self.beat_of(node)).collect(),
            news: Vec::new(),
            want: Vec::new(),
        };
        ctx.send(node, Message::Gossip(gossip));
    }

    /// Requests sending the metadata head to a member whose digest differs. Whichever is behind then catches
    /// up.
    fn compare_catalogs(&mut self, from: NodeId, theirs: CatalogDigest) {
        let mine = self.own.catalog;
        if theirs == mine {
            return;
        }
        let local_ms = self.time.local_ms();
        let Some(peer) = self.peers.get_mut(&from) else { return };
        // Combine both digests, so that a change of either triggers a new send at once.
        let both = CatalogDigest(std::array::from_fn(|index| theirs.0[index] ^ mine.0[index]));
        let again = peer.pushed.is_none_or(|(at, digests)| digests != both || local_ms - at >= PUSH_AGAIN_MS);
        if again {
            peer.pushed = Some((local_ms, both));
            self.actions.push(Action::SendHead(from));
        }
    }
}
