//! Tokens that are good once: the node that has invited keeps the newcomer's charter, sealed, until the token fetches it (E45).
//!
//! ```text
//!   Cluster.Invite ─▶ a fresh key K ─▶ the token: name, this node's peer address, K
//!                                   └▶ kept in memory until its time is over: id(K), the charter sealed under cipher(K)
//!   serve --join ── REDEEM, id(K) ──▶ the peer port, before any TLS
//!                ◀─ the sealed charter, which is forgotten here first
//! ```
//!
//! `id` and `cipher` are BLAKE3's key derivation, and the seal is ChaCha20-Poly1305. So the charter is as safe on a plaintext network as
//! under TLS, and a newcomer needs no certificate to fetch its own. In: charters, ids of strangers. Out: tokens, sealed charters. Absent: a
//! disk; after a restart of this node the operator invites again.

use merganser_core::layout::MEMBERS_MAX;
use merganser_proto::v1::Charter;
use parking_lot::Mutex;
use prost::Message as _;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use std::collections::VecDeque;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;
use std::{fmt, str::FromStr};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::Instant;

/// The first byte of a newcomer; neither TLS nor a link's frame begins so.
pub(crate) const REDEEM: u8 = 0x9a;
/// How a token begins; the digit is its format.
const PREFIX: &str = "merganser2";
/// A charter of the largest cluster has some 700 KiB.
const SEALED_BYTES_MAX: u64 = 2 << 20;
/// For each step of a newcomer.
const PATIENCE: Duration = Duration::from_secs(10);

/// What `merganser cluster invite` prints: `merganser2/NAME/HOST:PORT/KEY`.
#[derive(Clone, PartialEq)]
pub struct InviteToken {
    /// Of the invited node.
    pub name: String,
    /// The peer address of the node that keeps the charter.
    pub address: String,
    key: blake3::Hash,
}

/// Why a token brings no charter.
#[derive(Debug, thiserror::Error)]
pub enum NotRedeemed {
    /// The text is no token.
    #[error("this is no token, or not all of one")]
    Malformed,
    /// The node of the token was not reached, or broke off.
    #[error("the node that has invited does not answer at {0}: {1}")]
    Unreachable(String, io::Error),
    /// The node has no charter for the token.
    #[error(
        "the token was used, has expired, or was replaced by a later one; or the node that has invited was started again"
    )]
    Unknown,
    /// What came is not what the node had sealed.
    #[error("the answer from {0} is not sealed with the token's key")]
    Forged(String),
}

impl InviteToken {
    /// Names the token without opening anything.
    pub fn id(&self) -> blake3::Hash {
        blake3::derive_key("merganser 2026 invitation id", self.key.as_bytes()).into()
    }

    /// The key seals one charter, so the nonce is constant.
    fn cipher(&self) -> (LessSafeKey, Nonce) {
        let key = blake3::derive_key("merganser 2026 invitation cipher", self.key.as_bytes());
        let key = UnboundKey::new(&CHACHA20_POLY1305, &key).expect("the key has 32 bytes");
        (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12]))
    }

    /// Fetches the charter, which uses the token up. Blocks for 10 s at most for each step.
    pub fn redeem(&self) -> Result<Charter, NotRedeemed> {
        self.open(self.fetch().map_err(|error| NotRedeemed::Unreachable(self.address.clone(), error))?)
    }

    fn fetch(&self) -> io::Result<Vec<u8>> {
        let mut stream = Err(io::ErrorKind::AddrNotAvailable.into());
        for address in self.address.to_socket_addrs()? {
            stream = stream.or_else(|_| TcpStream::connect_timeout(&address, PATIENCE));
        }
        let (mut stream, mut sealed) = (stream?, Vec::new());
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(&[&[REDEEM][..], self.id().as_bytes()].concat())?;
        stream.take(SEALED_BYTES_MAX).read_to_end(&mut sealed)?;
        Ok(sealed)
    }

    fn open(&self, mut sealed: Vec<u8>) -> Result<Charter, NotRedeemed> {
        if sealed.is_empty() {
            return Err(NotRedeemed::Unknown);
        }
        let (cipher, nonce) = self.cipher();
        let opened = cipher.open_in_place(nonce, Aad::from(&self.name), &mut sealed).ok();
        let charter = opened.and_then(|bytes| Charter::decode(&*bytes).ok());
        charter.ok_or_else(|| NotRedeemed::Forged(self.address.clone()))
    }
}

impl fmt::Display for InviteToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}/{}/{}/{}", self.name, self.address, self.key)
    }
}

impl FromStr for InviteToken {
    type Err = NotRedeemed;

    fn from_str(text: &str) -> Result<InviteToken, NotRedeemed> {
        let [PREFIX, name, address, key] = text.trim().split('/').collect::<Vec<_>>()[..] else {
            return Err(NotRedeemed::Malformed);
        };
        let key = key.parse().map_err(|_| NotRedeemed::Malformed)?;
        Ok(InviteToken { name: name.into(), address: address.into(), key })
    }
}

/// The charters that wait at this node, the oldest first: one for each name.
#[derive(Default)]
pub(crate) struct Invitations(Mutex<VecDeque<Waiting>>);

struct Waiting {
    name: String,
    id: blake3::Hash,
    sealed: Vec<u8>,
    until: Instant,
}

impl Invitations {
    /// Keeps a charter for so long, and answers its token. `key` is fresh and secret; `address` is this node's for peers.
    pub(crate) fn keep(
        &self,
        charter: &Charter,
        address: String,
        key: [u8; 32],
        ttl: Duration,
    ) -> InviteToken {
        let token = InviteToken { name: charter.name.clone(), address, key: key.into() };
        let (mut sealed, (cipher, nonce)) = (charter.encode_to_vec(), token.cipher());
        cipher
            .seal_in_place_append_tag(nonce, Aad::from(&token.name), &mut sealed)
            .expect("a charter is short");
        let (mut waiting, now) = (self.0.lock(), Instant::now());
        waiting.retain(|other| other.name != token.name && other.until > now);
        if waiting.len() >= MEMBERS_MAX {
            waiting.pop_front();
        }
        waiting.push_back(Waiting { name: token.name.clone(), id: token.id(), sealed, until: now + ttl });
        token
    }

    /// Answers a stranger that has begun with [`REDEEM`]. The name of the node whose charter it got; None: it got nothing.
    pub(crate) async fn hand_out(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> io::Result<Option<String>> {
        let mut said = [0; 1 + blake3::OUT_LEN];
        stream.read_exact(&mut said).await?;
        let taken = {
            let (mut waiting, now) = (self.0.lock(), Instant::now());
            // A hash is compared in constant time.
            let at = waiting.iter().position(|kept| kept.id == said[1..] && kept.until > now);
            at.and_then(|at| waiting.remove(at))
        };
        if let Some(taken) = &taken {
            stream.write_all(&taken.sealed).await?;
        }
        stream.shutdown().await?;
        Ok(taken.map(|taken| taken.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    fn charter(name: &str) -> Charter {
        Charter { name: name.into(), secret: "the cluster's secret".into(), ..Charter::default() }
    }

    fn invite(invitations: &Invitations, name: &str, key: u8) -> InviteToken {
        invitations.keep(&charter(name), "[::1]:7501".into(), [key; 32], HOUR)
    }

    /// What crosses the network towards a newcomer.
    async fn sent(invitations: &Invitations, token: &InviteToken) -> Vec<u8> {
        let ((mut newcomer, node), mut sealed) = (tokio::io::duplex(1 << 16), Vec::new());
        newcomer.write_all(&[&[REDEEM][..], token.id().as_bytes()].concat()).await.unwrap();
        invitations.hand_out(node).await.unwrap();
        newcomer.read_to_end(&mut sealed).await.unwrap();
        sealed
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_is_good_once_until_its_time_is_over_or_its_name_is_invited_again() {
        let invitations = Invitations::default();
        let [used, replaced, newer, late] =
            [("b", 1), ("c", 2), ("c", 3), ("d", 4)].map(|(name, key)| invite(&invitations, name, key));
        let made_up = InviteToken { key: [9; 32].into(), ..used.clone() };
        let rows = [(0, &made_up, false), (0, &used, true), (0, &used, false), (0, &replaced, false)];
        for (after_s, token, is_good) in rows.into_iter().chain([(3_599, &newer, true), (1, &late, false)]) {
            tokio::time::advance(Duration::from_secs(after_s)).await;
            match token.open(sent(&invitations, token).await) {
                Ok(found) => assert!(is_good && found == charter(&token.name)),
                Err(error) => assert!(!is_good && matches!(error, NotRedeemed::Unknown), "{error}"),
            }
        }
    }

    #[tokio::test]
    async fn whoever_listens_learns_no_secret_and_can_change_no_byte() {
        let invitations = Invitations::default();
        let token = invite(&invitations, "b", 1);
        let sealed = sent(&invitations, &token).await;
        assert!(!sealed.windows(6).any(|bytes| bytes == b"secret"));
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(matches!(token.open(changed), Err(NotRedeemed::Forged(_))), "byte {at}");
        }
        assert!(InviteToken { name: "c".into(), ..token }.open(sealed).is_err());
    }

    #[tokio::test]
    async fn a_token_is_read_whole_or_not_at_all() {
        let token = invite(&Invitations::default(), "b", 1);
        let text = token.to_string();
        assert!(format!("{text}\n").parse::<InviteToken>().is_ok_and(|read| read == token));
        assert!((0..text.len()).all(|length| text[..length].parse::<InviteToken>().is_err()));
    }
}
