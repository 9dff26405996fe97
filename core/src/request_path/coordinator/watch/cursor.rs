//! A watcher's position, which it sends back with each request. It is signed like a page token.

use crate::base::id::{KeyspaceId, NodeId, OpId};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::version::TokenSigner;
use crate::protocol::message::forward::{put_optional, read_optional};
use bytes::{BufMut, Bytes, BytesMut};

/// What a watcher has been sent.
#[derive(Clone)]
pub(super) struct Cursor {
    /// The node that serves the watch.
    pub(super) node: NodeId,
    /// That node's boot id, and the id of the subscription within that boot.
    pub(super) subscription: (u64, OpId),
    /// The number of the last change that was delivered.
    pub(super) delivered: u64,
    /// The sort key at which the listing continues, or `None` once it is complete.
    pub(super) listing: Option<Bytes>,
    /// The `more` of the reply that carried this cursor, for the node that forwarded the request.
    pub(super) more: bool,
}

impl Cursor {
    pub(super) fn sign(&self, signer: &TokenSigner, keyspace: KeyspaceId) -> Bytes {
        let mut b = BytesMut::new();
        [self.node.0, self.subscription.0, self.subscription.1.0].into_iter().for_each(|id| b.put_u64(id));
        b.varint(self.delivered);
        put_optional(&mut b, self.listing.as_ref());
        b.put_u8(u8::from(self.more));
        signer.sign_page_token(keyspace, &b)
    }

    /// Returns `None` for anything but a cursor of this keyspace.
    pub(super) fn open(signer: &TokenSigner, keyspace: KeyspaceId, token: &Bytes) -> Option<Cursor> {
        Cursor::read(&mut Reader::new(signer.verify_page_token(keyspace, token).ok()?)).ok()
    }

    fn read(r: &mut Reader) -> Result<Cursor, Malformed> {
        Ok(Cursor {
            node: NodeId(r.u64("node")?),
            subscription: (r.u64("boot")?, OpId(r.u64("subscription")?)),
            delivered: r.varint("change")?,
            listing: read_optional(r)?,
            // A saved cursor may end before this flag.
            more: r.remaining() > 0 && r.flag("more")?,
        })
    }
}
