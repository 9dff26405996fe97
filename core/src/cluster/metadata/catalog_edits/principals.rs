//! Validates and plans changes to users.
//!
//! Creating the first user turns on access control, and also creates an operator with all rights. From then
//! on there is always an operator, because removing the last one would lock everybody out. The server
//! generates access tokens and authorizes requests.

use super::change_request::{Plan, within};
use crate::cluster::metadata::MetadataService;
use crate::model::catalog::{
    ANYONE, CATALOG_BYTES_MAX, Catalog, FIRST_OPERATOR, GRANTS_MAX, Grant, PRINCIPALS_MAX, Principal,
    Principals, Revision, Right, TOKENS_MAX,
};
use crate::protocol::admin::{AdminProblem, PrincipalChange};
use std::collections::{BTreeMap, BTreeSet};

/// Approximate encoded size of a user, without its name and grants.
const PRINCIPAL_BYTES: usize = 128;
/// Approximate encoded size of a grant: the right's name and a keyspace name.
const GRANT_BYTES: usize = 74;

impl MetadataService {
    pub(in crate::cluster::metadata) fn plan_principal(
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
            let reason =
                format!("{ANYONE:?} is everybody, so it cannot have an access token or be an operator");
            return Err(AdminProblem::Refused(reason));
        }
        if !by_name.values().any(is_operator) {
            let reason = format!(
                "{name:?} is the last operator; create another one first, or nobody could administer \
                 the cluster"
            );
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
            // The new user may have the same name as the first operator.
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
            // Revoking `read:carts` from a user who has `read:*` must not appear to succeed.
            if let Some(missing) = revoke.iter().find(|grant| !principal.grants.contains(grant)) {
                let grants: Vec<String> = principal.grants.iter().map(Grant::to_string).collect();
                let reason =
                    format!("{name:?} was not granted {missing}; its grants are: {}", grants.join(", "));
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
