//! Decides which requests are traced. For most requests, the decision costs one decrement.

use super::context::{Parent, TraceParent};
use rand::RngExt;
use rand::rngs::SmallRng;

/// Samples requests at random, with a fixed ratio.
pub(super) struct Sampler {
    ratio: f64,
    /// Number of requests to skip before the next sample.
    skips: u64,
    random: SmallRng,
}

impl Sampler {
    /// Creates a sampler for a fraction `ratio` of requests, from 0 to 1.
    pub(super) fn new(ratio: f64, random: SmallRng) -> Sampler {
        let mut sampler = Sampler { ratio, skips: 0, random };
        sampler.skips = sampler.draw_skips();
        sampler
    }

    /// Returns whether to trace the next request. A client's own sampling decision takes precedence.
    pub(super) fn should_sample(&mut self, client: Option<&TraceParent>) -> bool {
        if let Some(client) = client {
            return client.sampled;
        }
        match self.skips.checked_sub(1) {
            Some(skips) => {
                self.skips = skips;
                false
            }
            None => {
                self.skips = self.draw_skips();
                true
            }
        }
    }

    /// Draws from a geometric distribution, so that every request has the same chance regardless of traffic
    /// patterns.
    fn draw_skips(&mut self) -> u64 {
        if self.ratio <= 0.0 {
            return u64::MAX;
        }
        let luck = 1.0 - self.random.random::<f64>();
        // `as` saturates.
        (luck.ln() / (1.0 - self.ratio).ln()) as u64
    }

    /// Returns a new span id under `parent`, or in a new trace if there is none.
    pub(super) fn new_span_id(&mut self, parent: Option<&Parent>) -> Parent {
        let trace = parent.map_or_else(|| self.random.random(), |parent| parent.trace);
        Parent { trace, span: self.random.random() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn the_share_that_is_recorded_is_the_ratio() {
        for (ratio, least, most) in
            [(0.0, 0, 0), (0.01, 900, 1_100), (0.5, 49_000, 51_000), (1.0, 100_000, 100_000)]
        {
            let mut sampler = Sampler::new(ratio, SmallRng::seed_from_u64(1));
            let chosen = (0..100_000).filter(|_| sampler.should_sample(None)).count();
            assert!((least..=most).contains(&chosen), "{ratio}: {chosen}");
        }
    }

    #[test]
    fn a_client_with_a_trace_of_its_own_decides_for_itself() {
        let parent = Parent { trace: [1; 16], span: [2; 8] };
        for (ratio, sampled) in [(0.0, true), (1.0, false)] {
            let mut sampler = Sampler::new(ratio, SmallRng::seed_from_u64(1));
            assert_eq!(sampler.should_sample(Some(&TraceParent { parent, sampled })), sampled);
        }
        let mut sampler = Sampler::new(0.0, SmallRng::seed_from_u64(1));
        assert_eq!(sampler.new_span_id(Some(&parent)).trace, parent.trace);
        assert_ne!(sampler.new_span_id(None).trace, sampler.new_span_id(None).trace);
    }
}
