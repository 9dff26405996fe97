//! Gossip messages and their encoding.
//!
//! ```text
//!   Digest   the version that the sender has of each member   ─▶
//!                                                             ◀─  Answer   newer entries, and requests for others
//!   News     the requested entries                            ─▶
//! ```
//!
//! As in Scuttlebutt (van Renesse et al. 2008), a round costs a few words for each member, and an entry is
//! sent only to nodes that lack it. Heartbeats are part of the digest. `News` is also sent unprompted when a
//! member's own entry changes in a way that others wait for. All messages may be lost, duplicated or
//! reordered, and lengths are checked before anything is allocated.

use crate::base::id::{ActorId, Millis, NodeId};
use crate::base::uptime::Uptime;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::boot_info::{self, Entry};
use crate::model::catalog::CatalogDigest;
use crate::model::presence::Rival;
use bytes::{BufMut, BytesMut};

/// A member's heartbeat, and the version of its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Beat {
    /// The member's id.
    pub node: NodeId,
    /// The member's boot count.
    pub boots: u64,
    /// The member's boot id.
    pub boot_id: u64,
    /// The revision of the member's entry.
    pub revision: u64,
    /// The heartbeat counter within this boot.
    pub beat: u64,
}

/// A gossip message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gossip {
    /// The version that the sender has of each member, including itself.
    Digest {
        /// Whether the sender wants its own entry back, because some member has not verified its directory
        /// yet, or that is outdated or being rebuilt. False tells a member with an outdated directory that it
        /// can rely on the sender's copies.
        joining: bool,
        /// The sender's uptime (see [`Uptime`]).
        running_ms: u64,
        /// The highest timestamp of any register that the sender has stored, in milliseconds.
        stamped_ms: u64,
        /// The digest of the sender's metadata.
        catalog: CatalogDigest,
        /// The heartbeats of all members that the sender knows.
        beats: Vec<Beat>,
    },
    /// The reply to `Digest`.
    Answer {
        /// The responder's uptime.
        running_ms: u64,
        /// The highest timestamp of any register that the responder has stored, in milliseconds.
        stamped_ms: u64,
        /// The responder's wall clock.
        wall: Millis,
        /// The requester's uptime when it sent the digest, or `None` if this answer is unprompted.
        asked: Option<Uptime>,
        /// The digest of the responder's metadata.
        catalog: CatalogDigest,
        /// Whether the responder had an entry for the requester.
        knows_you: bool,
        /// Whether the responder has stored the requester's current boot, and so would recognize an older
        /// image of its disk.
        stores_your_boot: bool,
        /// The responder's own heartbeat, and those where it is ahead.
        beats: Vec<Beat>,
        /// The entries that the requester lacks.
        news: Vec<Entry>,
        /// The members whose entries the responder requests.
        want: Vec<NodeId>,
    },
    /// Tells the receiver that another live process uses its name.
    InUse(Rival),
    /// Tells a restarted member that the sender's process was linked to its previous boot.
    Witnessed {
        /// The receiver's current boot id.
        boot_id: u64,
        /// The actor of the previous boot.
        actor: ActorId,
    },
    /// Entries, whether requested or not.
    News {
        /// The entries. Each was created by the member that it describes, and may have been relayed.
        news: Vec<Entry>,
    },
}

impl Gossip {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        match self {
            Gossip::Digest { joining, running_ms, stamped_ms, catalog, beats } => {
                b.put_u8(1);
                b.put_u8(u8::from(*joining));
                b.varint(*running_ms);
                b.varint(*stamped_ms);
                b.put_slice(&catalog.0);
                put_beats(b, beats);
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
                b.put_u8(2);
                b.varint(*running_ms);
                b.varint(*stamped_ms);
                b.varint(wall.0);
                Uptime::put(*asked, b);
                b.put_slice(&catalog.0);
                b.put_u8(u8::from(*knows_you));
                b.put_u8(u8::from(*stores_your_boot));
                put_beats(b, beats);
                put_news(b, news);
                b.varint(want.len() as u64);
                want.iter().for_each(|node| b.put_u64(node.0));
            }
            Gossip::News { news } => {
                b.put_u8(3);
                put_news(b, news);
            }
            Gossip::InUse(rival) => {
                b.put_u8(4);
                rival.put(b);
            }
            Gossip::Witnessed { boot_id, actor } => {
                b.put_u8(5);
                b.put_u64(*boot_id);
                b.put_u64(actor.0);
            }
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Gossip, Malformed> {
        Ok(match r.u8("gossip kind")? {
            1 => Gossip::Digest {
                joining: r.flag("flag")?,
                running_ms: r.varint("running")?,
                stamped_ms: r.varint("stamped")?,
                catalog: CatalogDigest(r.array("catalog digest")?),
                beats: read_beats(r)?,
            },
            2 => {
                let (running_ms, stamped_ms) = (r.varint("running")?, r.varint("stamped")?);
                let (wall, asked) = (Millis(r.varint("wall")?), Uptime::read(r)?);
                let catalog = CatalogDigest(r.array("catalog digest")?);
                let (knows_you, stores_your_boot) = (r.flag("flag")?, r.flag("flag")?);
                let beats = read_beats(r)?;
                let news = read_news(r)?;
                let want = (0..boot_info::count(r, 8)?)
                    .map(|_| Ok(NodeId(r.u64("member")?)))
                    .collect::<Result<_, Malformed>>()?;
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
                }
            }
            3 => Gossip::News { news: read_news(r)? },
            4 => Gossip::InUse(Rival::read(r)?),
            5 => Gossip::Witnessed { boot_id: r.u64("boot id")?, actor: ActorId(r.u64("actor")?) },
            _ => return Err(Malformed("gossip kind")),
        })
    }
}

fn put_beats(b: &mut BytesMut, beats: &[Beat]) {
    b.varint(beats.len() as u64);
    for beat in beats {
        b.put_u64(beat.node.0);
        b.put_u64(beat.boot_id);
        [beat.boots, beat.revision, beat.beat].iter().for_each(|number| b.varint(*number));
    }
}

fn read_beats(r: &mut Reader) -> Result<Vec<Beat>, Malformed> {
    let beat = |r: &mut Reader| {
        Ok(Beat {
            node: NodeId(r.u64("member")?),
            boot_id: r.u64("boot id")?,
            boots: r.varint("boots")?,
            revision: r.varint("revision")?,
            beat: r.varint("beat")?,
        })
    };
    (0..boot_info::count(r, 19)?).map(|_| beat(r)).collect()
}

fn put_news(b: &mut BytesMut, news: &[Entry]) {
    b.varint(news.len() as u64);
    news.iter().for_each(|entry| entry.put(b));
}

fn read_news(r: &mut Reader) -> Result<Vec<Entry>, Malformed> {
    (0..boot_info::count(r, Entry::BYTES_MIN)?).map(|_| Entry::read(r)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::boot_info::tests::{entry, shortest};
    use bytes::Bytes;

    fn all() -> Vec<Gossip> {
        let beat = Beat { node: NodeId(1), boots: 2, boot_id: 3, revision: 400, beat: 1 << 40 };
        let catalog = CatalogDigest([7; 16]);
        vec![
            Gossip::Digest {
                joining: true,
                running_ms: 1 << 33,
                stamped_ms: u64::MAX,
                catalog,
                beats: vec![beat, beat],
            },
            Gossip::Answer {
                running_ms: 12,
                stamped_ms: 0,
                wall: Millis(1 << 41),
                asked: Some(Uptime { boot_id: 3, running_ms: 300 }),
                catalog,
                knows_you: true,
                stores_your_boot: false,
                beats: vec![beat],
                news: vec![entry(1, 2, 3, 4), entry(5, 6, 7, 8)],
                want: vec![NodeId(9)],
            },
            Gossip::News { news: vec![entry(1, 2, 3, 4)] },
            Gossip::News { news: vec![shortest(); 9] },
            Gossip::Witnessed { boot_id: 3, actor: ActorId(4) },
            Gossip::InUse(Rival {
                boot_id: 9,
                address: "10.0.0.1:7501".into(),
                beat: 300,
                heard_ms_ago: 250,
            }),
        ]
    }

    fn bytes(gossip: &Gossip) -> Bytes {
        let mut b = BytesMut::new();
        gossip.put(&mut b);
        b.freeze()
    }

    #[test]
    fn gossip_comes_back_and_truncated_gossip_is_refused() {
        for gossip in all() {
            let bytes = bytes(&gossip);
            assert_eq!(Gossip::read(&mut Reader::new(bytes.clone())), Ok(gossip));
            for length in 0..bytes.len() {
                assert!(Gossip::read(&mut Reader::new(bytes.slice(..length))).is_err());
            }
        }
    }

    #[test]
    fn a_message_that_claims_more_than_there_can_be_is_refused() {
        let mut b = BytesMut::new();
        b.put_u8(1);
        b.put_u8(0);
        b.varint(0);
        b.varint(0);
        b.put_slice(&[0; 16]);
        b.varint(boot_info::MEMBERS_MAX as u64 + 1);
        b.put_slice(&vec![0; 20 * (boot_info::MEMBERS_MAX + 1)]);
        assert_eq!(Gossip::read(&mut Reader::new(b.freeze())), Err(Malformed("members")));
        let mut many = entry(1, 2, 3, 4);
        many.boot_info.former_actors = vec![ActorId(1); crate::model::boot::FORMER_ACTORS_MAX + 1];
        let gossip = Gossip::News { news: vec![many] };
        assert_eq!(Gossip::read(&mut Reader::new(bytes(&gossip))), Err(Malformed("former actors")));
    }
}
