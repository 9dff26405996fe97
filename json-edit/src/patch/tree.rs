//! A JSON value under a patch. Only the objects and arrays that the patch reaches into are opened.

use crate::layout::{write_container, write_name, write_new_name};
use crate::{Budget, Error};
use merganser_json::{DEPTH_MAX, Kind, Value};
use std::borrow::Cow;
use std::collections::HashMap;

/// After this many searches, an object indexes its members. Most patches need only one.
const SEARCHES_MAX: u8 = 4;

#[derive(Clone)]
pub(super) enum Json<'a> {
    Text(Value<'a>),
    /// The array as it was written, and its present elements.
    Array(Value<'a>, Vec<Json<'a>>),
    Object(Box<Object<'a>>),
}

#[derive(Clone, Default)]
pub(super) struct Object<'a> {
    written: Option<Value<'a>>,
    /// A removed member leaves its place empty, so that the index stays valid.
    members: Vec<Option<(Name<'a>, Json<'a>)>>,
    index: HashMap<Cow<'a, [u8]>, usize>,
    searches: u8,
}

#[derive(Clone, Copy)]
pub(super) enum Name<'a> {
    /// That of a member of this object, as it was written.
    Kept(Value<'a>),
    /// That of a member of a merge patch.
    Merged(Value<'a>),
    /// The end of a JSON Pointer.
    Added(&'a str),
}

impl<'a> Name<'a> {
    fn decoded(self) -> Cow<'a, [u8]> {
        match self {
            Name::Kept(member) | Name::Merged(member) => member.name(),
            Name::Added(name) => name.as_bytes().into(),
        }
    }
}

impl<'a> Json<'a> {
    /// Opens one level of an array or object.
    pub(super) fn expand(&mut self, budget: &mut Budget) -> Result<&mut Json<'a>, Error> {
        if let Json::Text(value) = *self
            && value.is_container()
        {
            let count = value.children().count();
            budget.spend(size_of::<Object>() + count * size_of::<(Name, Json)>())?;
            *self = if value.kind() == Kind::Array {
                Json::Array(value, value.children().map(Json::Text).collect())
            } else {
                let mut members = Vec::with_capacity(count);
                members.extend(value.children().map(|member| Some((Name::Kept(member), Json::Text(member)))));
                Json::Object(Box::new(Object { written: Some(value), members, ..Object::default() }))
            };
        }
        Ok(self)
    }

    /// Returns bytes that are equal for the values that RFC 6902 calls equal, whatever their spelling and order.
    pub(super) fn meaning(&self, budget: &mut Budget) -> Result<Vec<u8>, Error> {
        let mut of_value = |value: Value<'_>| budget.read([value]).map(|()| value.meaning());
        if let Json::Text(value) = self {
            return of_value(*value);
        }
        let mut text = Vec::new();
        self.write(&mut text)?;
        let meaning = of_value(crate::parse_edit("the patched value", &text)?.root())?;
        // Writing has also walked over what the patch has removed.
        self.pay_for_opened(0, 0, budget).map(|()| meaning)
    }

    /// Pays for putting the value at this depth. Moves and copies could otherwise nest and double it without limit.
    pub(super) fn pay_for_placing(&self, depth: usize, budget: &mut Budget) -> Result<(), Error> {
        /// A copy may be opened, and is written.
        const BYTE_COST: usize = 8;
        self.pay_for_opened(depth, BYTE_COST, budget)
    }

    /// Pays for the opened objects and arrays, and `byte_cost` for each byte of the rest.
    fn pay_for_opened(&self, depth: usize, byte_cost: usize, budget: &mut Budget) -> Result<(), Error> {
        match self {
            Json::Text(value) => budget.spend(value.text().len() * byte_cost),
            _ if depth >= DEPTH_MAX => Err(Error::TooDeep),
            Json::Array(written, elements) => {
                budget.spend(size_of_val(&elements[..]) + written.text().len())?;
                elements.iter().try_for_each(|element| element.pay_for_opened(depth + 1, byte_cost, budget))
            }
            Json::Object(object) => {
                let written = object.written.map_or(0, |written| written.text().len());
                budget.spend(size_of::<Object>() + size_of_val(&object.members[..]) + written)?;
                object.members.iter().flatten().try_for_each(|(name, value)| {
                    budget.spend(name.decoded().len() * byte_cost)?;
                    value.pay_for_opened(depth + 1, byte_cost, budget)
                })
            }
        }
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        match self {
            Json::Text(value) => {
                out.extend_from_slice(value.text());
                Ok(())
            }
            Json::Array(written, elements) => {
                write_container(Kind::Array, Some(*written), elements, out, Json::write)
            }
            Json::Object(object) => {
                let members = object.members.iter().flatten();
                write_container(Kind::Object, object.written, members, out, |(name, value), out| {
                    match *name {
                        Name::Kept(member) => write_name(member, out),
                        Name::Merged(member) => {
                            write_new_name(member.name_and_colon().0, object.written, out)
                        }
                        Name::Added(name) => {
                            write_new_name(
                                serde_json::Value::from(name).to_string().as_bytes(),
                                object.written,
                                out,
                            );
                        }
                    }
                    value.write(out)
                })
            }
        }
    }
}

impl<'a> Object<'a> {
    fn place(&mut self, name: &[u8]) -> Option<usize> {
        let members = self.members.iter().enumerate();
        let mut names = members.filter_map(|(place, member)| Some((member.as_ref()?.0.decoded(), place)));
        self.searches = self.searches.saturating_add(1);
        if self.searches < SEARCHES_MAX {
            return names.find(|(other, _)| **other == *name).map(|(_, place)| place);
        }
        if self.searches == SEARCHES_MAX {
            self.index = names.collect();
        }
        self.index.get(name).copied()
    }

    pub(super) fn get_mut(&mut self, name: &[u8]) -> Option<&mut Json<'a>> {
        let place = self.place(name)?;
        Some(&mut self.members[place].as_mut()?.1)
    }

    /// Replaces a member's value, or appends the member.
    pub(super) fn set(&mut self, name: Name<'a>, value: Json<'a>) {
        if let Some(present) = self.get_mut(&name.decoded()) {
            *present = value;
            return;
        }
        if self.searches >= SEARCHES_MAX {
            self.index.insert(name.decoded(), self.members.len());
        }
        self.members.push(Some((name, value)));
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> Option<Json<'a>> {
        let place = self.place(name)?;
        Some(self.members[place].take()?.1)
    }
}
