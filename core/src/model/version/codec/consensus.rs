//! Encodes the Paxos state of a key's checked writes, which precedes the key's versions.
//!
//! ```text
//!   head  length │ is open │ promised ballot │ accepted ballot │ the proposal's head and body length, or the history
//!   body  the proposal's body
//! ```

use super::Values;
use super::acceptor::{put_ballot, put_history, read_ballot, read_history};
use crate::base::record::Record;
use crate::base::wire::{Malformed, Reader, Writer, take_varint};
use crate::model::version::Consensus;
use bytes::{BufMut, Bytes, BytesMut};

/// Enough for the shortest history of a key that is written often.
const USUAL_BYTES: usize = 384;

pub(super) fn put(head: &mut BytesMut, values: &mut Vec<Bytes>, consensus: &Consensus) {
    let mut fields = BytesMut::with_capacity(USUAL_BYTES);
    fields.put_u8(u8::from(consensus.proposal.is_some()));
    put_ballot(&mut fields, consensus.promised);
    put_ballot(&mut fields, consensus.accepted);
    match &consensus.proposal {
        Some(proposal) => {
            fields.bytes(&proposal.head);
            fields.varint(proposal.body.len() as u64);
            values.push(proposal.body.clone());
        }
        None => put_history(&mut fields, &consensus.history, true),
    }
    head.bytes(&fields);
}

pub(super) fn read(head: &mut Reader, values: &mut Values) -> Result<Consensus, Malformed> {
    let mut fields = Reader::new(head.bytes("consensus")?);
    let is_open = fields.flag("consensus")?;
    let (promised, accepted) = (read_ballot(&mut fields)?, read_ballot(&mut fields)?);
    if promised < accepted {
        return Err(Malformed("order of ballots"));
    }
    let mut consensus = Consensus { promised, accepted, ..Consensus::default() };
    if is_open {
        let head = fields.bytes("proposal")?;
        let length = usize::try_from(fields.varint("proposal")?).map_err(|_| Malformed("proposal"))?;
        consensus.proposal = Some(Record { head, body: values.take(length)? });
    } else {
        consensus.history = read_history(&mut fields, true)?;
    }
    fields.end("consensus")?;
    Ok(consensus)
}

/// Skips a state without an open proposal. Returns `None` for any other.
#[inline]
pub(super) fn skip_closed(head: &mut &[u8]) -> Option<()> {
    let length = usize::try_from(take_varint(head)?).ok()?;
    (head.split_off(..length)?.first() == Some(&0)).then_some(())
}
