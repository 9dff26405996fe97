//! JSON Patch (RFC 6902), with its paths in JSON Pointer notation (RFC 6901).

use super::json::{Json, Object};
use super::{Budget, DEPTH_MAX, Error};

/// The cost of serializing one byte of a parsed value, and of shifting one element of an array.
const COPY_COST: usize = 8;
const SHIFT_COST: usize = 2;

pub(super) struct Operation {
    path: Pointer,
    action: Action,
}

enum Action {
    Add(Json),
    Remove,
    Replace(Json),
    Move(Pointer),
    Copy(Pointer),
    Test(Json),
}

struct Pointer {
    text: String,
    tokens: Vec<String>,
}

/// Parses all operations first, so that a malformed patch is reported as such whatever the document is.
pub(super) fn parse(mut patch: Json, budget: &mut Budget) -> Result<Vec<Operation>, Error> {
    patch.expand(budget)?;
    let Json::Array(elements) = patch else {
        return Err(Error::Malformed("a JSON Patch must be an array of operations".into()));
    };
    elements.into_iter().map(|element| Operation::parse(element, budget)).collect()
}

impl Operation {
    fn parse(mut element: Json, budget: &mut Budget) -> Result<Operation, Error> {
        let Json::Object(members) = element.expand(budget)? else {
            return Err(Error::Malformed("each operation must be an object".into()));
        };
        let path = Pointer::parse(take_string(members, "path")?)?;
        let action = match take_string(members, "op")?.as_str() {
            "add" => Action::Add(take(members, "value")?),
            "remove" => Action::Remove,
            "replace" => Action::Replace(take(members, "value")?),
            "move" => Action::Move(Pointer::parse(take_string(members, "from")?)?),
            "copy" => Action::Copy(Pointer::parse(take_string(members, "from")?)?),
            "test" => Action::Test(take(members, "value")?),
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

    pub(super) fn apply(&self, document: &mut Json, budget: &mut Budget) -> Result<(), Error> {
        let Operation { path, action } = self;
        match action {
            Action::Add(value) => path.add(document, value.clone(), budget)?,
            Action::Remove => drop(path.remove(document, budget)?),
            Action::Replace(value) => *path.find(document, budget)? = value.clone(),
            Action::Move(from) if from.tokens == path.tokens => {
                from.find(document, budget)?;
            }
            Action::Move(from) if path.tokens.starts_with(&from.tokens) => {
                return Err(Error::Malformed(format!("{:?} cannot be moved into itself", from.text)));
            }
            Action::Move(from) => {
                let value = as_text(&from.remove(document, budget)?, budget)?;
                path.add(document, value, budget)?;
            }
            Action::Copy(from) => {
                let value = as_text(from.find(document, budget)?, budget)?;
                path.add(document, value, budget)?;
            }
            Action::Test(value) => {
                if !path.find(document, budget)?.equals(&mut value.clone(), path.tokens.len(), budget)? {
                    return Err(Error::Conflict(format!("the test of {:?} failed", path.text)));
                }
            }
        }
        Ok(())
    }
}

/// Returns a copy as text. Moving parsed values into one another could nest them without limit.
fn as_text(value: &Json, budget: &mut Budget) -> Result<Json, Error> {
    let text = value.to_bytes();
    budget.spend(text.len() * COPY_COST)?;
    Ok(Json::Text(text))
}

fn take(operation: &mut Object, name: &str) -> Result<Json, Error> {
    operation.remove(name).ok_or_else(|| Error::Malformed(format!("an operation lacks its {name:?}")))
}

fn take_string(operation: &mut Object, name: &str) -> Result<String, Error> {
    let string = take(operation, name)?.as_string();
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

    fn find<'a>(&self, document: &'a mut Json, budget: &mut Budget) -> Result<&'a mut Json, Error> {
        self.follow(&self.tokens, document, budget)
    }

    fn follow<'a>(
        &self,
        tokens: &[String],
        mut value: &'a mut Json,
        budget: &mut Budget,
    ) -> Result<&'a mut Json, Error> {
        for token in tokens {
            value = match value.expand(budget)? {
                Json::Object(object) => object.get_mut(token).ok_or_else(|| self.missing())?,
                Json::Array(elements) => {
                    let index = self.index(token, elements.len())?;
                    &mut elements[index]
                }
                Json::Text(_) => return Err(self.missing()),
            };
        }
        Ok(value)
    }

    fn add(&self, document: &mut Json, value: Json, budget: &mut Budget) -> Result<(), Error> {
        let Some((last, parents)) = self.tokens.split_last() else {
            *document = value;
            return Ok(());
        };
        match self.follow(parents, document, budget)?.expand(budget)? {
            Json::Object(object) => *object.get_or_append(last.clone()) = value,
            Json::Array(elements) if last == "-" => elements.push(value),
            Json::Array(elements) => {
                let index = self.index(last, elements.len() + 1)?;
                budget.spend((elements.len() - index) * SHIFT_COST)?;
                elements.insert(index, value);
            }
            Json::Text(_) => return Err(self.missing()),
        }
        Ok(())
    }

    fn remove(&self, document: &mut Json, budget: &mut Budget) -> Result<Json, Error> {
        let Some((last, parents)) = self.tokens.split_last() else {
            return Err(Error::Malformed("a patch cannot remove the whole document; delete the key".into()));
        };
        match self.follow(parents, document, budget)?.expand(budget)? {
            Json::Object(object) => object.remove(last).ok_or_else(|| self.missing()),
            Json::Array(elements) => {
                let index = self.index(last, elements.len())?;
                budget.spend((elements.len() - index) * SHIFT_COST)?;
                Ok(elements.remove(index))
            }
            Json::Text(_) => Err(self.missing()),
        }
    }
}
