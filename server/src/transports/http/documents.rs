//! The parts of requests and responses that concern merged documents: bases, patch formats and reports.

use super::failure;
use super::params::{Args, Kind, Param, query};
use crate::services::messages::problem::invalid;
use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use merganser_proto::v1::{self, patch_request::Format};
use std::convert::Infallible;
use tonic::Status;

pub(super) const MERGE_PATCH: &str = "application/merge-patch+json";
pub(super) const JSON_PATCH: &str = "application/json-patch+json";
pub(super) static ACCEPT_PATCH: HeaderName = HeaderName::from_static("accept-patch");
const PATCH_TYPES: &str = "application/merge-patch+json, application/json-patch+json";
/// Some proxies allow only 4 KiB for all headers of a response.
const DISCARDED_BYTES_MAX: usize = 1 << 10;

pub(super) const CAN_SEND_BASE: &Param = &query(
    "can_send_base",
    Kind::Flag,
    "If the node no longer has the put's base, it answers 428 instead of storing a sibling.",
);
pub(super) const WITH_BASE: &Param = &query(
    "with_base",
    Kind::Flag,
    "The body is `multipart/form-data`, and its part `base` is the value that the context stands for.",
);
pub(super) const REFUSE_OVERLAP: &Param = &query(
    "refuse_overlap",
    Kind::Flag,
    "Fails with 412 if this put and a write that its client has not seen changed the same part.",
);

/// What the body of a write holds.
pub(super) struct Payload {
    pub(super) bytes: Bytes,
    content_type: Option<HeaderValue>,
    pub(super) base: Option<Bytes>,
}

impl Payload {
    /// `name` is that of the main part. The content type alone does not make a body a form, because a stored value may
    /// have any type.
    pub(super) async fn of(
        args: &Args,
        headers: &HeaderMap,
        body: Bytes,
        name: &str,
    ) -> Result<Payload, Status> {
        let whole = Payload { bytes: body, content_type: headers.get(CONTENT_TYPE).cloned(), base: None };
        if !args.flag(WITH_BASE) {
            return Ok(whole);
        }
        // Boxed, so that its size does not add to the cost of other requests.
        Box::pin(whole.split(name)).await
    }

    async fn split(self, name: &str) -> Result<Payload, Status> {
        let expected = format!("must be multipart/form-data with exactly the parts `{name}` and `base`");
        let malformed = |error: multer::Error| invalid("body", format!("{expected}: {error}"));
        let boundary = multer::parse_boundary(self.content_type()?).map_err(malformed)?;
        let mut form = multer::Multipart::new(tokio_stream::once(Ok::<_, Infallible>(self.bytes)), boundary);
        let (mut bytes, mut content_type, mut base) = (None, None, None);
        while let Some(part) = form.next_field().await.map_err(malformed)? {
            if part.name() == Some(name) && bytes.is_none() {
                content_type = part.headers().get(CONTENT_TYPE).cloned();
                bytes = Some(part.bytes().await.map_err(malformed)?);
            } else if part.name() == Some("base") && base.is_none() {
                base = Some(part.bytes().await.map_err(malformed)?);
            } else {
                return Err(invalid("body", expected));
            }
        }
        match bytes {
            Some(bytes) if base.is_some() => Ok(Payload { bytes, content_type, base }),
            _ => Err(invalid("body", expected)),
        }
    }

    pub(super) fn content_type(&self) -> Result<&str, Status> {
        let text = self.content_type.as_ref().map_or(Ok(""), HeaderValue::to_str);
        text.map_err(|_| invalid("Content-Type", "must be ASCII"))
    }

    pub(super) fn patch_format(&self) -> Result<Format, Status> {
        let essence = self.content_type()?.split(';').next().unwrap_or_default();
        match essence.trim().to_ascii_lowercase().as_str() {
            MERGE_PATCH => Ok(Format::MergePatch),
            JSON_PATCH => Ok(Format::JsonPatch),
            _ => {
                let message = format!("the Content-Type of a patch must be {MERGE_PATCH} or {JSON_PATCH}");
                let mut status = failure::refusal(failure::UNSUPPORTED_PATCH, message);
                status.metadata_mut().as_mut().insert(&ACCEPT_PATCH, HeaderValue::from_static(PATCH_TYPES));
                Err(status)
            }
        }
    }
}

/// Adds the headers that say how a value was merged, and how it can be edited.
pub(super) fn describe(headers: &mut HeaderMap, reply: &v1::GetReply) {
    if reply.accepts_base {
        headers.insert("merganser-accepts-base", HeaderValue::from_static("true"));
    }
    if reply.merges_at_write {
        headers.insert(&ACCEPT_PATCH, HeaderValue::from_static(PATCH_TYPES));
    }
    if let Some(v1::Resolution { report: Some(report), .. }) = &reply.resolution
        && (report.unknown || !report.discarded.is_empty())
    {
        headers.insert("merganser-discarded", discarded(report));
    }
}

/// Returns the discarded paths as a JSON array in printable ASCII. If they do not fit, it has only the empty path,
/// which stands for the whole value.
fn discarded(report: &v1::MergeReport) -> HeaderValue {
    if report.unknown {
        return HeaderValue::from_static("unknown");
    }
    let mut text = String::new();
    for unit in serde_json::json!(report.discarded).to_string().encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ b' '..=b'~') => text.push(byte.into()),
            _ => text += &format!("\\u{unit:04x}"),
        }
    }
    if text.len() > DISCARDED_BYTES_MAX {
        return HeaderValue::from_static(r#"[""]"#);
    }
    text.parse().expect("printable ASCII is a valid header")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_paths_fit_in_a_header() {
        let through_header = |paths: Vec<String>| {
            let header = discarded(&v1::MergeReport { discarded: paths, ..Default::default() });
            serde_json::from_str::<Vec<String>>(header.to_str().unwrap()).unwrap()
        };
        let odd = "/a,\"b\"\r\n\u{7f}é🦆";
        assert_eq!(through_header(vec![odd.into()]), [odd]);
        assert_eq!(through_header(vec![odd.into(); 64]), [""]);
    }
}
