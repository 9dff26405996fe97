//! Changes users beside all faults, and checks that every confirmed change holds on every member at the end (C18).
//!
//! Each user is added with the right to read, and then changed at most once. A change that fails may still take
//! effect later, so nothing is expected of that user's token.

use super::{inflict::Nemesis, operator::Operator};
use crate::{cluster::network, load::keyspaces::CANARY};
use anyhow::{Context as _, ensure};
use merganser_client::{Error, Token};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use std::{sync::atomic::Ordering, time::Duration};

/// The most users that a run adds, evenly over its duration.
const USERS_MAX: u32 = 100;
/// The shortest pause between two users.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// An access token, and what the confirmed changes have made of it.
pub(crate) struct Issued {
    user: String,
    token: Token,
    may_read: bool,
}

impl Nemesis {
    /// Changes users through random members until `stop` is set.
    pub(crate) async fn change_users(&self, seed: u64, duration: Duration) -> Vec<Issued> {
        let mut rng = StdRng::seed_from_u64(seed.rotate_left(1));
        let (mut issued, right) = (Vec::new(), format!("read:{}", CANARY.name));
        for number in 0.. {
            if self.stop.load(Ordering::Relaxed) {
                break;
            }
            let user = format!("user-{number}");
            let added = self.change_user(&format!("add {user} {right}"), &mut rng).await;
            self.quiet((duration / USERS_MAX).max(PAUSE_MIN)).await;
            let Ok(Some(token)) = added else { continue };
            let change = match rng.random_range(0..4) {
                0 => format!("revoke {user} {right}"),
                1 => format!("renew {user}"),
                2 => format!("remove {user}"),
                _ => {
                    issued.push(Issued { user, token, may_read: true });
                    continue;
                }
            };
            if let Ok(renewed) = self.change_user(&change, &mut rng).await {
                issued.push(Issued { user: user.clone(), token, may_read: false });
                issued.extend(renewed.map(|token| Issued { user, token, may_read: true }));
            }
        }
        issued
    }

    /// Runs a `user` command, and returns the token that it prints, if any.
    async fn change_user(&self, words: &str, rng: &mut StdRng) -> anyhow::Result<Option<Token>> {
        let member = *self.cluster.members().choose(rng).context("a cluster has members")?;
        let reply = self.cluster.command(member, &format!("user {words}")).await?;
        Ok(reply["token"].as_str().map(Token::new).transpose()?)
    }

    /// Checks that each member of the healed cluster accepts exactly the tokens that may read.
    pub(crate) async fn check_users(&self, issued: &[Issued]) {
        let operator = Operator::new(&self.cluster, self.rebuild.timeout);
        for member in self.cluster.members() {
            for Issued { user, token, may_read } in issued {
                let check = |_| async move {
                    let reads = self.reads_with(member, token).await?;
                    ensure!(
                        reads == *may_read,
                        "a token of {user} is {}",
                        if reads { "accepted" } else { "refused" }
                    );
                    Ok(())
                };
                if let Err(error) = operator.retry("confirmed change of a user", check).await {
                    return self.log.violate("C18", &network::name(member), format!("{error:#}"));
                }
            }
        }
        let withdrawn = issued.iter().filter(|it| !it.may_read).count();
        eprintln!(
            "access tokens checked on every member: {} valid, {withdrawn} withdrawn",
            issued.len() - withdrawn
        );
    }

    async fn reads_with(&self, member: usize, token: &Token) -> Result<bool, Error> {
        let read = async {
            let client = self.cluster.direct_as(member, token.clone()).await?;
            client.keyspace(CANARY.name).get("0").await
        };
        match read.await {
            Ok(_) => Ok(true),
            Err(Error::MissingRight { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
