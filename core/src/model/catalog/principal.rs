//! Users (principals), the hashes of their access tokens, and their rights.
//!
//! ```text
//!   read:carts    write:shop-*    admin:*        keyspace rights: one keyspace, a name prefix, all
//!   publish       operator        metrics        cluster-wide rights
//! ```
//!
//! Only hashes of access tokens are ever stored. The server authenticates callers and decides which right
//! each call needs.

use super::{KeyspaceEntry, Revision};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

/// Maximum number of users in a cluster.
pub const PRINCIPALS_MAX: usize = 4_096;
/// Maximum number of grants of one user. Each keyspace or prefix counts separately.
pub const GRANTS_MAX: usize = 256;
/// Maximum number of access tokens of one user: the current one and the previous one.
pub const TOKENS_MAX: usize = 2;
/// The user whose rights apply to every caller, including those without credentials.
pub const ANYONE: &str = "anyone";
/// The user with all rights that is created together with a cluster's first user.
pub const FIRST_OPERATOR: &str = "operator";

/// An action that a user may be allowed to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Right {
    /// Read values of a keyspace.
    Read,
    /// Write and delete values of a keyspace.
    Write,
    /// Create a keyspace and change its settings.
    Admin,
    /// Attach a plugin to a keyspace.
    Attach,
    /// Follow a keyspace's conflict feed. Seeing the values also requires `Read`.
    Feed,
    /// Push and remove plugins.
    Publish,
    /// Approve plugins that others pushed.
    Approve,
    /// Inspect and change the cluster, including its users.
    Operator,
    /// Read metrics.
    Metrics,
}

impl Right {
    /// All rights.
    pub const ALL: [Right; 9] = [
        Right::Read,
        Right::Write,
        Right::Admin,
        Right::Attach,
        Right::Feed,
        Right::Publish,
        Right::Approve,
        Right::Operator,
        Right::Metrics,
    ];

    /// Returns the name that is used in grants.
    pub fn name(self) -> &'static str {
        match self {
            Right::Read => "read",
            Right::Write => "write",
            Right::Admin => "admin",
            Right::Attach => "attach",
            Right::Feed => "feed",
            Right::Publish => "publish",
            Right::Approve => "approve",
            Right::Operator => "operator",
            Right::Metrics => "metrics",
        }
    }

    /// Returns whether the right applies to keyspaces rather than to the whole cluster.
    pub fn is_keyspace_right(self) -> bool {
        matches!(self, Right::Read | Right::Write | Right::Admin | Right::Attach | Right::Feed)
    }
}

/// Where a right applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// The whole cluster.
    Cluster,
    /// In one keyspace.
    Keyspace(String),
    /// Keyspaces whose names start with this prefix. The empty prefix matches all.
    Prefix(String),
}

/// A right and its scope. [`fmt::Display`] and [`FromStr`] use the syntax that operators type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grant {
    /// The right that is granted.
    pub right: Right,
    /// Where the right applies.
    pub scope: Scope,
}

/// The error for text that is not a valid grant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid right; keyspace rights are read, write, admin and attach, such as \
     read:carts, read:shop-* or read:*; cluster rights are publish, operator and metrics"
)]
pub struct InvalidGrant(pub String);

impl Grant {
    /// Returns every right with the widest scope.
    pub fn all() -> BTreeSet<Grant> {
        let everywhere = |right: Right| match right.is_keyspace_right() {
            true => Scope::Prefix(String::new()),
            false => Scope::Cluster,
        };
        Right::ALL.into_iter().map(|right| Grant { right, scope: everywhere(right) }).collect()
    }

    /// Returns whether this grant allows `right` in `keyspace`. A keyspace must be given for a keyspace
    /// right.
    pub fn covers(&self, right: Right, keyspace: &str) -> bool {
        let is_right = self.right == right || (self.right == Right::Operator && right == Right::Metrics);
        is_right
            && match &self.scope {
                Scope::Cluster => true,
                Scope::Keyspace(name) => name == keyspace,
                Scope::Prefix(prefix) => keyspace.starts_with(prefix.as_str()),
            }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.right.name())?;
        match &self.scope {
            Scope::Cluster => Ok(()),
            Scope::Keyspace(name) => write!(f, ":{name}"),
            Scope::Prefix(prefix) => write!(f, ":{prefix}*"),
        }
    }
}

impl FromStr for Grant {
    type Err = InvalidGrant;

    fn from_str(text: &str) -> Result<Grant, InvalidGrant> {
        let none = || InvalidGrant(text.to_owned());
        let (name, scope) = text.split_once(':').map_or((text, None), |(name, scope)| (name, Some(scope)));
        let right = Right::ALL.into_iter().find(|right| right.name() == name).ok_or_else(none)?;
        let scope = match (right.is_keyspace_right(), scope) {
            (false, None) => Scope::Cluster,
            (true, Some("*")) => Scope::Prefix(String::new()),
            (true, Some(scope)) => {
                let name = scope.strip_suffix('*').unwrap_or(scope);
                if name.is_empty() || KeyspaceEntry::check_name(name).is_err() {
                    return Err(none());
                }
                if name == scope { Scope::Keyspace(name.into()) } else { Scope::Prefix(name.into()) }
            }
            _ => return Err(none()),
        };
        Ok(Grant { right, scope })
    }
}

/// The caller lacks a right that the request needs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{} the right {}",
    if principal.is_empty() { "an unauthenticated caller lacks".into() } else { format!("{principal} lacks") },
    if keyspace.is_empty() { right.name().to_owned() } else { format!("{}:{keyspace}", right.name()) }
)]
pub struct MissingRight {
    /// The user, or empty if the caller is not authenticated.
    pub principal: String,
    /// The right that is required.
    pub right: Right,
    /// The keyspace, or empty if the request names none.
    pub keyspace: String,
}

/// BLAKE3 hash of an access token. With 256 random bits, the token needs no salt or slow hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenHash(pub [u8; 32]);

impl TokenHash {
    /// Hashes the access token that a caller presents.
    pub fn of(token: &[u8]) -> TokenHash {
        TokenHash(*blake3::hash(token).as_bytes())
    }
}

/// Shows a short prefix of the hash, which identifies the token to operators.
impl fmt::Display for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..4].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenHash({self})")
    }
}

/// An access token, which authenticates a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccessToken {
    /// Hash of the token's text.
    pub hash: TokenHash,
    /// Expiry time in milliseconds since the Unix epoch, or `None` if the token never expires.
    pub expires_ms: Option<u64>,
}

impl AccessToken {
    /// Returns whether the token is valid at this time.
    pub fn is_valid_at(&self, now_ms: u64) -> bool {
        self.expires_ms.is_none_or(|expires_ms| now_ms < expires_ms)
    }
}

/// A user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// The user's name. A client certificate, if the user has one, carries the same name.
    pub name: String,
    /// The user's access tokens, the current one first.
    pub tokens: Vec<AccessToken>,
    /// The user's rights.
    pub grants: BTreeSet<Grant>,
}

/// All users. A change replaces them as a whole, so the set that a majority accepted is always consistent; in
/// particular, it always has an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principals {
    /// The change that last wrote the users.
    pub revision: Revision,
    /// Users by name.
    pub by_name: BTreeMap<String, Principal>,
}

impl Principal {
    /// Validates a user name.
    pub fn check_name(name: &str) -> Result<(), String> {
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '@');
        match name.is_empty() || name.len() > 64 || !name.chars().all(allowed) || name.starts_with('-') {
            true => Err("must be 1 to 64 letters, digits or - _ . @, and not begin with -".into()),
            false => Ok(()),
        }
    }

    /// Returns whether the user has this right. `keyspace` is ignored for cluster-wide rights.
    pub fn may(&self, right: Right, keyspace: &str) -> bool {
        self.grants.iter().any(|grant| grant.covers(right, keyspace))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_right_is_written_as_it_is_read() {
        let all: Vec<String> = Grant::all().iter().map(Grant::to_string).collect();
        assert_eq!(all.join(" "), "read:* write:* admin:* attach:* feed:* publish approve operator metrics");
        for text in all.iter().map(String::as_str).chain(["read:carts", "write:shop-*"]) {
            assert_eq!(text.parse::<Grant>().map(|grant| grant.to_string()).as_deref(), Ok(text));
        }
        for wrong in
            ["", "read", "read:", "read:a*b", "read:**", "read:A", "publish:*", "metrics:x", "Read:x", "root"]
        {
            assert!(wrong.parse::<Grant>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_right_holds_where_it_was_granted_and_nowhere_else() {
        let rows = [
            ("read:carts", Right::Read, "carts", true),
            ("read:carts", Right::Read, "carts-2", false),
            ("read:carts", Right::Write, "carts", false),
            ("read:shop-*", Right::Read, "shop-a", true),
            ("read:shop-*", Right::Read, "shop", false),
            ("read:*", Right::Read, "", true),
            ("admin:*", Right::Read, "carts", false),
            ("operator", Right::Metrics, "", true),
            ("metrics", Right::Operator, "", false),
            ("operator", Right::Read, "carts", false),
        ];
        for (grant, right, keyspace, may) in rows {
            let covers = grant.parse::<Grant>().unwrap().covers(right, keyspace);
            assert_eq!(covers, may, "{grant} {right:?} {keyspace}");
        }
    }

    #[test]
    fn a_token_proves_nothing_from_the_moment_it_expires() {
        let token = |expires_ms| AccessToken { hash: TokenHash::of(b"x"), expires_ms };
        assert!(
            token(None).is_valid_at(u64::MAX)
                && token(Some(5)).is_valid_at(4)
                && !token(Some(5)).is_valid_at(5)
        );
    }
}
