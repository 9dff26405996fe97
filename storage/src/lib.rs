//! Merganser's storage engine: a log-structured merge tree (LSM) with value separation, and size-tiered or
//! leveled compaction. Start with [`Db`].
//!
//! It maps byte keys to records. A [`Record`] has a *head* (causal metadata) and a *body* (the value). Both
//! are opaque, so the engine knows nothing about rings, clocks or siblings. A key can be written in several
//! *fragments*, which the caller's merge operator ([`Fold`]) combines during reads, flushes and compactions.
//!
//! All I/O is synchronous and goes through [`fs::Fs`], which has a real and a simulated implementation. A
//! failed sync is never retried, because it leaves unknown what is durable.

mod cache;
mod compaction;
mod compress;
mod db;
mod encoding;
mod error;
mod fragment;
pub mod fs;
pub mod inspect;
mod key_span;
mod levels;
pub mod limits;
mod loan;
mod map_key;
mod memtable;
mod merge;
mod metrics;
mod names;
mod options;
mod packed;
mod record;
mod reread;
mod table;
mod wal;

pub use db::{
    Db, Export, Exported, KeyRange, Page, PageRequest, Recovery, Scan, ScanHeads, StagedTable, Step,
    VerifyCursor, VerifyProgress,
};
pub use error::Error;
pub use key_span::KeySpan;
pub use loan::Borrower;
pub use metrics::{Metrics, SYNC_BOUNDS_MICROS, SyncTimes};
pub use names::{ballast as ballast_path, is_database_file};
pub use options::{Background, Options};
pub use packed::PackedBody;
pub use record::{
    CommitSink, Durability, Expiry, Fold, FoldError, Lookup, NewestWins, NoSink, Op, Priority, Record,
    Winner, Write,
};
pub use table::health::Damage;
