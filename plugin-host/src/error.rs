//! Errors from admitting a plugin. A problem while a plugin runs is a [`Failure`] instead, which is an
//! expected outcome rather than an error of the host (R7).

use crate::call::Failure;

/// Why an upload was not admitted. None of it is kept.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The upload exceeds the size limit, and was not parsed.
    #[error("plugin too large: {bytes} bytes; the limit is {limit}")]
    TooLarge {
        /// Size of the upload.
        bytes: usize,
        /// The size limit.
        limit: usize,
    },
    /// The upload exceeds a structural limit, and was not compiled.
    #[error("plugin has {count} {what}; the limit is {limit}")]
    OverLimit {
        /// What is limited.
        what: String,
        /// The count, or the count at the point where scanning stopped.
        count: u64,
        /// The limit.
        limit: u64,
    },
    /// The compiler failed on this plugin, or exceeded a resource limit.
    #[error("plugin cannot be compiled: {0}")]
    Compiler(String),
    /// This node crashed twice while it compiled or first ran the plugin.
    #[error(
        "plugin is quarantined: the node crashed {attempts} times while loading it; to try again, \
         remove {mark}"
    )]
    Quarantined {
        /// The number of attempts that crashed.
        attempts: u8,
        /// The path of the marker file.
        mark: String,
    },
    /// A transient failure of this node that is not the plugin's fault. Retry later.
    #[error("the node could not load the plugin: {0}")]
    Host(String),
    /// The bytes are neither a WebAssembly component nor a core module that can be wrapped in one.
    #[error("malformed plugin: {0}")]
    Malformed(String),
    /// The plugin imports something other than the log.
    #[error("plugin imports {0}, but the only allowed import is merganser:plugin/log. {advice}", advice = crate::imports::advice(.0))]
    ForbiddenImport(String),
    /// The upload is valid WebAssembly, but implements none of the three worlds.
    #[error("not a merganser plugin: {0}")]
    WrongExports(String),
    /// The plugin's `describe` call failed.
    #[error("plugin failed to describe itself: {0}")]
    Describe(Failure),
    /// The engine itself could not be set up on this machine.
    #[error("wasm engine: {0}")]
    Engine(String),
}

impl Error {
    /// Returns whether loading the same bytes may succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(self, Error::Host(_) | Error::Describe(Failure::Host(_) | Failure::Timeout))
    }
}
