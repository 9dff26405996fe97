//! Evaluates `If-Match` and `If-None-Match` (RFC 9110, section 13). A key's entity tag is its context.
//!
//! The Kv service has two conditions for a write: the key is unchanged since one context, or it has no value. A
//! list of tags is tried one by one. The other forms are evaluated on a read, and the write then requires that
//! the key is still as it was read.

use super::params::{Args, Kind, Param, header, unquoted};
use crate::services::messages::problem::{self, invalid};
use bytes::Bytes;
use hyper::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use hyper::{Response, StatusCode};
use merganser_proto::v1::problem::{Detail, Retry};
use merganser_proto::v1::{self, State, resolution};
use tonic::{Code, Status};

/// The most tags in a header of a write. Each can cost a read of the replicas.
const TAGS_MAX: usize = 16;
/// How often a key is read for one write, if other writes keep changing it in between.
const READS_MAX: usize = 8;
const RETRY_AFTER_MS: u32 = 100;
/// Too short to be the context of any key.
const INVALID_CONTEXT: &[u8] = &[0];

pub(super) const IF_MATCH: &Param = &header(
    "If-Match",
    Kind::Tags,
    "`ETag`s of this key, or `*` for any value. The request fails with 412 if the key has none of them. A \
     write then needs a majority of the key's primaries.",
);
pub(super) const IF_NONE_MATCH: &Param = &header(
    "If-None-Match",
    Kind::Tags,
    "`ETag`s of this key, or `*` for any value. If the key has one of them, a read returns 304, and a write \
     fails with 412.",
);

/// The value of one of the two headers.
enum Tags {
    Any,
    /// Tags that cannot be contexts match nothing, and are left out. The list is never empty.
    Contexts(Vec<Bytes>),
}

impl Tags {
    fn of(args: &Args, param: &Param) -> Result<Option<Tags>, Status> {
        if !args.has(param) {
            return Ok(None);
        }
        let list = args.all(param).collect::<Vec<_>>().join(&b',');
        let tags = Tags::parse(&list).ok_or_else(|| invalid(param.name, "must be * or a list of ETags"))?;
        Ok(Some(tags))
    }

    fn parse(list: &[u8]) -> Option<Tags> {
        let mut is_in_quotes = false;
        let is_separator = |byte: &u8| {
            is_in_quotes ^= *byte == b'"';
            *byte == b',' && !is_in_quotes
        };
        let tags: Vec<_> =
            list.split(is_separator).map(<[u8]>::trim_ascii).filter(|tag| !tag.is_empty()).collect();
        match tags[..] {
            // This is most likely an unset variable.
            [] => return None,
            [b"*"] => return Some(Tags::Any),
            _ => {}
        }
        let mut contexts = Vec::new();
        for tag in tags {
            // A proxy that compresses responses marks their tags as weak, but they still name the same writes.
            let tag = tag.strip_prefix(b"W/").unwrap_or(tag);
            let text = unquoted(tag);
            match hex::decode(text) {
                Ok(context) if !context.is_empty() => contexts.push(context.into()),
                _ if text == tag || text.contains(&b'"') => return None,
                _ => {}
            }
        }
        if contexts.is_empty() {
            // A write must still reach the service, whose other refusals precede 412 (RFC 9110, section 13.2.1).
            contexts.push(Bytes::from_static(INVALID_CONTEXT));
        }
        Some(Tags::Contexts(contexts))
    }

    fn contains(&self, context: &Bytes) -> bool {
        match self {
            Tags::Any => true,
            Tags::Contexts(contexts) => contexts.contains(context),
        }
    }
}

/// Returns the status of a condition that does not hold. `context` is empty if the key was not read.
pub(super) fn failed(context: Bytes) -> Status {
    let message = "the key does not meet the condition of If-Match or If-None-Match";
    problem::status(problem::new(
        Code::Aborted,
        message.into(),
        Some(Detail::Changed(v1::Changed { context, conclusive: false })),
    ))
}

/// Applies the conditions of a read to its response. Malformed ones are ignored, which is harmless for a read.
pub(super) fn read(
    args: &Args,
    context: &Bytes,
    resolution: Option<&v1::Resolution>,
    mut response: Response<Bytes>,
) -> Result<Response<Bytes>, Status> {
    if !response.status().is_success() {
        return Ok(response);
    }
    if let Ok(Some(tags)) = Tags::of(args, IF_MATCH)
        && !tags.contains(context)
    {
        return Err(failed(context.clone()));
    }
    // A plugin's result that is not stored can change without a write, for example with the plugin's rules.
    let kind = resolution.map(v1::Resolution::kind);
    let is_stored = !matches!(kind, Some(resolution::Kind::Resolved | resolution::Kind::Unresolved));
    if let Ok(Some(tags)) = Tags::of(args, IF_NONE_MATCH)
        && tags.contains(context)
        && is_stored
    {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        response.body_mut().clear();
        response.headers_mut().remove(CONTENT_TYPE);
        response.headers_mut().remove(CONTENT_DISPOSITION);
    }
    Ok(response)
}

/// A condition that the Kv service checks.
pub(super) enum Condition {
    UnchangedSince(Bytes),
    Absent,
}

/// The conditions of a write.
pub(super) struct Conditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

impl Conditions {
    /// Returns `None` for an unconditional write.
    pub(super) fn of(args: &Args) -> Result<Option<Conditions>, Status> {
        let tags = |param: &Param| match Tags::of(args, param)? {
            Some(Tags::Contexts(contexts)) if contexts.len() > TAGS_MAX => {
                Err(invalid(param.name, format!("has {} tags; the maximum is {TAGS_MAX}", contexts.len())))
            }
            tags => Ok(tags),
        };
        Ok(match (tags(IF_MATCH)?, tags(IF_NONE_MATCH)?) {
            (None, None) => None,
            (if_match, if_none_match) => Some(Conditions { if_match, if_none_match }),
        })
    }

    /// Makes the write if the conditions hold. At most one call of `write` takes effect.
    pub(super) async fn write<T, R, W>(
        &self,
        read: impl Fn() -> R,
        write: impl Fn(Condition) -> W,
    ) -> Result<T, Status>
    where
        R: Future<Output = Result<v1::GetReply, Status>>,
        W: Future<Output = Result<T, Status>>,
    {
        match (&self.if_match, &self.if_none_match) {
            (None, Some(Tags::Any)) => return write(Condition::Absent).await,
            (Some(Tags::Contexts(contexts)), None) => return write_on_any(contexts, &write).await,
            _ => {}
        }
        for _ in 0..READS_MAX {
            let current = read().await?;
            let has_value = current.state() == State::Found;
            if has_value && self.if_none_match.as_ref().is_some_and(|tags| tags.contains(&current.context)) {
                return Err(failed(current.context));
            }
            let condition = match &self.if_match {
                Some(Tags::Contexts(contexts)) => return write_on_any(contexts, &write).await,
                _ if has_value => Condition::UnchangedSince(current.context),
                Some(Tags::Any) => return Err(failed(current.context)),
                None => Condition::Absent,
            };
            match write(condition).await {
                Err(status) if matches!(problem::problem_of(&status).detail, Some(Detail::Changed(_))) => {}
                written => return written,
            }
        }
        Err(problem::overloaded("other writes kept changing the key; retry later", RETRY_AFTER_MS))
    }
}

/// Makes the write if the key is unchanged since one of the contexts.
async fn write_on_any<T, W>(contexts: &[Bytes], write: &impl Fn(Condition) -> W) -> Result<T, Status>
where
    W: Future<Output = Result<T, Status>>,
{
    let mut changed = None;
    for context in contexts {
        let status = match write(Condition::UnchangedSince(context.clone())).await {
            Ok(written) => return Ok(written),
            Err(status) => status,
        };
        let problem = problem::problem_of(&status);
        match problem.detail {
            Some(Detail::Changed(_)) => changed = Some(status),
            // The tag is not one of this key.
            Some(Detail::InvalidContext(_)) if problem.retry() == Retry::No => {}
            _ => return Err(status),
        }
    }
    Err(changed.unwrap_or_else(|| failed(Bytes::new())))
}
