//! JSON Patch (RFC 6902), with its paths in JSON Pointer notation (RFC 6901).

use super::tree::{Json, Name};
use crate::{Budget, Error};
use merganser_json::{DEPTH_MAX, Kind, Value};

/// The cost of shifting one element of an array.
const SHIFT_COST: usize = 2;

pub(super) struct Operation<'a> {
    path: Pointer,
    action: Action<'a>,
}

enum Action<'a> {
    Add(Value<'a>),
    Remove,
    Replace(Value<'a>),
    Move(Pointer),
    Copy(Pointer),
    Test(Value<'a>),
}

struct Pointer {
    text: String,
    tokens: Vec<String>,
}

/// Parses all operations first, so that a malformed patch is reported as such whatever the document is.
pub(super) fn parse(patch: Value<'_>) -> Result<Vec<Operation<'_>>, Error> {
    if patch.kind() != Kind::Array {
        return Err(Error::Malformed("a JSON Patch must be an array of operations".into()));
    }
    patch.children().map(Operation::parse).collect()
}

impl<'a> Operation<'a> {
    fn parse(members: Value<'a>) -> Result<Operation<'a>, Error> {
        if members.kind() != Kind::Object {
            return Err(Error::Malformed("each operation must be an object".into()));
        }
        let path = Pointer::parse(string(members, "path")?)?;
        let action = match string(members, "op")?.as_str() {
            "add" => Action::Add(member(members, "value")?),
            "remove" => Action::Remove,
            "replace" => Action::Replace(member(members, "value")?),
            "move" => Action::Move(Pointer::parse(string(members, "from")?)?),
            "copy" => Action::Copy(Pointer::parse(string(members, "from")?)?),
            "test" => Action::Test(member(members, "value")?),
            other => {
                let known = "add, remove, replace, move, copy or test";
                return Err(Error::Malformed(format!("{other:?} is not an operation; use {known}")));
            }
        };
        Ok(Operation { path, action })
    }

    pub(super) fn is_test(&self) -> bool {
        matches!(self.action, Action::Test(_))
    }

    /// Returns the paths of the existing values that the operation uses.
    pub(super) fn used_paths(&self) -> Vec<&[String]> {
        let tokens = &self.path.tokens[..];
        let parent = &tokens[..tokens.len().saturating_sub(1)];
        match &self.action {
            Action::Add(_) => vec![parent],
            Action::Move(from) | Action::Copy(from) => vec![&from.tokens, parent],
            Action::Remove | Action::Replace(_) | Action::Test(_) => vec![tokens],
        }
    }

    pub(super) fn apply(&'a self, document: &mut Json<'a>, budget: &mut Budget) -> Result<(), Error> {
        let Operation { path, action } = self;
        match action {
            Action::Add(value) => path.add(document, Json::Text(*value), budget)?,
            Action::Remove => drop(path.remove(document, budget)?),
            Action::Replace(value) => *path.find(document, budget)? = Json::Text(*value),
            Action::Move(from) if from.tokens == path.tokens => {
                from.find(document, budget)?;
            }
            Action::Move(from) if path.tokens.starts_with(&from.tokens) => {
                return Err(Error::Malformed(format!("{:?} cannot be moved into itself", from.text)));
            }
            Action::Move(from) => {
                let value = from.remove(document, budget)?;
                value.pay_for_placing(path.tokens.len(), budget)?;
                path.add(document, value, budget)?;
            }
            Action::Copy(from) => {
                let value = from.find(document, budget)?;
                value.pay_for_placing(path.tokens.len(), budget)?;
                let value = value.clone();
                path.add(document, value, budget)?;
            }
            Action::Test(value) => {
                if path.find(document, budget)?.meaning(budget)? != value.meaning() {
                    return Err(Error::Conflict(format!("the test of {:?} failed", path.text)));
                }
            }
        }
        Ok(())
    }
}

fn member<'a>(operation: Value<'a>, name: &str) -> Result<Value<'a>, Error> {
    operation.member(name).ok_or_else(|| Error::Malformed(format!("an operation lacks its {name:?}")))
}

fn string(operation: Value<'_>, name: &str) -> Result<String, Error> {
    let string = member(operation, name)?.string().and_then(|string| String::from_utf8(string.into()).ok());
    string.ok_or_else(|| Error::Malformed(format!("the {name:?} of an operation must be a string")))
}

impl Pointer {
    fn parse(text: String) -> Result<Pointer, Error> {
        let has_valid_escapes = text.split('~').skip(1).all(|rest| rest.starts_with(['0', '1']));
        if !has_valid_escapes || !(text.is_empty() || text.starts_with('/')) {
            return Err(Error::Malformed(format!("{text:?} is not a JSON Pointer, such as \"/items/0\"")));
        }
        if text.matches('/').count() > DEPTH_MAX {
            return Err(Error::TooDeep);
        }
        let tokens =
            text.split('/').skip(1).map(|token| token.replace("~1", "/").replace("~0", "~")).collect();
        Ok(Pointer { text, tokens })
    }

    fn missing(&self) -> Error {
        Error::Conflict(format!("the document has no path {:?}", self.text))
    }

    /// Parses an array index, which must be less than `end`.
    fn index(&self, token: &str, end: usize) -> Result<usize, Error> {
        match token.parse::<usize>() {
            // Signs and leading zeros are not allowed.
            Ok(index) if index < end && index.to_string() == token => Ok(index),
            _ => Err(self.missing()),
        }
    }

    fn find<'a, 'b>(
        &self,
        document: &'b mut Json<'a>,
        budget: &mut Budget,
    ) -> Result<&'b mut Json<'a>, Error> {
        self.follow(&self.tokens, document, budget)
    }

    fn follow<'a, 'b>(
        &self,
        tokens: &[String],
        mut value: &'b mut Json<'a>,
        budget: &mut Budget,
    ) -> Result<&'b mut Json<'a>, Error> {
        for token in tokens {
            value = match value.expand(budget)? {
                Json::Object(object) => object.get_mut(token.as_bytes()).ok_or_else(|| self.missing())?,
                Json::Array(_, elements) => {
                    let index = self.index(token, elements.len())?;
                    &mut elements[index]
                }
                Json::Text(_) => return Err(self.missing()),
            };
        }
        Ok(value)
    }

    fn add<'a>(&'a self, document: &mut Json<'a>, value: Json<'a>, budget: &mut Budget) -> Result<(), Error> {
        let Some((last, parents)) = self.tokens.split_last() else {
            *document = value;
            return Ok(());
        };
        match self.follow(parents, document, budget)?.expand(budget)? {
            Json::Object(object) => object.set(Name::Added(last), value),
            Json::Array(_, elements) if last == "-" => elements.push(value),
            Json::Array(_, elements) => {
                let index = self.index(last, elements.len() + 1)?;
                budget.spend((elements.len() - index) * SHIFT_COST)?;
                elements.insert(index, value);
            }
            Json::Text(_) => return Err(self.missing()),
        }
        Ok(())
    }

    fn remove<'a>(&self, document: &mut Json<'a>, budget: &mut Budget) -> Result<Json<'a>, Error> {
        let Some((last, parents)) = self.tokens.split_last() else {
            return Err(Error::Malformed("a patch cannot remove the whole document; delete the key".into()));
        };
        match self.follow(parents, document, budget)?.expand(budget)? {
            Json::Object(object) => object.remove(last.as_bytes()).ok_or_else(|| self.missing()),
            Json::Array(_, elements) => {
                let index = self.index(last, elements.len())?;
                budget.spend((elements.len() - index) * SHIFT_COST)?;
                Ok(elements.remove(index))
            }
            Json::Text(_) => Err(self.missing()),
        }
    }
}
