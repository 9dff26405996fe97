//! The peer handshake, in which two nodes identify themselves and prove that they have the cluster secret.
//!
//! ```text
//!   dialler ── Hello(nonce d) ──▶ acceptor      both sides check protocol, cluster, layout and name
//!           ◀── Hello(nonce a) ──
//!           ── Proof(MAC over a) ──▶            the acceptor sends its proof only after verifying this
//!           ◀── Proof(MAC over d) ──
//! ```
//!
//! The MAC is BLAKE3, keyed with a key derived from the secret, over a domain string, the cluster name, the
//! prover's name, the verifier's name and the verifier's nonce. A MAC that is reflected to its sender
//! therefore names the wrong prover. During a secret rotation, a node that has both secrets sends a MAC for
//! each.
//!
//! With TLS, the certificate already authenticates the peer, and the handshake only detects configuration
//! differences. Without TLS, it is the only authentication. It does not encrypt anything.

use super::layout;
use crate::base::config::{Config, Secret};
use crate::cluster::finalized::Finalized;
use crate::cluster::roster::Roster;
use crate::net::tls::{Holder, Identity};
use merganser_core::base::id::NodeId;
use merganser_core::model::catalog::Protocol;
use merganser_proto::internal::v1::{Hello, Layout, Proof};
use parking_lot::RwLock;
use std::fmt;
use std::sync::Arc;
use tokio::sync::watch;

/// Maximum number of MACs in a proof: for the current secret and the previous one.
const MACS_MAX: usize = 2;
pub(super) const NONCE_BYTES: usize = 32;
const KEY_CONTEXT: &str = "merganser 2026-11 peer link v1";
const DOMAIN: &[u8] = b"merganser.peer.proof.v1";

/// What a node needs to authenticate itself and to verify peers.
pub(crate) struct Credentials {
    pub(crate) cluster: String,
    pub(crate) node: String,
    keys: RwLock<Keys>,
    rosters: watch::Receiver<Arc<Roster>>,
    /// Digests of the configured layout.
    layout: Layout,
    /// This node's boot id.
    boot_id: u64,
    /// The newest protocol version that this node supports.
    protocol: Protocol,
    finalized: Arc<Finalized>,
}

/// The MAC keys derived from the cluster secret.
#[derive(PartialEq)]
struct Keys {
    /// The keys for this node's proofs, newest first.
    own: Vec<[u8; 32]>,
    /// The keys that are accepted in a peer's proof.
    accepted: Vec<[u8; 32]>,
}

/// The range of protocol versions that a node supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProtocolRange {
    oldest: Protocol,
    newest: Protocol,
}

impl fmt::Display for ProtocolRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.oldest == self.newest {
            true => write!(f, "protocol {}", self.newest),
            false => write!(f, "protocols {} to {}", self.oldest, self.newest),
        }
    }
}

/// Why a handshake was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the peer supports {theirs}, but this node supports {ours}; upgrade the older node")]
    Protocol { theirs: ProtocolRange, ours: ProtocolRange },
    #[error(
        "the peer's cluster is not finalized for protocol {}, so it cannot be upgraded one node at a time; stop \
         all its nodes, and then start them with this release",
        Protocol::OLDEST
    )]
    Unfinalized,
    #[error(
        "the peer belongs to cluster {theirs:?}, but this node belongs to {ours:?}; check \
         `cluster.name` and the addresses"
    )]
    Cluster { theirs: String, ours: String },
    #[error(
        "node {theirs:?} is not a member; give all founders the same `cluster.members`, and invite \
         later nodes"
    )]
    UnknownNode { theirs: String },
    #[error("dialled {expected:?}, but {theirs:?} answered; check its `peer_address`")]
    OtherNode { expected: String, theirs: String },
    #[error(
        "node {theirs:?} was dialled under its own name; check the `peer_address` of each member, and that no name is used twice"
    )]
    OwnName { theirs: String },
    #[error("node {theirs:?} has not been invited; run `merganser cluster invite {} --configured --address HOST:PORT`", theirs.escape_debug())]
    NotInvited { theirs: String },
    #[error(
        "node {theirs:?} is configured with different {parts} than this node, so they would disagree \
         on where keys are stored; use the same settings on all nodes"
    )]
    Layout { theirs: String, parts: String },
    #[error("the peer claims to be node {theirs:?}, but its certificate belongs to {certificate}")]
    Certificate { theirs: String, certificate: Identity },
    #[error(
        "node {theirs:?} does not have this cluster's secret; give all nodes the same \
         `cluster.secret`, or, if a member has lost its directory, run `merganser cluster invite NAME \
         --again`"
    )]
    Secret { theirs: String },
    #[error("protocol violation by the peer: {0}")]
    Malformed(&'static str),
}

impl Credentials {
    pub(crate) fn new(
        config: &Config,
        boot_id: u64,
        finalized: Arc<Finalized>,
        rosters: watch::Receiver<Arc<Roster>>,
    ) -> Credentials {
        let cluster = &config.cluster;
        Credentials {
            cluster: cluster.name.clone(),
            node: config.node.name.clone(),
            keys: RwLock::new(keys(&cluster.secret)),
            rosters,
            layout: layout::of(cluster),
            boot_id,
            protocol: config.protocol(),
            finalized,
        }
    }

    /// Replaces the cluster secret, and returns whether it changed.
    pub(super) fn change_secret(&self, secret: &Secret) -> bool {
        let new = keys(secret);
        let mut known = self.keys.write();
        let is_new = *known != new;
        *known = new;
        is_new
    }

    fn supported_protocols(&self) -> ProtocolRange {
        ProtocolRange { oldest: self.finalized.get(), newest: self.protocol }
    }

    /// Returns the id of the current or former member with this name.
    pub(super) fn member(&self, name: &str) -> Option<NodeId> {
        let id = NodeId::from_name(name);
        (self.rosters.borrow().name(id) == Some(name)).then_some(id)
    }

    /// Returns whether this node is the side of the pair that dials first.
    pub(super) fn dials_first(&self, peer: NodeId) -> bool {
        self.rosters.borrow().dialled(peer).is_some()
    }

    pub(crate) fn hello(&self, nonce: &[u8; NONCE_BYTES]) -> Hello {
        let spoken = self.supported_protocols();
        Hello {
            protocol: spoken.newest.0,
            protocol_oldest: spoken.oldest.0,
            cluster: self.cluster.clone(),
            node: self.node.clone(),
            nonce: bytes::Bytes::copy_from_slice(nonce),
            layout: Some(self.layout.clone()),
            session: self.boot_id,
            members_changed_at: self.rosters.borrow().changed_at.unwrap_or(0),
            chunk: false,
            awaits_invitation: self.rosters.borrow().awaits_invitation,
        }
    }

    /// Validates a peer's hello and returns its claimed id. The peer must be `expected` if this node dialled,
    /// and otherwise a node that is allowed to dial.
    ///
    /// A peer that knows of a later membership change may itself be a new member. Until that is confirmed,
    /// core accepts only cluster metadata on its link.
    pub(crate) fn check_hello(&self, hello: &Hello, expected: Option<&str>) -> Result<NodeId, Refusal> {
        // In a finalized cluster, such a peer has an empty disk, or has missed the finalization.
        if is_unfinalized(hello) && !self.finalized.is_set() {
            return Err(Refusal::Unfinalized);
        }
        let theirs =
            ProtocolRange { oldest: Protocol(hello.protocol_oldest), newest: Protocol(hello.protocol) };
        let ours = self.supported_protocols();
        if theirs.oldest > ours.newest || theirs.newest < ours.oldest {
            return Err(Refusal::Protocol { theirs, ours });
        }
        let theirs = hello.node.clone();
        if hello.nonce.len() != NONCE_BYTES {
            return Err(Refusal::Malformed("the nonce must have 32 bytes"));
        }
        if hello.cluster != self.cluster {
            return Err(Refusal::Cluster { theirs: hello.cluster.clone(), ours: self.cluster.clone() });
        }
        // Compare layouts before looking the peer up: if the member lists differ, it may be missing from
        // ours.
        let (roster, mut layout) =
            (Arc::clone(&self.rosters.borrow()), hello.layout.clone().unwrap_or_default());
        let id = NodeId::from_name(&theirs);
        // Otherwise a new node with the name of a former member would be told to leave.
        if hello.awaits_invitation && roster.entry(id).is_none() {
            return Err(Refusal::NotInvited { theirs });
        }
        let changed_at = roster.changed_at.unwrap_or(0);
        let are_founders = changed_at == 0 && hello.members_changed_at == 0;
        if !are_founders {
            layout = Layout { message_format: layout.message_format, ..self.layout.clone() };
        }
        if let Some(parts) = layout::difference(&self.layout, &layout) {
            return Err(Refusal::Layout { theirs, parts });
        }
        if self.member(&theirs).is_none() && hello.members_changed_at <= changed_at {
            return Err(Refusal::UnknownNode { theirs });
        }
        match expected {
            Some(expected) if expected != theirs => {
                Err(Refusal::OtherNode { expected: expected.into(), theirs })
            }
            None if theirs == self.node => Err(Refusal::OwnName { theirs }),
            _ => Ok(id),
        }
    }

    /// Checks that a peer's certificate matches its claimed name. Without TLS there is nothing to check.
    pub(crate) fn check_certificate(
        &self,
        hello: &Hello,
        certificate: Option<&Identity>,
    ) -> Result<(), Refusal> {
        let theirs = hello.node.clone();
        match certificate {
            Some(certificate) if certificate.holder != Holder::Node(theirs.clone()) => {
                Err(Refusal::Certificate { theirs, certificate: certificate.clone() })
            }
            _ => Ok(()),
        }
    }

    /// Returns this node's proof for the peer's nonce.
    pub(crate) fn prove(&self, to: &Hello) -> Proof {
        let macs = self.macs(&self.keys.read().own, &self.node, &to.node, &to.nonce);
        Proof { macs: macs.iter().map(|mac| bytes::Bytes::copy_from_slice(mac.as_bytes())).collect() }
    }

    /// Verifies the peer's proof for this node's nonce.
    pub(crate) fn verify(
        &self,
        proof: &Proof,
        from: &Hello,
        nonce: &[u8; NONCE_BYTES],
    ) -> Result<(), Refusal> {
        if proof.macs.len() > MACS_MAX {
            return Err(Refusal::Malformed("a proof must have at most two MACs"));
        }
        let ours = self.macs(&self.keys.read().accepted, &from.node, &self.node, nonce);
        for mac in &proof.macs {
            let given: [u8; 32] =
                mac[..].try_into().map_err(|_| Refusal::Malformed("a MAC must have 32 bytes"))?;
            // Hashes compare in constant time.
            if ours.contains(&blake3::Hash::from(given)) {
                return Ok(());
            }
        }
        Err(Refusal::Secret { theirs: from.node.clone() })
    }

    /// Returns one MAC per key.
    fn macs(&self, keys: &[[u8; 32]], prover: &str, verifier: &str, nonce: &[u8]) -> Vec<blake3::Hash> {
        let mac = |key: &[u8; 32]| {
            let mut hasher = blake3::Hasher::new_keyed(key);
            for part in [DOMAIN, self.cluster.as_bytes(), prover.as_bytes(), verifier.as_bytes(), nonce] {
                hasher.update(&(part.len() as u64).to_be_bytes());
                hasher.update(part);
            }
            hasher.finalize()
        };
        keys.iter().map(mac).collect()
    }
}

fn keys(secret: &Secret) -> Keys {
    let key = |secret: &str| blake3::derive_key(KEY_CONTEXT, secret.as_bytes());
    Keys {
        own: secret.each().map(key).collect(),
        accepted: secret.accepted().map(|secret| key(&secret)).collect(),
    }
}

/// Returns whether the peer still acts on a protocol that this release does not speak.
pub(super) fn is_unfinalized(hello: &Hello) -> bool {
    Protocol(hello.protocol_oldest) < Protocol::OLDEST
}

/// Returns the peer's newest protocol version, capped at the newest that this release knows.
pub(super) fn protocol_of(hello: &Hello) -> Protocol {
    Protocol(hello.protocol).min(Protocol::NEWEST)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::{Cluster, Member, Node};
    use crate::cluster::roster::tests::configured;

    fn node(name: &str, secret: &str) -> Credentials {
        let member = |name: &str| Member {
            name: name.into(),
            client_address: String::new(),
            peer_address: String::new(),
            datacenter: String::new(),
            zone: String::new(),
            weight: 1.0,
        };
        let members = ["a", "b"].map(member).into();
        let secret = Secret(secret.into());
        let cluster = Cluster { name: "c".into(), members, secret, ..Cluster::default() };
        let node = Node { name: name.into(), ..Node::default() };
        let config = Config { cluster, node, ..Config::default() };
        Credentials::new(&config, 7, Arc::default(), watch::channel(Arc::new(configured(&config))).1)
    }

    /// Returns the names of the two members, lower id first.
    fn pair() -> (&'static str, &'static str) {
        if NodeId::from_name("a") < NodeId::from_name("b") { ("a", "b") } else { ("b", "a") }
    }

    #[test]
    fn a_proof_holds_for_its_prover_its_verifier_and_its_nonce_only() {
        let (low, high) = pair();
        let (mine, theirs) = (node(low, "secret"), node(high, "secret"));
        let (nonce, other) = ([7; 32], [8; 32]);
        let hello = mine.hello(&nonce);
        let proof = theirs.prove(&hello);
        let from = theirs.hello(&other);
        assert_eq!(mine.verify(&proof, &from, &nonce), Ok(()));
        let secret = Err(Refusal::Secret { theirs: high.into() });
        assert_eq!(mine.verify(&proof, &from, &other), secret);
        assert_eq!(mine.verify(&node(high, "another").prove(&hello), &from, &nonce), secret);
        // A reflected proof.
        assert_eq!(mine.verify(&mine.prove(&hello), &from, &nonce), secret);
        let mac = |bytes: &'static [u8]| bytes::Bytes::from_static(bytes);
        for macs in [vec![mac(b"x")], vec![mac(&[0; 32]); 3]] {
            assert!(matches!(mine.verify(&Proof { macs }, &from, &nonce), Err(Refusal::Malformed(_))));
        }
        assert_eq!(mine.verify(&Proof { macs: Vec::new() }, &from, &nonce), secret);
    }

    /// A released node compares the proof with that of its own file, byte order mark included.
    #[test]
    fn a_secret_with_a_byte_order_mark_is_proven_as_released_nodes_expect() {
        let released = blake3::derive_key("merganser 2026-11 peer link v1", b"\xef\xbb\xbfsecret");
        assert_eq!(keys(&Secret("\u{feff}secret".into())).own, [released]);
    }

    #[test]
    fn while_the_secret_is_replaced_nodes_with_either_or_both_know_one_another() {
        let (low, high) = pair();
        let rows = [
            ("old", "old", true),
            ("new\nold", "old", true),
            ("old", "new\nold", true),
            ("new\nold", "new\nold", true),
            ("new", "new\nold", true),
            ("new", "old", false),
            ("newer\nnew", "old", false),
            ("\u{feff}old", "old", true),
            ("\u{feff}new\nold", "\u{feff}old", true),
            ("\u{feff}new\nold", "new", true),
            ("\u{feff}new", "\u{feff}old", false),
            ("old ", "old", false),
        ];
        for (mine, theirs, holds) in rows {
            let (mine, theirs) = (node(low, mine), node(high, theirs));
            for (one, other) in [(&mine, &theirs), (&theirs, &mine)] {
                let proof = other.prove(&one.hello(&[7; 32]));
                assert_eq!(one.verify(&proof, &other.hello(&[8; 32]), &[7; 32]).is_ok(), holds);
            }
        }
        let changed = node(low, "old");
        assert!(changed.change_secret(&Secret("new\nold".into())));
        assert!(!changed.change_secret(&Secret("new\nold".into())));
        let proof = node(high, "new").prove(&changed.hello(&[7; 32]));
        assert_eq!(changed.verify(&proof, &node(high, "new").hello(&[8; 32]), &[7; 32]), Ok(()));
    }

    #[test]
    fn once_the_cluster_is_finalized_an_earlier_release_is_refused() {
        let (low, high) = pair();
        let (this, mut older) = (node(high, "secret"), node(low, "secret"));
        older.protocol = Protocol::OLDEST;
        assert!(this.check_hello(&older.hello(&[1; 32]), None).is_ok());
        this.finalized.set(Some(Protocol::OLDEST));
        let of_empty_disk = Hello { protocol_oldest: 3, ..older.hello(&[1; 32]) };
        assert!(this.check_hello(&of_empty_disk, None).is_ok());
        this.finalized.set(Some(Protocol::NEWEST));
        let refusal = this.check_hello(&older.hello(&[1; 32]), None).unwrap_err().to_string();
        assert_eq!(
            refusal,
            "the peer supports protocol 10, but this node supports protocol 11; upgrade the older node"
        );
        assert!(matches!(
            older.check_hello(&this.hello(&[1; 32]), Some(high)),
            Err(Refusal::Protocol { .. })
        ));
    }

    #[test]
    fn a_node_that_knows_of_later_members_is_let_in_whatever_its_configuration_lists() {
        let (this, mut later) = (node("a", "secret"), node("z", "secret").hello(&[1; 32]));
        later.layout.as_mut().expect("it is given").members.clear();
        assert!(matches!(this.check_hello(&later, None), Err(Refusal::Layout { .. })));
        later.members_changed_at = 5;
        assert_eq!(this.check_hello(&later, None), Ok(NodeId::from_name("z")));
        later.layout.as_mut().expect("it is given").message_format += 1;
        assert!(matches!(this.check_hello(&later, None), Err(Refusal::Layout { .. })));
    }

    #[test]
    fn invalid_hello_is_refused_with_a_reason() {
        let (low, high) = pair();
        let (this, peer) = (node(high, "secret"), node(low, "secret"));
        let good = peer.hello(&[1; 32]);
        assert_eq!(this.check_hello(&good, None), Ok(NodeId::from_name(low)));
        assert_eq!(this.check_hello(&good, Some(low)), Ok(NodeId::from_name(low)));
        let with = |change: fn(&mut Hello)| {
            let mut hello = good.clone();
            change(&mut hello);
            this.check_hello(&hello, None).unwrap_err()
        };
        let newer = with(|hello| (hello.protocol, hello.protocol_oldest) = (100, 99));
        assert!(newer.to_string().starts_with("the peer supports protocols 99 to 100"), "{newer}");
        assert_eq!(with(|hello| (hello.protocol, hello.protocol_oldest) = (8, 8)), Refusal::Unfinalized);
        assert_eq!(with(|hello| (hello.protocol, hello.protocol_oldest) = (10, 9)), Refusal::Unfinalized);
        let newer = Hello { protocol: 99, protocol_oldest: 10, ..good.clone() };
        assert!(this.check_hello(&newer, None).is_ok(), "the version ranges overlap");
        assert!(matches!(with(|hello| hello.cluster = "x".into()), Refusal::Cluster { .. }));
        assert!(matches!(with(|hello| hello.node = "x".into()), Refusal::UnknownNode { .. }));
        let layout = with(|hello| hello.layout.as_mut().expect("it is given").vnodes = 9);
        assert!(matches!(&layout, Refusal::Layout { parts, .. } if parts.starts_with("vnodes")), "{layout}");
        assert!(matches!(with(|hello| hello.layout = None), Refusal::Layout { .. }));
        assert!(matches!(with(|hello| hello.nonce.clear()), Refusal::Malformed(_)));
        assert!(matches!(this.check_hello(&good, Some(high)), Err(Refusal::OtherNode { .. })));
        assert_eq!(
            peer.check_hello(&this.hello(&[1; 32]), None),
            Ok(NodeId::from_name(high)),
            "either may dial"
        );
        let uninvited = with(|hello| (hello.node, hello.awaits_invitation) = ("x".into(), true));
        assert!(uninvited.to_string().contains("cluster invite x --configured"), "{uninvited}");
        // A peer that claims this node's own name.
        assert!(matches!(this.check_hello(&this.hello(&[1; 32]), None), Err(Refusal::OwnName { .. })));
    }
}
