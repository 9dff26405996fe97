//! `user`: who may do what.
//!
//! In: names, and rights as they are granted. Out: principals; a new token on stdout, alone, so that it can go to a file; beside it
//! what to do next. Absent: whether a change may be, which the cluster says.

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
use merganser_core::catalog::Grant;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const RIGHTS: &str = "\
Rights of keyspaces: read, write, admin (create it, change its settings), attach (let a plugin settle its conflicts) and
feed, as read:carts, read:shop-* (all whose names begin so) or read:* (all; quote it for your shell).
Rights of the cluster: publish (push and remove plugins), approve, operator (principals; figures, too), metrics.";

#[derive(Debug, Args)]
pub(crate) struct UserArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Add somebody, and print his token. With the first one the cluster is closed to everybody else.
    #[command(after_help = RIGHTS)]
    Add {
        /// 1 to 64 letters, digits or - _ . @; of a certificate's holder, as in `cert client`; `anyone` is everybody.
        name: String,
        /// What he may do, such as read:carts.
        #[arg(value_name = "RIGHT", value_delimiter = ',', value_parser = right)]
        rights: Vec<String>,
        /// The token ends after this time [default: never].
        #[arg(long, value_name = "TIME", value_parser = duration)]
        expires: Option<Duration>,
        /// He shows a certificate.
        #[arg(long, conflicts_with = "expires")]
        without_token: bool,
    },
    /// All principals, their rights, and when their tokens end.
    List,
    /// Let somebody do more.
    #[command(after_help = RIGHTS)]
    Grant {
        name: String,
        #[arg(value_name = "RIGHT", required = true, value_delimiter = ',', value_parser = right)]
        rights: Vec<String>,
    },
    /// Let somebody do less.
    Revoke {
        name: String,
        /// As it was granted.
        #[arg(value_name = "RIGHT", required = true, value_delimiter = ',', value_parser = right)]
        rights: Vec<String>,
    },
    /// Print another token for somebody. The former one ends.
    Renew {
        name: String,
        /// The new token ends after this time [default: never].
        #[arg(long, value_name = "TIME", value_parser = duration)]
        expires: Option<Duration>,
        /// For so long the former token holds, too [default: not at all].
        #[arg(long, value_name = "TIME", value_parser = duration)]
        overlap: Option<Duration>,
    },
    /// Remove somebody, with his tokens.
    Remove { name: String },
    /// Whom the cluster takes you for.
    Whoami,
}

/// The same text, if it grants something.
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
            told_to_all(&reply, output);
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
        output.note("His token is below, and is told this once. To use it: MERGANSER_TOKEN, or a file and --token-file.");
    }
    if !reply.operator_token_file.is_empty() {
        let (file, node) = (&reply.operator_token_file, &reply.node);
        output.note(format!(
            "The cluster is closed now: whoever shows nothing may do nothing.\n\
             `operator` may do everything; his token is on the machine of node {node}: --token-file {file}"
        ));
    }
    told_to_all(reply, output);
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

/// Nodes that are away judge by what they knew.
fn told_to_all(reply: &PrincipalReply, output: Output) {
    if !reply.waiting.is_empty() {
        output.note(format!("Not known yet at {}, until it is back.", reply.waiting.join(", ")));
    }
}

async fn whoami(admin: &Admin, output: Output) -> Result<Exit> {
    let reply = admin.who_am_i().await?;
    let text = || match &reply.principal {
        _ if reply.open => "the cluster has no principals: everybody may do everything".into(),
        Some(principal) => format!("{}, who may {}", principal.name, rights(principal)),
        None if !reply.certificate_of.is_empty() => {
            format!("node {}, whose certificate may do what an operator may", reply.certificate_of)
        }
        None => "nobody that the cluster knows, who may do what `anyone` may".into(),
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
        return "there are none: everybody may do everything; `merganser user add` closes the cluster".into();
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let rows = principals.iter().map(|principal| {
        let tokens =
            principal.tokens.iter().map(|token| format!("{} {}", token.id, ends(token.expires_ms, now)));
        let tokens: Vec<String> = tokens.collect();
        vec![principal.name.clone(), rights(principal), tokens.join(", ")]
    });
    table(&["NAME", "MAY", "TOKENS"], rows)
}

/// When a token ends, which is never if it says 0.
fn ends(expires_ms: u64, now: Duration) -> String {
    const HOUR: u64 = 3_600;
    match Duration::from_millis(expires_ms).saturating_sub(now).as_secs() {
        _ if expires_ms == 0 => "never ends".into(),
        0 => "has ended".into(),
        left if left < 2 * HOUR => format!("ends in {} min", left.div_ceil(60)),
        left if left < 48 * HOUR => format!("ends in {} h", left / HOUR),
        left => format!("ends in {} d", left / HOUR / 24),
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
    fn a_token_says_when_it_ends() {
        let rows = [(0, "never ends"), (999, "has ended"), (1_000, "has ended"), (61_000, "ends in 1 min")];
        let later = [(7_201_000, "ends in 2 h"), (200_000_000, "ends in 2 d")];
        for (expires_ms, expected) in rows.into_iter().chain(later) {
            assert_eq!(ends(expires_ms, Duration::from_secs(1)), expected, "{expires_ms}");
        }
    }

    #[test]
    fn a_word_that_grants_nothing_is_refused_before_anybody_is_asked() {
        assert_eq!(right("read:carts"), Ok("read:carts".into()));
        assert!(right("reed:carts").unwrap_err().contains("such as read:carts"));
    }
}
