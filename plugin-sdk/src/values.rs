//! Convenience methods for the types of the plugin interface.

use crate::{Content, Dot, Kept, Operation, Rejection, RejectionKind, Sibling, Span, Verdict};

impl Sibling {
    /// Returns the value, or `None` for a tombstone.
    pub fn value(&self) -> Option<&[u8]> {
        match &self.content {
            Content::Value(value) => Some(value),
            Content::Tombstone => None,
        }
    }

    /// Returns a sort key that orders siblings by timestamp, and breaks ties by the highest dot.
    pub fn order(&self) -> (u64, u32, Option<(u64, u64)>) {
        (self.at.millis, self.at.logical, self.dots.iter().map(Dot::order).max())
    }
}

impl Operation {
    /// Returns whether the client had seen the write with this dot. Always true if the client sent no context.
    pub fn saw(&self, (actor, counter): (u64, u64)) -> bool {
        let covers = |span: &Span| span.actor == actor && span.after < counter && counter <= span.upto;
        self.seen.as_ref().is_none_or(|seen| seen.iter().any(covers))
    }
}

impl Verdict {
    /// Keeps this value, with the content type that the siblings agree on, if any.
    pub fn keep(value: impl Into<Vec<u8>>) -> Verdict {
        Verdict::Keep(Kept { value: value.into(), content_type: None })
    }

    /// Keeps this value with the given content type.
    pub fn keep_as(value: impl Into<Vec<u8>>, content_type: &str) -> Verdict {
        Verdict::Keep(Kept { value: value.into(), content_type: Some(content_type.into()) })
    }
}

impl Dot {
    /// Returns `(actor, counter)`, for use as a sort key.
    pub fn order(&self) -> (u64, u64) {
        (self.actor, self.counter)
    }
}

impl Rejection {
    /// Rejects input that cannot be decoded.
    pub fn malformed(message: impl Into<String>) -> Rejection {
        Rejection { kind: RejectionKind::Malformed, message: message.into() }
    }

    /// Rejects input in a format version that this plugin does not support.
    pub fn unsupported_version(message: impl Into<String>) -> Rejection {
        Rejection { kind: RejectionKind::UnsupportedVersion, message: message.into() }
    }

    /// Rejects input that exceeds this plugin's size limits.
    pub fn too_large(message: impl Into<String>) -> Rejection {
        Rejection { kind: RejectionKind::TooLarge, message: message.into() }
    }

    /// Rejects input that is well-formed but not allowed.
    pub fn forbidden(message: impl Into<String>) -> Rejection {
        Rejection { kind: RejectionKind::Forbidden, message: message.into() }
    }
}
