//! Checks with a primary before a key is reported missing.
//!
//! A node that is cut off from all primaries of a key answers a sloppy read from fallback replicas, which normally hold
//! nothing. The client may still reach a primary, or a node that does.

use crate::{
    client::{Client, with_timeout},
    error::Error,
    health::Wait,
    link::Link,
    routing::Target,
};
use merganser_proto::v1::{self, pipeline_reply::Outcome, pipeline_request::Request, quorum};
use std::sync::Arc;
use tokio::time::Instant;

const ONE_PRIMARY: v1::Quorum = v1::Quorum {
    kind: Some(quorum::Kind::Level(quorum::Level::LocalOne as i32)),
    strictness: quorum::Strictness::Strict as i32,
};

/// Returns whether a reply says that its key is missing, although no primary was read.
pub(crate) fn is_doubtful(outcome: &Outcome) -> bool {
    let (state, acks) = match outcome {
        Outcome::Get(reply) => (reply.state(), &reply.acks),
        Outcome::Query(reply) => (reply.state(), &reply.acks),
        _ => return false,
    };
    state == v1::State::NotFound
        && acks
            .as_ref()
            .is_some_and(|acks| acks.sloppy && acks.replicas.iter().all(|name| acks.stand_ins.contains(name)))
}

impl Client {
    /// Repeats a read at each node until one reaches a primary. Returns `None` if all of them fail within half of the
    /// time before `deadline`, and a timeout error if that takes longer.
    pub(crate) async fn ask_primary(
        &self,
        target: Target<'_>,
        request: &Request,
        deadline: Instant,
    ) -> Result<Option<Outcome>, Error> {
        let mut request = request.clone();
        if let Request::Get(v1::GetRequest { read, .. }) | Request::Query(v1::QueryRequest { read, .. }) =
            &mut request
        {
            *read = Some(ONE_PRIMARY);
        }
        let settings = &self.shared.settings;
        // A later failure may be due to the deadline, because a node gives up shortly before it.
        let halfway = deadline - (deadline - Instant::now()) / 2;
        let wait = Some(Wait { is_long_poll: false, may_leave: !settings.is_attempt_timeout_explicit });
        let attempt = |link: Arc<Link>, limit| {
            let request = with_timeout(request.clone(), limit);
            link.monitor(wait, move |link| async move { link.call(request, limit, self.traceparent()).await })
        };
        let further_attempts = settings.retry_policy.attempts_max.saturating_sub(1) as usize;
        let candidates = self.shared.candidates(Some(target));
        for address in candidates.iter().take(further_attempts) {
            let limit = settings.attempt_timeout.min(deadline - Instant::now());
            if limit.is_zero() || self.shared.is_hung(address) {
                continue;
            }
            let Ok(mut outcome) = self.attempt(address, limit, &attempt).await else { continue };
            if let Outcome::Get(v1::GetReply { acks, .. }) | Outcome::Query(v1::QueryReply { acks, .. }) =
                &mut outcome
            {
                // One primary is less than the quorum that the caller asked for.
                acks.get_or_insert_default().sloppy = true;
            }
            return Ok(Some(outcome));
        }
        if Instant::now() < halfway {
            return Ok(None);
        }
        let reason = "timed out before a primary confirmed that the key is missing".to_owned();
        Err(Error::Unavailable { node: candidates[0].to_string(), reason, sent: true })
    }
}
