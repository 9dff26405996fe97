//! The three-way world: a merge of two siblings that also sees their common ancestor.

use std::cell::Cell;

pub use crate::bindings::three_way::exports::merganser::report::reporting::Report;
pub use crate::bindings::three_way::exports::merganser::three_way::merge::Base;
use crate::{KeyInfo, Rejection, Sibling, Verdict};

/// Merges two siblings (concurrent versions) with their common ancestor, which tells a removal from an addition.
///
/// The host merges more than two siblings in dot order, two at a time, and passes each result on as `left`.
/// The merge must be deterministic, must not depend on which sibling is `left`, and must keep a change that only
/// one side made. [`laws::three_way`](crate::laws::three_way) checks that in a native test.
///
/// ```
/// use merganser_plugin_sdk::{Base, KeyInfo, Sibling, ThreeWay, Verdict};
///
/// /// Takes the side that changed the value, and leaves the conflict to the client if both did.
/// struct OneSide;
///
/// impl ThreeWay for OneSide {
///     fn merge(_: &KeyInfo, base: &Base, left: &Sibling, right: &Sibling) -> Verdict {
///         match (base.value(), left.value(), right.value()) {
///             (Some(old), Some(left), Some(right)) if left == old || left == right => Verdict::keep(right),
///             (Some(old), Some(left), Some(right)) if right == old => Verdict::keep(left),
///             _ => Verdict::Unresolved("both sides changed the value".into()),
///         }
///     }
/// }
///
/// merganser_plugin_sdk::export_three_way!(OneSide);
/// ```
pub trait ThreeWay {
    /// The fuel and memory that a call may use; see [`Resolver::BUDGET`](crate::Resolver::BUDGET).
    const BUDGET: u32 = 1;

    /// Merges the siblings. [`Verdict::Unresolved`] is not an error: the client then receives the siblings.
    ///
    /// With [`Base::None`], everything in them is an addition. With [`Base::Lost`], nothing is known, so a union
    /// may bring back what one side removed.
    ///
    /// Call [`Report::submit`] before returning a value or a delete, also if nothing overlapped.
    fn merge(key: &KeyInfo, base: &Base, left: &Sibling, right: &Sibling) -> Verdict;

    /// Checks a value before a client's write is accepted. If the call times out, the value may be stored unvalidated.
    fn validate(key: &KeyInfo, value: &[u8]) -> Result<(), Rejection> {
        let _ = (key, value);
        Ok(())
    }

    /// Generates a valid value from the seed, for the law checker. The default generates none.
    fn generate(seed: &[u8]) -> Option<Vec<u8>> {
        let _ = seed;
        None
    }
}

impl Base {
    /// Returns the ancestor's value, or `None` if there was none or it is lost.
    pub fn value(&self) -> Option<&[u8]> {
        match self {
            Base::Value(kept) => Some(&kept.value),
            Base::None | Base::Lost => None,
        }
    }
}

thread_local! {
    /// The report of the running merge, which the host fetches afterwards.
    static SUBMITTED: Cell<Option<Report>> = const { Cell::new(None) };
}

impl Report {
    /// Returns a report that names no path, which promises that the result has every change of both sides.
    pub fn empty() -> Report {
        Report { discarded: Vec::new(), coincided: Vec::new() }
    }

    /// Makes this the report of the running merge. Without one, the host cannot tell whether a change was lost.
    pub fn submit(self) {
        SUBMITTED.set(Some(self));
    }

    /// Removes and returns the last report that this thread submitted. A native test calls it after a merge.
    pub fn take() -> Option<Report> {
        SUBMITTED.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::laws;

    /// Takes the side that changed the value, or else the greater one, unless it has the flaw with this number.
    struct Flawed<const FLAW: u8>;

    impl<const FLAW: u8> ThreeWay for Flawed<FLAW> {
        fn merge(_: &KeyInfo, base: &Base, left: &Sibling, right: &Sibling) -> Verdict {
            let (old, left, right) = (base.value(), left.value(), right.value());
            let value = match FLAW {
                1 => left.max(right),
                _ if left == old => right,
                _ if right == old => left,
                2 => left,
                3 if *base == Base::Lost => None,
                4 if left == right => old.or(left),
                _ => left.max(right),
            };
            Verdict::keep(value.unwrap_or_default().to_ascii_lowercase())
        }

        fn validate(_: &KeyInfo, value: &[u8]) -> Result<(), Rejection> {
            if value.is_empty() { Err(Rejection::malformed("empty")) } else { Ok(()) }
        }
    }

    fn broken<const FLAW: u8>() -> Option<&'static str> {
        laws::three_way::<Flawed<FLAW>>(&[b"a", b"b", b"C"]).err().map(|broken| broken.law)
    }

    #[test]
    fn a_merge_that_respells_passes_and_each_flaw_is_named() {
        assert_eq!(broken::<0>(), None);
        assert_eq!(broken::<1>(), Some("merge(b, b, x) = x"));
        assert_eq!(broken::<2>(), Some("merge(b, x, y) = merge(b, y, x)"));
        assert_eq!(broken::<3>(), Some("the answer is valid"));
        assert_eq!(broken::<4>(), Some("merge(b, x, x) = x"));
    }
}
