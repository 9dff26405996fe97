//! What members tell one another about all members, and its bytes.
//!
//! ```text
//!   Digest   how far I know each       ─▶
//!                                      ◀─  Answer   what I know better, and what I want to know
//!   News     what you wanted           ─▶
//! ```
//!
//! As Scuttlebutt does it (van Renesse et al. 2008): a round costs a few words for each member, and an
//! entry travels only to those who lack it. Heartbeats are part of the digest. `News` also goes out
//! unasked when a member's own entry changes in what others wait for. All of them may be lost,
//! repeated, reordered. In: bytes of a peer, bounded before anything is allocated. Out: typed
//! messages. Absent: what is believed (`membership`).

use crate::catalog::CatalogDigest;
use crate::id::{Millis, NodeId};
use crate::life::{self, Entry};
use crate::moment::Moment;
use crate::presence::Rival;
use crate::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, BytesMut};

/// How far a member is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Beat {
    /// Which member.
    pub node: NodeId,
    /// Of its life.
    pub boots: u64,
    /// Of its life.
    pub session: u64,
    /// Of its entry.
    pub revision: u64,
    /// Of its heart, in this session.
    pub beat: u64,
}

/// One message of gossip.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gossip {
    /// How far the sender knows each member, itself included.
    Digest {
        /// It wants to know what is known of itself: some member has not examined its directory yet, or the directory is outdated
        /// or being rebuilt. False tells a member with an outdated directory that the sender's copies can be relied on.
        joining: bool,
        /// How long the sender has run (see [`crate::moment`]).
        running_ms: u64,
        /// The highest stamp of any register that it has stored, in milliseconds.
        stamped_ms: u64,
        /// Of the sender's catalog.
        catalog: CatalogDigest,
        /// Of all members that it knows.
        beats: Vec<Beat>,
    },
    /// To a Digest.
    Answer {
        /// How long the answerer has run.
        running_ms: u64,
        /// As in a Digest.
        stamped_ms: u64,
        /// What its wall clock says.
        wall: Millis,
        /// When the asker asked, by its own time; None: it did not ask.
        asked: Option<Moment>,
        /// Of the answerer's catalog.
        catalog: CatalogDigest,
        /// Whether it knew anything of the asker.
        knows_you: bool,
        /// Whether this boot of the asker is on the answerer's disk: an older image of the asker's
        /// will be told from it.
        keeps_you: bool,
        /// What it knows better, and of itself.
        beats: Vec<Beat>,
        /// What the asker does not know yet.
        news: Vec<Entry>,
        /// Of which members it wants the entry.
        want: Vec<NodeId>,
    },
    /// The name as which you speak is in use by another process, which is heard.
    InUse(Rival),
    /// Entries, asked for or not.
    News {
        /// Each by the member that it is about, perhaps passed on.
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
                keeps_you,
                beats,
                news,
                want,
            } => {
                b.put_u8(2);
                b.varint(*running_ms);
                b.varint(*stamped_ms);
                b.varint(wall.0);
                Moment::put(*asked, b);
                b.put_slice(&catalog.0);
                b.put_u8(u8::from(*knows_you));
                b.put_u8(u8::from(*keeps_you));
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
                let (wall, asked) = (Millis(r.varint("wall")?), Moment::read(r)?);
                let catalog = CatalogDigest(r.array("catalog digest")?);
                let (knows_you, keeps_you) = (r.flag("flag")?, r.flag("flag")?);
                let beats = read_beats(r)?;
                let news = read_news(r)?;
                let want =
                    (0..life::count(r, 8)?)
                        .map(|_| Ok(NodeId(r.u64("member")?)))
                        .collect::<Result<_, Malformed>>()?;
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
                }
            }
            3 => Gossip::News { news: read_news(r)? },
            4 => Gossip::InUse(Rival::read(r)?),
            _ => return Err(Malformed("gossip kind")),
        })
    }
}

fn put_beats(b: &mut BytesMut, beats: &[Beat]) {
    b.varint(beats.len() as u64);
    for beat in beats {
        b.put_u64(beat.node.0);
        b.put_u64(beat.session);
        [beat.boots, beat.revision, beat.beat].iter().for_each(|number| b.varint(*number));
    }
}

fn read_beats(r: &mut Reader) -> Result<Vec<Beat>, Malformed> {
    let beat = |r: &mut Reader| {
        Ok(Beat {
            node: NodeId(r.u64("member")?),
            session: r.u64("session")?,
            boots: r.varint("boots")?,
            revision: r.varint("revision")?,
            beat: r.varint("beat")?,
        })
    };
    (0..life::count(r, 19)?).map(|_| beat(r)).collect()
}

fn put_news(b: &mut BytesMut, news: &[Entry]) {
    b.varint(news.len() as u64);
    news.iter().for_each(|entry| entry.put(b));
}

fn read_news(r: &mut Reader) -> Result<Vec<Entry>, Malformed> {
    (0..life::count(r, Entry::BYTES_MIN)?).map(|_| Entry::read(r)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::life::tests::{entry, shortest};
    use bytes::Bytes;

    fn all() -> Vec<Gossip> {
        let beat = Beat { node: NodeId(1), boots: 2, session: 3, revision: 400, beat: 1 << 40 };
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
                asked: Some(Moment { session: 3, running_ms: 300 }),
                catalog,
                knows_you: true,
                keeps_you: false,
                beats: vec![beat],
                news: vec![entry(1, 2, 3, 4), entry(5, 6, 7, 8)],
                want: vec![NodeId(9)],
            },
            Gossip::News { news: vec![entry(1, 2, 3, 4)] },
            Gossip::News { news: vec![shortest(); 9] },
            Gossip::InUse(Rival {
                session: 9,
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
        b.varint(life::MEMBERS_MAX as u64 + 1);
        b.put_slice(&vec![0; 20 * (life::MEMBERS_MAX + 1)]);
        assert_eq!(Gossip::read(&mut Reader::new(b.freeze())), Err(Malformed("members")));
        let mut many = entry(1, 2, 3, 4);
        many.life.former_actors = vec![crate::id::ActorId(1); crate::boot::FORMER_ACTORS_MAX + 1];
        let gossip = Gossip::News { news: vec![many] };
        assert_eq!(Gossip::read(&mut Reader::new(bytes(&gossip))), Err(Malformed("former actors")));
    }
}
