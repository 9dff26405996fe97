//! What a room on the path of requests wants of other rooms, in the order in which the node carries it out.
//!
//! Carrying out one ask may open the same room again. What the room asks then comes before the rest of what it had asked. In: asks.
//! Out: the same, depth first. Absent: an allocation for each request; the stack is used again.

/// See the head of this file.
pub(crate) struct Asks<T> {
    stack: Vec<T>,
    /// So many at the bottom of the stack were handed over, and lie there in reverse.
    handed: usize,
}

impl<T> Default for Asks<T> {
    fn default() -> Asks<T> {
        Asks { stack: Vec::new(), handed: 0 }
    }
}

impl<T> Asks<T> {
    pub(crate) fn push(&mut self, ask: T) {
        self.stack.push(ask);
    }

    /// A visit to the room is over. Answers how many asks the visit left: the node takes exactly so many.
    pub(crate) fn hand_over(&mut self) -> usize {
        let first = std::mem::replace(&mut self.handed, self.stack.len());
        self.stack[first..].reverse();
        self.handed - first
    }

    /// The next ask of the latest visit that has one left.
    pub(crate) fn take(&mut self) -> T {
        debug_assert_eq!(self.handed, self.stack.len(), "every visit hands its asks over");
        let ask = self.stack.pop().expect("the node takes no more asks than were handed over");
        self.handed -= 1;
        ask
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_asks_of_an_inner_visit_come_before_the_rest_of_the_outer_one() {
        let mut asks = Asks::default();
        ["a", "b"].into_iter().for_each(|ask| asks.push(ask));
        assert_eq!((asks.hand_over(), asks.take()), (2, "a"));
        assert_eq!(asks.hand_over(), 0, "a visit that asks nothing");
        ["a1", "a2"].into_iter().for_each(|ask| asks.push(ask));
        assert_eq!((asks.hand_over(), asks.take(), asks.take()), (2, "a1", "a2"));
        assert_eq!((asks.take(), asks.hand_over()), ("b", 0));
    }
}
