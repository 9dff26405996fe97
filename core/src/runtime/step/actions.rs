//! The follow-up actions of a component on the request path, in the order in which the node runs them.
//!
//! Running an action may re-enter the same component. The actions that it queues then run before the
//! remaining earlier ones, so the order is depth first. One stack is reused, to avoid an allocation per
//! request.

/// A depth-first queue of follow-up actions.
pub(crate) struct Actions<T> {
    stack: Vec<T>,
    /// The number of committed actions, which lie at the bottom of the stack in reverse order.
    committed: usize,
}

impl<T> Default for Actions<T> {
    fn default() -> Actions<T> {
        Actions { stack: Vec::new(), committed: 0 }
    }
}

impl<T> Actions<T> {
    pub(crate) fn push(&mut self, action: T) {
        self.stack.push(action);
    }

    /// Commits the actions pushed by the handler that just returned, and returns their number. The node must
    /// take exactly that many.
    pub(crate) fn commit(&mut self) -> usize {
        let first = std::mem::replace(&mut self.committed, self.stack.len());
        self.stack[first..].reverse();
        self.committed - first
    }

    /// Returns the next action of the innermost handler that has any left.
    pub(crate) fn take(&mut self) -> T {
        debug_assert_eq!(self.committed, self.stack.len(), "every handler's actions are committed");
        let action = self.stack.pop().expect("the node takes no more actions than were committed");
        self.committed -= 1;
        action
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_actions_of_an_inner_handler_come_before_the_rest_of_the_outer_one() {
        let mut actions = Actions::default();
        ["a", "b"].into_iter().for_each(|action| actions.push(action));
        assert_eq!((actions.commit(), actions.take()), (2, "a"));
        assert_eq!(actions.commit(), 0, "a handler that queues nothing");
        ["a1", "a2"].into_iter().for_each(|action| actions.push(action));
        assert_eq!((actions.commit(), actions.take(), actions.take()), (2, "a1", "a2"));
        assert_eq!((actions.take(), actions.commit()), ("b", 0));
    }
}
