//! Configuration, errors, and what the node needs of the operating system and its data directory.

pub(crate) mod clock;
pub(crate) mod config;
pub(crate) mod data_dir;
pub(crate) mod descriptors;
pub(crate) mod environment;
pub(crate) mod error;
pub(crate) mod memory;
pub(crate) mod niceness;
pub(crate) mod owner;
pub(crate) mod restored;
pub(crate) mod service_manager;
pub(crate) mod set_aside;
pub(crate) mod signals;
pub mod text;
pub mod whole_file;
