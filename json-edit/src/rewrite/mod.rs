//! Applies to a stored document what a client's function did to its decoded form.
//!
//! Decoding loses things: spelling and whitespace in every language, the digits of long numbers in most, and nulls and
//! unknown fields in typed ones. So the client encodes the document before and after the function, and this module
//! takes three steps:
//!
//! 1. [`decoding`] pairs the encoding before the edit with the stored text, which shows what each value has lost.
//! 2. [`origins`] finds for each value after the edit what it was before.
//! 3. [`render`] writes each unchanged value as it is stored, and gives each changed object its unknown fields.
//!
//! Two encodings cannot always show what an edit did: a changed object may be an edited one or a new one. If such
//! readings differ in the data that they would store, the edit is refused. Spelling and whitespace are not data.

mod alignment;
mod candidates;
mod decoding;
mod objects;
mod origins;
mod render;
mod scalars;

use crate::{Budget, Error, parse_edit, parse_stored};
use decoding::Decoding;
use origins::Origins;

/// The work of one rewrite. Nested values are compared once for each level around them.
const WORK_MAX: usize = 512 << 20;
/// The same for each byte of a small request, so that its size bounds its time.
const WORK_PER_BYTE_MAX: usize = 2 << 10;
/// What the tables below cost for each value.
const VALUE_COST: usize = 128;

/// A value that a client has read.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    /// The value as it is stored.
    pub stored: &'a [u8],
    /// The client's encoding of what it decoded from that.
    pub encoded: &'a [u8],
}

/// The names of the fields that a client's encoding omits while they are zero or empty.
#[derive(Clone, Copy, Default)]
pub struct Omitted<'a> {
    /// All such fields.
    pub fields: &'a [String],
    /// Those that hold an object by value, which is also omitted when an edit only clears its members.
    pub objects: &'a [String],
}

/// Returns the text to store for a client's encoding after its edit. Several sources are siblings that it resolves.
pub fn rewrite(sources: &[Source<'_>], edited: &[u8], omitted: Omitted<'_>) -> Result<Vec<u8>, Error> {
    if sources.iter().all(|source| source.stored == source.encoded) {
        return Ok(edited.to_vec());
    }
    let bytes: usize = sources.iter().map(|source| source.stored.len() + source.encoded.len()).sum();
    let budget = &mut Budget(WORK_MAX.min((bytes + edited.len()).saturating_mul(WORK_PER_BYTE_MAX)));
    let edited = parse_edit("the edited document", edited)?;
    let mut documents = Vec::new();
    for source in sources {
        let (stored, encoded) = (parse_stored(source.stored)?, parse_edit("the encoding", source.encoded)?);
        let values: usize =
            [&stored, &encoded, &edited].iter().map(|it| it.root().descendants().len() + 1).sum();
        budget.spend(values * VALUE_COST)?;
        documents.push((stored, encoded));
    }
    let fields = omitted.fields.iter().map(|name| objects::folded(name.as_bytes())).collect();
    let decodings = documents
        .iter()
        .map(|(stored, encoded)| Decoding::of(stored.root(), encoded.root(), &fields, budget));
    let all = Origins::find(decodings.collect::<Result<_, _>>()?, edited.root(), budget)?;
    let objects = omitted.objects.iter().map(String::as_bytes).collect();
    crate::layout::replace_root(sources[0].stored, documents[0].0.root(), |out| {
        render::document(edited.root(), &all, objects, out)
    })
}

#[cfg(test)]
mod actions_test;
#[cfg(test)]
mod rewrite_test;
