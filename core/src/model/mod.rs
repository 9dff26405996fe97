//! Layer 2: the data model and the pure rules that apply to it.
//!
//! [`version`] defines what a key holds and how two copies merge. [`catalog`] and [`layout`] define the cluster
//! metadata, and `quorum` decides when a request has enough replies. Nothing here sends a message or sets a
//! timer.

pub mod boot;
pub(crate) mod boot_info;
pub mod catalog;
pub mod change_log;
pub mod chunk;
pub mod config;
pub(crate) mod extensions;
pub mod hot_keys;
pub mod layout;
pub mod leaf;
pub mod pass;
pub mod plugin;
pub(crate) mod presence;
pub(crate) mod quorum;
pub(crate) mod rebuilt;
pub(crate) mod recent;
pub mod request;
pub(crate) mod slot_range;
pub mod storage_key;
pub(crate) mod target;
pub mod three_way;
pub mod version;
