//! Decides how to write a scalar that an edit has assigned. It may have come from another place in the document.

use super::decoding::{Change, Decoding, float};
use super::objects::{index, is_blank};
use super::origins::Origins;
use crate::Error;
use merganser_json::{Kind, Value};
use std::collections::HashMap;

/// A number with this many digits does not equal a rounded one by chance.
const DISTINCTIVE_DIGITS: usize = 15;

/// By their encoding, the scalars that are stored otherwise.
#[derive(Default)]
pub(super) struct Scalars<'s, 'a> {
    /// The stored text that an equal assigned value gets.
    spellings: HashMap<&'a [u8], &'a [u8]>,
    /// An equal assigned value may mean the stored data or itself, so the edit is refused.
    doubtful: HashMap<&'a [u8], (&'s Decoding<'a>, Value<'a>)>,
}

impl<'s, 'a> Scalars<'s, 'a> {
    /// Notes the scalars of one source. Fails if the edit has changed or removed a value that is opaque.
    pub(super) fn add(&mut self, origins: &'s Origins<'a>, edited: Value<'a>) -> Result<(), Error> {
        self.visit(&origins.decoding, &origins.successors(edited), origins.decoding.root, true)
    }

    fn visit(
        &mut self,
        decoding: &'s Decoding<'a>,
        successors: &[Option<Value<'a>>],
        value: Value<'a>,
        has_parent: bool,
    ) -> Result<(), Error> {
        let Some(stored) = decoding.stored(value).filter(|stored| stored.text() != value.text()) else {
            return Ok(());
        };
        let stays = successors[index(value)].is_some();
        // Such a number is common, and `1.0` in its place would break the readers that expect an integer.
        let is_small_integer =
            !is_distinctive(value) && value.text().iter().all(|byte| matches!(byte, b'-' | b'0'..=b'9'));
        let is_doubtful = match decoding.change(value) {
            Some(Change::Opaque) if !stays => return Err(decoding.refusal(value)),
            _ if value.is_container() => {
                // No id shows whether an array that has left its place was removed, or moved and edited.
                let may_stay = stays || value.kind() == Kind::Array;
                return value
                    .children()
                    .try_for_each(|child| self.visit(decoding, successors, child, may_stay));
            }
            Some(Change::Altered | Change::Opaque) => true,
            Some(Change::Filled) if !stays && has_parent => true,
            Some(Change::Rounded) if !is_small_integer && (!stays || is_distinctive(value)) => {
                decoding.is_contested(value)
            }
            Some(Change::None) if !is_small_integer && !stays => false,
            _ => return Ok(()),
        };
        if is_doubtful {
            self.doubtful.entry(value.text()).or_insert((decoding, value));
        } else {
            self.spellings.entry(value.text()).or_insert(stored.text());
        }
        Ok(())
    }

    /// Returns the text for an assigned scalar. The zeros of a new object are fields that were never set.
    pub(super) fn text(&self, assigned: Value<'a>, has_new_parent: bool) -> Result<&'a [u8], Error> {
        match self.doubtful.get(assigned.text()) {
            Some((decoding, value)) if !(has_new_parent && is_blank(assigned)) => {
                Err(decoding.refusal(*value))
            }
            _ => Ok(self.spellings.get(assigned.text()).unwrap_or(&assigned.text())),
        }
    }
}

fn is_distinctive(value: Value<'_>) -> bool {
    let mantissa = value.text().iter().take_while(|byte| !matches!(byte, b'e' | b'E'));
    let digits = mantissa.filter(|byte| byte.is_ascii_digit()).skip_while(|&&digit| digit == b'0');
    value.kind() == Kind::Number
        && (digits.count() >= DISTINCTIVE_DIGITS || float(value).is_some_and(f64::is_infinite))
}
