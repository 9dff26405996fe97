//! A parsed document: the positions of its values in the text, which stays where it is.

use std::borrow::Cow;
use std::mem;
use std::ops::Range;

use crate::number::Decimal;
use crate::string::decode;

/// A valid document.
pub struct Document<'a> {
    pub(crate) text: &'a [u8],
    /// Every value, each before those inside it.
    pub(crate) nodes: Vec<Node>,
    /// There is no whitespace inside the root value, so parts of the text can be copied to a result.
    pub(crate) is_compact: bool,
    /// The serial number of the root.
    pub(crate) first_serial: u32,
}

/// The position of a value.
#[derive(Clone, Copy)]
pub(crate) struct Node {
    /// The range of a member's name, with its quotes. Other values have an empty range at `start`.
    pub(crate) name_start: u32,
    pub(crate) name_end: u32,
    pub(crate) start: u32,
    pub(crate) end: u32,
    /// The index of the first node that is not part of this value.
    pub(crate) next: u32,
}

impl Document<'_> {
    /// Returns the outermost value.
    pub fn root(&self) -> Value<'_> {
        self.value(0)
    }

    /// Gives the values consecutive serial numbers from `first`, instead of 0. Returns the next free number.
    pub fn number_from(&mut self, first: u32) -> u32 {
        self.first_serial = first;
        first + self.nodes.len() as u32
    }

    pub(crate) fn value(&self, index: u32) -> Value<'_> {
        Value { document: self, index }
    }
}

/// The type of a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Members in braces.
    Object,
    /// Elements in brackets.
    Array,
    /// Text in quotes.
    String,
    /// A number of any size.
    Number,
    /// `true`, `false` or `null`.
    Literal,
}

/// A value in a document.
#[derive(Clone, Copy)]
pub struct Value<'a> {
    document: &'a Document<'a>,
    index: u32,
}

impl<'a> Value<'a> {
    fn node(self) -> &'a Node {
        &self.document.nodes[self.index as usize]
    }

    fn slice(self, start: u32, end: u32) -> &'a [u8] {
        &self.document.text[start as usize..end as usize]
    }

    /// Returns the value as it is written.
    pub fn text(self) -> &'a [u8] {
        self.slice(self.node().start, self.node().end)
    }

    /// Returns the type.
    pub fn kind(self) -> Kind {
        match self.document.text[self.node().start as usize] {
            b'{' => Kind::Object,
            b'[' => Kind::Array,
            b'"' => Kind::String,
            b't' | b'f' | b'n' => Kind::Literal,
            _ => Kind::Number,
        }
    }

    /// Returns whether this is an object or an array.
    pub fn is_container(self) -> bool {
        matches!(self.kind(), Kind::Object | Kind::Array)
    }

    /// Returns a number that no other value of the merged documents has.
    pub fn serial(self) -> u32 {
        self.document.first_serial + self.index
    }

    /// Returns the serial numbers of the values inside this one.
    pub fn inner_serials(self) -> Range<u32> {
        self.serial() + 1..self.document.first_serial + self.node().next
    }

    /// Returns an object's member with this name.
    pub fn member(self, name: &str) -> Option<Value<'a>> {
        if self.kind() != Kind::Object {
            return None;
        }
        self.children().find(|member| member.name() == name.as_bytes())
    }

    /// Returns the name of a member, without quotes and escapes.
    pub fn name(self) -> Cow<'a, [u8]> {
        decode(self.slice(self.node().name_start, self.node().name_end))
    }

    /// Returns a member's name as it is written, with its quotes, and what lies between that and its value.
    pub fn name_and_colon(self) -> (&'a [u8], &'a [u8]) {
        let node = self.node();
        (self.slice(node.name_start, node.name_end), self.slice(node.name_end, node.start))
    }

    /// Returns the whitespace and commas of an object or array: what precedes each child, and then the closing bracket.
    pub fn gaps(self) -> impl Iterator<Item = &'a [u8]> {
        let (mut from, close) = (self.node().start + 1, self.node().end - 1);
        let children = self.children().map(|child| (child.node().name_start, child.node().end));
        children
            .chain([(close, close)])
            .map(move |(start, end)| self.slice(mem::replace(&mut from, end), start))
    }

    /// Returns the content of a string.
    pub fn string(self) -> Option<Cow<'a, [u8]>> {
        (self.kind() == Kind::String).then(|| decode(self.text()))
    }

    /// Returns the exact value of a number, unless its exponent is beyond 32 bits.
    pub fn number(self) -> Option<Decimal> {
        (self.kind() == Kind::Number).then(|| Decimal::parse(self.text())).flatten()
    }

    /// Returns the members of an object or the elements of an array.
    pub fn children(self) -> impl Iterator<Item = Value<'a>> {
        let (mut next, end) = (self.index + 1, self.node().next);
        std::iter::from_fn(move || {
            let child = (next < end).then(|| self.document.value(next))?;
            next = child.node().next;
            Some(child)
        })
    }

    /// Returns the values inside this one, at any depth.
    pub fn descendants(self) -> impl ExactSizeIterator<Item = Value<'a>> {
        (self.index + 1..self.node().next).map(move |index| self.document.value(index))
    }

    /// Returns bytes that are equal for exactly those values that differ only in spelling and member order.
    pub fn meaning(self) -> Vec<u8> {
        self.meaning_without(&|_| false)
    }

    /// Returns the meaning of a member, followed by its name.
    pub fn named_meaning(self) -> Vec<u8> {
        let name = self.name();
        let mut out = Vec::with_capacity(self.text().len() + 16 + name.len());
        self.write_meaning(&|_| false, &mut out);
        out.extend_from_slice(&name);
        out
    }

    /// Returns the meaning that the value would have without some array elements, at any depth.
    pub fn meaning_without(self, is_skipped: &impl Fn(Value<'a>) -> bool) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.text().len() + 16);
        self.write_meaning(is_skipped, &mut out);
        out
    }

    fn write_meaning(self, is_skipped: &impl Fn(Value<'a>) -> bool, out: &mut Vec<u8>) {
        let counted = |tag: u8, bytes: &[u8], out: &mut Vec<u8>| {
            out.push(tag);
            out.extend((bytes.len() as u32).to_le_bytes());
            out.extend_from_slice(bytes);
        };
        match self.kind() {
            Kind::Object => {
                out.push(b'{');
                for (name, member) in self.sorted_members() {
                    counted(b':', &name, out);
                    member.write_meaning(is_skipped, out);
                }
                out.push(b'}');
            }
            Kind::Array => {
                out.push(b'[');
                for element in self.children().filter(|&element| !is_skipped(element)) {
                    element.write_meaning(is_skipped, out);
                }
                out.push(b']');
            }
            Kind::String => counted(b'"', &decode(self.text()), out),
            Kind::Number | Kind::Literal => match self.number() {
                Some(number) => {
                    counted(if number.is_negative { b'-' } else { b'+' }, &number.digits, out);
                    out.extend(number.exponent.to_le_bytes());
                }
                None => counted(b'=', self.text(), out),
            },
        }
    }

    /// Returns the members by name. Not inlined, so that the recursion above takes little stack.
    #[inline(never)]
    pub fn sorted_members(self) -> Vec<(Cow<'a, [u8]>, Value<'a>)> {
        let mut members: Vec<_> = self.children().map(|member| (member.name(), member)).collect();
        members.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        members
    }

    /// Writes a member's name and the colon, and nothing for other values.
    pub fn write_name(self, out: &mut Vec<u8>) {
        if let name @ [_, ..] = self.slice(self.node().name_start, self.node().name_end) {
            out.extend_from_slice(name);
            out.push(b':');
        }
    }

    /// Writes the value without whitespace, after its name if it is a member.
    pub fn write(self, out: &mut Vec<u8>) {
        if self.document.is_compact {
            return out.extend_from_slice(self.slice(self.node().name_start, self.node().end));
        }
        self.write_name(out);
        match self.text() {
            [open @ (b'{' | b'['), .., close] => {
                out.push(*open);
                for (n, child) in self.children().enumerate() {
                    if n > 0 {
                        out.push(b',');
                    }
                    child.write(out);
                }
                out.push(*close);
            }
            scalar => out.extend_from_slice(scalar),
        }
    }
}

/// Compares eight bytes at a time. In Wasm, `==` compares single bytes.
pub fn same_bytes(one: &[u8], other: &[u8]) -> bool {
    let same = |(a, b): (&[u8; 8], &[u8; 8])| u64::from_le_bytes(*a) == u64::from_le_bytes(*b);
    one.len() == other.len()
        && match one.last_chunk().zip(other.last_chunk()) {
            Some(last) => same(last) && one.as_chunks().0.iter().zip(other.as_chunks().0).all(same),
            None => one.iter().zip(other).all(|(a, b)| a == b),
        }
}
