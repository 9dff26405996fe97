//! Splits the contents of a chunk into their parts.
//!
//! ```text
//!   document   actors │ heads │ columns of changes │ columns of operations │ their data, in this order │ places of the heads
//!   change     dependencies │ actor, number, first operation │ time, message │ other actors │ columns of operations, their data
//!   bundle     dependencies │ actors │ columns of changes, their data │ columns of operations, their data
//! ```
//!
//! A deflated change must be inflated first. The tables are only located here; `operations` and `history`
//! interpret them.

use merganser_plugin_sdk::Rejection;

use crate::columns::{Table, number, signed, sized, take};

/// The size of a change's hash, in bytes.
pub(crate) const HASH: usize = 32;

/// The leading fields of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Head<'a> {
    /// The hashes of the change's direct dependencies.
    pub(crate) depends_on: &'a [u8],
    pub(crate) actor: &'a [u8],
    pub(crate) sequence: u64,
    /// The number of its first operation, which exceeds those of all its dependencies.
    pub(crate) first_operation: u64,
}

impl<'a> Head<'a> {
    /// Consumes the leading fields of a change.
    pub(crate) fn read(change: &mut &'a [u8]) -> Option<Self> {
        let depends_on = hashes(change)?;
        let actor = sized(change)?;
        let sequence = number(change)?;
        Some(Head { depends_on, actor, sequence, first_operation: number(change)? })
    }
}

pub(crate) struct Change<'a> {
    pub(crate) head: Head<'a>,
    /// The other actors that its operations refer to.
    pub(crate) others: Vec<&'a [u8]>,
    pub(crate) operations: Table<'a>,
    /// The bytes after the tables, which may name the author.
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
    /// The indexes of the heads among the changes. Old Automerge releases omit them.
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

/// Returns a bundle's tables of changes and operations, and its number of actors.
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
