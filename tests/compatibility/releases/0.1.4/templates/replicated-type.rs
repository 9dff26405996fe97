//! A rating: a minimal replicated type. An operation is a vote of `1` to `5` stars, and the empty query returns
//! the totals, such as `{"votes":2,"stars":9}`.
//!
//! The state is a [`History`], which records the operations that it contains. Joining two histories counts each
//! vote once, also if a client sent it again after a timeout.

use merganser_causal::{Encoded, History, Reader, Tally, Writer};
use merganser_plugin_sdk::testing::{Choices, operation};
use merganser_plugin_sdk::{KeyInfo, Operation, Rejection, ReplicatedType, export_replicated_type};

/// The plugin.
pub struct Rating;

/// The first bytes of a state. The last of them is the version of the format.
const MAGIC: &[u8; 4] = b"RAT1";

/// The sum of some votes.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Totals {
    votes: u64,
    stars: u64,
}

impl Tally for Totals {
    /// The stars of one vote.
    type One = i64;
    const ONE_BY_ONE_MAX: usize = 128;

    fn add(&mut self, other: &Totals) {
        self.votes = self.votes.saturating_add(other.votes);
        self.stars = self.stars.saturating_add(other.stars);
    }
}

impl From<i64> for Totals {
    fn from(stars: i64) -> Totals {
        Totals { votes: 1, stars: stars.unsigned_abs() }
    }
}

impl Encoded for Totals {
    fn write(&self, writer: &mut Writer) {
        writer.number64(self.votes);
        writer.number64(self.stars);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Totals, Rejection> {
        Ok(Totals { votes: reader.number64()?, stars: reader.number64()? })
    }
}

fn decode(state: &[u8]) -> Result<History<Totals>, Rejection> {
    let mut reader = Reader::new(state, MAGIC)?;
    let history = History::read(&mut reader)?;
    reader.finish()?;
    Ok(history)
}

fn encode(history: &History<Totals>) -> Vec<u8> {
    let mut writer = Writer::new(MAGIC);
    history.write(&mut writer);
    writer.finish()
}

impl ReplicatedType for Rating {
    fn merge(_: &KeyInfo, states: &[Vec<u8>]) -> Result<Vec<u8>, Rejection> {
        let mut joined = History::default();
        for state in states {
            joined.join(&decode(state)?);
        }
        Ok(encode(&joined))
    }

    /// Tells `merganser plugin check` that a state stays the same if only its format changes. A later version can then
    /// read two formats, and write one of them.
    fn fingerprint(_: &KeyInfo, state: &[u8]) -> Result<Option<Vec<u8>>, Rejection> {
        Ok(Some(encode(&decode(state)?)))
    }

    fn apply(_: &KeyInfo, state: Option<&[u8]>, operation: &Operation) -> Result<Vec<u8>, Rejection> {
        let &[digit @ b'1'..=b'5'] = operation.body.trim_ascii() else {
            return Err(Rejection::malformed("a vote is a number of stars from 1 to 5"));
        };
        let mut history = state.map(decode).transpose()?.unwrap_or_default();
        // This changes nothing if the operation is a retry.
        history.record(operation, i64::from(digit - b'0'))?;
        Ok(encode(&history))
    }

    fn query(_: &KeyInfo, state: &[u8], path: &[u8]) -> Result<Vec<u8>, Rejection> {
        if !path.is_empty() {
            return Err(Rejection::malformed("a rating has only the empty query"));
        }
        let (Totals { votes, stars }, _cleared) = decode(state)?.totals();
        Ok(format!(r#"{{"votes":{votes},"stars":{stars}}}"#).into())
    }

    fn retire(_: &KeyInfo, state: &[u8], actors: &[u64]) -> Result<Vec<u8>, Rejection> {
        let mut history = decode(state)?;
        history.retire(actors);
        Ok(encode(&history))
    }

    fn validate(_: &KeyInfo, state: &[u8]) -> Result<(), Rejection> {
        decode(state)?.check()
    }

    /// Generates states on which `merganser plugin check` tests the laws.
    fn generate(seed: &[u8]) -> Option<Vec<u8>> {
        let mut choices = Choices::new(seed);
        let mut history = History::default();
        for counter in 1..=choices.below(8) {
            history.record(&operation("", choices.below(3), counter), 1 + choices.below(5) as i64).ok()?;
        }
        Some(encode(&history))
    }

    fn generate_operation(seed: &[u8]) -> Option<Vec<u8>> {
        Some(vec![*Choices::new(seed).pick(b"12345")])
    }
}

export_replicated_type!(Rating);

#[cfg(test)]
mod tests {
    use merganser_plugin_sdk::{laws, testing::key};

    use super::*;

    /// Returns the state after the first operation of `actor`.
    fn vote(stars: &str, actor: u64, id: &str) -> Vec<u8> {
        let operation = Operation { op_id: id.into(), ..operation(stars, actor, 1) };
        Rating::apply(&key("film/1"), None, &operation).unwrap()
    }

    #[test]
    fn concurrent_votes_add_up_and_a_retry_on_another_node_counts_once() {
        let states = [vote("5", 1, "ada"), vote("4", 2, "ben"), vote("5", 3, "ada")];
        let joined = Rating::merge(&key("film/1"), &states).unwrap();
        assert_eq!(Rating::query(&key("film/1"), &joined, b""), Ok(br#"{"votes":2,"stars":9}"#.into()));
    }

    #[test]
    fn a_vote_has_one_to_five_stars() {
        for odd in ["", "0", "6", "55"] {
            assert!(Rating::apply(&key("film/1"), None, &operation(odd, 1, 1)).is_err(), "{odd:?}");
        }
    }

    #[test]
    fn the_laws_of_a_replicated_type_hold() {
        let states: Vec<_> = (0..5).filter_map(|seed| Rating::generate(&[seed])).collect();
        let states: Vec<_> = states.iter().map(Vec::as_slice).collect();
        assert_eq!(laws::replicated_type::<Rating>(&states, &[b"1", b"5"]), Ok(()));
    }
}
