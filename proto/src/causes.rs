//! Reads the causes of failures, also those of nodes that report none.

use crate::v1::{Resolution, Uncertain, Unresolved, uncertain, unresolved::Cause};

/// The reason by which nodes before release 0.1.4 report [`Cause::TimedOut`].
const RELEASED_TIMEOUT_REASON: &str = "no answer before the request's deadline";

fn is_timeout(cause: Cause, reason: &str) -> bool {
    cause == Cause::TimedOut || (cause == Cause::Unspecified && reason == RELEASED_TIMEOUT_REASON)
}

impl Unresolved {
    /// Returns whether the request's time ran out while the plugin was at work.
    pub fn is_timeout(&self) -> bool {
        is_timeout(self.cause(), &self.reason)
    }
}

impl Resolution {
    /// Returns whether the request's time ran out while the plugin was at work.
    pub fn is_timeout(&self) -> bool {
        is_timeout(self.cause(), &self.reason)
    }
}

impl Uncertain {
    /// Returns whether the key no longer shows if an earlier attempt took effect, so that no retry can help.
    pub fn is_forgotten(&self) -> bool {
        self.cause() == uncertain::Cause::Forgotten
    }
}
