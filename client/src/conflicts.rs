//! Calls that inspect and settle conflicts, undo resolutions, and try a plugin on real conflicts.

use crate::{
    admin::Admin,
    client::{Client, RetryMode},
    error::Error,
    link::{Link, MESSAGE_BYTES_MAX},
    token::Channel,
};
use bytes::Bytes;
use merganser_proto::v1::{self, conflicts_client::ConflictsClient};
use std::time::Duration;

/// The default timeout of one page of a dry run, for which the node may have to compile the candidate.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(120);

/// A handle for calls on conflicts, created by [`Client::conflicts`].
///
/// The calls take and return the generated gRPC messages. To get all pages, pass each reply's `next` as the
/// next request's `page` until it is empty. If [`Conflicts::undo`] or [`Conflicts::resolve`] is uncertain,
/// [`Conflicts::explain`] shows whether it took effect.
#[derive(Clone, Debug)]
pub struct Conflicts {
    admin: Admin,
    dry_run_timeout: Duration,
}

impl Client {
    /// Returns a handle for calls on conflicts.
    pub fn conflicts(&self) -> Conflicts {
        let admin = self.admin();
        Conflicts { dry_run_timeout: admin.timeout.max(DRY_RUN_TIMEOUT), admin }
    }
}

impl Conflicts {
    /// Returns a handle with a different timeout. The default is 30 s, and 2 minutes for a page of a dry run,
    /// or the client's timeout if that is longer.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Conflicts {
        Conflicts { admin: self.admin.with_timeout(timeout), dry_run_timeout: timeout }
    }

    /// Returns one page of the keys that have concurrent versions, without their values.
    pub async fn list(&self, request: v1::ListConflictsRequest) -> Result<v1::ListConflictsReply, Error> {
        self.admin.call_slow(RetryMode::Read, request, async |link, it| stub(&link).list(it).await).await
    }

    /// Returns a key's versions, what each replica holds, and what the policy answers. It changes nothing.
    pub async fn explain(&self, request: v1::ExplainRequest) -> Result<v1::ExplainReply, Error> {
        self.admin.call_slow(RetryMode::Read, request, async |link, it| stub(&link).explain(it).await).await
    }

    /// Returns one page of the conflict log, newest first, with truncated values.
    pub async fn log(&self, request: v1::ConflictLogRequest) -> Result<v1::ConflictLogReply, Error> {
        self.admin.call_slow(RetryMode::Read, request, async |link, it| stub(&link).log(it).await).await
    }

    /// Returns one entry of the conflict log with its values.
    pub async fn entry(&self, request: v1::GetConflictEntryRequest) -> Result<v1::ConflictEntry, Error> {
        self.admin.call_slow(RetryMode::Read, request, async |link, it| stub(&link).get_entry(it).await).await
    }

    /// Replaces a logged resolution with one of its inputs. Fails with [`Error::Changed`] if the key was
    /// written since, unless the request sets `force`.
    pub async fn undo(&self, mut request: v1::UndoRequest) -> Result<v1::WriteReply, Error> {
        self.fill_in(&mut request.request_id);
        self.admin
            .call_slow(RetryMode::IfNoEffect, request, async |link, it| stub(&link).undo(it).await)
            .await
    }

    /// Replaces the versions that the request's context covers. Fails with [`Error::Changed`] if the key has
    /// others.
    pub async fn resolve(&self, mut request: v1::ResolveRequest) -> Result<v1::WriteReply, Error> {
        self.fill_in(&mut request.request_id);
        self.admin
            .call_slow(RetryMode::IfNoEffect, request, async |link, it| stub(&link).resolve(it).await)
            .await
    }

    /// Runs a candidate plugin on one page of the open and logged conflicts. It changes nothing.
    pub async fn dry_run(&self, request: v1::DryRunRequest) -> Result<v1::DryRunReply, Error> {
        let admin = self.admin.with_timeout(self.dry_run_timeout);
        // Like an upload, a module that may have crashed one node is not sent to the next.
        match admin
            .call_slow(RetryMode::IfNoEffect, request, async |link, it| stub(&link).dry_run(it).await)
            .await
        {
            Err(Error::UncertainChange { .. }) => Err(Error::Unavailable {
                node: "the node".into(),
                reason: "no response to the dry run".into(),
                sent: true,
            }),
            reply => reply,
        }
    }

    fn fill_in(&self, request_id: &mut Bytes) {
        if request_id.is_empty() {
            *request_id = Bytes::copy_from_slice(&self.admin.client.shared.request_id());
        }
    }
}

fn stub(link: &Link) -> ConflictsClient<Channel> {
    ConflictsClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}
