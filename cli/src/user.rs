//! `user`: manages users (principals, in the API), their rights and their access tokens.
//!
//! A new access token is printed alone on stdout, so that it can be redirected to a file; advice goes to
//! stderr. The cluster, not the CLI, decides whether a change is allowed.

use crate::{
    args::{Global, duration},
    failure::Exit,
    output::{Output, table},
};
use anyhow::Result;
use clap::{Args, Subcommand};
use merganser_client::{
    Admin,
    proto::{AddPrincipalRequest, Principal, PrincipalReply, RenewTokenRequest, UpdatePrincipalRequest},
};
use merganser_core::model::catalog::Grant;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const RIGHTS: &str = "\
Keyspace rights: read, write, admin (create the keyspace, change its settings)
and attach (let a plugin resolve its conflicts). Write them as read:carts,
read:shop-* (all with this prefix) or read:* (all; quote it for your shell).

Cluster rights: publish (push and remove plugins), operator (manage users;
includes metrics) and metrics.";

#[derive(Debug, Args)]
pub(crate) struct UserArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Add a user and print their access token. Adding the first user turns on access control for the whole
    /// cluster.
    #[command(after_help = RIGHTS)]
    Add {
        /// The user's name: 1 to 64 letters, digits or - _ . @. For a certificate holder, use the name from
        /// `cert client`; `anyone` means everyone.
        name: String,
        /// The rights to grant, such as read:carts.
        #[arg(value_name = "RIGHT", value_delimiter = ',', value_parser = right)]
        rights: Vec<String>,
        /// The access token expires after this time [default: never].
        #[arg(long, value_name = "TIME", value_parser = duration)]
        expires: Option<Duration>,
        /// Create no access token; the user authenticates with a client certificate.
        #[arg(long, conflicts_with = "expires")]
        without_token: bool,
    },
    /// List all users, their rights, and when their access tokens expire.
    List,
    /// Grant rights to a user.
    #[command(after_help = RIGHTS)]
    Grant {
        /// The user's name.
        name: String,
        /// The rights to grant, such as read:carts.
        #[arg(value_name = "RIGHT", required = true, value_delimiter = ',', value_parser = right)]
        rights: Vec<String>,
    },
    /// Revoke rights from a user.
    Revoke {
        /// The user's name.
        name: String,
        /// The rights to revoke, written as they were granted.
        #[arg(value_name = "RIGHT", required = true, value_delimiter = ',', value_parser = right)]
        rights: Vec<String>,
    },
    /// Issue and print a new access token for a user. The previous token stops working.
    Renew {
        /// The user's name.
        name: String,
        /// The new token expires after this time [default: never].
        #[arg(long, value_name = "TIME", value_parser = duration)]
        expires: Option<Duration>,
        /// Keep the previous token valid for this long [default: revoke it immediately].
        #[arg(long, value_name = "TIME", value_parser = duration)]
        overlap: Option<Duration>,
    },
    /// Remove a user and their access tokens.
    Remove {
        /// The user's name.
        name: String,
    },
    /// Show which user the cluster authenticates you as.
    Whoami,
}

/// Validates a right, and returns it in canonical form.
fn right(text: &str) -> Result<String, String> {
    // Rights and the names of keyspaces are all in lower case.
    text.trim()
        .to_ascii_lowercase()
        .parse::<Grant>()
        .map(|grant| grant.to_string())
        .map_err(|error| error.to_string())
}

pub(crate) async fn run(args: UserArgs, global: &Global, output: Output) -> Result<Exit> {
    let admin = global.admin().await?;
    let reply = match args.command {
        Command::Add { name, rights, expires, without_token } => {
            let expires_in_ms = milliseconds(expires);
            admin.add_principal(AddPrincipalRequest { name, rights, without_token, expires_in_ms }).await?
        }
        Command::Grant { name, rights } => {
            let revoke = Vec::new();
            admin.update_principal(UpdatePrincipalRequest { name, grant: rights, revoke }).await?
        }
        Command::Revoke { name, rights } => {
            let grant = Vec::new();
            admin.update_principal(UpdatePrincipalRequest { name, grant, revoke: rights }).await?
        }
        Command::Renew { name, expires, overlap } => {
            let (expires_in_ms, former_for_ms) = (milliseconds(expires), milliseconds(overlap));
            admin.renew_token(RenewTokenRequest { name, expires_in_ms, former_for_ms }).await?
        }
        Command::Remove { name } => {
            let reply = admin.remove_principal(&name).await?;
            note_waiting_nodes(&reply, output);
            output.result(
                || format!("removed {name}"),
                || json!({ "removed": name, "waiting": reply.waiting }),
            )?;
            return Ok(Exit::Ok);
        }
        Command::List => {
            let principals = admin.principals().await?;
            output.result(|| list(&principals), || principals.iter().map(principal_json).collect())?;
            return Ok(Exit::Ok);
        }
        Command::Whoami => return whoami(&admin, output).await,
    };
    changed(&reply, output)?;
    Ok(Exit::Ok)
}

fn milliseconds(time: Option<Duration>) -> u64 {
    time.map_or(0, |time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

fn changed(reply: &PrincipalReply, output: Output) -> Result<()> {
    let principal = reply.principal.clone().unwrap_or_default();
    let may = format!("{} may {}", principal.name, rights(&principal));
    if !reply.token.is_empty() {
        output.note(&may);
        output.note(
            "The access token below is shown only once. Pass it in MERGANSER_TOKEN, or in a file with \
             --token-file.",
        );
    }
    if !reply.operator_token_file.is_empty() {
        let (file, node) = (&reply.operator_token_file, &reply.node);
        output.note(format!(
            "Access control is now on: unauthenticated clients have no rights.\n\
             `operator` may do everything; its token is on the machine of node {node}: --token-file {file}"
        ));
    }
    note_waiting_nodes(reply, output);
    let text = || if reply.token.is_empty() { may } else { reply.token.clone() };
    let json = || {
        let mut json = principal_json(&principal);
        let some = |text: &String| if text.is_empty() { Value::Null } else { text.clone().into() };
        json["token"] = some(&reply.token);
        json["operator_token_file"] = some(&reply.operator_token_file);
        json["node"] = some(&reply.node);
        json["waiting"] = reply.waiting.clone().into();
        json
    };
    if reply.token.is_empty() {
        return Ok(output.result(text, json)?);
    }
    let (name, file) = (&principal.name, &reply.operator_token_file);
    let operator = if file.is_empty() { String::new() } else { format!(" --token-file {file}") };
    Ok(output.only_copy(text, json, format!("get another: merganser user renew {name}{operator}"))?)
}

/// Names the nodes that do not have the change yet. Until they do, they authorize requests by the old state.
fn note_waiting_nodes(reply: &PrincipalReply, output: Output) {
    if !reply.waiting.is_empty() {
        output.note(format!(
            "Not yet applied on {}; each node gets the change when it is back.",
            reply.waiting.join(", ")
        ));
    }
}

async fn whoami(admin: &Admin, output: Output) -> Result<Exit> {
    let reply = admin.who_am_i().await?;
    let text = || match &reply.principal {
        _ if reply.open => "the cluster has no users: everyone may do everything".into(),
        Some(principal) => format!("{}, who may {}", principal.name, rights(principal)),
        None if !reply.certificate_of.is_empty() => {
            format!("node {}, whose certificate has the rights of an operator", reply.certificate_of)
        }
        None => "an unknown user, who has the rights of `anyone`".into(),
    };
    let json = || {
        json!({
            "open": reply.open,
            "principal": reply.principal.as_ref().map(principal_json),
            "certificate_of": reply.certificate_of,
        })
    };
    output.result(text, json)?;
    Ok(Exit::Ok)
}

fn rights(principal: &Principal) -> String {
    if principal.rights.is_empty() { "do nothing".into() } else { principal.rights.join(", ") }
}

fn list(principals: &[Principal]) -> String {
    if principals.is_empty() {
        return "there are no users: everyone may do everything; `merganser user add` turns on access control".into();
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let rows = principals.iter().map(|principal| {
        let tokens = principal
            .tokens
            .iter()
            .map(|token| format!("{} {}", token.id, expiry_text(token.expires_ms, now)));
        let tokens: Vec<String> = tokens.collect();
        vec![principal.name.clone(), rights(principal), tokens.join(", ")]
    });
    table(&["NAME", "RIGHTS", "TOKENS"], rows)
}

/// Describes when an access token expires. An `expires_ms` of 0 means never.
fn expiry_text(expires_ms: u64, now: Duration) -> String {
    const HOUR: u64 = 3_600;
    match Duration::from_millis(expires_ms).saturating_sub(now).as_secs() {
        _ if expires_ms == 0 => "never expires".into(),
        0 => "expired".into(),
        left if left < 2 * HOUR => format!("expires in {} min", left.div_ceil(60)),
        left if left < 48 * HOUR => format!("expires in {} h", left / HOUR),
        left => format!("expires in {} d", left / HOUR / 24),
    }
}

fn principal_json(principal: &Principal) -> Value {
    let expires = |expires_ms| if expires_ms == 0 { Value::Null } else { Value::from(expires_ms) };
    let tokens = principal
        .tokens
        .iter()
        .map(|token| json!({ "id": token.id, "expires_ms": expires(token.expires_ms) }));
    json!({ "name": principal.name, "rights": principal.rights, "tokens": tokens.collect::<Vec<_>>() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_shows_when_it_expires() {
        let rows = [(0, "never expires"), (999, "expired"), (1_000, "expired"), (61_000, "expires in 1 min")];
        let later = [(7_201_000, "expires in 2 h"), (200_000_000, "expires in 2 d")];
        for (expires_ms, expected) in rows.into_iter().chain(later) {
            assert_eq!(expiry_text(expires_ms, Duration::from_secs(1)), expected, "{expires_ms}");
        }
    }

    #[test]
    fn a_word_that_grants_nothing_is_refused_before_anybody_is_asked() {
        assert_eq!(right("read:carts"), Ok("read:carts".into()));
        assert!(right("reed:carts").unwrap_err().contains("such as read:carts"));
    }
}
