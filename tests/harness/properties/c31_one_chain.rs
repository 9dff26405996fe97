//! C31, one chain (R18): a version has one document, a majority of the disks that the version before lists has accepted it, and a
//! vote is on its disk when it is said.
//!
//! In: every document that a node obeys, every acceptance that is written, every vote that is sent. Out: a violation. Absent: what
//! operators were told (C18). Two documents of one version are no violation once a copy of a disk has taken part: a copy forgets votes.
//! Nor is a recovery that finds no trace of a version, since every disk that had accepted or stored the version is gone (E9).

use super::{Check, broken};
use merganser_core::id::{DiskId, NodeId};
use merganser_core::layout::{Ballot, ChangeId, Document, Head, Layout, Ledger, Question, Relation, Vote};

/// All documents so far, and who has accepted what.
#[derive(Debug, Default)]
pub struct Chain {
    documents: Vec<(Head, Layout)>,
    accepted: Vec<(ChangeId, NodeId, DiskId)>,
    stored: Vec<(ChangeId, NodeId, DiskId)>,
    a_copy_took_part: bool,
    /// A version has two documents, by the votes of a copy.
    pub is_forked: bool,
    /// A recovery has given a version up that only lost disks knew.
    pub has_lost_version: bool,
}

fn id_of(head: Head) -> ChangeId {
    ChangeId { version: head.version, digest: head.digest }
}

impl Chain {
    /// All nodes begin with this document.
    pub fn new(first: &Document) -> Chain {
        let documents = vec![(first.head, first.layout.clone())];
        Chain { documents, ..Chain::default() }
    }

    /// A node writes its ledger. `is_copy`: onto a disk that was put back, or that a second process has.
    pub fn on_written(&mut self, node: NodeId, ledger: &Ledger, is_copy: bool) {
        self.a_copy_took_part |= is_copy;
        self.stored.push((id_of(ledger.document().head), node, ledger.disk()));
        self.accepted.extend(ledger.accepted().map(|decree| (decree.id(), node, ledger.disk())));
    }

    /// The layout of the version before a document that no node had so far.
    pub fn layout_before(&self, document: &Document) -> Option<&Layout> {
        self.before(document).filter(|_| !self.has(document)).map(|(_, layout)| layout)
    }

    fn has(&self, document: &Document) -> bool {
        self.documents.iter().any(|(head, _)| *head == document.head)
    }

    fn before(&self, document: &Document) -> Option<&(Head, Layout)> {
        let precedes = |head: Head| {
            head.version + 1 == document.head.version && document.holds(id_of(head)) == Some(true)
        };
        self.documents.iter().find(|(head, _)| precedes(*head))
    }

    /// Whether `recovered` begins a later generation than `lost`, on disks of which none has accepted or stored `lost`.
    fn is_beyond_recovery(&self, lost: Head, recovered: &Document) -> bool {
        let mut witnesses =
            self.accepted.iter().chain(&self.stored).filter(|(what, ..)| *what == id_of(lost));
        lost.generation < recovered.head.generation
            && witnesses.all(|(_, node, disk)| recovered.layout.disks.get(node) != Some(disk))
    }

    /// A node obeys this document.
    pub fn on_document(&mut self, name: &str, document: &Document) -> Check {
        if self.has(document) {
            return Ok(());
        }
        let (id, version) = (id_of(document.head), document.head.version);
        let Some((_, before)) = self.before(document) else {
            return broken("C31", format!("{name} has a version {version} that follows no document"));
        };
        let accepts = |node: NodeId, listed: &dyn Fn(DiskId) -> bool| {
            self.accepted.iter().any(|(what, who, disk)| (*what, *who) == (id, node) && listed(*disk))
        };
        let counts = |node: &&NodeId| {
            accepts(**node, &|disk| before.disks.is_empty() || before.disks.get(node) == Some(&disk))
        };
        let votes = before.voters.iter().filter(counts).count();
        let is_recovered = self.is_forked
            || before
                .nodes()
                .all(|node| before.is_absent(node) || before.is_invited(node) || accepts(node, &|_| true));
        if 2 * votes <= before.voters.len() && !is_recovered {
            return broken(
                "C31",
                format!("{name} obeys a version {version} that {votes} listed disks have accepted"),
            );
        }
        if let Some((first, _)) = self.documents.iter().find(|(head, _)| head.version == version) {
            if self.a_copy_took_part {
                self.is_forked = true;
            } else if self.is_beyond_recovery(*first, document) {
                self.has_lost_version = true;
            } else {
                return broken("C31", format!("{name} has a second document of version {version}"));
            }
        }
        self.documents.push((document.head, document.layout.clone()));
        Ok(())
    }
}

/// A node says a vote. `stored`: the ledger that its storage holds at this moment.
pub fn on_vote(name: &str, mut stored: Ledger, base: Head, ballot: Ballot, vote: &Vote) -> Check {
    let is_decided = stored.document().relation(base) == Relation::Behind;
    let has_promise = stored.answer(&Question { base, ballot, decree: None }, None).is_some()
        && stored.take_write().is_none();
    let is_kept = match vote {
        Vote::Promised(_) => has_promise,
        Vote::Accepted => has_promise && stored.accepted().is_some(),
        Vote::Outbid(_) => true,
    };
    match is_kept || is_decided {
        true => Ok(()),
        false => broken(
            "C31",
            format!("{name} votes on {ballot:?} after version {}, and its disk does not know", base.version),
        ),
    }
}
