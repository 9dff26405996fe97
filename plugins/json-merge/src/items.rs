//! Matches the items of three versions of an object, a set or a keyed list, and orders them for the result.

use std::borrow::Cow;

use merganser_json::{Kind, Value, same_bytes};

use crate::rows::{Aligned, Order, Row, Versions};

/// How many items of a list are searched for one by one, before sorting the other list pays off.
const SCANS_MAX: usize = 16;

/// What identifies an item across versions.
#[derive(Clone, Copy)]
pub(crate) enum Identity<'a> {
    /// The name of an object's member.
    Name,
    /// The whole element of a set.
    Element,
    /// The value of this member in an element of a keyed list.
    Field(&'a str),
}

struct Item<'a> {
    key: Cow<'a, [u8]>,
    value: Value<'a>,
}

/// Returns the versions of every item, in the order of the result. Returns `None` if an
/// element of a keyed list lacks the field or shares its value with another.
///
/// The later side gives the order, unless only the earlier side reordered the base. An item that only the other
/// side has follows the item that precedes it there. That suits members and sets, whose order has no meaning; a
/// keyed list with moves must be aligned as a sequence.
#[inline(never)]
pub(crate) fn align<'a>(versions: Versions<'a>, identity: Identity<'_>) -> Option<Aligned<'a>> {
    let [base, earlier, later] =
        [versions.base, versions.earlier, versions.later].map(|of| items(of, identity));
    let (base, earlier, later) = (base?, earlier?, later?);
    let (mut lead, mut other) = ((&later, positions(&later, &base)), (&earlier, positions(&earlier, &base)));
    let is_reordered = |in_base: &[Option<u32>]| !in_base.iter().flatten().is_sorted();
    let earlier_leads = is_reordered(&other.1) && !is_reordered(&lead.1);
    let order = if earlier_leads || is_reordered(&lead.1) { Order::Independent } else { Order::Unchanged };
    if earlier_leads {
        std::mem::swap(&mut lead, &mut other);
    }
    let ((lead, lead_in_base), (other, other_in_base)) = (lead, other);

    let mut lead_in_other = vec![None; lead.len()];
    // The items that only the other side has, each after the position in `lead` before which it belongs.
    let (mut inserted, mut place) = (Vec::new(), 0);
    for (index, in_lead) in (0..).zip(positions(other, lead)) {
        match in_lead {
            Some(in_lead) => (lead_in_other[in_lead as usize], place) = (Some(index), in_lead + 1),
            None => inserted.push(u64::from(place) << 32 | u64::from(index)),
        }
    }
    inserted.sort_unstable();

    let row = |in_base: Option<u32>, in_lead: Option<u32>, in_other: Option<u32>| {
        let of = |items: &[Item<'a>], index: Option<u32>| index.map(|index| items[index as usize].value);
        let (lead, other) = (of(lead, in_lead), of(other, in_other));
        let (earlier, later) = if earlier_leads { (lead, other) } else { (other, lead) };
        Row::from(Versions { base: of(&base, in_base), earlier, later })
    };
    let mut rows = Vec::with_capacity(lead.len() + inserted.len());
    let mut inserted = inserted.into_iter().peekable();
    for place in 0..=lead.len() {
        while let Some(entry) = inserted.next_if(|entry| entry >> 32 == place as u64) {
            rows.push(row(other_in_base[entry as u32 as usize], None, Some(entry as u32)));
        }
        if place < lead.len() {
            rows.push(row(lead_in_base[place], Some(place as u32), lead_in_other[place]));
        }
    }
    let mut is_kept = vec![false; base.len()];
    for &in_base in lead_in_base.iter().chain(&other_in_base).flatten() {
        is_kept[in_base as usize] = true;
    }
    for (in_base, is_kept) in (0..).zip(is_kept) {
        if !is_kept {
            rows.push(row(Some(in_base), None, None));
        }
    }
    Some(Aligned { rows, order, has_namesakes: false, is_guessed: false })
}

/// Returns the items of a container, with distinct keys. A value of another kind has none.
fn items<'a>(container: Option<Value<'a>>, identity: Identity<'_>) -> Option<Vec<Item<'a>>> {
    let kind = if let Identity::Name = identity { Kind::Object } else { Kind::Array };
    let Some(container) = container.filter(|value| value.kind() == kind) else { return Some(Vec::new()) };
    let mut items = Vec::with_capacity(container.children().count());
    for value in container.children() {
        let key = match identity {
            Identity::Name => value.name(),
            Identity::Element => value.meaning().into(),
            Identity::Field(field) => value.member(field)?.meaning().into(),
        };
        items.push(Item { key, value });
    }
    if kind == Kind::Array {
        let mut is_first = vec![true; items.len()];
        for pair in sorted(&items).windows(2).filter(|pair| pair[0].0 == pair[1].0) {
            if let Identity::Field(_) = identity {
                return None;
            }
            is_first[pair[1].1 as usize] = false;
        }
        let mut is_first = is_first.into_iter();
        items.retain(|_| is_first.next() == Some(true));
    }
    Some(items)
}

/// Returns the sorted keys with their positions.
fn sorted<'a>(items: &'a [Item<'_>]) -> Vec<(&'a [u8], u32)> {
    let mut keys: Vec<_> = items.iter().map(|item| &*item.key).zip(0..).collect();
    keys.sort_unstable();
    keys
}

/// Returns the position of each item in `among`. Most follow the previous one there too.
fn positions(items: &[Item<'_>], among: &[Item<'_>]) -> Vec<Option<u32>> {
    let (mut next, mut scans, mut index) = (0, 0, None);
    let position = |item: &Item<'_>| {
        let is_at = |&at: &usize| among.get(at).is_some_and(|other| same_bytes(&other.key, &item.key));
        let found = if is_at(&next) {
            next
        } else if scans < SCANS_MAX {
            scans += 1;
            (next..among.len()).chain(0..next).find(is_at)?
        } else {
            let index = index.get_or_insert_with(|| sorted(among));
            index[index.binary_search_by_key(&&*item.key, |(key, _)| key).ok()?].1 as usize
        };
        next = found + 1;
        Some(found as u32)
    };
    items.iter().map(position).collect()
}
