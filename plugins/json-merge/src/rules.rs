//! The plugin configuration, in which both members are optional:
//!
//! ```json
//! {"lost": "union", "rules": {"/tags": "set", "/items": "by-key:id", "/items/*/count": ["max", "removal-wins"]}}
//! ```
//!
//! A path is a JSON Pointer, in which `*` stands for any member or any element of an array. A rule for arrays
//! applies at its path; the others also apply below it. Where rules overlap, the longer path wins, and then the
//! one whose first `*` comes later.

use std::borrow::Cow;

use merganser_json::{Kind, Value, parse};

const WORDS: &str = "latest, max, min, unresolved, edit-wins, removal-wins, removal-unresolved, sequence, value, \
                     set or by-key:FIELD";

/// What happens if both sides changed a value.
#[derive(Clone, Copy)]
pub(crate) enum Edits {
    Latest,
    Max,
    Min,
    Unresolved,
}

/// What happens to a removal if the other side changed the value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removals {
    Lose,
    Win,
    Unresolved,
}

/// How an array is merged.
pub(crate) enum Arrays {
    /// As a sequence, unless it looks like a tuple or like slots.
    Inferred,
    Sequence,
    Value,
    Set,
    ByKey(String),
}

#[derive(Default)]
struct Rule {
    /// `None` is `*`.
    path: Vec<Option<Vec<u8>>>,
    edits: Option<Edits>,
    removals: Option<Removals>,
    arrays: Option<Arrays>,
}

#[derive(Default)]
pub(crate) struct Rules {
    /// Without a base, the members that only one side has are kept, so removed ones may return.
    pub(crate) unites_if_lost: bool,
    /// Sorted by path, so that a name overrides `*`.
    rules: Vec<Rule>,
}

/// The rules at one path of a document.
pub(crate) struct Scope<'a> {
    pub(crate) edits: Edits,
    pub(crate) removals: Removals,
    pub(crate) arrays: &'a Arrays,
    pub(crate) depth: usize,
    /// The rules for longer paths that begin with this one.
    deeper: Vec<&'a Rule>,
}

impl Rules {
    pub(crate) fn parse(config: &[u8]) -> Result<Rules, String> {
        let mut rules = Rules::default();
        if !config.trim_ascii().is_empty() {
            let invalid = |problem| format!("the keyspace's plugin configuration is invalid: {problem}");
            rules.read(config).map_err(invalid)?;
        }
        Ok(rules)
    }

    fn read(&mut self, config: &[u8]) -> Result<(), String> {
        let document = parse(config).map_err(|invalid| invalid.message)?;
        if document.root().kind() != Kind::Object {
            return Err(r#"expected an object such as {"rules":{"/tags":"set"}}"#.into());
        }
        for member in document.root().children() {
            match (&*member.name(), member.string().as_deref()) {
                (b"lost", Some(b"union")) => self.unites_if_lost = true,
                (b"lost", Some(b"unresolved")) => {}
                (b"lost", _) => return Err(r#""lost" must be "unresolved" or "union""#.into()),
                (b"rules", _) if member.kind() == Kind::Object => {
                    for rule in member.children() {
                        let at = |problem| format!("at \"{}\": {problem}", text(&rule.name()));
                        self.rules.push(Rule::parse(rule).map_err(at)?);
                    }
                }
                (b"rules", _) => return Err(r#""rules" must be an object such as {"/tags":"set"}"#.into()),
                (name, _) => {
                    return Err(format!(r#"unknown member "{}"; expected "rules" or "lost""#, text(name)));
                }
            }
        }
        self.rules.sort_unstable_by(|one, other| one.path.cmp(&other.path));
        Ok(())
    }

    /// Returns the members that hold an id at some path. `None` stands for the usual names.
    pub(crate) fn id_fields(&self) -> Vec<Option<&str>> {
        let mut fields = vec![None];
        for rule in &self.rules {
            if let Some(Arrays::ByKey(field)) = &rule.arrays
                && !fields.contains(&Some(field.as_str()))
            {
                fields.push(Some(field));
            }
        }
        fields
    }

    /// Returns the rules for the whole document.
    pub(crate) fn root(&self) -> Scope<'_> {
        Scope::new(Edits::Latest, Removals::Lose, 0, self.rules.iter())
    }
}

impl Rule {
    fn parse(member: Value<'_>) -> Result<Rule, String> {
        let mut rule = Rule { path: path(&text(&member.name()))?, ..Rule::default() };
        let words = if member.kind() == Kind::Array { member.children().collect() } else { vec![member] };
        for word in words {
            let content = word.string().unwrap_or_default();
            let contradicts = match &*text(&content) {
                "latest" => rule.edits.replace(Edits::Latest).is_some(),
                "max" => rule.edits.replace(Edits::Max).is_some(),
                "min" => rule.edits.replace(Edits::Min).is_some(),
                "unresolved" => rule.edits.replace(Edits::Unresolved).is_some(),
                "edit-wins" => rule.removals.replace(Removals::Lose).is_some(),
                "removal-wins" => rule.removals.replace(Removals::Win).is_some(),
                "removal-unresolved" => rule.removals.replace(Removals::Unresolved).is_some(),
                "value" => rule.arrays.replace(Arrays::Value).is_some(),
                "sequence" => rule.arrays.replace(Arrays::Sequence).is_some(),
                "set" => rule.arrays.replace(Arrays::Set).is_some(),
                other => match other.strip_prefix("by-key:").filter(|field| !field.is_empty()) {
                    Some(field) => rule.arrays.replace(Arrays::ByKey(field.into())).is_some(),
                    None => return Err(format!("unknown rule {}; expected {WORDS}", text(word.text()))),
                },
            };
            if contradicts {
                return Err(format!("{} and an earlier rule decide the same thing", text(word.text())));
            }
        }
        Ok(rule)
    }
}

fn path(pointer: &str) -> Result<Vec<Option<Vec<u8>>>, String> {
    let mut segments = pointer.split('/');
    if segments.next() != Some("") {
        return Err("a path begins with `/`, or is empty for the whole document".into());
    }
    if pointer.split('~').skip(1).any(|after| !after.starts_with(['0', '1'])) {
        return Err("in a path, write `~` as `~0`, and a `/` inside a name as `~1`".into());
    }
    let name = |segment: &str| (segment != "*").then(|| segment.replace("~1", "/").replace("~0", "~").into());
    Ok(segments.map(name).collect())
}

fn text(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}

impl<'a> Scope<'a> {
    fn new(edits: Edits, removals: Removals, depth: usize, matching: impl Iterator<Item = &'a Rule>) -> Self {
        let mut scope = Scope { edits, removals, arrays: &Arrays::Inferred, depth, deeper: Vec::new() };
        for rule in matching {
            if rule.path.len() > depth {
                scope.deeper.push(rule);
            } else {
                scope.edits = rule.edits.unwrap_or(scope.edits);
                scope.removals = rule.removals.unwrap_or(scope.removals);
                scope.arrays = rule.arrays.as_ref().unwrap_or(scope.arrays);
            }
        }
        scope
    }

    /// Returns the rules for the member with this name, or for an element.
    pub(crate) fn below(&self, name: Option<&[u8]>) -> Scope<'a> {
        let matches = |rule: &&Rule| rule.path[self.depth].as_deref().is_none_or(|own| Some(own) == name);
        Scope::new(self.edits, self.removals, self.depth + 1, self.deeper.iter().copied().filter(matches))
    }
}
