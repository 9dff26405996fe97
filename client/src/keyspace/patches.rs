//! Patches of JSON documents.

use super::Keyspace;
use crate::{context::Context, entry::Written, error::Error, limits::check_size, uncertain::WriteRequest};
use bytes::Bytes;
use merganser_proto::v1::{self, patch_request::Format};

/// An edit of a JSON document, for [`Keyspace::patch`]. By default it applies to the current document.
#[derive(Clone, Debug)]
pub struct Patch {
    text: Bytes,
    format: Format,
    context: Context,
    is_conditional: bool,
}

impl Patch {
    /// A JSON Merge Patch (RFC 7396), such as `{"title":"Tea","draft":null}`. It creates a missing document.
    pub fn merge(text: impl Into<Bytes>) -> Patch {
        Patch {
            text: text.into(),
            format: Format::MergePatch,
            context: Context::default(),
            is_conditional: false,
        }
    }

    /// A JSON Patch (RFC 6902), such as `[{"op":"add","path":"/items/-","value":"tea"}]`.
    pub fn json(text: impl Into<Bytes>) -> Patch {
        Patch { format: Format::JsonPatch, ..Patch::merge(text) }
    }

    /// Applies the patch to the document that was read with `context`, and merges the result like a put. Use
    /// this if the patch has array indexes, which other writes may shift.
    #[must_use]
    pub fn based_on(self, context: &Context) -> Patch {
        Patch { context: context.clone(), is_conditional: false, ..self }
    }

    /// Makes the patch fail with [`Error::Changed`] if the key has a version that `context` does not cover.
    #[must_use]
    pub fn if_unchanged(self, context: &Context) -> Patch {
        Patch { context: context.clone(), is_conditional: true, ..self }
    }
}

impl Keyspace {
    /// Edits a JSON document in a keyspace that merges at write. The document keeps its expiry, unless this
    /// handle sets one. A patch that does not fit the document fails with [`Error::InvalidValue`].
    ///
    /// The result's context covers no version, so read the key before a put.
    pub async fn patch(&self, key: impl AsRef<[u8]>, patch: Patch) -> Result<Written, Error> {
        check_size("patch", &patch.text)?;
        let mut request = v1::PatchRequest {
            keyspace: self.options.name.clone(),
            key: Bytes::copy_from_slice(key.as_ref()),
            patch: patch.text,
            format: patch.format.into(),
            ttl_ms: self.ttl_to_wire(),
            write: self.options.write.to_proto(self.options.strictness),
            request_id: self.request_id(),
            may_be_retry: self.options.request_id.is_some(),
            base: patch.context.base().cloned(),
            ..Default::default()
        };
        if !patch.is_conditional && patch.context.is_empty() {
            request.session = self.session().known(self.name(), &request.key);
        } else if !patch.is_conditional {
            request.context = patch.context.to_wire();
        } else if patch.context.is_empty() {
            // On the wire, an empty condition would mean no condition.
            return Err(Error::ContextRequired);
        } else {
            request.if_unchanged_since = patch.context.to_wire();
        }
        self.send_write(&WriteRequest::Patch(request), None).await
    }
}
