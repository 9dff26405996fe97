//! A JSON value under a patch. Only the objects and arrays that the patch reaches into are opened.

use crate::layout::{write_container, write_name, write_new_name};
use crate::{Budget, Error};
use merganser_json::{DEPTH_MAX, Kind, Value};
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

/// After this many searches, an object indexes its members. Most patches need only one.
const SEARCHES_MAX: u8 = 4;

#[derive(Clone)]
pub(super) enum Json<'a> {
    Text(Value<'a>),
    /// The array as it was written, and its present elements.
    Array(Value<'a>, Vec<Json<'a>>),
    Object(Box<Object<'a>>),
}

/// An object, with only those members that the patch has reached.
#[derive(Clone, Default)]
pub(super) struct Object<'a> {
    written: Option<Value<'a>>,
    /// By the serial number of the written member. New ones follow those, and a removed one has no value.
    reached: BTreeMap<u32, (Name<'a>, Option<Json<'a>>)>,
    places: HashMap<Cow<'a, [u8]>, u32>,
    /// The written members by name, after [`SEARCHES_MAX`] searches.
    index: HashMap<Cow<'a, [u8]>, Value<'a>>,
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
            budget.spend(size_of::<Object>() + value.children().count() * size_of::<(Name, Json)>())?;
            *self = if value.kind() == Kind::Array {
                Json::Array(value, value.children().map(Json::Text).collect())
            } else {
                Json::Object(Box::new(Object { written: Some(value), ..Object::default() }))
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
                let entries = object.reached.len() + object.index.len();
                budget.spend(
                    size_of::<Object>() + entries * size_of::<(Name, Json)>() + written * byte_cost.max(1),
                )?;
                object.reached.values().try_for_each(|(name, value)| {
                    budget.spend(name.decoded().len() * byte_cost)?;
                    value.iter().try_for_each(|value| value.pay_for_opened(depth + 1, byte_cost, budget))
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
            Json::Object(object) => object.write(out),
        }
    }
}

impl<'a> Object<'a> {
    /// Returns the value of a member that exists or was removed.
    fn reach(&mut self, name: &[u8]) -> Option<&mut Option<Json<'a>>> {
        if !self.places.contains_key(name) {
            let mut members = self.written?.children();
            self.searches = self.searches.saturating_add(1);
            if self.searches == SEARCHES_MAX {
                self.index.extend(members.by_ref().map(|member| (member.name(), member)));
            }
            let member = match self.searches {
                ..SEARCHES_MAX => members.find(|member| *member.name() == *name)?,
                _ => *self.index.get(name)?,
            };
            self.places.insert(member.name(), member.serial());
            self.reached.insert(member.serial(), (Name::Kept(member), Some(Json::Text(member))));
        }
        Some(&mut self.reached.get_mut(&self.places[name])?.1)
    }

    pub(super) fn get_mut(&mut self, name: &[u8]) -> Option<&mut Json<'a>> {
        self.reach(name)?.as_mut()
    }

    /// Replaces a member's value, or appends the member.
    pub(super) fn set(&mut self, name: Name<'a>, value: Json<'a>) {
        if let Some(present) = self.get_mut(&name.decoded()) {
            *present = value;
            return;
        }
        let place = self.reached.last_key_value().map_or(0, |(last, _)| last + 1).max(self.first_new_place());
        self.places.insert(name.decoded(), place);
        self.reached.insert(place, (name, Some(value)));
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> Option<Json<'a>> {
        self.reach(name)?.take()
    }

    fn first_new_place(&self) -> u32 {
        self.written.map_or(0, |written| written.inner_serials().end)
    }

    fn write(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        let replaced = self.reached.values().map(|member| match member {
            (Name::Kept(old), Some(new)) => Some((*old, new)),
            _ => None,
        });
        if let (Some(written), Some(replaced)) = (self.written, replaced.collect::<Option<Vec<_>>>()) {
            // No member has come or gone, so all that lies between the new values stays.
            let mut rest = written.text();
            for (old, new) in replaced {
                let range = rest.subslice_range(old.text()).expect("the members are in their order");
                out.extend_from_slice(&rest[..range.start]);
                new.write(out)?;
                rest = &rest[range.end..];
            }
            out.extend_from_slice(rest);
            return Ok(());
        }
        let written = self.written.into_iter().flat_map(Value::children).filter_map(|member| {
            match self.reached.get(&member.serial()) {
                Some((name, value)) => Some((*name, Cow::Borrowed(value.as_ref()?))),
                None => Some((Name::Kept(member), Cow::Owned(Json::Text(member)))),
            }
        });
        let new = self.reached.range(self.first_new_place()..);
        let new = new.filter_map(|(_, (name, value))| Some((*name, Cow::Borrowed(value.as_ref()?))));
        write_container(Kind::Object, self.written, written.chain(new), out, |(name, value), out| {
            match name {
                Name::Kept(member) => write_name(member, out),
                Name::Merged(member) => write_new_name(member.name_and_colon().0, self.written, out),
                Name::Added(name) => {
                    write_new_name(serde_json::Value::from(name).to_string().as_bytes(), self.written, out);
                }
            }
            value.write(out)
        })
    }
}
