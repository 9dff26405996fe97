//! Backups: their format, and how they are created, verified, pruned and restored.
//!
//! ```text
//!   Cluster ── create, increment ──▶ run ──▶ repository ──▶ Store ◀── prune
//!   Cluster ◀─ restore, tally ────── run ◀── repository ◀── Store
//!                 verify, select ◀────┘
//! ```
//!
//! `create_parts` and `restore_parts` spread that work over processes, which leave their reports in the store.
//!
//! This crate has no clock, thread, file or socket, and treats states as opaque bytes. The command line and the
//! simulator both run it, each with its own [`Cluster`] and [`Store`]. `docs/internals/backup-format.md`
//! describes what is stored.
#![forbid(unsafe_code)]

mod changed;
mod create;
mod create_parts;
mod error;
mod horizon;
mod increment;
mod index;
mod interfaces;
mod manifest;
mod mutant;
mod parts;
mod prune;
mod repository;
mod restore;
mod restore_parts;
mod run;
mod select;
mod tally;
mod verify;

pub use create::{CreateOptions, Created};
pub use error::{Cause, Error};
pub use interfaces::{ChangedPage, Cluster, Codec, Listed, Listing, Page, Replicas, Store, Summary};
pub use manifest::{Keyspace, Manifest, Origin, SavedKeyspace, User, Users};
pub use mutant::Mutant;
pub use parts::{Job, Outcome, Part};
pub use prune::{PrunePlan, Retention};
pub use repository::{Progress, Repository, Sizes, uploader};
pub use restore::{Restore, Restored};
pub use run::{Loss, Salvage};
pub use select::Selection;

#[cfg(test)]
mod repository_test;
