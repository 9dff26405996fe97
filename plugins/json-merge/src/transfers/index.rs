//! Lists the array elements that have an id, and groups those that may be versions of one object.

use std::borrow::Cow;

use gix_imara_diff::Interner;

use merganser_json::{Kind, Value, identifier};

use super::resemblance::{have_same_shape, may_be_reference};
use crate::rules::{Arrays, Removals, Scope};

/// An element with an id, in one version of the document.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) value: Value<'a>,
    pub(super) id: Value<'a>,
    pub(super) array: Value<'a>,
    pub(super) removals: Removals,
    /// The closest object with an id around it is one whose id the base lacks.
    pub(super) has_new_owner: bool,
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
    /// The sides' only entries for an id that the base lacks.
    pub(super) added: Vec<[Entry<'a>; 2]>,
    /// For the token of an array's name, whether such an array has an id that also occurs elsewhere.
    shares_ids: Vec<bool>,
    /// The sorted serial numbers of the arrays in which at least half of the elements have a reused id.
    with_local_ids: Vec<u32>,
}

impl<'a> Index<'a> {
    pub(super) fn of(roots: [Value<'a>; 3], scope: &Scope<'_>) -> Index<'a> {
        let mut collector =
            Collector { entries: Vec::new(), tokens: Interner::new(0), version: 0, base_tokens: u32::MAX };
        for root in roots {
            collector.visit(root, scope, false);
            collector.base_tokens = collector.base_tokens.min(collector.tokens.num_tokens());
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
        if !index.added.is_empty() {
            index.shares_ids = vec![false; collector.tokens.num_tokens() as usize];
            index.find_shared_ids(&entries);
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

    /// Returns whether arrays with the name of this entry's array seem to allow an id at several places.
    pub(super) fn shares_ids(&self, entry: &Entry<'_>) -> bool {
        self.shares_ids[entry.array_name_token as usize]
    }

    /// Takes all entries, sorted by id.
    fn find_shared_ids(&mut self, entries: &[&Entry<'a>]) {
        let mut previous = [None; 3];
        for &entry in entries {
            if let Some(other) = previous[entry.version].replace(entry)
                && entry.id_token == other.id_token
                && (entry.array_name_token == other.array_name_token || may_be_reference(entry, other))
            {
                self.shares_ids[entry.array_name_token as usize] = true;
                self.shares_ids[other.array_name_token as usize] = true;
            }
        }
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
        } else if let [None, Some(earlier), Some(later)] = versions {
            self.added.push([earlier, later]);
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
    /// The tokens below this number occur in the base.
    base_tokens: u32,
}

impl<'a> Collector<'a> {
    fn visit(&mut self, container: Value<'a>, scope: &Scope<'_>, has_new_owner: bool) {
        let mut next = self.entries.len();
        let is_array = container.kind() == Kind::Array;
        if is_array {
            match scope.arrays {
                // These rules never look inside an element.
                Arrays::Value | Arrays::Set => return,
                Arrays::ByKey(field) => self.add_elements(container, Some(field), scope, has_new_owner),
                Arrays::Inferred | Arrays::Sequence => {
                    self.add_elements(container, None, scope, has_new_owner)
                }
            }
        }
        for child in container.children().filter(|child| child.is_container()) {
            let mut is_new = has_new_owner;
            if let Some(entry) = self.entries.get(next).filter(|it| it.value.serial() == child.serial()) {
                is_new = entry.id_token >= self.base_tokens;
                next += 1;
            }
            self.visit(child, &scope.below((!is_array).then(|| child.name()).as_deref()), is_new);
        }
    }

    /// Not inlined, so that the recursion above takes little stack.
    #[inline(never)]
    fn add_elements(
        &mut self,
        array: Value<'a>,
        field: Option<&str>,
        scope: &Scope<'_>,
        has_new_owner: bool,
    ) {
        let (version, depth, removals) = (self.version, scope.depth, scope.below(None).removals);
        let array_name_token = self.tokens.intern(array.name()).0;
        for value in array.children() {
            if let Some(id) = identifier::scalar(value, field) {
                let id_token = self.tokens.intern(id.named_meaning().into()).0;
                self.entries.push(Entry {
                    value,
                    id,
                    array,
                    removals,
                    has_new_owner,
                    version,
                    depth,
                    id_token,
                    array_name_token,
                });
            }
        }
    }
}
