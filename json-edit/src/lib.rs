//! Edits JSON.
