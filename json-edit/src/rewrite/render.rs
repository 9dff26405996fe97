//! Writes the edited document from the stored text of its origins.

use super::decoding::Change;
use super::objects::{folded, id, is_blank, namesakes};
use super::origins::Origins;
use super::scalars::Scalars;
use crate::Error;
use crate::layout::{write_container, write_name, write_new_name};
use merganser_json::{Kind, Value};
use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};

pub(super) fn document<'a>(
    edited: Value<'a>,
    sources: &[Origins<'a>],
    omitted_objects: HashSet<&[u8]>,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let mut scalars = Scalars::default();
    sources.iter().try_for_each(|source| scalars.add(source, edited))?;
    Renderer { scalars, omitted_objects }.write(edited, &Vec::from_iter(sources), Parent::default(), out)
}

struct Renderer<'s, 'a> {
    scalars: Scalars<'s, 'a>,
    omitted_objects: HashSet<&'s [u8]>,
}

/// What a value was in one source.
#[derive(Clone, Copy)]
struct Origin<'s, 'a> {
    source: &'s Origins<'a>,
    encoded: Value<'a>,
    stored: Value<'a>,
}

/// The object or array around a value.
#[derive(Clone, Copy, Default)]
struct Parent {
    is_new_object: bool,
    /// It is unchanged in the first source.
    is_unchanged: bool,
}

/// A member of an object in the result.
enum Member<'a> {
    /// A stored member that the client has not seen.
    Unknown(Value<'a>),
    /// A member after the edit, with the stored one that spells its name.
    Edited(Value<'a>, Option<Value<'a>>),
}

impl<'s, 'a> Renderer<'s, 'a> {
    /// Of siblings, the first in `sources` that has the value unchanged gives its text.
    fn write(
        &self,
        edited: Value<'a>,
        sources: &[&'s Origins<'a>],
        parent: Parent,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let mut sources = Cow::from(sources);
        if sources.len() > 1 {
            sources
                .to_mut()
                .sort_by_cached_key(|source| source.of(edited).is_none_or(|old| old.text() != edited.text()));
        }
        let origins = sources.iter().filter_map(|&source| {
            let encoded = source.of(edited)?;
            Some(Origin { source, encoded, stored: source.decoding.stored(encoded)? })
        });
        let loss = |origin: Origin<'s, 'a>| origin.source.decoding.loss(origin.encoded);
        if let Some(first) = origins.clone().next().filter(|first| first.encoded.text() == edited.text())
            && (!edited.is_container()
                || origins.clone().all(|other| [0, loss(first)].contains(&loss(other))))
        {
            // Siblings' numbers that round alike do not show which of them the edit has taken.
            let is_rounded =
                |it: Origin<'s, 'a>| it.source.decoding.change(it.encoded) == Some(Change::Rounded);
            if sources.len() > 1 && !parent.is_unchanged && origins.clone().any(is_rounded) {
                let meaning = first.stored.meaning();
                if origins.clone().any(|other| other.stored.meaning() != meaning) {
                    return Err(first.source.decoding.refusal(first.encoded));
                }
            }
            out.extend_from_slice(first.stored.text());
            return Ok(());
        }
        if let Some(opaque) =
            origins.clone().find(|it| it.source.decoding.change(it.encoded) == Some(Change::Opaque))
        {
            return Err(opaque.source.decoding.refusal(opaque.encoded));
        }
        let origins = Vec::from_iter(origins.filter(|origin| origin.stored.kind() == edited.kind()));
        let layout = origins.first().map(|origin| origin.stored);
        let is_unchanged = origins.first().is_some_and(|origin| origin.encoded.text() == edited.text());
        match edited.kind() {
            Kind::Array => write_container(Kind::Array, layout, edited.children(), out, |element, out| {
                self.write(element, &sources, Parent { is_new_object: false, is_unchanged }, out)
            }),
            Kind::Object => {
                write_container(Kind::Object, layout, self.members(edited, &origins)?, out, |member, out| {
                    let (value, name) = match member {
                        Member::Unknown(stored) => {
                            write_name(stored, out);
                            out.extend_from_slice(stored.text());
                            return Ok(());
                        }
                        Member::Edited(value, name) => (value, name),
                    };
                    match name {
                        Some(stored) => write_name(stored, out),
                        None => write_new_name(value.name_and_colon().0, layout, out),
                    }
                    self.write(
                        value,
                        &sources,
                        Parent { is_new_object: origins.is_empty(), is_unchanged },
                        out,
                    )
                })
            }
            _ => self.scalars.text(edited, parent.is_new_object).map(|text| out.extend_from_slice(text)),
        }
    }

    /// Returns the members of an object in their stored order, followed by the new ones. If the edit has reordered
    /// them, its order holds.
    fn members(&self, edited: Value<'a>, origins: &[Origin<'s, 'a>]) -> Result<Vec<Member<'a>>, Error> {
        let mut left: HashMap<_, _> = edited.children().map(|member| (member.name(), member)).collect();
        let by_folded_name = LazyCell::new(|| {
            HashMap::<_, _>::from_iter(edited.children().map(|it| (folded(&it.name()), it)))
        });
        let (mut members, mut stored_names) = (Vec::new(), HashSet::new());
        for &Origin { source, encoded: before, stored } in origins {
            let decoding = &source.decoding;
            let encoded_names = LazyCell::new(|| HashSet::<_>::from_iter(before.children().map(Value::name)));
            let (mut has_removed, mut has_overwritten) = (false, false);
            for member in
                stored.children().filter(|member| origins.len() == 1 || stored_names.insert(member.name()))
            {
                if let Some(old) = decoding.encoded(member) {
                    match left.remove(&old.name()) {
                        Some(new) => members.push(Member::Edited(new, Some(member))),
                        None if self.may_be_cleared(source, old) => return Err(decoding.refusal(old)),
                        None => has_removed = true,
                    }
                    continue;
                }
                let is_unchanged =
                    |new: Value<'a>| source.of(new).is_some_and(|old| old.text() == new.text());
                match by_folded_name.get(&folded(&member.name())).copied() {
                    // The field was omitted, and the edit has set it without seeing what is stored there.
                    Some(new) if !encoded_names.contains(&new.name()) => {
                        if member.is_container() && !is_blank(member) {
                            return Err(decoding.refusal(before));
                        }
                        has_overwritten |= !is_blank(member);
                        members.extend(left.remove(&new.name()).map(|new| Member::Edited(new, Some(member))));
                    }
                    // A decoder that ignores case may prefer this member to the edited one.
                    Some(new) if !is_unchanged(new) => return Err(decoding.refusal(before)),
                    _ => members.push(Member::Unknown(member)),
                }
            }
            // The overwritten value may have moved to the other field, which the encoding then omits as well.
            if has_overwritten && has_removed {
                return Err(decoding.refusal(before));
            }
        }
        // A field that was missing stays so, unless the edit has changed it.
        let is_default = |new: Value<'a>| {
            origins
                .iter()
                .any(|it| it.source.of(new).is_some_and(|old| it.source.decoding.stored(old).is_none()))
        };
        let new = edited.children().filter(|&new| left.contains_key(&new.name()) && !is_default(new));
        members.extend(new.map(|new| Member::Edited(new, None)));
        if origins.first().is_some_and(|it| {
            !namesakes(edited, it.encoded).filter_map(|(_, old)| old).is_sorted_by_key(Value::serial)
        }) {
            members.sort_by_key(
                |member| if let Member::Edited(new, _) = member { new.serial() } else { u32::MAX },
            );
        }
        // Names that differ only in case can end up with one spelling.
        let mut names = HashSet::new();
        let has_repeat = !members.iter().all(|member| {
            let (Member::Unknown(named) | Member::Edited(_, Some(named)) | Member::Edited(named, None)) =
                *member;
            names.insert(named.name())
        });
        match origins.first() {
            Some(first) if has_repeat => Err(first.source.decoding.refusal(first.encoded)),
            _ => Ok(members),
        }
    }

    /// Returns whether an object with unknown fields may be absent only because the edit has cleared the known ones.
    fn may_be_cleared(&self, source: &Origins<'a>, old: Value<'a>) -> bool {
        old.kind() == Kind::Object
            && source.decoding.change(old) == Some(Change::None)
            && source.decoding.loss(old) != 0
            && self.omitted_objects.contains(&*old.name())
            && id(old).is_none()
    }
}
