//! The bodies of the fuzz targets. The tests of the plugin host and of `plugins/yjs` compile the same files to
//! replay the committed corpus.

pub mod admission;
pub mod answers;
pub mod yjs;
