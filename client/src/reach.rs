//! Members that cannot be reached where they are said to be.
//!
//! Nodes tell each other's client addresses as their configuration has them. From where this client runs such an address may be
//! silent (a private network, a container's), or somebody else's. The first request that meets one waits for it; from then
//! on no request does: whoever never answered is asked last, and meanwhile all of them are tried at once, again and again,
//! until each has answered.
//!
//! In: an address that failed and never answered. Out: one warning; links that know that they are answered. Absent: the
//! order in which nodes are asked (`routing`).

use crate::{client::Inner, error::Error, link::Link, routing::Topology};
use futures::future::join_all;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{task::AbortHandle, time::Instant};

/// Pause before members that did not answer are tried again.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// How a node's address has done so far, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    /// It has answered, and not failed lately.
    Answers,
    /// Nothing was heard from there yet, and nothing speaks against it.
    Untried,
    /// It failed lately, or never answered where another one did not either.
    Fails,
}

impl Inner {
    pub(crate) fn reach(&self, address: &str) -> Reach {
        let link = self.links.lock().get(address).cloned();
        match link {
            Some(link) if link.failing() => Reach::Fails,
            Some(link) if link.has_answered() => Reach::Answers,
            _ if self.is_searching() => Reach::Fails,
            _ => Reach::Untried,
        }
    }

    /// Takes note of how a request to a node ended. Only a success gives a node its place back: a node that is cut off still answers.
    pub(crate) fn note(self: &Arc<Self>, link: &Link, error: Option<&Error>) {
        match error {
            None => link.note(false),
            Some(Error::Unavailable { reason, .. }) => {
                link.note(true);
                self.doubt(link, Some(reason));
            }
            Some(Error::NotServing { .. }) => {
                link.note_answer();
                link.note(true);
            }
            Some(_) => link.note_answer(),
        }
    }

    /// A node that was asked later has succeeded, while this one was silent or reached too few others. A silent one may just be far away.
    pub(crate) fn note_outdone(self: &Arc<Self>, address: &str) {
        let link = self.links.lock().get(address).cloned();
        if let Some(link) = link {
            link.note(true);
            self.doubt(&link, None);
        }
    }

    /// Begins to try all who have never answered, if this is one of them. `reason`: why it is certain that it cannot be reached.
    fn doubt(self: &Arc<Self>, link: &Link, reason: Option<&str>) {
        // Of one that is down the others have said so.
        let is_up = |topology: &Topology| {
            topology.members().any(|member| member.up && *member.address == *link.address)
        };
        if link.has_answered() || !is_up(&self.topology.read()) {
            return;
        }
        let mut search = self.search.lock();
        if search.as_ref().is_none_or(AbortHandle::is_finished) {
            if let Some(reason) = reason {
                warn_of(link, reason);
            }
            let searched = search_members(Arc::downgrade(self), reason.is_some());
            *search = Some(tokio::spawn(searched).abort_handle());
        }
    }

    fn is_searching(&self) -> bool {
        self.search.lock().as_ref().is_some_and(|search| !search.is_finished())
    }

    /// Members that are up, as far as others know, and have never answered this client.
    fn unheard(&self) -> Vec<Arc<Link>> {
        let topology = Arc::clone(&self.topology.read());
        let up = topology.members().filter(|member| member.up);
        // An address that is none is not tried.
        up.filter_map(|member| self.link(&member.address).ok()).filter(|link| !link.has_answered()).collect()
    }
}

fn warn_of(link: &Link, reason: &str) {
    tracing::warn!(
        "a node is said to be at {}, and cannot be reached there ({reason}); other nodes are asked instead",
        link.address
    );
}

/// `warned`: the user knows.
async fn search_members(inner: Weak<Inner>, mut warned: bool) {
    loop {
        let Some(client) = inner.upgrade() else { return };
        let unheard = client.unheard();
        let limit = client.settings.attempt_timeout;
        drop(client);
        if unheard.is_empty() {
            return;
        }
        join_all(unheard.iter().map(|link| async move {
            let told = tokio::time::timeout(limit, link.moment(Instant::now())).await;
            link.note(!matches!(told, Ok(Ok(_))));
        }))
        .await;
        if let Some(silent) = unheard.iter().find(|link| !warned && !link.has_answered()) {
            warn_of(silent, "no answer");
            warned = true;
        }
        drop(unheard);
        tokio::time::sleep(TRY_AGAIN_AFTER).await;
    }
}
