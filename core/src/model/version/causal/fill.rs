//! Shortens the contexts that are returned to clients.
//!
//! ```text
//!   the client saw    ·──·     ·──·     ·──·        its own puts, with another client's in between
//!   the key has seen  ────────────────────────      all of them, of which one is live: ×
//!   the client gets   ───────────────── × ────      everything except the live one
//! ```
//!
//! A dot that a replica has seen but does not hold as live is permanently dead, because some write superseded
//! it. Adding it to a context supersedes nothing more. The gaps in a long context are therefore filled with
//! dead dots, which bounds its size however long two clients interleave their puts.
//!
//! The context of a document with an edit log is never filled, because a delete would count the added edits as seen.

use crate::base::id::Dot;
use crate::model::version::{DotSet, FIRST_ATTEMPTS, Siblings};

/// A context stays exact unless filling saves more than this many spans. A filled context can remove a version
/// from a replica before the write that replaced it arrives there (docs/decisions/retries.md).
const EXTRA_SPANS_MAX: usize = 8;

/// Returns `client` with the dots that are dead in `state`, if that is much shorter. It never adds a live
/// version that the client has not seen (P1, P5).
///
/// It adds the dead dots of all actors or of none. Sessions rely on that: a replica that has seen a write's dot
/// must also have dropped what that write replaced, which any actor may have written.
pub(crate) fn filled(client: &DotSet, state: &Siblings) -> DotSet {
    if client.spans().len() <= EXTRA_SPANS_MAX {
        return client.clone();
    }
    // On another replica, a dead version may be all that hides these, so it must not be removed early.
    if !state.awaited().is_empty() || !state.redundant_dots().is_empty() {
        return client.clone();
    }
    let mut live = DotSet::new();
    for (dot, _) in state.iter() {
        live.join(&DotSet::only(*dot));
    }
    // The dot of a first attempt would remove it from a replica that lacks the retry, and the write would be lost.
    let mut filled = state.seen().minus(&live).without(&[FIRST_ATTEMPTS]);
    filled.join(client);
    if filled.spans().len() + EXTRA_SPANS_MAX < client.spans().len() { filled } else { client.clone() }
}

/// Returns at most `spans_max` spans of `seen`, preferring those that cover live versions. That is safe
/// because a smaller context supersedes less, and the omitted dots are already dead on the replicas that were
/// read.
pub(crate) fn squeezed(seen: &DotSet, live: impl Iterator<Item = Dot>, spans_max: usize) -> DotSet {
    let spans = seen.spans();
    if spans.len() <= spans_max {
        return seen.clone();
    }
    let mut needed = vec![false; spans.len()];
    for dot in live.filter(|dot| seen.contains(*dot)) {
        needed[spans.partition_point(|span| (span.actor, span.upto) < (dot.actor, dot.counter))] = true;
    }
    let first = (0..spans.len()).filter(|index| needed[*index]);
    let then = (0..spans.len()).filter(|index| !needed[*index]);
    let mut kept: Vec<usize> = first.chain(then).take(spans_max).collect();
    kept.sort_unstable();
    let mut squeezed = DotSet::new();
    kept.into_iter().for_each(|index| squeezed.push(spans[index]));
    squeezed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::ActorId;
    use crate::model::version::{Content, Stamp, Version};
    use bytes::Bytes;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    fn version() -> Version {
        Version {
            content: Content::Value(Bytes::from_static(b"v")),
            stamp: Stamp::default(),
            content_type: None,
            request: None,
            receipt: None,
            expires_at: None,
            created: Default::default(),
            ancestry: None,
            log: None,
        }
    }

    /// Clients that chain contexts or read, and a coordinator whose actor occasionally changes.
    struct Scenario {
        state: Siblings,
        actor: u64,
        counter: u64,
        /// For each client, its context, and the dots that it really saw by writing or reading them.
        clients: Vec<(DotSet, Vec<Dot>)>,
    }

    impl Scenario {
        fn put(&mut self, client: usize) {
            self.counter += 1;
            let dot = Dot { actor: ActorId(self.actor), counter: self.counter };
            let (token, saw) = &mut self.clients[client];
            let previous = self.state.seen().last(dot.actor);
            let unseen: Vec<Dot> =
                self.state.iter().map(|(dot, _)| *dot).filter(|dot| !saw.contains(dot)).collect();
            self.state.write(token, dot, previous, version());
            for dot in &unseen {
                assert!(self.state.iter().any(|(live, _)| live == dot), "{dot} was never seen and is gone");
            }
            token.join(&DotSet::single(dot, previous));
            saw.push(dot);
            *token = filled(token, &self.state);
            assert!(token.within(self.state.seen()), "a context claims only what the key has seen");
            for (live, _) in self.state.iter() {
                assert!(saw.contains(live) || !token.contains(*live), "{live} was not seen");
            }
            saw.retain(|dot| self.state.iter().any(|(live, _)| live == dot));
        }
    }

    #[test]
    fn contexts_of_ten_thousand_chained_puts_stay_short_and_claim_nothing_that_lives_unseen() {
        for seed in 0..4 {
            let mut rng = StdRng::seed_from_u64(seed);
            let clients = vec![(DotSet::new(), Vec::new()); 2 + seed as usize];
            let mut scenario = Scenario { state: Siblings::default(), actor: 1, counter: 0, clients };
            for _ in 0..10_000 {
                let client = rng.random_range(0..scenario.clients.len());
                match rng.random_range(0..1_000) {
                    0 => (scenario.actor, scenario.counter) = (scenario.actor + 1, 0),
                    1..=4 => {
                        let live = scenario.state.iter().map(|(dot, _)| *dot).collect();
                        scenario.clients[client] = (scenario.state.seen().clone(), live);
                    }
                    _ => {}
                }
                scenario.put(client);
                let spans = scenario.clients[client].0.spans().len();
                let bound = scenario.state.seen().actors() + scenario.state.len() + 1 + EXTRA_SPANS_MAX;
                assert!(spans <= bound, "{spans} spans, {bound} would do");
            }
            assert!(scenario.state.len() <= scenario.clients.len());
        }
    }

    #[test]
    fn what_the_key_has_not_seen_is_kept_as_it_came() {
        let dot = |counter| Dot { actor: ActorId(1), counter };
        let mut state = Siblings::default();
        state.write(&DotSet::new(), dot(9), 0, version());
        let mut token = DotSet::single(dot(3), 2);
        token.join(&DotSet::single(dot(12), 11));
        assert_eq!(filled(&token, &state), token);
    }

    #[test]
    fn of_too_many_spans_those_that_cover_live_versions_are_kept() {
        let mut seen = DotSet::new();
        (1..=1_000).for_each(|actor| seen.issue(Dot { actor: ActorId(actor), counter: 5 }));
        let live = [7, 500, 1_000].map(|actor| Dot { actor: ActorId(actor), counter: 5 });
        let squeezed = squeezed(&seen, live.into_iter(), 10);
        assert_eq!(squeezed.spans().len(), 10);
        assert!(live.iter().all(|dot| squeezed.contains(*dot)) && squeezed.within(&seen));
        assert!(DotSet::from_spans(squeezed.spans().to_vec()).is_some());
    }
}
