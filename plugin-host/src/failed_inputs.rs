//! The inputs of the most recent failed calls, so that a plugin's author can replay them.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use crate::call::{Call, Failure};

/// The most inputs that are kept, and their total size.
const COUNT_MAX: usize = 1_024;
const BYTES_MAX: usize = 16 << 20;

/// The input of a failed call.
#[derive(Debug, Clone)]
pub struct FailedInput {
    /// A hash of the file, so that a call that fails repeatedly is kept once.
    id: String,
    /// The keyspace that the call was for.
    pub keyspace: String,
    /// The result of [`Call::to_file`].
    pub file: Bytes,
}

#[derive(Default)]
pub(crate) struct FailedInputs(Mutex<VecDeque<FailedInput>>);

impl FailedInputs {
    /// Keeps the input and returns its id, unless it is too large or did not cause the failure.
    pub(crate) fn keep(&self, call: &Call, failure: &Failure) -> Option<String> {
        if matches!(failure, Failure::Missing | Failure::WrongWorld | Failure::Host(_))
            || call.input_bytes() > BYTES_MAX as u64
        {
            return None;
        }
        let file = Bytes::from(call.to_file().into_bytes().into_boxed_slice());
        let others_max = BYTES_MAX.checked_sub(file.len())?;
        let id = blake3::hash(&file).to_hex()[..24].to_owned();
        let mut kept = self.lock();
        kept.retain(|input| input.id != id);
        let mut bytes: usize = kept.iter().map(|input| input.file.len()).sum();
        while (bytes > others_max || kept.len() >= COUNT_MAX)
            && let Some(oldest) = kept.pop_front()
        {
            bytes -= oldest.file.len();
        }
        kept.push_back(FailedInput { id: id.clone(), keyspace: call.key().keyspace.clone(), file });
        Some(id)
    }

    pub(crate) fn get(&self, id: &str) -> Option<FailedInput> {
        self.lock().iter().find(|input| input.id.eq_ignore_ascii_case(id)).cloned()
    }

    pub(crate) fn forget(&self, keyspace: &str) {
        self.lock().retain(|input| input.keyspace != keyspace);
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<FailedInput>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_inputs_leave_first_and_repeats_take_no_space() {
        let inputs = FailedInputs::default();
        let keep = |value: String| {
            inputs.keep(&Call::Validate { key: Default::default(), value: value.into() }, &Failure::OutOfFuel)
        };
        let ids: Vec<_> =
            (0..=COUNT_MAX).chain([7, 7]).map(|number| keep(number.to_string()).unwrap()).collect();
        assert_eq!(keep("a".repeat(BYTES_MAX + 1)), None);
        assert!(inputs.get(&ids[0]).is_none() && inputs.get(&ids[1]).is_some());
        let [first, second] = ["a", "b"].map(|letter| keep(letter.repeat(BYTES_MAX / 2)).unwrap());
        assert!(inputs.get(&first).is_none() && inputs.get(&second).is_some());
    }
}
