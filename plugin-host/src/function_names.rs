//! Rewrites a module's name section, of which only the function names are needed, for backtraces.

use std::collections::BTreeMap;

use wasm_encoder::{NameMap, NameSection};
use wasmparser::{Name, NameSectionReader};

/// Returns the readable function names under their new indices, in the ascending order that parsers require. The
/// input may have any order, as in the modules that release 0.1.4 prepared.
pub(crate) fn sorted(section: NameSectionReader<'_>, new_index: impl Fn(u32) -> u32) -> NameSection {
    let mut by_index = BTreeMap::new();
    for subsection in section.map_while(Result::ok) {
        if let Name::Function(map) = subsection {
            by_index.extend(map.names.map_while(Result::ok).map(|it| (new_index(it.index), it.name)));
        }
    }
    let (mut functions, mut names) = (NameMap::new(), NameSection::new());
    by_index.into_iter().for_each(|(index, name)| functions.append(index, name));
    names.functions(&functions);
    names
}
