//! C31, one metadata log (R18): each version has exactly one value, a majority of the disks listed in the
//! previous version has accepted it, and a vote is durable before it is sent.
//!
//! The checker sees all metadata that nodes apply, every acceptance that they write and every vote that they
//! send. Two values for one version are allowed in two cases: after a copied disk has taken part, because a
//! copy forgets votes, and after a recovery in which every disk that had accepted or stored the version is
//! gone. C18 checks the replies to operators.

use super::{Check, violated};
use crate::exemptions::Exemption;
use merganser_core::base::id::{DiskId, NodeId};
use merganser_core::model::layout::{
    Ballot, ChangeId, Head, Layout, Ledger, Metadata, Relation, Vote, VoteRequest,
};
use std::collections::{BTreeMap, BTreeSet};

/// The machine, the boot and the ticket of a write.
pub type WriteId = (usize, u64, u64);

/// All metadata versions so far, and which disks have accepted or stored them.
#[derive(Debug, Default)]
pub struct MetadataLog {
    versions: Vec<(Head, Layout)>,
    accepted: Vec<(ChangeId, NodeId, DiskId)>,
    /// What has been accepted or stored by writes that have completed.
    durable: Vec<(ChangeId, NodeId, DiskId)>,
    /// The same for each write in progress.
    unfinished: BTreeMap<WriteId, Vec<(ChangeId, NodeId, DiskId)>>,
    a_copy_took_part: bool,
    /// Whether the votes of a copied disk have produced two values for one version.
    pub is_forked: bool,
    /// Whether a recovery has discarded a version that only lost disks knew.
    pub has_lost_version: bool,
    /// The members that an operator has named as lost in a request for a recovery.
    pub named_lost: BTreeSet<NodeId>,
}

fn id_of(head: Head) -> ChangeId {
    ChangeId { version: head.version, digest: head.digest }
}

impl MetadataLog {
    /// Creates a log with the initial metadata of all nodes.
    pub fn new(first: &Metadata) -> MetadataLog {
        let versions = vec![(first.head, first.layout.clone())];
        MetadataLog { versions, ..MetadataLog::default() }
    }

    /// Records that a node writes its ledger. `is_copy` means that the disk was restored from a copy or
    /// belongs to a duplicate process.
    pub fn on_written(&mut self, write: WriteId, node: NodeId, ledger: &Ledger, is_copy: bool) {
        self.a_copy_took_part |= is_copy;
        let stored = (id_of(ledger.metadata().head), node, ledger.disk());
        let accepted = ledger.accepted().map(|decree| (decree.id(), node, ledger.disk()));
        self.accepted.extend(accepted);
        self.unfinished.insert(write, [stored].into_iter().chain(accepted).collect());
    }

    /// Records that a write has succeeded. One that failed, as on a full disk, leaves nothing for a recovery to find.
    pub fn on_completed(&mut self, write: WriteId) {
        self.durable.extend(self.unfinished.remove(&write).unwrap_or_default());
    }

    /// Returns the layout of the preceding version, if no node has had this metadata before.
    pub fn layout_before(&self, metadata: &Metadata) -> Option<&Layout> {
        self.before(metadata).filter(|_| !self.has(metadata)).map(|(_, layout)| layout)
    }

    fn has(&self, metadata: &Metadata) -> bool {
        self.versions.iter().any(|(head, _)| *head == metadata.head)
    }

    fn before(&self, metadata: &Metadata) -> Option<&(Head, Layout)> {
        let precedes = |head: Head| {
            head.version + 1 == metadata.head.version && metadata.contains(id_of(head)) == Some(true)
        };
        self.versions.iter().find(|(head, _)| precedes(*head))
    }

    /// Returns whether a recovery has chosen `recovered` among disks that never accepted or stored `lost`. It is
    /// then in a later generation, or it is what a survivor had accepted before.
    fn is_beyond_recovery(&self, lost: Head, recovered: &Metadata) -> bool {
        let mut witnesses = self.durable.iter().filter(|(what, ..)| *what == id_of(lost));
        let is_later = lost.generation < recovered.head.generation;
        let has_recovered = is_later || !self.named_lost.is_empty();
        has_recovered
            && witnesses.all(|(_, node, disk)| {
                self.named_lost.contains(node) || (is_later && recovered.layout.disks.get(node) != Some(disk))
            })
    }

    /// Checks metadata that a node has applied.
    pub fn on_metadata(&mut self, name: &str, metadata: &Metadata) -> Check {
        if self.has(metadata) {
            return Ok(());
        }
        let (id, version) = (id_of(metadata.head), metadata.head.version);
        let Some((_, before)) = self.before(metadata) else {
            return violated(
                "C31",
                format!("{name} has metadata version {version}, which follows no known version"),
            );
        };
        let accepts = |node: NodeId, listed: &dyn Fn(DiskId) -> bool| {
            self.accepted.iter().any(|(what, who, disk)| (*what, *who) == (id, node) && listed(*disk))
        };
        let counts = |node: &&NodeId| {
            accepts(**node, &|disk| before.disks.is_empty() || before.disks.get(node) == Some(&disk))
        };
        let votes = before.voters.iter().filter(counts).count();
        let is_out = |node: NodeId| {
            before.is_absent(node) || before.is_invited(node) || self.named_lost.contains(&node)
        };
        let is_recovered =
            self.is_forked || before.nodes().all(|node| is_out(node) || accepts(node, &|_| true));
        if 2 * votes <= before.voters.len() && !is_recovered {
            return violated(
                "C31",
                format!("{name} applies version {version}, which only {votes} listed disks have accepted"),
            );
        }
        if let Some((first, _)) = self.versions.iter().find(|(head, _)| head.version == version) {
            if self.a_copy_took_part {
                self.is_forked = true;
            } else if self.is_beyond_recovery(*first, metadata) {
                self.has_lost_version = true;
            } else {
                return violated("C31", format!("{name} has a second value for metadata version {version}"));
            }
            Exemption::MetadataLost.count();
        }
        self.versions.push((metadata.head, metadata.layout.clone()));
        Ok(())
    }
}

/// Checks that a vote is durable when it is sent. `stored` is the ledger that is in the node's storage now.
pub fn on_vote(name: &str, mut stored: Ledger, base: Head, ballot: Ballot, vote: &Vote) -> Check {
    let is_decided = stored.metadata().relation(base) == Relation::Behind;
    let has_promise =
        stored.answer(&VoteRequest { base, ballot, decree: None }).is_some() && stored.take_write().is_none();
    let is_kept = match vote {
        Vote::Promised(_) => has_promise,
        Vote::Accepted => has_promise && stored.accepted().is_some(),
        Vote::Outbid(_) => true,
    };
    match is_kept || is_decided {
        true => Ok(()),
        false => violated(
            "C31",
            format!(
                "{name} votes on {ballot:?} after version {}, but the vote is not on its disk",
                base.version
            ),
        ),
    }
}
