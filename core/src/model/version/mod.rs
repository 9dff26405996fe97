//! The state of a key: its values and their causal history.
//!
//! ```text
//!   causal keyspaces    { seen: dots,  siblings: dot → version }      causal
//!   lww keyspaces       the version with the highest (stamp, dot)     register
//!   lattice keyspaces   { removed: dots,  claim → joined value … }    fragments
//!   atomic keyspaces    two ballots, and the accepted version         acceptor
//! ```
//!
//! A causal state is a multi-value register with explicit dots, as in a dotted version vector set (Almeida,
//! Baquero, Gonçalves, Preguiça, Fonte, DAIS 2014). Two states of any kind merge into their least upper bound
//! without calling a plugin. Causal and `lww` states can also hold the Paxos state of checked writes (`consensus`).
//!
//! For three-way merges, a causal version also has a history: a document's `edit_log`, or else its `ancestry`.

pub mod acceptor;
mod ancestry;
pub(crate) mod causal;
pub mod clock;
pub mod codec;
mod consensus;
pub mod context;
pub(crate) mod edit_log;
mod ending;
pub mod expiry;
pub mod fragments;
mod mark;
pub mod register;
mod stamp;
mod state;

pub use acceptor::{Acceptor, Ballot};
pub(crate) use ancestry::edits::{AppliedEdit, Edits};
pub use ancestry::edits::{EDITS_MAX, EditId};
pub use ancestry::lineage::{Era, Lineage, Parent, Shown};
pub use ancestry::past::{Ancestor, Ancestry, Past, StoredEdit};
pub use ancestry::requests::Requests;
pub(crate) use ancestry::requests::{REQUESTS_MAX, StoredRequest, WriteKind};
pub use ancestry::seen_requests::SeenRequests;
pub use causal::deletion::Deletion;
pub use causal::done::{DONE_USUAL, Done, DoneSet};
pub(crate) use causal::fill::{filled, squeezed};
pub use causal::first_attempts::FIRST_ATTEMPTS;
pub(crate) use causal::first_attempts::rank_of_retry;
pub use causal::siblings::Siblings;
pub use clock::{DotSet, Span};
pub use consensus::{CheckedDots, Consensus};
pub(crate) use context::BadToken;
pub use context::{Context, TokenSigner};
pub use edit_log::{StoredLog, ancestors};
pub use fragments::checkpoint::Departure;
pub use fragments::validation::{EffectiveStatus, REASON_BYTES_MAX, ValidationStatus};
pub use fragments::{Fragment, FragmentValue, Fragments, SeenMarks};
pub use mark::RequestMark;
pub use register::Register;
pub use stamp::{Clock, SKEW_MS_MAX, Stamp};
pub use state::{Content, Digest, KeyState, Kind, Receipt, Version};
