//! What is where in a chunk.
//!
//! ```text
//!   document   actors │ heads │ columns of changes │ columns of operations │ their data, in this order │ places of the heads
//!   change     dependencies │ actor, number, first operation │ time, message │ other actors │ columns of operations, their data
//!   bundle     dependencies │ actors │ columns of changes, their data │ columns of operations, their data
//! ```
//!
//! In: contents of a chunk; a deflated change is to be inflated first. Out: their parts, tables included. Absent: what the tables
//! say (`operations`, `history`).

use merganser_plugin_sdk::Rejection;

use crate::columns::{Table, number, signed, sized, take};

/// Bytes of the hash of a change.
pub(crate) const HASH: usize = 32;

/// What the beginning of a change says of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Head<'a> {
    /// Hashes of the changes that its author had, but for what those depend on.
    pub(crate) depends_on: &'a [u8],
    pub(crate) actor: &'a [u8],
    pub(crate) sequence: u64,
    /// The number of its first operation, which is above those of all that it depends on.
    pub(crate) first_operation: u64,
}

impl<'a> Head<'a> {
    /// Takes the head of a change off the front.
    pub(crate) fn read(change: &mut &'a [u8]) -> Option<Self> {
        let depends_on = hashes(change)?;
        let actor = sized(change)?;
        let sequence = number(change)?;
        Some(Head { depends_on, actor, sequence, first_operation: number(change)? })
    }
}

pub(crate) struct Change<'a> {
    pub(crate) head: Head<'a>,
    /// Whom its operations name, besides its own actor.
    pub(crate) others: Vec<&'a [u8]>,
    pub(crate) operations: Table<'a>,
    /// What comes after the tables: its author, if it names one.
    pub(crate) rest: &'a [u8],
}

impl<'a> Change<'a> {
    pub(crate) fn read(mut bytes: &'a [u8]) -> Result<Self, Rejection> {
        let mut before = || {
            let head = Head::read(&mut bytes)?;
            let _time = signed(&mut bytes)?;
            let _message = sized(&mut bytes)?;
            Some((head, actors(&mut bytes)?, Table::announced(&mut bytes)?))
        };
        let (head, others, operations) = before().ok_or_else(malformed)?;
        let operations = operations.fill(&mut bytes)?;
        Ok(Change { head, others, operations, rest: bytes })
    }
}

pub(crate) struct Document<'a> {
    pub(crate) actors: Vec<&'a [u8]>,
    pub(crate) heads: &'a [u8],
    pub(crate) changes: Table<'a>,
    pub(crate) operations: Table<'a>,
    /// Which of the changes the heads are. Old releases do not say.
    pub(crate) places: &'a [u8],
}

impl<'a> Document<'a> {
    pub(crate) fn read(mut bytes: &'a [u8]) -> Result<Self, Rejection> {
        let mut before = || {
            let (actors, heads) = (actors(&mut bytes)?, hashes(&mut bytes)?);
            Some((actors, heads, Table::announced(&mut bytes)?, Table::announced(&mut bytes)?))
        };
        let (actors, heads, changes, operations) = before().ok_or_else(malformed)?;
        let changes = changes.fill(&mut bytes)?;
        let operations = operations.fill(&mut bytes)?;
        Ok(Document { actors, heads, changes, operations, places: bytes })
    }
}

/// Changes and operations of a bundle, and how many actors it has.
pub(crate) fn bundle(mut bytes: &[u8]) -> Result<(Table<'_>, Table<'_>, usize), Rejection> {
    let mut before = || {
        hashes(&mut bytes)?;
        Some((actors(&mut bytes)?.len(), Table::announced(&mut bytes)?))
    };
    let (actors, changes) = before().ok_or_else(malformed)?;
    let changes = changes.fill(&mut bytes)?;
    let operations = Table::announced(&mut bytes).ok_or_else(malformed)?.fill(&mut bytes)?;
    Ok((changes, operations, actors))
}

fn malformed() -> Rejection {
    Rejection::malformed("the columns of a chunk do not fit it")
}

fn hashes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let count = number(bytes)?;
    take(bytes, count.checked_mul(HASH as u64)?)
}

fn actors<'a>(bytes: &mut &'a [u8]) -> Option<Vec<&'a [u8]>> {
    let count = number(bytes)?;
    (0..count).map(|_| sized(bytes)).collect()
}
