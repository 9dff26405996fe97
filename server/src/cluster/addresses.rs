//! The addresses that members announce, so that a member can move without any change at the others.
//!
//! Each member is the only author of its own [`Announcement`]. A node may know a member by another address than the member's own, for
//! example through a proxy, so an announced address replaces a configured one only once the member has moved. A member notices that it
//! has moved by comparing its configuration with its earlier announcement, which it finds in its data directory or is sent by a peer.
//!
//! The announcements are kept in a file beside the data. The file is a cache: the peers restore it when it is lost.
//!
//! A founder whose address is edited in the same restart as its upgrade from a release without announcements has no
//! earlier one, so that move is not noticed. `serve --address` is always noticed.

use crate::base::config::{Config, Member, is_address};
use crate::base::whole_file::{self, ReadableBy};
use merganser_core::base::id::NodeId;
use merganser_core::model::layout::{Layout, MEMBERS_MAX};
use merganser_proto::internal::v1 as wire;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;

const FILE: &str = "addresses.json";
const ADDRESS_BYTES_MAX: usize = 300;
/// Enough for all members, and as many nodes that have left or are not known here yet.
const ANNOUNCEMENTS_MAX: usize = 2 * MEMBERS_MAX;

/// The addresses that a member announces for itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Announcement {
    client_address: String,
    peer_address: String,
    /// A higher version replaces a lower one. It is 0 until the member moves.
    version: u64,
    client_moved: bool,
    peer_moved: bool,
}

impl Announcement {
    /// The announcement of a member that has never moved.
    pub(crate) fn first(member: &Member) -> Announcement {
        let (client_address, peer_address) = (member.client_address.clone(), member.peer_address.clone());
        Announcement { client_address, peer_address, ..Announcement::default() }
    }

    /// Replaces those addresses of `member` that have moved. An address such as `0.0.0.0:7401` leads nowhere and is left out.
    pub(crate) fn apply(&self, member: &mut Member) {
        for (moved, announced, known) in [
            (self.client_moved, &self.client_address, &mut member.client_address),
            (self.peer_moved, &self.peer_address, &mut member.peer_address),
        ] {
            if moved && !announced.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified()) {
                known.clone_from(announced);
            }
        }
    }

    /// Makes this announcement, the node's own, win over an earlier one of the same node. Returns whether it changed.
    fn supersede(&mut self, earlier: &Announcement) -> bool {
        let mut next = Announcement {
            version: self.version.max(earlier.version),
            client_moved: self.client_moved
                || earlier.client_moved
                || self.client_address != earlier.client_address,
            peer_moved: self.peer_moved || earlier.peer_moved || self.peer_address != earlier.peer_address,
            ..self.clone()
        };
        // Different contents never share a version.
        let clashes = |other: &Announcement| other.version == next.version && *other != next;
        if clashes(earlier) || (self.version > earlier.version && clashes(self)) {
            next.version = next.version.saturating_add(1);
        }
        std::mem::replace(self, next) != *self
    }

    fn to_wire(&self, node: NodeId) -> wire::Announcement {
        let Announcement { client_address, peer_address, version, client_moved, peer_moved } = self.clone();
        wire::Announcement { node: node.0, client_address, peer_address, version, client_moved, peer_moved }
    }

    /// Returns `None` if an address is malformed.
    pub(crate) fn from_wire(sent: wire::Announcement) -> Option<(NodeId, Announcement)> {
        let wire::Announcement { node, client_address, peer_address, version, client_moved, peer_moved } =
            sent;
        let is_valid = |address: &str| address.len() <= ADDRESS_BYTES_MAX && is_address(address);
        (is_valid(&client_address) && is_valid(&peer_address)).then_some((
            NodeId(node),
            Announcement { client_address, peer_address, version, client_moved, peer_moved },
        ))
    }
}

/// The latest known announcement of each node.
pub(crate) type Announcements = BTreeMap<NodeId, Announcement>;

/// One entry of the file.
#[derive(Deserialize, Serialize)]
struct Stored {
    node: u64,
    announced: Announcement,
    /// The client and peer address that the configuration gave the member when the file was written.
    configured: Option<(String, String)>,
}

/// The announcements that this node knows, including its own.
pub(crate) struct AddressBook {
    this: NodeId,
    known: watch::Sender<Announcements>,
    configured: BTreeMap<NodeId, (String, String)>,
    /// `None` if nothing is stored.
    dir: Option<PathBuf>,
    /// What the file holds. The lock is held while the file is written.
    saved: Mutex<Announcements>,
}

impl AddressBook {
    /// Reads the file in `dir`, if there is one. Writes nothing.
    pub(crate) fn open(config: &Config, dir: Option<&Path>) -> AddressBook {
        let this = NodeId::from_name(&config.node.name);
        let addresses = |member: &Member| {
            (NodeId::from_name(&member.name), (member.client_address.clone(), member.peer_address.clone()))
        };
        let configured: BTreeMap<_, _> = config.cluster.members.iter().map(addresses).collect();
        // An operator who has edited a member's addresses knows better than the file. A copy of a directory that is started with
        // other addresses must not dial the original cluster.
        let is_current = |stored: &Stored| {
            stored.node == this.0 || stored.configured.as_ref() == configured.get(&NodeId(stored.node))
        };
        let stored = dir.map(read).unwrap_or_default().into_iter().filter(is_current);
        let saved: Announcements = stored.map(|stored| (NodeId(stored.node), stored.announced)).collect();
        let mut own = config.this_member().map(Announcement::first).unwrap_or_default();
        for earlier in
            saved.get(&this).cloned().into_iter().chain(config.moved_from.iter().map(Announcement::first))
        {
            own.supersede(&earlier);
        }
        let mut known = saved.clone();
        known.insert(this, own);
        let (known, saved) = (watch::Sender::new(known), Mutex::new(saved));
        AddressBook { this, known, configured, dir: dir.map(Path::to_owned), saved }
    }

    pub(crate) fn all(&self) -> Announcements {
        self.known.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Announcements> {
        self.known.subscribe()
    }

    /// Merges announcements from a peer. Returns whether another member has moved.
    pub(crate) fn learn(&self, announcements: impl IntoIterator<Item = (NodeId, Announcement)>) -> bool {
        let mut has_moved = false;
        self.known.send_if_modified(|known| {
            let mut has_changed = false;
            for (node, new) in announcements {
                let has_capacity = known.len() < ANNOUNCEMENTS_MAX;
                match known.get_mut(&node) {
                    Some(own) if node == self.this => has_changed |= own.supersede(&new),
                    Some(old) if old.version >= new.version => {}
                    None if !has_capacity => {}
                    _ => {
                        (has_changed, has_moved) = (true, has_moved || new.version > 0);
                        known.insert(node, new);
                    }
                }
            }
            has_changed
        });
        has_moved
    }

    /// Compares this node's address with that of its invitation, and frees capacity by dropping non-members.
    ///
    /// An invitation may name a proxy in front of the peer port, so only the client address is compared.
    pub(crate) fn follow(&self, layout: &Layout) {
        self.known.send_if_modified(|known| {
            if known.len() > MEMBERS_MAX {
                known.retain(|node, _| *node == self.this || layout.has(*node));
            }
            let (Some(own), Some(invited)) = (known.get_mut(&self.this), layout.newcomers.get(&self.this))
            else {
                return false;
            };
            let (client_address, peer_address) = (invited.client_address.clone(), own.peer_address.clone());
            own.supersede(&Announcement { client_address, peer_address, ..Announcement::default() })
        });
    }

    /// Returns what `peer` has not been sent yet, according to `sent`: this node's announcement, those of
    /// members that have moved, and the peer's own, by which a peer with an empty disk notices that it has
    /// moved.
    pub(crate) fn news_for(&self, peer: NodeId, sent: &mut BTreeMap<NodeId, u64>) -> Vec<wire::Announcement> {
        let known = self.known.borrow();
        sent.retain(|node, _| known.contains_key(node));
        let wanted = known.iter().filter(|(node, it)| it.version > 0 || [self.this, peer].contains(node));
        let new = wanted.filter(|(node, it)| sent.insert(**node, it.version) != Some(it.version));
        new.map(|(node, announcement)| announcement.to_wire(*node)).collect()
    }

    /// Writes the file if it is out of date. Blocks. A failure is logged, since the node works without the file.
    pub(crate) fn save(&self) {
        let Some(dir) = &self.dir else { return };
        let mut saved = self.saved.lock();
        let known = self.all();
        if *saved == known {
            return;
        }
        let entry = |(node, announced): (&NodeId, &Announcement)| Stored {
            node: node.0,
            announced: announced.clone(),
            configured: self.configured.get(node).cloned(),
        };
        match write(dir, &known.iter().map(entry).collect::<Vec<_>>()) {
            Ok(()) => *saved = known,
            Err(error) => tracing::warn!(file = %dir.join(FILE).display(), %error, "addresses_not_saved"),
        }
    }

    /// Saves the file now and after each change, until the runtime ends.
    pub(crate) async fn keep_saved(self: Arc<Self>) {
        let mut changes = self.subscribe();
        while self.dir.is_some() {
            let book = Arc::clone(&self);
            if tokio::task::spawn_blocking(move || book.save()).await.is_err()
                || changes.changed().await.is_err()
            {
                return;
            }
        }
    }
}

/// Deletes the stored address announcements of the stopped node in `dir`, so that it uses only its
/// configuration.
pub fn forget_addresses(dir: &Path) -> io::Result<()> {
    match fs::remove_file(dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn read(dir: &Path) -> Vec<Stored> {
    let path = dir.join(FILE);
    fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)).unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(file = %path.display(), %error, "addresses_unreadable");
        }
        Vec::new()
    })
}

fn write(dir: &Path, entries: &[Stored]) -> io::Result<()> {
    whole_file::replace(&dir.join(FILE), &serde_json::to_vec_pretty(entries)?, ReadableBy::All)
}

#[cfg(test)]
#[path = "addresses_test.rs"]
mod tests;
