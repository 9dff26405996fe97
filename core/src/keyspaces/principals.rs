//! What an operator's wish about a principal comes to.
//!
//! The first principal closes a cluster in which everybody might do everything, and an operator with every right comes with him.
//! From then on there is always an operator: whoever removes the last one would lock everybody out. In: a change. Out: a plan, or
//! why it cannot be. Absent: tokens, which the shell makes; requests, which it judges.

use super::Keyspaces;
use super::wish::{Plan, within};
use crate::admin::{AdminProblem, PrincipalChange};
use crate::catalog::{
    ANYONE, CATALOG_BYTES_MAX, Catalog, FIRST_OPERATOR, GRANTS_MAX, Grant, PRINCIPALS_MAX, Principal,
    Principals, Revision, Right, TOKENS_MAX,
};
use std::collections::{BTreeMap, BTreeSet};

/// What a principal takes besides its name and rights, about.
const PRINCIPAL_BYTES: usize = 128;
/// The same of a right: its word, and the name of a keyspace.
const GRANT_BYTES: usize = 74;

impl Keyspaces {
    pub(super) fn plan_principal(
        &self,
        name: &str,
        change: &PrincipalChange,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let known = self.catalog().principals.as_ref();
        let mut by_name = known.map(|known| known.by_name.clone()).unwrap_or_default();
        apply(&mut by_name, name, change)?;
        within("principals", by_name.len(), PRINCIPALS_MAX)?;
        if let Some(principal) = by_name.get(name) {
            within("rights of a principal", principal.grants.len(), GRANTS_MAX)?;
            let bytes = PRINCIPAL_BYTES + name.len() + GRANT_BYTES * principal.grants.len();
            within("bytes of the catalog", self.ledger.size_bytes() + bytes, CATALOG_BYTES_MAX)?;
        }
        let is_operator = |principal: &Principal| principal.may(Right::Operator, "");
        if by_name.get(ANYONE).is_some_and(|anyone| is_operator(anyone) || !anyone.tokens.is_empty()) {
            let reason = format!("{ANYONE:?} is everybody, and so has no token and is no operator");
            return Err(AdminProblem::Refused(reason));
        }
        if !by_name.values().any(is_operator) {
            let reason =
                format!("{name:?} is the last operator; make another one first, or nobody could ever again");
            return Err(AdminProblem::Refused(reason));
        }
        let principals = Some(Principals { revision, by_name });
        Ok(Plan::new(Catalog { principals, ..Catalog::default() }))
    }
}

fn apply(
    by_name: &mut BTreeMap<String, Principal>,
    name: &str,
    change: &PrincipalChange,
) -> Result<(), AdminProblem> {
    let not_found = || AdminProblem::NotFound { what: "principal", name: name.to_owned() };
    match change {
        PrincipalChange::Add { grants, token, first_operator } => {
            if by_name.contains_key(name) {
                return Err(AdminProblem::AlreadyExists { what: "principal", name: name.to_owned() });
            }
            Principal::check_name(name)
                .map_err(|reason| AdminProblem::InvalidArgument { field: "name", reason })?;
            if let Some(token) = first_operator.filter(|_| by_name.is_empty()) {
                let operator =
                    Principal { name: FIRST_OPERATOR.into(), tokens: vec![token], grants: Grant::all() };
                by_name.insert(operator.name.clone(), operator);
            }
            // It may be called as the first operator is.
            let principal = by_name.entry(name.to_owned()).or_insert_with(|| Principal {
                name: name.to_owned(),
                tokens: Vec::new(),
                grants: BTreeSet::new(),
            });
            principal.grants.extend(grants.iter().cloned());
            principal.tokens.splice(0..0, *token);
        }
        PrincipalChange::Set { grant, revoke } => {
            let principal = by_name.get_mut(name).ok_or_else(not_found)?;
            // Whoever takes `read:carts` from somebody who has `read:*` would think that it was gone.
            if let Some(missing) = revoke.iter().find(|grant| !principal.grants.contains(grant)) {
                let grants: Vec<String> = principal.grants.iter().map(Grant::to_string).collect();
                let reason = format!("{name:?} was not granted {missing}, but: {}", grants.join(", "));
                return Err(AdminProblem::InvalidArgument { field: "revoke", reason });
            }
            principal.grants.retain(|grant| !revoke.contains(grant));
            principal.grants.extend(grant.iter().cloned());
        }
        PrincipalChange::Renew { token, former_until_ms } => {
            let tokens = &mut by_name.get_mut(name).ok_or_else(not_found)?.tokens;
            match former_until_ms {
                None => tokens.clear(),
                Some(until_ms) => tokens.iter_mut().for_each(|former| {
                    former.expires_ms = Some(former.expires_ms.unwrap_or(u64::MAX).min(*until_ms));
                }),
            }
            tokens.insert(0, *token);
            tokens.truncate(TOKENS_MAX);
        }
        PrincipalChange::Remove => {
            by_name.remove(name).ok_or_else(not_found)?;
        }
    }
    Ok(())
}
