//! Edits JSON as text, so that whatever an edit does not change keeps its bytes.
//!
//! [`patch`] applies the two standard patch formats. [`rewrite`] applies what a client's function did to a decoded
//! document.

mod layout;
pub mod patch;
mod rewrite;

pub use rewrite::{Omitted, Source, rewrite};

use merganser_json::{DEPTH_MAX, Document, Invalid, Value};

/// The kind of [`Error::Conflict`].
pub const CONFLICT: &str = "conflict";

/// Why an edit was not applied.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The edit is invalid, whatever the document is.
    #[error("{0}")]
    Malformed(String),
    /// The edit does not fit the document.
    #[error("{0}")]
    Conflict(String),
    /// It is unclear where data that a client's encoding lacks belongs after the edit.
    #[error(
        "the client does not hold all that is stored at {path:?}, and the edit could lose or misplace the rest"
    )]
    Ambiguous {
        /// A JSON Pointer into the client's encoding before the edit.
        path: String,
    },
    /// The limit on nesting bounds all recursion.
    #[error("the edit reaches more than {DEPTH_MAX} levels deep")]
    TooDeep,
    /// The limit on work bounds time and memory.
    #[error("the edit needs too much work; split it, or put the whole document")]
    TooMuchWork,
    /// A patch has a `test`, but the caller has no current value.
    #[error("the current value is not known, so the tests cannot be checked")]
    CurrentUnknown,
}

impl Error {
    /// Returns the kind of `InvalidValue` that the API reports for it.
    pub fn kind(&self) -> &'static str {
        match self {
            Error::Malformed(_) => "malformed",
            Error::Conflict(_) | Error::CurrentUnknown => CONFLICT,
            Error::Ambiguous { .. } => "ambiguous",
            Error::TooDeep | Error::TooMuchWork => "too-large",
        }
    }
}

/// The work that an edit may still do, roughly in bytes read or allocated.
struct Budget(usize);

impl Budget {
    fn spend(&mut self, work: usize) -> Result<(), Error> {
        self.0 = self.0.checked_sub(work).ok_or(Error::TooMuchWork)?;
        Ok(())
    }

    /// Pays for a pass over these values and all that is inside them.
    fn read<'a>(&mut self, values: impl IntoIterator<Item = Value<'a>>) -> Result<(), Error> {
        const VALUE_COST: usize = 16;
        self.spend(
            values.into_iter().map(|it| it.text().len() + (it.descendants().len() + 1) * VALUE_COST).sum(),
        )
    }
}

/// Parses a text that describes an edit.
fn parse_edit<'a>(what: &str, text: &'a [u8]) -> Result<Document<'a>, Error> {
    merganser_json::parse(text).map_err(|Invalid { message, is_too_deep }| {
        if is_too_deep { Error::TooDeep } else { Error::Malformed(format!("{what} is invalid: {message}")) }
    })
}

fn parse_stored(text: &[u8]) -> Result<Document<'_>, Error> {
    merganser_json::parse(text)
        .map_err(|invalid| Error::Conflict(format!("the stored value is invalid: {}", invalid.message)))
}
