//! The cases of a replicated type's operations.

use bytes::Bytes;

use super::Pool;
use crate::laws::case::{Case, Step};
use crate::laws::mutate::near_copy;

impl Pool<'_> {
    /// Draws a history of three new actors. Their dots must not occur in any other state of the pool.
    pub(super) fn history(&mut self) -> Case {
        let actors = [(); 3].map(|()| self.rng.next() >> 1);
        let start = self.rng.pick(&self.originals).filter(|_| self.rng.one_in(4));
        let length = if self.rng.one_in(20) { 40 } else { 1 + self.rng.below(8) };
        // Few distinct operations meet each other often.
        let operations: Vec<Bytes> = (0..4).filter_map(|_| self.rng.pick(&self.operations)).collect();
        let steps = (0..length).filter_map(|_| {
            let actor = self.rng.pick(&actors)?;
            if self.rng.one_in(3) {
                return Some(Step::Sync {
                    from: self.rng.pick(&actors).filter(|from| *from != actor)?,
                    to: actor,
                });
            }
            let mut operation = self.rng.pick(&operations)?;
            if self.rng.one_in(4) {
                operation = near_copy(&mut self.rng, &operation, &operations[0]);
            }
            Some(Step::Apply { actor, operation, with_context: self.rng.one_in(3) })
        });
        let steps = steps.collect();
        Case { steps, ..self.case_of(start.into_iter().collect()) }
    }
}
