//! A type-erased reference to a [`Keyspace`](crate::Keyspace).
//!
//! The public types are recursive: a keyspace's calls return an `Error`, which may hold an `Entry` or an
//! `Uncertain`, and both of those need their keyspace to write again. They hold it as a [`KeyspaceRef`], so
//! that their modules do not depend on `keyspace`. Only `Keyspace::to_ref` creates one, and only
//! `Keyspace::from_ref` reads one. Neither allocates.

use std::{any::Any, fmt, sync::Arc};

/// The options of a keyspace handle, whose type only the `keyspace` module knows.
pub(crate) trait ErasedOptions: Any + fmt::Debug + Send + Sync {}

/// A shared reference to the options of a keyspace handle.
pub(crate) type KeyspaceRef = Arc<dyn ErasedOptions>;
