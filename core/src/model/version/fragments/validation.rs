//! The validation status of a lattice fragment.
//!
//! A put whose validation gets no answer is stored, but is not joined until the plugin validates it. An
//! operand that the plugin rejects, or that makes every join fail, is quarantined with a reason. It stays
//! visible in the state until a delete covers it, and the other operands are joined without it. See
//! `docs/decisions/lattices.md`.
//!
//! A verdict applies to the policy epoch in which it was given. In a later epoch, with another module or
//! configuration, a quarantined operand is validated again. Verdicts are therefore ordered, first by epoch
//! and then by strictness, and a merge keeps the greater one, which makes it a join.
//!
//! An import from a backup validates nothing, because the restore compares its result with the backup. The first
//! get or query does, and that query can still fail as `Unresolved`.

/// The longest quarantine reason that a state stores, in bytes.
pub const REASON_BYTES_MAX: usize = 160;

/// The plugin's verdict on a fragment, with its policy epoch. When two are merged, the greater one wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ValidationStatus {
    /// The policy epoch of the verdict, or 0 if there is none.
    epoch: u64,
    verdict: Verdict,
}

/// The plugin's verdict on a fragment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Unvalidated,
    Valid,
    Quarantined(String),
}

/// The effective status of a fragment in a given policy epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EffectiveStatus<'a> {
    /// The fragment is joined with the others.
    Valid,
    /// The fragment is excluded from joins until the plugin validates it.
    Unvalidated,
    /// The fragment is excluded from joins, for this reason.
    Quarantined(&'a str),
}

impl ValidationStatus {
    /// The status of a fragment that has not been validated.
    pub const UNVALIDATED: ValidationStatus = ValidationStatus { epoch: 0, verdict: Verdict::Unvalidated };

    /// Returns the status of a fragment that the plugin accepted.
    pub fn valid(epoch: u64) -> ValidationStatus {
        ValidationStatus { epoch, verdict: Verdict::Valid }
    }

    /// Returns the status of a quarantined fragment. The reason is truncated to [`REASON_BYTES_MAX`].
    pub fn quarantined(epoch: u64, reason: &str) -> ValidationStatus {
        let printable = |c: char| if c.is_control() { ' ' } else { c };
        let mut kept: String = reason.chars().map(printable).take(REASON_BYTES_MAX).collect();
        while kept.len() > REASON_BYTES_MAX {
            kept.pop();
        }
        ValidationStatus { epoch, verdict: Verdict::Quarantined(kept) }
    }

    /// Returns the effective status in a policy epoch.
    pub fn in_epoch(&self, epoch: u64) -> EffectiveStatus<'_> {
        match &self.verdict {
            Verdict::Valid => EffectiveStatus::Valid,
            Verdict::Quarantined(reason) if self.epoch >= epoch => EffectiveStatus::Quarantined(reason),
            Verdict::Unvalidated | Verdict::Quarantined(_) => EffectiveStatus::Unvalidated,
        }
    }

    /// Returns whether the fragment was validated, in any epoch.
    pub fn is_valid(&self) -> bool {
        self.verdict == Verdict::Valid
    }

    /// Returns the epoch of the verdict.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns why the fragment was quarantined, in any epoch.
    pub fn reason(&self) -> Option<&str> {
        match &self.verdict {
            Verdict::Quarantined(reason) => Some(reason),
            Verdict::Unvalidated | Verdict::Valid => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_epoch_counts_and_within_one_the_stricter_verdict() {
        let quarantined = |epoch| ValidationStatus::quarantined(epoch, "poison");
        let ascending = [
            ValidationStatus::UNVALIDATED,
            ValidationStatus::valid(1),
            quarantined(1),
            ValidationStatus::valid(2),
            quarantined(2),
        ];
        assert!(ascending.windows(2).all(|pair| pair[0] < pair[1]));
        assert_eq!(quarantined(2).in_epoch(2), EffectiveStatus::Quarantined("poison"));
        assert_eq!(
            quarantined(2).in_epoch(3),
            EffectiveStatus::Unvalidated,
            "a new epoch validates the operand again"
        );
        assert_eq!(ValidationStatus::valid(1).in_epoch(3), EffectiveStatus::Valid);
    }

    #[test]
    fn a_reason_is_short_and_printable() {
        let validation_status = ValidationStatus::quarantined(1, &"\u{1b}[2Jé".repeat(100));
        let reason = validation_status.reason().unwrap_or_default();
        assert!(reason.len() <= REASON_BYTES_MAX && reason.starts_with(" [2Jé"), "{reason:?}");
    }
}
