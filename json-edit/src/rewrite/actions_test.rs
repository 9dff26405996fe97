//! Applies known actions to generated documents, and compares the rewrite with what they did.

use super::*;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

/// Each number as it is stored, and as a client encodes it.
const NUMBERS: [[&str; 2]; 5] = [
    ["12345678901234567.89", "12345678901234568"],
    ["0.10000000000000001", "0.1"],
    ["1.50", "1.5"],
    ["7", "7"],
    ["2E1", "20"],
];

#[derive(Clone)]
struct Card {
    id: Option<u32>,
    title: u32,
    count: u32,
    price: [&'static str; 2],
    unknown: Option<u32>,
}

struct Trial {
    random: StdRng,
    has_ids: bool,
    is_typed: bool,
    has_repeats: bool,
    serial: u32,
    columns: Vec<Vec<Card>>,
}

impl Trial {
    fn card(&mut self, is_stored: bool) -> Card {
        self.serial += 1;
        Card {
            id: self.has_ids.then_some(self.serial),
            title: if self.has_repeats && is_stored {
                self.random.random_range(0..3)
            } else {
                10 + self.serial
            },
            count: self.random.random_range(1..3),
            price: if is_stored { *NUMBERS.choose(&mut self.random).unwrap() } else { ["3", "3"] },
            unknown: (is_stored && self.is_typed && self.random.random()).then_some(self.serial),
        }
    }

    fn text(&self, is_stored: bool) -> String {
        let card = |card: &Card| {
            let id = card.id.map_or(String::new(), |id| format!(r#""id":{id},"#));
            let unknown =
                card.unknown.filter(|_| is_stored).map_or(String::new(), |it| format!(r#","x":{it}"#));
            let Card { title, count, price, .. } = card;
            format!(
                r#"{{{id}"title":"t{title}","count":{count},"price":{}{unknown}}}"#,
                price[usize::from(!is_stored)]
            )
        };
        let columns = self
            .columns
            .iter()
            .map(|column| format!("[{}]", Vec::from_iter(column.iter().map(card)).join(",")));
        format!(r#"{{"columns":[{}]}}"#, Vec::from_iter(columns).join(","))
    }

    /// Performs an action, and returns whether it takes ids to follow it.
    fn act(&mut self) -> bool {
        let [from, to] = [(); 2].map(|()| self.random.random_range(0..self.columns.len()));
        let at = self.random.random_range(0..self.columns[from].len());
        let action = self.random.random_range(0..7);
        match action {
            0 => self.columns[from][at].count += 10,
            1 => drop(self.columns[from].remove(at)),
            2 => {
                let card = self.card(false);
                self.columns[from].insert(at, card);
            }
            3 => self.columns[from].shuffle(&mut self.random),
            _ => {
                let mut card = self.columns[from].remove(at);
                card.count += if action >= 5 { 10 } else { 0 };
                card.title += if action == 6 { 100 } else { 0 };
                let at = self.random.random_range(0..=self.columns[to].len());
                self.columns[to].insert(at, card);
            }
        }
        action >= 5 || self.has_repeats
    }
}

#[test]
fn actions_are_exact_or_refused() {
    let cases = std::env::var("MERGANSER_CASES").map_or(5_000, |cases| cases.parse().unwrap());
    for seed in 0..cases {
        let mut random = StdRng::seed_from_u64(seed);
        let [has_ids, is_typed, has_repeats] = random.random();
        let mut trial = Trial { random, has_ids, is_typed, has_repeats, serial: 0, columns: Vec::new() };
        for _ in 0..3 {
            let column = (0..trial.random.random_range(3..6)).map(|_| trial.card(true)).collect();
            trial.columns.push(column);
        }
        let (stored, encoded) = (trial.text(true), trial.text(false));
        let actions = if has_ids || !is_typed { 3 } else { 1 + seed % 3 };
        let needs_ids = (0..actions).filter(|_| trial.act()).count() > 0 || (is_typed && actions > 1);
        let is_doubtful = needs_ids && !has_ids;
        let (edited, expected) = (trial.text(false), trial.text(true));
        // Nothing shows that cards which look alike have changed places.
        let mut cards = Vec::from_iter(encoded.split(['{', '}']).filter(|part| part.contains("title")));
        cards.sort_unstable();
        if is_typed && cards.windows(2).any(|pair| pair[0] == pair[1]) {
            continue;
        }
        let source = Source { stored: stored.as_bytes(), encoded: encoded.as_bytes() };
        match rewrite(&[source], edited.as_bytes(), Omitted::default()) {
            Err(Error::Ambiguous { .. }) if is_doubtful && is_typed => {}
            // Unless its card is recognized, `20` cannot be told from a new integer, and so may lose its spelling.
            Ok(text) if is_doubtful => {
                let text = String::from_utf8(text).unwrap();
                assert_eq!(text.replace("2E1", "20"), expected.replace("2E1", "20"), "seed {seed}: {stored}");
            }
            result => {
                assert_eq!(String::from_utf8(result.unwrap()).unwrap(), expected, "seed {seed}: {stored}")
            }
        }
    }
}
