//! The Principals service: manages users (principals), their rights and their access tokens.
//!
//! A new access token is returned once, to the caller that requested it, and is never listed. The guard
//! authorizes the caller, and core validates the change.

use crate::base::error::Error;
use crate::cluster::access::{FirstOperator, Requester, Who, new_token};
use crate::services::messages::problem::{self, node_stopping};
use crate::services::shared::Shared;
use merganser_core::model::catalog::{ANYONE, AccessToken, Grant, InvalidGrant, Principal, Right, TokenHash};
use merganser_core::protocol::admin::{AdminReply, AdminRequest, PrincipalChange, PrincipalsView};
use merganser_proto::v1::principals_server::Principals;
use merganser_proto::v1::{self, PrincipalReply};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;
use tonic::{Code, Request, Response, Status};

/// Implements `merganser.v1.Principals`.
pub(crate) struct PrincipalsService {
    pub(crate) shared: Shared,
    /// The data directory, which holds the first operator's token file.
    pub(crate) dir: PathBuf,
}

impl PrincipalsService {
    async fn view(&self, requester: &Requester, request: AdminRequest) -> Result<PrincipalsView, Status> {
        match self.shared.driver.admin_request(request, requester.since).await.ok_or_else(node_stopping)? {
            AdminReply::Principals(view) => Ok(view),
            AdminReply::Failed(problem) => Err(problem::admin_status(problem)),
            _ => Err(Status::internal("unexpected reply from core")),
        }
    }

    async fn change(
        &self,
        requester: &Requester,
        name: String,
        what: Value,
        change: PrincipalChange,
    ) -> Result<PrincipalReply, Status> {
        let request = AdminRequest::ChangePrincipal { name: name.clone(), change };
        let view = requester.change(what, self.view(requester, request)).await?;
        let directory = &self.shared.directory;
        Ok(PrincipalReply {
            principal: view.principals.iter().find(|principal| principal.name == name).map(to_proto),
            ready: directory.names(&view.ready),
            waiting: directory.names(&view.waiting),
            node: directory.name(directory.this),
            ..PrincipalReply::default()
        })
    }

    fn token(&self, text: &str, expires_in_ms: u64) -> AccessToken {
        let expires_ms = (expires_in_ms > 0).then(|| self.after_now(expires_in_ms));
        AccessToken { hash: TokenHash::of(text.as_bytes()), expires_ms }
    }

    fn after_now(&self, ms: u64) -> u64 {
        self.shared.access.now_ms().saturating_add(ms)
    }
}

fn grants(field: &'static str, rights: &[String]) -> Result<BTreeSet<Grant>, Status> {
    let grants: Result<_, InvalidGrant> = rights.iter().map(|right| right.parse()).collect();
    grants.map_err(|error| problem::invalid(field, error.to_string()))
}

/// Returns whether a grant is of a right that stored users may have, but that no call asks for.
fn is_unused(grant: &Grant) -> bool {
    matches!(grant.right, Right::Feed | Right::Approve)
}

fn new_grants(field: &'static str, rights: &[String]) -> Result<BTreeSet<Grant>, Status> {
    let grants = grants(field, rights)?;
    match grants.iter().find(|grant| is_unused(grant)) {
        Some(grant) => Err(problem::invalid(
            field,
            format!(
                "`{grant}` cannot be granted: a change feed needs the right `read`, and plugins need no approval"
            ),
        )),
        None => Ok(grants),
    }
}

fn to_proto(principal: &Principal) -> v1::Principal {
    let token = |token: &AccessToken| v1::Token {
        id: token.hash.to_string(),
        expires_ms: token.expires_ms.unwrap_or(0),
    };
    v1::Principal {
        name: principal.name.clone(),
        rights: principal.grants.iter().filter(|grant| !is_unused(grant)).map(Grant::to_string).collect(),
        tokens: principal.tokens.iter().map(token).collect(),
    }
}

fn failed(error: &Error) -> Status {
    Status::internal(error.to_string())
}

#[tonic::async_trait]
impl Principals for PrincipalsService {
    async fn add(&self, call: Request<v1::AddPrincipalRequest>) -> Result<Response<PrincipalReply>, Status> {
        let requester = Requester::of(&call)?;
        let v1::AddPrincipalRequest { name, rights, without_token, expires_in_ms } = call.into_inner();
        let grants = new_grants("rights", &rights)?;
        let has_token = !without_token && name != ANYONE;
        let text = if has_token { new_token().map_err(|error| failed(&error))? } else { String::new() };
        let token = has_token.then(|| self.token(&text, expires_in_ms));
        let access = &self.shared.access;
        let first = match access.is_open() {
            true => {
                let dir = self.dir.clone();
                let prepared = tokio::task::spawn_blocking(move || FirstOperator::prepare(&dir));
                let prepared = prepared.await.map_err(|_| node_stopping())?;
                Some(prepared.map_err(|error| failed(&error))?)
            }
            false => None,
        };
        let first_operator = first.as_ref().map(|first| first.token);
        let what = json!({ "principal": name, "rights": rights, "token": token.map(|token| token.hash.to_string()) });
        let change = PrincipalChange::Add { grants, token, first_operator };
        let reply = self.change(&requester, name, what, change).await;
        let file = first.and_then(|first| first.file(access));
        let operator_token_file = file.map_or_else(String::new, |file| file.display().to_string());
        Ok(Response::new(PrincipalReply { token: text, operator_token_file, ..reply? }))
    }

    async fn update(
        &self,
        call: Request<v1::UpdatePrincipalRequest>,
    ) -> Result<Response<PrincipalReply>, Status> {
        let requester = Requester::of(&call)?;
        let v1::UpdatePrincipalRequest { name, grant, revoke } = call.into_inner();
        let change =
            PrincipalChange::Set { grant: new_grants("grant", &grant)?, revoke: grants("revoke", &revoke)? };
        let what = json!({ "principal": name, "grant": grant, "revoke": revoke });
        let is_anyone = name == ANYONE;
        match self.change(&requester, name, what, change).await {
            Err(status) if is_anyone && status.code() == Code::NotFound => Err(Status::not_found(format!(
                "`{ANYONE}` has no rights yet; give it the first ones as in `merganser user add {ANYONE} read:carts`"
            ))),
            reply => reply.map(Response::new),
        }
    }

    async fn renew(&self, call: Request<v1::RenewTokenRequest>) -> Result<Response<PrincipalReply>, Status> {
        let requester = Requester::of(&call)?;
        let v1::RenewTokenRequest { name, expires_in_ms, former_for_ms } = call.into_inner();
        let text = new_token().map_err(|error| failed(&error))?;
        let token = self.token(&text, expires_in_ms);
        let what =
            json!({ "principal": name, "token": token.hash.to_string(), "former_for_ms": former_for_ms });
        let former_until_ms = (former_for_ms > 0).then(|| self.after_now(former_for_ms));
        let change = PrincipalChange::Renew { token, former_until_ms };
        let reply = self.change(&requester, name, what, change).await?;
        Ok(Response::new(PrincipalReply { token: text, ..reply }))
    }

    async fn remove(
        &self,
        call: Request<v1::RemovePrincipalRequest>,
    ) -> Result<Response<PrincipalReply>, Status> {
        let requester = Requester::of(&call)?;
        let name = call.into_inner().name;
        let what = json!({ "principal": name });
        Ok(Response::new(self.change(&requester, name, what, PrincipalChange::Remove).await?))
    }

    async fn list(
        &self,
        call: Request<v1::ListPrincipalsRequest>,
    ) -> Result<Response<v1::ListPrincipalsReply>, Status> {
        let view = self.view(&Requester::of(&call)?, AdminRequest::ListPrincipals).await?;
        Ok(Response::new(v1::ListPrincipalsReply {
            principals: view.principals.iter().map(to_proto).collect(),
        }))
    }

    async fn who_am_i(&self, call: Request<v1::WhoAmIRequest>) -> Result<Response<v1::WhoAmIReply>, Status> {
        let open = self.shared.access.is_open();
        let (principal, certificate_of) = match Requester::of(&call)?.who() {
            Who::Principal(principal) => (Some(to_proto(&principal)), String::new()),
            Who::Node(name) => (None, name),
            Who::Nobody => (None, String::new()),
        };
        Ok(Response::new(v1::WhoAmIReply { open, principal, certificate_of }))
    }
}
