//! Saves users and their rights, and restores them with `backup restore-users`.
//!
//! Access tokens are left out. Restoring them would revive those that were revoked since the backup.
//!
//! Restoring users is a command of its own, because it turns on access control for good.

use super::open;
use super::report::counted;
use super::store::{LocationArgs, Objects};
use crate::args::Global;
use crate::failure::{Exit, Failure};
use crate::output::{Output, table, time};
use anyhow::{Context as _, Result};
use clap::Args;
use merganser_backup::{Manifest, Repository, User, Users};
use merganser_client::proto::{AddPrincipalRequest, Principal};
use merganser_client::{Admin, Error, Token};
use serde_json::json;

/// The user that a cluster creates, with all rights, together with its first one.
const FIRST_OPERATOR: &str = "operator";

#[derive(Debug, Args)]
pub(super) struct RestoreUsersArgs {
    #[command(flatten)]
    at: LocationArgs,
    /// The number of the backup [default: the newest].
    #[arg(long)]
    id: Option<u64>,
    /// Add the users. In a cluster without users, this turns on access control, and prints an access token for
    /// `operator`.
    #[arg(long)]
    yes: bool,
}

/// Returns the users to save.
pub(super) async fn read(admin: &Admin, output: Output) -> Result<Users, Error> {
    // Asking first keeps a daily denial out of the audit log.
    let caller = admin.who_am_i().await?;
    let is_operator =
        caller.principal.is_some_and(|user| user.rights.iter().any(|right| right == "operator"));
    if !caller.open && !is_operator && caller.certificate_of.is_empty() {
        output.note("note: users are not saved, because that needs the right operator");
        return Ok(Users::Hidden);
    }
    let convert = |Principal { name, rights, tokens }| User { name, rights, had_token: !tokens.is_empty() };
    Ok(Users::Saved(admin.principals().await?.into_iter().map(convert).collect()))
}

/// If a backup from `first_id` on is of a cluster with users, says how to get them. Backups that cannot be decoded
/// are passed over.
async fn advise_on_users(repository: &Repository<Objects>, first_id: u64) -> Result<Option<String>> {
    let mut advice = None;
    for id in repository.ids().await?.into_iter().rev().take_while(|id| *id >= first_id) {
        let manifest = match repository.manifest(id).await {
            Err(error @ merganser_backup::Error::Failed(..)) => return Err(error.into()),
            Err(_) => continue,
            Ok(manifest) => manifest,
        };
        if manifest.has_users() {
            let began = time(manifest.began_ms);
            return Ok(Some(format!(
                "backup {id} ({began}) has users, and `merganser backup restore-users LOCATION --id {id}` adds them"
            )));
        }
        if manifest.users == Users::Hidden {
            advice = Some(
                "no backup had the right operator to save the users, so add them with `merganser user add`"
                    .into(),
            );
        }
    }
    Ok(advice)
}

#[derive(Debug, Args)]
pub(super) struct ProtectionArgs {
    /// Restore into a cluster without users although the saved cluster had some. Every client can then read and
    /// change the data.
    #[arg(long)]
    unprotected: bool,
}

impl ProtectionArgs {
    /// Refuses to restore data that only some users could read into a cluster that is open to everyone.
    pub(super) async fn check(
        &self,
        repository: &Repository<Objects>,
        manifest: &Manifest,
        admin: &Admin,
    ) -> Result<()> {
        if self.unprotected || !admin.who_am_i().await?.open {
            return Ok(());
        }
        let advice = match &manifest.users {
            // Users that were added later protect the same keys.
            Users::Saved(users) if users.is_empty() => advise_on_users(repository, manifest.id + 1).await?,
            Users::Saved(_) => {
                Some(format!("`merganser backup restore-users LOCATION --id {}` adds them", manifest.id))
            }
            Users::Hidden | Users::Unknown => advise_on_users(repository, 1).await?,
        };
        let Some(advice) = advice else { return Ok(()) };
        let what = "the saved cluster had users, but this one has none, so every client could read and change the \
            restored keys; nothing was changed";
        let hint = format!("{advice}; or pass --unprotected");
        Err(Failure::new("restore_unprotected", what, hint).into())
    }
}

pub(super) async fn restore(args: RestoreUsersArgs, global: &Global, output: Output) -> Result<Exit> {
    let repository = open(&args.at).await?;
    let id = repository.find(args.id).await?;
    let users = match repository.manifest(id).await?.users {
        Users::Saved(users) if !users.is_empty() => users,
        _ => {
            let hint = advise_on_users(&repository, 1).await?.unwrap_or_else(|| {
                "a backup holds users only if it was created with the right operator".to_owned()
            });
            let failure = Failure::new("not_found", format!("backup {id} has no users"), hint);
            return Err(failure.with_exit(Exit::NotFound).into());
        }
    };
    let mut admin = global.admin().await?;
    let (mut existing, mut operator_token) = (admin.principals().await?, None);
    if existing.is_empty() && args.yes {
        // The first user ends this caller's access, unless it goes on as that user.
        let request = AddPrincipalRequest { name: FIRST_OPERATOR.into(), ..Default::default() };
        let reply = admin.add_principal(request).await?;
        let (file, node) = (&reply.operator_token_file, &reply.node);
        output.warn(format_args!(
            "Access control is now on. `operator` may do everything; if this command fails, repeat it on the \
             machine of node {node} with --token-file {file}"
        ));
        let builder = global.builder()?.token(Token::new(&reply.token)?);
        admin = builder.connect(global.addresses.iter()).await?.admin();
        existing.extend(reply.principal);
        operator_token = Some(reply.token);
    } else if existing.is_empty() {
        output.note("This cluster has no users. Adding them turns on access control permanently.");
    }

    let (mut rows, mut listed, mut added) = (Vec::new(), Vec::new(), 0);
    for User { name, mut rights, had_token } in users {
        // A manifest may list these rights, which allow nothing and cannot be granted.
        rights.retain(|right| right != "approve" && !right.starts_with("feed:"));
        let status = match existing.iter().find(|user| user.name == name) {
            Some(user) if user.rights == rights => "exists",
            Some(_) => "exists with other rights, which stay",
            None if args.yes => "added",
            None => "would be added",
        };
        if status == "added" {
            let (name, rights) = (name.clone(), rights.clone());
            let context = format!("failed to add the user {name}");
            let request = AddPrincipalRequest { name, rights, without_token: true, expires_in_ms: 0 };
            admin.add_principal(request).await.context(context)?;
            added += 1;
        }
        let has_token = existing.iter().any(|user| user.name == name && !user.tokens.is_empty());
        let needs_token = had_token && !has_token;
        let next = if needs_token { format!("merganser user renew {name}") } else { String::new() };
        listed.push(json!({ "name": name, "rights": rights, "status": status, "needs_token": needs_token }));
        rows.push(vec![name, rights.join(" "), status.to_owned(), next]);
    }
    output.note(table(&["user", "rights", "status", "to get an access token"], rows));
    let summary = match args.yes {
        true => format!("added {} from backup {id}", counted(added, "user")),
        false => "This is a preview, and nothing was changed. Add --yes to restore.".to_owned(),
    };
    let json =
        || json!({ "id": id, "preview": !args.yes, "users": listed, "operator_token": operator_token });
    match &operator_token {
        None => output.result(|| summary, json)?,
        Some(token) => {
            output.note(format_args!("{summary}\nThe access token of `operator` below is shown only once."));
            output.only_copy(|| token.clone(), json, "use the token file that is named above")?;
        }
    }
    Ok(Exit::Ok)
}
