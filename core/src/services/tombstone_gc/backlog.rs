//! Estimates how many keys of a range wait for collection, without reading them.

use crate::base::id::Millis;

/// The keys of a range that have nothing live, or will have once they expire. A key that was written several times
/// since the range's last scan counts several times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Backlog {
    gone: Keys,
    /// Kept apart from `gone`, so that one distant expiry does not hide many deletes.
    expiring: Keys,
}

/// Keys that are taken to end evenly between two times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Keys {
    count: u64,
    first: Millis,
    last: Millis,
}

impl Keys {
    fn join(&mut self, other: Keys) {
        if self.count == 0 {
            *self = other;
        } else if other.count > 0 {
            self.count += other.count;
            self.first = self.first.min(other.first);
            self.last = self.last.max(other.last);
        }
    }

    fn ended(&self, now: Millis) -> u64 {
        if now >= self.last {
            self.count
        } else if now < self.first {
            0
        } else {
            self.count.saturating_mul(now.since(self.first)).div_ceil(self.last.since(self.first))
        }
    }
}

impl Backlog {
    /// Returns the backlog of one key that has nothing live from `gone_at` on.
    pub(super) fn of(gone_at: Option<Millis>, written_at: Millis, now: Millis) -> Backlog {
        let one = |at| Keys { count: 1, first: at, last: at };
        match gone_at {
            None => Backlog::default(),
            Some(at) if at <= now => Backlog { gone: one(at.max(written_at).min(now)), ..Backlog::default() },
            Some(at) => Backlog { expiring: one(at), ..Backlog::default() },
        }
    }

    pub(super) fn join(&mut self, other: Backlog) {
        self.gone.join(other.gone);
        self.expiring.join(other.expiring);
    }

    /// Returns the number of keys, whether they have expired or not.
    pub(super) fn total(&self) -> u64 {
        self.gone.count + self.expiring.count
    }

    /// Removes this many keys, beginning with those that are known to have nothing live.
    pub(super) fn subtract(&mut self, keys: u64) {
        let gone = keys.min(self.gone.count);
        self.gone.count -= gone;
        self.expiring.count = self.expiring.count.saturating_sub(keys - gone);
    }

    /// Assumes that the keys that ended before this time are no longer among those counted.
    pub(super) fn forget_times_before(&mut self, time: Millis) {
        for keys in [&mut self.gone, &mut self.expiring] {
            keys.first = time.clamp(keys.first, keys.last);
        }
    }

    /// Returns the number of keys with nothing live.
    pub(super) fn waiting(&self, now: Millis) -> u64 {
        self.gone.count + self.expiring.ended(now)
    }

    /// Returns since when the oldest of them has waited.
    pub(super) fn since(&self, now: Millis) -> Option<Millis> {
        [self.gone, self.expiring].iter().filter(|keys| keys.ended(now) > 0).map(|keys| keys.first).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_count_once_they_expire() {
        let mut backlog = Backlog::default();
        for gone_at in [0, 100, 200, 300, 400] {
            backlog.join(Backlog::of(Some(Millis(gone_at)), Millis(5), Millis(10)));
        }
        assert_eq!([50, 250, 400].map(|now| backlog.waiting(Millis(now))), [1, 3, 5]);
        assert_eq!(backlog.since(Millis(250)), Some(Millis(5)));
        backlog.subtract(1);
        assert_eq!([50, 250].map(|now| backlog.since(Millis(now))), [None, Some(Millis(100))]);
    }
}
