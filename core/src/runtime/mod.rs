//! Layer 4: what a component uses while it handles an event.
//!
//! `step` provides the time, effects, timers and tickets. `draft` holds a key's state while writes are applied
//! to it, and `plugin_calls` builds calls to a keyspace's plugin.

pub(crate) mod draft;
pub(crate) mod plugin_calls;
pub(crate) mod step;
