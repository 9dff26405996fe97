//! What watches and change feeds share in reading the items of a reply.

use crate::model::request::{Acks, GetReply, Item, Outcome, Problem, SCAN_PAGE_BYTES_MAX};

/// The number of keys that are read before anything is known about the size of their values.
const FIRST_READS: usize = 4;

/// Returns how many further keys to read, after those that have been read so far. They are likely to fit in the
/// reply.
pub(super) fn next_reads<'a>(read: impl ExactSizeIterator<Item = &'a Item>) -> usize {
    let count = read.len();
    if count == 0 {
        return FIRST_READS;
    }
    let bytes: usize = read.map(Item::size_bytes).sum();
    (SCAN_PAGE_BYTES_MAX.saturating_sub(bytes) * count / bytes.max(1)).min(4 * count)
}

/// Fails if the answer to a query fits in no reply. A client reads an item that is too large with a get, which would
/// not return the answer.
pub(super) fn check_answer(item: &Item) -> Result<(), Problem> {
    let (size_bytes, limit_bytes) = (item.size_bytes() as u64, SCAN_PAGE_BYTES_MAX as u64);
    if size_bytes > limit_bytes {
        return Err(Problem::TooLarge { what: "result", size_bytes, limit_bytes });
    }
    Ok(())
}

/// Stores the outcome of a get or query in its item, or returns the problem for the client.
pub(super) fn fill(item: &mut Item, outcome: Outcome) -> Result<(), Problem> {
    match outcome {
        Outcome::Got(reply) => item.got = Some(Box::new(Ok(GetReply { acks: Acks::default(), ..reply }))),
        Outcome::Queried(reply) => {
            let answered = Item { key: item.key.clone(), got: Some(Box::new(Ok(reply.into_item()))) };
            check_answer(&answered)?;
            *item = answered;
        }
        Outcome::Failed(Problem::InvalidArgument { field: "path", reason }) => {
            return Err(Problem::InvalidArgument { field: "query", reason });
        }
        Outcome::Failed(problem) => return Err(problem),
        _ => return Err(Problem::Storage { reason: "a replica sent a reply of the wrong type".into() }),
    }
    Ok(())
}
