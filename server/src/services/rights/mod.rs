//! Admits calls by the rights that their methods require, and turns missing rights into typed problems.

mod table;

use crate::cluster::access::{Access, Requester};
use crate::net::accept::Caller;
use crate::net::slots::{Holder, Usage};
use crate::services::messages::problem;
use merganser_core::model::catalog::Right;
use std::sync::Arc;
use table::Needs;
use tonic::Status;
use tonic::codegen::http::{HeaderMap, Version};

/// The methods that wait for changes.
const WATCHES: [&str; 2] = ["merganser.v1.Kv/Watch", "merganser.v1.Kv/Changes"];
const RETRY_AFTER_MS: u32 = 100;

/// Returns whether a call to `method` (`/package.Service/Method`) may change anything, as its right shows.
pub(crate) fn may_change(method: &str) -> bool {
    match table::row(method) {
        // It needs the right to write only because it prepares a put.
        Some(("merganser.v1.Kv/Rewrite", _)) => false,
        None | Some((_, Needs::Nothing | Needs::Principal)) => false,
        Some((_, Needs::Right(right))) => right != Right::Metrics,
        Some((_, Needs::InKeyspace(rights))) => rights != [Right::Read],
    }
}

impl Requester {
    /// Like [`Requester::may`], but returns a status that fails the whole call.
    pub(crate) fn must(&self, right: Right, keyspace: &str) -> Result<(), Status> {
        self.may(right, keyspace).map_err(|missing| problem::status(problem::denied(&missing)))
    }

    /// Like [`Requester::check_authentication`], but returns a status. `right` is the right that the call also
    /// needs, if known.
    pub(crate) fn require_authentication(&self, right: Option<Right>) -> Result<(), Status> {
        self.check_authentication().map_err(|why| problem::status(problem::unauthenticated(why, right)))
    }
}

impl Access {
    /// Returns the requester of a call to `method` (`/package.Service/Method`), or refuses the call.
    pub(crate) fn admit(
        self: &Arc<Access>,
        method: &str,
        version: Version,
        headers: &HeaderMap,
        caller: Option<&Caller>,
    ) -> Result<Requester, Status> {
        let (call, needs) = table::row(method).ok_or_else(|| Status::unimplemented("unknown gRPC method"))?;
        let requester = self.requester(call, headers, caller);
        authorize(&requester, needs)?;
        // Over HTTP/2, writes may be in flight beside a watch, and an eviction would make them uncertain.
        let is_shared = version == Version::HTTP_2 && caller.is_some_and(Caller::has_carried_requests);
        let usage = if WATCHES.contains(&call) && !is_shared { Usage::Watch } else { Usage::Request };
        if caller.is_some_and(|caller| !caller.claim_slot(Holder { user: requester.name(), usage })) {
            let message = "this node has reached `limits.connections`; retry later or on another node";
            return Err(problem::overloaded(message, RETRY_AFTER_MS));
        }
        Ok(requester)
    }
}

fn authorize(requester: &Requester, needs: Needs) -> Result<(), Status> {
    match needs {
        Needs::Nothing => Ok(()),
        _ if requester.awaits_rules() => {
            Err(problem::overloaded("this node has not joined its cluster yet", RETRY_AFTER_MS))
        }
        Needs::Right(right) => {
            requester.require_authentication(Some(right))?;
            requester.must(right, "")
        }
        Needs::InKeyspace(rights) => requester.require_authentication(rights.first().copied()),
        Needs::Principal => requester.require_authentication(None),
    }
}
