//! The state of a key: its values and their causal history.
//!
//! ```text
//!   causal keyspaces    { seen: dots,  siblings: dot → version }      siblings
//!   lww keyspaces       the version with the highest (stamp, dot)     register
//!   lattice keyspaces   { removed: dots,  claim → joined value … }    fragments
//!   atomic keyspaces    two ballots, and the accepted version         acceptor
//! ```
//!
//! A causal state is a multi-value register with explicit dots, as in a dotted version vector set (Almeida,
//! Baquero, Gonçalves, Preguiça, Fonte, DAIS 2014). Two states of any kind merge into their least upper bound
//! without calling a plugin. Causal and `lww` states can also hold the Paxos state of checked writes (`consensus`).

pub mod acceptor;
mod antichain;
mod checkpoint;
pub mod clock;
pub mod codec;
mod consensus;
pub mod context;
mod creation;
mod deletion;
pub mod done;
mod edits;
mod ending;
mod eras;
pub mod expiry;
mod fill;
mod first_attempts;
pub mod fragments;
mod lineage;
mod mark;
mod original;
mod part;
mod past;
mod redundant;
pub mod register;
mod requests;
mod seen_requests;
pub mod siblings;
mod stamp;
mod state;
mod undo;
mod validation;

pub use acceptor::{Acceptor, Ballot};
pub use checkpoint::Departure;
pub use clock::{DotSet, Span};
pub use consensus::{CheckedDots, Consensus};
pub(crate) use context::BadToken;
pub use context::{Context, TokenSigner};
pub use deletion::Deletion;
pub use done::{DONE_USUAL, Done, DoneSet};
pub(crate) use edits::{AppliedEdit, Edits};
pub use edits::{EDITS_MAX, EditId};
pub(crate) use fill::{filled, squeezed};
pub use first_attempts::FIRST_ATTEMPTS;
pub(crate) use first_attempts::rank_of_retry;
pub use fragments::{Fragment, FragmentValue, Fragments, SeenMarks};
pub use lineage::{Era, Lineage, Parent, Shown};
pub use mark::RequestMark;
pub(crate) use original::is_document_missing;
pub use past::{Ancestor, Ancestry, Past, Pin, StoredEdit};
pub(crate) use past::{PAST_ENTRIES_MAX, delete_before_all};
pub use register::Register;
pub use requests::Requests;
pub(crate) use requests::{REQUESTS_MAX, StoredRequest, WriteKind};
pub use seen_requests::SeenRequests;
pub use siblings::Siblings;
pub use stamp::{Clock, SKEW_MS_MAX, Stamp};
pub use state::{Content, Digest, KeyState, Kind, Receipt, Version};
pub(crate) use undo::{Extent, UndoLog};
pub use validation::{EffectiveStatus, REASON_BYTES_MAX, ValidationStatus};
