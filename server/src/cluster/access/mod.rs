//! Authentication and authorization for every service on the client port.
//!
//! ```text
//!   catalog change ─▶ AccessRules, swapped
//!                          │
//!   request ─▶ guard: token or certificate, required right ─▶ service ─▶ requester.may(right, keyspace) ─▶ driver
//!                          └─ refused and audited                            └─ refused and audited
//! ```
//!
//! The guard attaches a [`Requester`] to each request. A cluster without principals (users) is open to the
//! holders of its certificates, or to everyone if it uses plaintext. Otherwise, everything that is not granted is
//! denied. The rights themselves are defined by the catalog in core.
//!
//! A check costs one hash of the access token and a few lookups in an immutable snapshot. Long streams are
//! checked against the current rules, not those in force when they began. A node that has not yet learned of
//! any principal is open too; when it does learn of one, it refuses the admitted requests that it has
//! not started.

mod audit;
mod first_operator;

pub(crate) use audit::Audit;
pub(crate) use first_operator::{FirstOperator, new_key, new_token};

use crate::net::accept::Caller;
use crate::net::tls::{Holder, Identity};
use crate::observability::metrics::Metrics;
use crate::observability::traces::TraceParent;
use merganser_core::model::catalog::{
    ANYONE, AccessToken, Catalog, MissingRight, Principal, Principals, Revision, Right, TokenHash,
};
use parking_lot::RwLock;
use serde_json::Value;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tonic::codegen::http::{HeaderMap, header::AUTHORIZATION};
use tonic::{Request, Status};

/// Maximum length of an access token. A longer one is invalid.
const TOKEN_BYTES_MAX: usize = 256;
/// Maximum length of a keyspace name. A longer one is truncated in errors.
const KEYSPACE_CHARS_MAX: usize = 64;

/// The node's access control state, against which all requests are checked.
pub(crate) struct Access {
    /// The lock is held only to copy the pointer.
    rules: RwLock<Arc<AccessRules>>,
    /// When this node first learned of a principal.
    closed_at: OnceLock<Instant>,
    /// Whether this node has joined its cluster since it started.
    has_joined: AtomicBool,
    /// Time since the Unix epoch.
    wall: fn() -> Duration,
    /// `None` in tests that keep no audit log.
    audit: Option<Audit>,
    metrics: Arc<Metrics>,
}

/// An immutable snapshot of the catalog's principals, indexed by name and by token hash.
#[derive(Default)]
struct AccessRules {
    /// None: the cluster is open.
    revision: Option<Revision>,
    by_name: HashMap<String, Arc<Principal>>,
    by_token: HashMap<TokenHash, (AccessToken, Arc<Principal>)>,
}

/// The credential that a request presents.
#[derive(Clone, Debug)]
enum Credential {
    Nothing,
    Token(TokenHash),
    Certificate(Arc<Identity>),
}

/// The identity that a credential proves.
enum Subject<'a> {
    /// The credential is missing or invalid.
    Nobody,
    Principal(&'a Principal),
    /// A node, identified by its certificate. Nodes already have more power over each other than any
    /// principal.
    Node(&'a str),
}

impl Access {
    /// Creates the state of an open cluster. It stays open until [`Access::follow`] sees principals.
    pub(crate) fn new(wall: fn() -> Duration, audit: Option<Audit>, metrics: Arc<Metrics>) -> Access {
        let (rules, closed_at, has_joined) = Default::default();
        Access { rules, closed_at, has_joined, wall, audit, metrics }
    }

    /// Records that this node has joined, and so would know of the cluster's principals.
    pub(crate) fn mark_joined(&self) {
        self.has_joined.store(true, Ordering::Relaxed);
    }

    /// Checks requests against `catalog` from now on.
    pub(crate) fn follow(&self, catalog: &Catalog) {
        let Some(principals) = &catalog.principals else { return };
        if self.rules().revision != Some(principals.revision) {
            *self.rules.write() = Arc::new(AccessRules::of(principals));
            self.closed_at.get_or_init(Instant::now);
        }
    }

    /// Returns whether the cluster has no principals yet.
    pub(crate) fn is_open(&self) -> bool {
        self.rules().is_open()
    }

    /// Returns whether the cluster was open at time `at`.
    pub(crate) fn was_open(&self, at: Instant) -> bool {
        self.closed_at.get().is_none_or(|closed_at| at < *closed_at)
    }

    /// Returns whether any principal has this access token.
    pub(crate) fn has(&self, token: TokenHash) -> bool {
        self.rules().by_token.contains_key(&token)
    }

    /// Milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        (self.wall)().as_millis() as u64
    }

    fn rules(&self) -> Arc<AccessRules> {
        Arc::clone(&self.rules.read())
    }

    /// Returns the requester of a request with these headers on this connection.
    pub(crate) fn requester(
        self: &Arc<Access>,
        call: &'static str,
        headers: &HeaderMap,
        caller: Option<&Caller>,
    ) -> Requester {
        let token = headers.get(AUTHORIZATION).map(|value| value.as_bytes());
        let credential = match (token, caller.and_then(|caller| caller.identity.clone())) {
            (Some(token), _) => Credential::Token(hash_of(token)),
            (None, Some(identity)) => Credential::Certificate(identity),
            (None, None) => Credential::Nothing,
        };
        let address = caller.and_then(|caller| caller.address);
        let trace = headers.get("traceparent").and_then(|value| TraceParent::read(value.as_bytes()));
        let is_anonymous = caller.is_some_and(|caller| caller.is_anonymous);
        Requester {
            access: Arc::clone(self),
            credential,
            is_anonymous,
            address,
            call,
            since: Instant::now(),
            trace,
        }
    }
}

/// Hashes the access token that follows `Bearer`. Any other header value yields a hash that matches no token.
fn hash_of(authorization: &[u8]) -> TokenHash {
    let (scheme, token) = authorization.split_at(authorization.len().min(7));
    match scheme.eq_ignore_ascii_case(b"bearer ") && token.len() <= TOKEN_BYTES_MAX {
        true => TokenHash::of(token.trim_ascii()),
        false => TokenHash([0; 32]),
    }
}

impl AccessRules {
    fn of(principals: &Principals) -> AccessRules {
        let mut rules = AccessRules { revision: Some(principals.revision), ..AccessRules::default() };
        for principal in principals.by_name.values().cloned().map(Arc::new) {
            let tokens = principal.tokens.iter().map(|token| (token.hash, (*token, Arc::clone(&principal))));
            rules.by_token.extend(tokens);
            rules.by_name.insert(principal.name.clone(), principal);
        }
        rules
    }

    fn is_open(&self) -> bool {
        self.revision.is_none()
    }

    fn authenticate<'a>(&'a self, shown: &'a Credential, now_ms: u64) -> Subject<'a> {
        match shown {
            Credential::Nothing => Subject::Nobody,
            Credential::Token(hash) => match self.by_token.get(hash) {
                Some((token, principal)) if token.is_valid_at(now_ms) => Subject::Principal(principal),
                _ => Subject::Nobody,
            },
            // TLS has already verified that the certificate belongs to this cluster.
            Credential::Certificate(identity) => match &identity.holder {
                Holder::Node(name) => Subject::Node(name),
                Holder::Client(name) => {
                    self.by_name.get(name).map_or(Subject::Nobody, |principal| Subject::Principal(principal))
                }
            },
        }
    }

    fn allows(&self, known: &Subject<'_>, right: Right, keyspace: &str) -> bool {
        let own = match known {
            Subject::Nobody => false,
            Subject::Principal(principal) => principal.may(right, keyspace),
            // This lets an operator who has lost all access tokens get in from a node.
            Subject::Node(_) => matches!(right, Right::Operator | Right::Metrics),
        };
        own || self.by_name.get(ANYONE).is_some_and(|anyone| anyone.may(right, keyspace))
    }
}

impl Subject<'_> {
    fn name(&self) -> &str {
        match self {
            Subject::Nobody => "",
            Subject::Principal(principal) => &principal.name,
            Subject::Node(name) => name,
        }
    }
}

/// The authenticated identity of a requester, as reported to it.
pub(crate) enum Who {
    Principal(Principal),
    Node(String),
    Nobody,
}

/// The sender of a request. It is stored in the request's extensions.
#[derive(Clone)]
pub(crate) struct Requester {
    access: Arc<Access>,
    credential: Credential,
    /// See [`Caller::is_anonymous`].
    is_anonymous: bool,
    address: Option<SocketAddr>,
    /// `package.Service/Method`.
    call: &'static str,
    /// When the request was admitted.
    pub(crate) since: Instant,
    /// The caller's trace span, if any.
    pub(crate) trace: Option<TraceParent>,
}

impl Requester {
    /// Returns the requester of `request`, which must have passed through the guard.
    pub(crate) fn of<T>(request: &Request<T>) -> Result<Requester, Status> {
        let requester = request.extensions().get::<Requester>().cloned();
        requester.ok_or_else(|| Status::internal("the request did not pass through access control"))
    }

    /// Returns whether the requester may do everything, because the cluster has no principals.
    fn is_unrestricted(&self, rules: &AccessRules) -> bool {
        rules.is_open() && !self.is_anonymous
    }

    /// Returns whether the requester needs a grant, of which this node cannot know yet.
    pub(crate) fn awaits_rules(&self) -> bool {
        self.is_anonymous && !self.access.has_joined.load(Ordering::Relaxed) && self.access.is_open()
    }

    /// Returns whether the requester currently has the right. `keyspace` is empty for cluster-wide rights.
    pub(crate) fn has(&self, right: Right, keyspace: &str) -> bool {
        let rules = self.access.rules();
        self.is_unrestricted(&rules)
            || rules.allows(&rules.authenticate(&self.credential, self.access.now_ms()), right, keyspace)
    }

    /// Returns whether the requester currently has the right in at least one keyspace.
    pub(crate) fn has_anywhere(&self, right: Right) -> bool {
        let rules = self.access.rules();
        let has = |principal: &Principal| principal.grants.iter().any(|grant| grant.right == right);
        self.is_unrestricted(&rules)
            || matches!(rules.authenticate(&self.credential, self.access.now_ms()), Subject::Principal(it) if has(it))
            || rules.by_name.get(ANYONE).is_some_and(|anyone| has(anyone))
    }

    /// Like [`Requester::has`], but a missing right is an error, and is counted and audited.
    pub(crate) fn may(&self, right: Right, keyspace: &str) -> Result<(), MissingRight> {
        let rules = self.access.rules();
        if self.is_unrestricted(&rules) {
            return Ok(());
        }
        let known = rules.authenticate(&self.credential, self.access.now_ms());
        if rules.allows(&known, right, keyspace) {
            return Ok(());
        }
        let keyspace = keyspace.chars().take(KEYSPACE_CHARS_MAX).collect();
        let principal = known.name().to_owned();
        let missing = MissingRight { principal, right, keyspace };
        self.refused(&missing.to_string());
        Err(missing)
    }

    /// Fails unless the requester is unrestricted or authenticated, or `anyone` has some right. The error is the
    /// reason.
    pub(crate) fn check_authentication(&self) -> Result<(), &'static str> {
        let rules = self.access.rules();
        let is_known = !matches!(rules.authenticate(&self.credential, self.access.now_ms()), Subject::Nobody);
        let why = match &self.credential {
            _ if self.is_unrestricted(&rules) || is_known => return Ok(()),
            _ if rules.is_open() => {
                "authentication required: the cluster has no users, so present a client certificate"
            }
            // Refused even if anonymous access is allowed, because the sender believes that the token is
            // valid.
            Credential::Token(_) => {
                "invalid access token: it is unknown or expired, or was replaced or removed"
            }
            _ if rules.by_name.contains_key(ANYONE) => return Ok(()),
            Credential::Nothing => "authentication required: present an access token or a client certificate",
            Credential::Certificate(_) => {
                "the certificate matches no user; ask an operator to add a user of that name"
            }
        };
        self.refused(why);
        Err(why)
    }

    /// Returns the requester's authenticated identity.
    pub(crate) fn who(&self) -> Who {
        let rules = self.access.rules();
        match rules.authenticate(&self.credential, self.access.now_ms()) {
            Subject::Principal(principal) => Who::Principal(principal.clone()),
            Subject::Node(name) => Who::Node(name.to_owned()),
            Subject::Nobody => Who::Nobody,
        }
    }

    /// Returns the name of the requester's user, if it is authenticated as one.
    pub(crate) fn user(&self) -> Option<String> {
        match self.access.rules().authenticate(&self.credential, self.access.now_ms()) {
            Subject::Principal(principal) => Some(principal.name.clone()),
            Subject::Node(_) | Subject::Nobody => None,
        }
    }

    /// Returns the name of the principal or node, which is empty for an anonymous requester.
    pub(crate) fn name(&self) -> String {
        self.access.rules().authenticate(&self.credential, self.access.now_ms()).name().to_owned()
    }

    fn refused(&self, why: &str) {
        self.access.metrics.requests_refused_right.add(1);
        if let Some(audit) = &self.access.audit {
            audit.refused(self.line(why));
        }
    }

    /// Runs `change` and audits its outcome, even if the client disconnects first. `what` describes the
    /// change.
    pub(crate) async fn change<T>(
        &self,
        what: Value,
        change: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let mut noted = AuditOnDrop {
            requester: self,
            what,
            outcome: Err("unknown: the client disconnected first".into()),
        };
        let result = change.await;
        noted.outcome = match &result {
            Ok(_) => Ok(()),
            // The message may quote keys and values.
            Err(status) => Err(format!("failed: {:?}", status.code())),
        };
        result
    }

    fn line(&self, outcome: &str) -> audit::Line {
        let rules = self.access.rules();
        let known = rules.authenticate(&self.credential, self.access.now_ms());
        audit::Line {
            who: known.name().to_owned(),
            shown: match &self.credential {
                Credential::Nothing => "nothing".into(),
                Credential::Token(hash) => format!("token {hash}"),
                Credential::Certificate(identity) => format!("certificate {identity}"),
            },
            from: self.address.map_or_else(String::new, |address| address.to_string()),
            call: self.call,
            what: Value::Null,
            outcome: outcome.to_owned(),
        }
    }
}

/// Writes an audit record when dropped.
struct AuditOnDrop<'a> {
    requester: &'a Requester,
    what: Value,
    outcome: Result<(), String>,
}

impl Drop for AuditOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(audit) = &self.requester.access.audit {
            let what = std::mem::take(&mut self.what);
            match &self.outcome {
                Ok(()) => audit.changed(audit::Line { what, ..self.requester.line("done") }),
                Err(why) => audit.failed(audit::Line { what, ..self.requester.line(why) }),
            }
        }
    }
}

#[cfg(test)]
mod access_test;
