//! Numbers the elements of three versions of an array, so that comparing two of them is cheap.

use gix_imara_diff::{Interner, Token};

use crate::document::{Kind, Value};

/// The members that can identify an object. The first one that it has is its *label*.
const LABELS: [&[u8]; 3] = [b"id", b"key", b"name"];

#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
    pub(super) value: Value<'a>,
    /// Equal for elements that differ only in spelling.
    pub(super) content: Token,
    pub(super) label: Option<Token>,
    /// The label is the member `id`, or the field of a keyed list.
    pub(super) has_id: bool,
    /// The label if no version has it twice, and otherwise the content.
    pub(super) identity: Token,
}

/// The elements of the base and of both sides.
pub(super) struct Elements<'a> {
    pub(super) base: Vec<Element<'a>>,
    pub(super) sides: [Vec<Element<'a>>; 2],
    /// For each token, whether some version has it twice.
    is_repeated: Vec<bool>,
}

impl<'a> Elements<'a> {
    /// Takes the base, the earlier side and the later one. A value that is not an array has no elements.
    pub(super) fn of(arrays: [Option<Value<'a>>; 3], field: Option<&str>) -> Elements<'a> {
        let arrays = arrays.map(|array| array.filter(|array| array.kind() == Kind::Array));
        let expected = arrays[1].map_or(0, |array| array.children().count());
        let (mut texts, mut meanings) = (Interner::new(expected), Interner::new(expected));
        // Most elements are spelled alike in all versions, so each spelling is analyzed once.
        let mut analyzed = Vec::with_capacity(expected);
        let mut versions = arrays.map(|array| {
            let mut elements = Vec::with_capacity(array.map_or(0, |array| array.children().count()));
            for value in array.into_iter().flat_map(Value::children) {
                let spelling = texts.intern(value.text()).0 as usize;
                if spelling == analyzed.len() {
                    analyzed.push(analyze(value, field, &mut meanings));
                }
                elements.push(Element { value, ..analyzed[spelling] });
            }
            elements
        });

        let mut is_repeated = vec![false; meanings.num_tokens() as usize];
        for elements in &versions {
            let mut is_seen = vec![false; is_repeated.len()];
            for element in elements {
                for Token(token) in element.label.into_iter().chain([element.content]) {
                    is_repeated[token as usize] |= is_seen[token as usize];
                    is_seen[token as usize] = true;
                }
            }
        }
        for element in versions.iter_mut().flatten() {
            if let Some(label) = element.label.filter(|label| !is_repeated[label.0 as usize]) {
                element.identity = label;
            }
        }
        let [base, sides @ ..] = versions;
        Elements { base, sides, is_repeated }
    }

    /// Returns the positions in both lists of each token that no version has twice, in the order of `other`.
    pub(super) fn unique_pairs(
        &self,
        one: impl Iterator<Item = (usize, Token)>,
        other: impl Iterator<Item = (usize, Token)>,
    ) -> Vec<(usize, usize)> {
        let mut positions = vec![None; self.is_repeated.len()];
        for (at, Token(token)) in one {
            if !self.is_repeated[token as usize] {
                positions[token as usize] = Some(at);
            }
        }
        other.filter_map(|(at, Token(token))| Some((positions[token as usize]?, at))).collect()
    }
}

fn analyze<'a>(value: Value<'a>, field: Option<&str>, meanings: &mut Interner<Vec<u8>>) -> Element<'a> {
    let content = meanings.intern(value.meaning());
    let mut element = Element { value, content, label: None, has_id: false, identity: content };
    if value.kind() != Kind::Object {
        return element;
    }
    // An `id` of null, as on a record that is not saved yet, identifies nothing.
    let labels = value.children().filter(|member| member.kind() != Kind::Literal).filter_map(|member| {
        let name = member.name();
        Some((LABELS.iter().position(|label| **label == *name)?, member))
    });
    let label = match field {
        Some(field) => value.member(field).map(|member| (0, member)),
        None => labels.min_by_key(|(rank, _)| *rank),
    };
    if let Some((rank, member)) = label {
        // The extra byte tells the label from an element with that value, and from other labels.
        let mut meaning = member.meaning();
        meaning.push(rank as u8);
        element.label = Some(meanings.intern(meaning));
        element.has_id = rank == 0;
    }
    element
}
