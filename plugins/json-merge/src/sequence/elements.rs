//! Numbers the elements of three versions of an array, so that comparing two of them is cheap.

use gix_imara_diff::{Interner, Token};

use merganser_json::{Kind, Value, identifier};

use super::diff::Pairs;

#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
    pub(super) value: Value<'a>,
    /// Equal for elements that differ only in spelling.
    pub(super) content: Token,
    /// An object's id, or else its key, or else its name.
    pub(super) label: Option<Token>,
    /// The label is an id, or the field of a keyed list.
    pub(super) has_id: bool,
    /// The label if no version has it twice, and otherwise the content.
    pub(super) identity: Token,
}

impl Element<'_> {
    pub(super) fn is_identified(&self) -> bool {
        self.label == Some(self.identity)
    }

    /// Returns whether this is a scalar or empty, as a free slot is.
    pub(super) fn is_plain(&self) -> bool {
        self.value.children().next().is_none()
    }

    /// Returns whether this may be another object than `old`, although it has the same identity.
    pub(super) fn may_replace(&self, old: &Element<'_>) -> bool {
        self.content != old.content && identifier::differ(old.value, self.value)
    }
}

pub(super) fn identities(elements: &[Element<'_>]) -> impl Iterator<Item = Token> {
    elements.iter().map(|element| element.identity)
}

/// An element of a merged array.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) identity: Token,
    /// The sides replaced or removed an element differently. The rules decide that and report it, and here the
    /// later side stands for both, unless it has nothing.
    is_conflict: bool,
}

impl Outcome {
    pub(super) fn plain(identity: Token) -> Outcome {
        Outcome { identity, is_conflict: false }
    }

    /// Merges an element of the base with those of the sides.
    pub(super) fn of(versions: [Option<&Element<'_>>; 3]) -> Option<Outcome> {
        match versions.map(|version| version.map(|element| element.identity)) {
            [old, earlier, later] if later == old => earlier.map(Outcome::plain),
            [old, earlier, later] if earlier == old || earlier == later => later.map(Outcome::plain),
            [_, earlier, later] => later.or(earlier).map(|identity| Outcome { identity, is_conflict: true }),
        }
    }
}

/// The elements of the base and of both sides.
pub(super) struct Elements<'a> {
    pub(super) base: Vec<Element<'a>>,
    pub(super) sides: [Vec<Element<'a>>; 2],
    /// Some version has two elements with one identity.
    pub(super) has_repeats: bool,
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
        let mut has_repeats = false;
        for element in versions.iter_mut().flatten() {
            has_repeats |= is_repeated[element.content.0 as usize];
            if let Some(label) = element.label.filter(|label| !is_repeated[label.0 as usize]) {
                element.identity = label;
            }
        }
        let [base, sides @ ..] = versions;
        Elements { base, sides, has_repeats, is_repeated }
    }

    /// Returns the number of tokens.
    pub(super) fn tokens(&self) -> usize {
        self.is_repeated.len()
    }

    pub(super) fn is_unique(&self, token: Token) -> bool {
        !self.is_repeated[token.0 as usize]
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Element<'a>> {
        self.base.iter().chain(self.sides.iter().flatten())
    }

    /// Returns the positions of the unique elements that a side has kept, which are followed when they move.
    pub(super) fn followed(&self, side: usize) -> Pairs {
        self.unique_pairs(identities(&self.base).enumerate(), identities(&self.sides[side]).enumerate())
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
    let label = match field {
        Some(field) => value.member(field).map(|member| (0, member)),
        None => identifier::label(value),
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
