//! Reads the causes of failures.

use crate::v1::{Resolution, Uncertain, Unresolved, uncertain, unresolved::Cause};

impl Unresolved {
    /// Returns whether the request's time ran out while the plugin was at work.
    pub fn is_timeout(&self) -> bool {
        self.cause() == Cause::TimedOut
    }
}

impl Resolution {
    /// Returns whether the request's time ran out while the plugin was at work.
    pub fn is_timeout(&self) -> bool {
        self.cause() == Cause::TimedOut
    }
}

impl Uncertain {
    /// Returns whether the key no longer shows if an earlier attempt took effect, so that no retry can help.
    pub fn is_forgotten(&self) -> bool {
        self.cause() == uncertain::Cause::Forgotten
    }
}
