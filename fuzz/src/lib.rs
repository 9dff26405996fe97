//! The bodies of the fuzz targets. The plugin host's tests compile the same files to replay the committed
//! corpus.

pub mod admission;
pub mod answers;
