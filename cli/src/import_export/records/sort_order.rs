//! Notices sort keys whose order as text is not the order of the numbers or times that they spell.

use super::{expiry, mapping::Note};
use crate::import_export::load::Severity::Info;
use std::sync::OnceLock;

pub(super) const NUMBERS: &str =
    "sort keys are ordered as text, so 10 comes before 9; --pad-sort-key avoids that";
const TIMES: &str =
    "sort keys are ordered as text, so times with different offsets or precisions are out of order";

/// The form of the first sort key of each kind. Keys of the same form sort correctly.
#[derive(Default)]
pub(super) struct SortOrder {
    whole_digits: OnceLock<usize>,
    offset_and_length: OnceLock<(i16, usize)>,
}

impl SortOrder {
    pub(super) fn check(&self, sort: &[u8], note: Note) {
        let Ok(text) = std::str::from_utf8(sort) else { return };
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        if !whole.is_empty() && whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
            if text.starts_with('-') || *self.whole_digits.get_or_init(|| whole.len()) != whole.len() {
                note(Info, NUMBERS);
            }
        } else if let Some(offset) = expiry::offset_of(text) {
            // A sign sorts before the digits of a longer fraction, but `Z` sorts after them.
            let form = (offset, if text.ends_with(['Z', 'z']) { text.len() } else { 0 });
            if *self.offset_and_length.get_or_init(|| form) != form {
                note(Info, TIMES);
            }
        }
    }
}
