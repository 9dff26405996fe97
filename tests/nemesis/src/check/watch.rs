//! Checks that a watcher ends equal to a quorum scan.

use super::Findings;
use bytes::Bytes;
use merganser_client::Error;
use std::collections::BTreeMap;

/// The sorted values of each sort key. `None` is a concurrent delete.
pub(crate) type Keys = BTreeMap<String, Vec<Option<Bytes>>>;

impl Findings {
    pub(crate) fn check_watcher(
        &mut self,
        at: &str,
        held: Result<Keys, Error>,
        scanned: Result<Keys, Error>,
    ) {
        self.counts.watchers += 1;
        let what = match (held, scanned) {
            (Err(error), _) => format!("the watch ended: {}", error.what()),
            (_, Err(error)) => format!("the watched keys cannot be scanned at the end: {}", error.what()),
            (Ok(held), Ok(scanned)) => {
                self.counts.watched_keys += scanned.len() as u64;
                let mut keys = held.keys().chain(scanned.keys());
                let Some(key) = keys.find(|key| held.get(*key) != scanned.get(*key)) else { return };
                let [held, scanned] = [&held, &scanned].map(|keys| format!("{:?}", keys.get(key)));
                format!("for `{key}` the watcher holds {held:.200}, and a quorum scan returns {scanned:.200}")
            }
        };
        self.violate("C37", at, what);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(rows: &[(&str, &'static str)]) -> Keys {
        let values = |values: &'static str| values.split(',').map(|value| Some(value.into())).collect();
        rows.iter().map(|(key, text)| ((*key).into(), values(text))).collect()
    }

    #[test]
    fn any_difference_from_the_scan_is_a_violation() {
        let rows = [
            ("equal", Ok(keys(&[("a", "2"), ("b", "1,2")])), 0),
            ("a missed key", Ok(keys(&[("a", "2")])), 1),
            ("a missed update", Ok(keys(&[("a", "1"), ("b", "1,2")])), 1),
            ("a missed sibling", Ok(keys(&[("a", "2"), ("b", "1")])), 1),
            ("a missed delete", Ok(keys(&[("a", "2"), ("b", "1,2"), ("c", "1")])), 1),
            ("an ended watch", Err(Error::Late), 1),
        ];
        for (name, held, violations) in rows {
            let mut findings = Findings::default();
            findings.check_watcher(name, held, Ok(keys(&[("a", "2"), ("b", "1,2")])));
            assert_eq!(findings.violations.len(), violations, "{name}");
        }
    }
}
