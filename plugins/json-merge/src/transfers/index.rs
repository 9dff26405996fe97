//! Lists the array elements that have an id, and groups those that may be versions of one object.

use std::borrow::Cow;

use gix_imara_diff::Interner;

use super::resemblance::have_same_shape;
use crate::document::{Kind, Value};
use crate::rules::{Arrays, Removals, Scope};

/// An element with an id, in one version of the document.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) value: Value<'a>,
    pub(super) id: Value<'a>,
    pub(super) array: Value<'a>,
    pub(super) removals: Removals,
    /// 0 for the base, and then the sides.
    version: usize,
    depth: usize,
    id_token: u32,
    array_name_token: u32,
}

/// An object of the base, and the only candidate for it on each side.
pub(super) struct Object<'a> {
    pub(super) base: Entry<'a>,
    pub(super) sides: [Option<Entry<'a>>; 2],
}

#[derive(Default)]
pub(super) struct Index<'a> {
    pub(super) objects: Vec<Object<'a>>,
    /// The sorted serial numbers of the arrays in which at least half of the elements have a reused id.
    with_local_ids: Vec<u32>,
}

impl<'a> Index<'a> {
    pub(super) fn of(roots: [Value<'a>; 3], scope: &Scope<'_>) -> Index<'a> {
        let mut collector = Collector { entries: Vec::new(), tokens: Interner::new(0), version: 0 };
        for root in roots {
            collector.visit(root, scope);
            collector.version += 1;
        }
        let mut entries: Vec<_> = collector.entries.iter().collect();
        entries.sort_unstable_by_key(|it| (it.id_token, it.array_name_token, it.value.serial()));
        let (mut index, mut reused) = (Index::default(), Vec::<&Entry<'_>>::new());
        for group in entries.chunk_by(|one, other| one.id_token == other.id_token) {
            if !index.add_if_unique(group) {
                index.add_by_array_name(group);
                reused.extend(with_reused_id(group));
            }
        }
        reused.sort_unstable_by_key(|it| (it.array.serial(), it.value.serial()));
        reused.dedup_by_key(|it| it.value.serial());
        for entries in reused.chunk_by(|one, other| one.array.serial() == other.array.serial()) {
            // A few copies say nothing about the other elements.
            if 2 * entries.len() >= entries[0].array.children().count() {
                index.with_local_ids.push(entries[0].array.serial());
            }
        }
        index
    }

    /// Returns whether the array's ids seem to be unique only within it.
    pub(super) fn has_local_ids(&self, array: Value<'_>) -> bool {
        self.with_local_ids.binary_search(&array.serial()).is_ok()
    }

    /// Takes the entries as one object, unless a version has two of them.
    fn add_if_unique(&mut self, entries: &[&Entry<'a>]) -> bool {
        let mut versions = [None; 3];
        for &&entry in entries {
            if versions[entry.version].replace(entry).is_some() {
                return false;
            }
        }
        if let [Some(base), sides @ ..] = versions {
            self.objects.push(Object { base, sides });
        }
        true
    }

    /// Tells objects with one id apart by the names of their arrays, such as column 1 and card 1.
    fn add_by_array_name(&mut self, group: &[&Entry<'a>]) {
        let same_name = |one: &&Entry<'_>, other: &&Entry<'_>| one.array_name_token == other.array_name_token;
        let mut rest = Vec::new();
        for entries in group.chunk_by(same_name) {
            let is_in_all_versions = entries.len() == 3 && self.add_if_unique(entries);
            if !is_in_all_versions {
                rest.extend_from_slice(entries);
            }
        }
        if !self.add_if_unique(&rest) {
            for entries in rest.chunk_by(same_name) {
                self.add_if_unique(entries);
            }
        }
    }
}

/// Takes the entries of one id, and returns those whose version has another object of the same kind among them.
fn with_reused_id<'a, 'b>(group: &[&'b Entry<'a>]) -> Vec<&'b Entry<'a>> {
    let (mut previous, mut reused) = ([None; 3], Vec::new());
    for &entry in group {
        // The shape alone would take column 1 and card 1 for one kind, because both have a title.
        if let Some(other) = previous[entry.version].replace(entry)
            && (entry.depth == other.depth || entry.array_name_token == other.array_name_token)
            && have_same_shape(entry, other)
        {
            reused.extend([entry, other]);
        }
    }
    reused
}

struct Collector<'a> {
    entries: Vec<Entry<'a>>,
    tokens: Interner<Cow<'a, [u8]>>,
    version: usize,
}

impl<'a> Collector<'a> {
    fn visit(&mut self, container: Value<'a>, scope: &Scope<'_>) {
        let is_array = container.kind() == Kind::Array;
        if is_array {
            match scope.arrays {
                // These rules never look inside an element.
                Arrays::Value | Arrays::Set => return,
                Arrays::ByKey(field) => self.add_elements(container, field, scope),
                Arrays::Inferred | Arrays::Sequence => self.add_elements(container, "id", scope),
            }
        }
        for child in container.children().filter(|child| child.is_container()) {
            self.visit(child, &scope.below((!is_array).then(|| child.name()).as_deref()));
        }
    }

    /// Not inlined, so that the recursion above takes little stack.
    #[inline(never)]
    fn add_elements(&mut self, array: Value<'a>, field: &str, scope: &Scope<'_>) {
        let (version, depth, removals) = (self.version, scope.depth, scope.below(None).removals);
        let array_name_token = self.tokens.intern(array.name()).0;
        for value in array.children() {
            if let Some(id) = value.id(field) {
                let mut meaning = id.meaning();
                meaning.extend(field.as_bytes());
                let id_token = self.tokens.intern(meaning.into()).0;
                self.entries.push(Entry {
                    value,
                    id,
                    array,
                    removals,
                    version,
                    depth,
                    id_token,
                    array_name_token,
                });
            }
        }
    }
}
