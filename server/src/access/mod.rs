//! Who asks, and whether he may: in front of every service of the client port.
//!
//! ```text
//!   catalog changes ─▶ Judgement, swapped
//!                          │
//!   request ─▶ guard: token or certificate; the table's right ─▶ service ─▶ asker.may(right, keyspace) ─▶ driver
//!                          └─ refused, and in the audit log                     └─ refused, and in the audit log
//! ```
//!
//! A cluster without principals is open. In one that has some, whoever is granted nothing may do nothing. What a request costs is
//! a hash of its token and some lookups in what no request changes; a long stream is judged by what holds now, not by what held
//! when it began. A node that has not heard of principals lets everybody in: what it let in and has not begun when it hears of them,
//! it refuses. In: the catalog, headers, verified certificates. Out: an [`Asker`] with each request. Absent: which rights there are,
//! which core's catalog says.

mod audit;
mod first_operator;
mod guard;
mod table;

pub(crate) use audit::Audit;
pub(crate) use first_operator::{FirstOperator, new_key, new_token};
pub(crate) use guard::Guards;

use crate::accept::Caller;
use crate::grpc::problem;
use crate::metrics::Metrics;
use crate::tls::{Holder, Identity};
use crate::traces::TraceParent;
use merganser_core::catalog::{
    ANYONE, Catalog, MissingRight, Principal, Principals, Revision, Right, Token, TokenHash,
};
use parking_lot::RwLock;
use serde_json::Value;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tonic::codegen::http::{HeaderMap, header::AUTHORIZATION};
use tonic::{Request, Status};

/// A longer token is none of ours.
const TOKEN_BYTES_MAX: usize = 256;
/// A longer keyspace is none, and is not repeated whole.
const KEYSPACE_CHARS_MAX: usize = 64;

/// What all requests are judged by.
pub(crate) struct Access {
    /// Held for as long as it takes to copy a pointer.
    judgement: RwLock<Arc<Judgement>>,
    /// Since when this node knows of principals.
    closed_at: OnceLock<Instant>,
    /// Time since the Unix epoch.
    wall: fn() -> Duration,
    /// None: nobody keeps one, in tests.
    audit: Option<Audit>,
    metrics: Arc<Metrics>,
}

/// The catalog's principals, as requests look for them.
#[derive(Default)]
struct Judgement {
    /// None: the cluster is open.
    revision: Option<Revision>,
    by_name: HashMap<String, Arc<Principal>>,
    by_token: HashMap<TokenHash, (Token, Arc<Principal>)>,
}

/// What somebody shows to prove who he is.
#[derive(Clone, Debug)]
enum Shown {
    Nothing,
    Token(TokenHash),
    Certificate(Arc<Identity>),
}

/// Whom somebody is taken for.
enum Known<'a> {
    /// What he shows proves nothing, or he shows nothing.
    Nobody,
    Principal(&'a Principal),
    /// By its certificate. What a node may do to the others is more than any principal may.
    Node(&'a str),
}

impl Access {
    /// Open, until it follows a catalog.
    pub(crate) fn new(wall: fn() -> Duration, audit: Option<Audit>, metrics: Arc<Metrics>) -> Access {
        Access { judgement: RwLock::default(), closed_at: OnceLock::new(), wall, audit, metrics }
    }

    /// From now on requests are judged by this catalog.
    pub(crate) fn follow(&self, catalog: &Catalog) {
        let Some(principals) = &catalog.principals else { return };
        if self.judgement().revision != Some(principals.revision) {
            *self.judgement.write() = Arc::new(Judgement::of(principals));
            self.closed_at.get_or_init(Instant::now);
        }
    }

    /// Nobody is a principal yet, and everybody may do everything.
    pub(crate) fn is_open(&self) -> bool {
        self.judgement().is_open()
    }

    /// Whether everybody was let in then.
    pub(crate) fn was_open(&self, at: Instant) -> bool {
        self.closed_at.get().is_none_or(|closed_at| at < *closed_at)
    }

    /// Whether somebody has this token.
    pub(crate) fn has(&self, token: TokenHash) -> bool {
        self.judgement().by_token.contains_key(&token)
    }

    /// Milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        (self.wall)().as_millis() as u64
    }

    fn judgement(&self) -> Arc<Judgement> {
        Arc::clone(&self.judgement.read())
    }

    /// Whoever sends a request with these headers over this connection.
    pub(crate) fn asker(
        self: &Arc<Access>,
        call: &'static str,
        headers: &HeaderMap,
        caller: Option<&Caller>,
    ) -> Asker {
        let token = headers.get(AUTHORIZATION).map(|value| value.as_bytes());
        let shown = match (token, caller.and_then(|caller| caller.identity.clone())) {
            (Some(token), _) => Shown::Token(hash_of(token)),
            (None, Some(identity)) => Shown::Certificate(identity),
            (None, None) => Shown::Nothing,
        };
        let address = caller.and_then(|caller| caller.address);
        let trace = headers.get("traceparent").and_then(|value| TraceParent::read(value.as_bytes()));
        Asker { access: Arc::clone(self), shown, address, call, since: Instant::now(), trace }
    }
}

/// Of what stands behind `Bearer`. Something else hashes to what nobody has.
fn hash_of(authorization: &[u8]) -> TokenHash {
    let (scheme, token) = authorization.split_at(authorization.len().min(7));
    match scheme.eq_ignore_ascii_case(b"bearer ") && token.len() <= TOKEN_BYTES_MAX {
        true => TokenHash::of(token.trim_ascii()),
        false => TokenHash([0; 32]),
    }
}

impl Judgement {
    fn of(principals: &Principals) -> Judgement {
        let mut judgement = Judgement { revision: Some(principals.revision), ..Judgement::default() };
        for principal in principals.by_name.values().cloned().map(Arc::new) {
            let tokens = principal.tokens.iter().map(|token| (token.hash, (*token, Arc::clone(&principal))));
            judgement.by_token.extend(tokens);
            judgement.by_name.insert(principal.name.clone(), principal);
        }
        judgement
    }

    fn is_open(&self) -> bool {
        self.revision.is_none()
    }

    fn known<'a>(&'a self, shown: &'a Shown, now_ms: u64) -> Known<'a> {
        match shown {
            Shown::Nothing => Known::Nobody,
            Shown::Token(hash) => match self.by_token.get(hash) {
                Some((token, principal)) if token.holds(now_ms) => Known::Principal(principal),
                _ => Known::Nobody,
            },
            // Whose certificate was let in is of this cluster.
            Shown::Certificate(identity) => match &identity.holder {
                Holder::Node(name) => Known::Node(name),
                Holder::Client(name) => {
                    self.by_name.get(name).map_or(Known::Nobody, |principal| Known::Principal(principal))
                }
            },
        }
    }

    fn allows(&self, known: &Known<'_>, right: Right, keyspace: &str) -> bool {
        let own = match known {
            Known::Nobody => false,
            Known::Principal(principal) => principal.may(right, keyspace),
            // So that an operator who has lost all tokens gets in from a node.
            Known::Node(_) => matches!(right, Right::Operator | Right::Metrics),
        };
        self.is_open() || own || self.by_name.get(ANYONE).is_some_and(|anyone| anyone.may(right, keyspace))
    }
}

impl Known<'_> {
    fn name(&self) -> &str {
        match self {
            Known::Nobody => "",
            Known::Principal(principal) => &principal.name,
            Known::Node(name) => name,
        }
    }
}

/// Whom somebody is taken for, to be told.
pub(crate) enum Who {
    Principal(Principal),
    Node(String),
    Nobody,
}

/// Who makes a request: in its extensions.
#[derive(Clone)]
pub(crate) struct Asker {
    access: Arc<Access>,
    shown: Shown,
    address: Option<SocketAddr>,
    /// `package.Service/Method`.
    call: &'static str,
    /// When he was let in.
    pub(crate) since: Instant,
    /// The span in which he asks, if he has one.
    pub(crate) trace: Option<TraceParent>,
}

impl Asker {
    /// Requires that the request came through the guard.
    pub(crate) fn of<T>(request: &Request<T>) -> Result<Asker, Status> {
        let asker = request.extensions().get::<Asker>().cloned();
        asker.ok_or_else(|| Status::internal("nobody has looked who asks"))
    }

    /// Whether he has the right, now. `keyspace` is empty for rights of the whole cluster.
    pub(crate) fn has(&self, right: Right, keyspace: &str) -> bool {
        let judgement = self.access.judgement();
        judgement.allows(&judgement.known(&self.shown, self.access.now_ms()), right, keyspace)
    }

    /// As [`Asker::has`]; that he has it not is a problem, and is noted.
    pub(crate) fn may(&self, right: Right, keyspace: &str) -> Result<(), MissingRight> {
        let judgement = self.access.judgement();
        if judgement.is_open() {
            return Ok(());
        }
        let known = judgement.known(&self.shown, self.access.now_ms());
        if judgement.allows(&known, right, keyspace) {
            return Ok(());
        }
        let keyspace = keyspace.chars().take(KEYSPACE_CHARS_MAX).collect();
        let principal = known.name().to_owned();
        let missing = MissingRight { principal, right, keyspace };
        self.refused(&missing.to_string());
        Err(missing)
    }

    /// As [`Asker::may`], for a call of its own.
    pub(crate) fn must(&self, right: Right, keyspace: &str) -> Result<(), Status> {
        self.may(right, keyspace).map_err(|missing| problem::status(problem::denied(&missing)))
    }

    /// He is a principal, or everybody has some right. `right`: what he needs besides, if it is known.
    pub(crate) fn must_be_somebody(&self, right: Option<Right>) -> Result<(), Status> {
        let judgement = self.access.judgement();
        let is_known = !matches!(judgement.known(&self.shown, self.access.now_ms()), Known::Nobody);
        let why = match &self.shown {
            _ if judgement.is_open() || is_known => return Ok(()),
            // Also where everybody may do it: whoever shows a token believes that it holds.
            Shown::Token(_) => "the token is nobody's: it has expired, or was replaced or removed",
            _ if judgement.by_name.contains_key(ANYONE) => return Ok(()),
            Shown::Nothing => {
                "show a token or a certificate: this cluster lets in only principals that it knows"
            }
            Shown::Certificate(_) => {
                "the certificate is that of no principal; an operator adds one of its name"
            }
        };
        self.refused(why);
        Err(problem::status(problem::unknown(why, right)))
    }

    /// Whom he is taken for.
    pub(crate) fn who(&self) -> Who {
        let judgement = self.access.judgement();
        match judgement.known(&self.shown, self.access.now_ms()) {
            Known::Principal(principal) => Who::Principal(principal.clone()),
            Known::Node(name) => Who::Node(name.to_owned()),
            Known::Nobody => Who::Nobody,
        }
    }

    fn refused(&self, why: &str) {
        self.access.metrics.requests_refused_right.add(1);
        if let Some(audit) = &self.access.audit {
            audit.refused(self.line(why));
        }
    }

    /// Carries out a change, and notes what became of it, also if whoever asked is gone by then. `what` says what is changed.
    pub(crate) async fn change<T>(
        &self,
        what: Value,
        change: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let mut noted =
            Noted { asker: self, what, outcome: Err("unknown: whoever asked was gone first".into()) };
        let result = change.await;
        noted.outcome = match &result {
            Ok(_) => Ok(()),
            Err(status) => Err(format!("failed: {}", status.message())),
        };
        result
    }

    fn line(&self, outcome: &str) -> audit::Line {
        let judgement = self.access.judgement();
        let known = judgement.known(&self.shown, self.access.now_ms());
        audit::Line {
            who: known.name().to_owned(),
            shown: match &self.shown {
                Shown::Nothing => "nothing".into(),
                Shown::Token(hash) => format!("token {hash}"),
                Shown::Certificate(identity) => format!("certificate {identity}"),
            },
            from: self.address.map_or_else(String::new, |address| address.to_string()),
            call: self.call,
            what: Value::Null,
            outcome: outcome.to_owned(),
        }
    }
}

/// Writes its line when it is dropped.
struct Noted<'a> {
    asker: &'a Asker,
    what: Value,
    outcome: Result<(), String>,
}

impl Drop for Noted<'_> {
    fn drop(&mut self) {
        if let Some(audit) = &self.asker.access.audit {
            let what = std::mem::take(&mut self.what);
            match &self.outcome {
                Ok(()) => audit.changed(audit::Line { what, ..self.asker.line("done") }),
                Err(why) => audit.failed(audit::Line { what, ..self.asker.line(why) }),
            }
        }
    }
}

#[cfg(test)]
mod access_test;
