//! The keys of a page of a scan.
//!
//! Nearly every key holds one value, alike at all replicas. Such keys stay in the rows that storage gave, and whoever writes the reply reads
//! them there. In: items, rows. Out: what a get of each key would answer. Absent: which keys there are (`scan`).

use super::{
    Acks, GetReply, Presence, Problem, Resolution, SCAN_BYTES_MAX, SCAN_KEYS_MAX, SCAN_PAGE_BYTES_MAX,
    SiblingView,
};
use crate::id::{Dot, KeyspaceId, Millis};
use crate::rows::{LENGTHS_BYTES_MAX, Rows};
use crate::storage_key;
use crate::version::Stamp;
use crate::version::codec::Lone;
use crate::version::context::SealKey;
use bytes::{Bytes, BytesMut};

/// What a reply says of a lone value beyond the bytes of its row, at most.
const ITEM_OVERHEAD_BYTES: usize = 100;
// A page is cut between pieces, so each piece must fit.
const _: () = assert!(
    SCAN_BYTES_MAX as usize
        + LoneValues::ROW_BYTES_MAX
        + SCAN_KEYS_MAX as usize * (LENGTHS_BYTES_MAX + ITEM_OVERHEAD_BYTES)
        <= SCAN_PAGE_BYTES_MAX
);

/// One key of a page, or several that follow one another.
#[derive(Clone, Debug, PartialEq)]
pub enum Piece {
    /// Any key.
    Item(Item),
    /// Keys of one value each.
    Values(LoneValues),
}

/// A key that was found.
#[derive(Clone, Debug, PartialEq)]
pub struct Item {
    /// The whole key.
    pub key: Bytes,
    /// What a get would answer, without the replicas that did, or why it would not. None: keys alone were wanted.
    pub got: Option<Box<Result<GetReply, Problem>>>,
}

/// Keys that each hold one value of one write; at least one.
#[derive(Clone, Debug, PartialEq)]
pub struct LoneValues {
    /// Each is of an object, and has a head that [`Lone`] reads.
    pub(crate) rows: Rows,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) seal_key: SealKey,
    pub(crate) is_bare: bool,
}

/// All that a get of a key with one value answers; the fields are those of [`SiblingView`] and [`GetReply`].
pub struct LoneValue<'a> {
    /// The whole key.
    pub key: &'a [u8],
    /// The bytes.
    pub value: &'a [u8],
    /// Bytes in which the value lies, for whoever wants it without a copy.
    pub holder: &'a Bytes,
    /// The write that put them.
    pub dot: Dot,
    /// When, by the coordinator's hybrid clock.
    pub stamp: Stamp,
    /// As the writer gave it.
    pub content_type: Option<&'a [u8]>,
    /// When the value will be gone, if it will.
    pub expires_at: Option<Millis>,
    /// Covers everything that was seen.
    pub context: &'a [u8],
}

impl LoneValues {
    /// A larger row is an item of its own.
    pub(crate) const ROW_BYTES_MAX: usize = 256 << 10;

    /// Each whole key, its value, and bytes in which the value lies. None: the reader wants all that [`LoneValues::for_each`] shows.
    #[inline]
    pub fn bare(&self) -> Option<impl Iterator<Item = (&[u8], &[u8], &Bytes)>> {
        let values =
            self.rows.iter().filter_map(|row| Some((storage_key::key_in(row.key)?, row.body, row.holder)));
        self.is_bare.then_some(values)
    }

    /// Shows the keys in order. Their contexts are sealed now.
    #[inline]
    pub fn for_each(&self, mut show: impl FnMut(LoneValue)) {
        let mut context = BytesMut::with_capacity(64);
        for row in self.rows.iter() {
            let (Some(key), Some(lone)) = (storage_key::key_in(row.key), Lone::of(row.head)) else {
                unreachable!("the scan has read this row")
            };
            context.clear();
            self.seal_key
                .append(&mut context, self.keyspace, key, lone.context_stamp(), |token| lone.put_seen(token));
            let Lone { dot, stamp, content_type, expires_at, .. } = lone;
            show(LoneValue {
                key,
                value: row.body,
                holder: row.holder,
                dot,
                stamp,
                content_type,
                expires_at,
                context: &context,
            });
        }
    }

    pub(super) fn item(&self, lone: LoneValue) -> Item {
        let sibling = SiblingView {
            content_type: lone.content_type.map(|shown| self.rows.share(shown)),
            expires_at: lone.expires_at,
            ..SiblingView::of(lone.holder.slice_ref(lone.value), vec![lone.dot], lone.stamp)
        };
        let reply = GetReply {
            presence: Presence::Found,
            siblings: vec![sibling],
            context: Bytes::copy_from_slice(lone.context),
            resolution: Resolution::NoneNeeded,
            acks: Acks::default(),
        };
        Item { key: self.rows.share(lone.key), got: Some(Box::new(Ok(reply))) }
    }
}

impl Piece {
    pub(crate) fn first_key(&self) -> &[u8] {
        match self {
            Piece::Item(item) => &item.key,
            Piece::Values(values) => values
                .rows
                .iter()
                .next()
                .and_then(|row| storage_key::key_in(row.key))
                .expect("a piece has a key"),
        }
    }

    /// About how many bytes the piece takes in a reply.
    pub fn size_bytes(&self) -> usize {
        match self {
            Piece::Values(values) => values.rows.size_bytes() + values.rows.count() * ITEM_OVERHEAD_BYTES,
            Piece::Item(Item { key, got }) => {
                let said =
                    got.as_deref().map(|got| got.as_ref().map_or(256, |reply| reply.size_bytes() + 16));
                key.len() + 8 + said.unwrap_or(0)
            }
        }
    }
}
