//! The keys in a page of a scan.
//!
//! Nearly every key has a single value that is the same on all replicas. Such keys stay in the rows that
//! storage returned, and the reply is encoded directly from there. Other keys become individual items with
//! the result of a get.

use super::{
    Acks, GetReply, Presence, Problem, Resolution, SCAN_BYTES_MAX, SCAN_KEYS_MAX, SCAN_PAGE_BYTES_MAX,
    SiblingView,
};
use crate::base::id::{Dot, KeyspaceId, Millis};
use crate::base::rows::{LENGTHS_BYTES_MAX, Rows};
use crate::model::storage_key;
use crate::model::version::Stamp;
use crate::model::version::codec::Lone;
use crate::model::version::context::SigningKey;
use bytes::{Bytes, BytesMut};

/// The most that a reply adds to the size of a single-value row.
const ITEM_OVERHEAD_BYTES: usize = 100;
// A page is split only between pieces, so each piece must fit in one.
const _: () = assert!(
    SCAN_BYTES_MAX as usize
        + LoneValues::ROW_BYTES_MAX
        + SCAN_KEYS_MAX as usize * (LENGTHS_BYTES_MAX + ITEM_OVERHEAD_BYTES)
        <= SCAN_PAGE_BYTES_MAX
);

/// One key of a page, or a run of consecutive keys.
#[derive(Clone, Debug, PartialEq)]
pub enum Piece {
    /// One key in any state.
    Item(Item),
    /// Consecutive keys that each have a single value.
    Values(LoneValues),
}

/// A key that a scan found.
#[derive(Clone, Debug, PartialEq)]
pub struct Item {
    /// The full key, including any sort key.
    pub key: Bytes,
    /// The result of a get for this key, without acknowledgements. `None` if only keys were requested.
    pub got: Option<Box<Result<GetReply, Problem>>>,
}

/// One or more keys that each have a single value from a single write.
#[derive(Clone, Debug, PartialEq)]
pub struct LoneValues {
    /// Each row is an object whose head [`Lone`] can decode.
    pub(crate) rows: Rows,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) signing_key: SigningKey,
    pub(crate) is_bare: bool,
}

/// The result of a get for a key with a single value. The fields match those of [`SiblingView`] and
/// [`GetReply`].
pub struct LoneValue<'a> {
    /// The full key, including any sort key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
    /// The buffer that contains `value`, for taking a slice without copying.
    pub holder: &'a Bytes,
    /// The write's dot.
    pub dot: Dot,
    /// The coordinator's hybrid logical timestamp.
    pub stamp: Stamp,
    /// The content type that the writer gave.
    pub content_type: Option<&'a [u8]>,
    /// When the value expires, if it does.
    pub expires_at: Option<Millis>,
    /// A context token that covers everything that the read saw.
    pub context: &'a [u8],
}

impl LoneValues {
    /// A larger row becomes an individual item.
    pub(crate) const ROW_BYTES_MAX: usize = 256 << 10;

    /// Returns each key, its value and the buffer that contains the value. Returns `None` if the client wants
    /// metadata too; use [`LoneValues::for_each`] then.
    #[inline]
    pub fn bare(&self) -> Option<impl Iterator<Item = (&[u8], &[u8], &Bytes)>> {
        let values =
            self.rows.iter().filter_map(|row| Some((storage_key::key_in(row.key)?, row.body, row.holder)));
        self.is_bare.then_some(values)
    }

    /// Calls `show` for each key in order, and signs each context token on the way.
    #[inline]
    pub fn for_each(&self, mut show: impl FnMut(LoneValue)) {
        let mut context = BytesMut::with_capacity(64);
        for row in self.rows.iter() {
            let (Some(key), Some(lone)) = (storage_key::key_in(row.key), Lone::of(row.head)) else {
                unreachable!("the scan has read this row")
            };
            context.clear();
            self.signing_key
                .append(&mut context, self.keyspace, key, lone.context_times(), |token| lone.put_seen(token));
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

impl Item {
    /// Returns the approximate size of the item in a reply.
    pub fn size_bytes(&self) -> usize {
        let result = self.got.as_deref().map(|got| got.as_ref().map_or(256, |reply| reply.size_bytes() + 16));
        self.key.len() + 8 + result.unwrap_or(0)
    }

    /// Replaces a result that no page can hold with an error, and returns that result.
    pub fn fit_to_page(&mut self) -> Option<GetReply> {
        let (size_bytes, limit_bytes) = (self.size_bytes() as u64, SCAN_PAGE_BYTES_MAX as u64);
        if size_bytes <= limit_bytes {
            return None;
        }
        self.got.replace(Err(Problem::TooLarge { what: "item", size_bytes, limit_bytes }).into())?.ok()
    }

    /// Returns whether a get found that the key has no value.
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self.got.as_deref(), Some(Ok(reply)) if reply.presence != Presence::Found)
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

    /// Returns the approximate size of the piece in a reply.
    pub fn size_bytes(&self) -> usize {
        match self {
            Piece::Values(values) => values.rows.size_bytes() + values.rows.count() * ITEM_OVERHEAD_BYTES,
            Piece::Item(item) => item.size_bytes(),
        }
    }
}
