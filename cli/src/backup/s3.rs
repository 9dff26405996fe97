//! Connects to an S3-compatible store, with the conventions of Amazon's own tools where `object_store` has others.
//!
//! `object_store` limits a whole request to 30 s, in which a slow link cannot carry a block. Here a download
//! fails only if it stalls. The progress of an upload cannot be seen, because socket buffers and proxies take
//! megabytes at once, so its limit grows with its size. A connection that has died is noticed sooner, by TCP.

use super::store::explain;
use crate::failure::{Failure, format_chain};
use anyhow::Result;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::{HttpClient, HttpConnector, ReqwestConnector};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{Certificate, ClientConfigKey, ClientOptions, Error, ObjectStore, RetryConfig};
use reqwest::Url;
use std::env;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

/// How long the store may stay silent.
const STALL: Duration = Duration::from_secs(30);
/// The lowest rate of one upload. Four blocks are uploaded at once, so a link needs about 260 kbit/s.
const UPLOAD_BYTES_PER_S_MIN: u64 = 8 << 10;

/// Two clients for the same objects. A limit on silence would also cut off an upload, during which the store
/// says nothing.
pub(super) struct Bucket {
    pub(super) store: Arc<dyn ObjectStore>,
    /// Use it within [`limit_upload`].
    pub(super) uploads: Arc<dyn ObjectStore>,
}

/// Builds the clients from the environment. This contacts nothing.
pub(super) fn open(bucket: &str, prefix: &Path, allows_instance_credentials: bool) -> Result<Bucket> {
    // This fails only if a provider is installed already.
    #[allow(deprecated, reason = "deprecated only because it lacks post-quantum algorithms")]
    let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
    let mut builder = checked(configured(env::vars_os()), allows_instance_credentials)?
        .with_bucket_name(bucket)
        // Objects are deleted one by one anyway, and some stores lack the bulk request.
        .with_disable_bulk_delete(true)
        // `Objects` does the waiting. This one retry resumes a download where it broke off.
        .with_retry(RetryConfig { max_retries: 1, ..RetryConfig::default() });
    // A bucket with Object Lock refuses an upload without a checksum.
    let omits_checksum = env::var("AWS_REQUEST_CHECKSUM_CALCULATION")
        .is_ok_and(|it| it.trim().eq_ignore_ascii_case("when_required"));
    if !omits_checksum && builder.get_config_value(&AmazonS3ConfigKey::Checksum).is_none() {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    let authorities = authorities()?;
    let build = |limits_silence| {
        let connector = Connector { authorities: authorities.clone(), limits_silence };
        let store =
            builder.clone().with_http_connector(connector).build().map_err(|error| explain(&error))?;
        anyhow::Ok(Arc::new(PrefixStore::new(store, prefix.clone())))
    };
    Ok(Bucket { store: build(true)?, uploads: build(false)? })
}

/// Applies the `AWS_` variables. An empty one counts as unset, except an endpoint, which would then be Amazon's.
fn configured(variables: impl IntoIterator<Item = (OsString, OsString)>) -> AmazonS3Builder {
    let setting = |(name, value): (OsString, OsString)| {
        let key = name.to_str().filter(|name| name.starts_with("AWS_"))?.to_ascii_lowercase().parse().ok()?;
        let is_endpoint = matches!(key, AmazonS3ConfigKey::Endpoint | AmazonS3ConfigKey::S3Endpoint);
        value
            .into_string()
            .ok()
            .filter(|value| is_endpoint || !value.trim().is_empty())
            .map(|value| (key, value))
    };
    let settings = variables.into_iter().filter_map(setting);
    settings.fold(AmazonS3Builder::new(), |builder, (key, value)| builder.with_config(key, value))
}

/// Reads the certificate authorities that are trusted besides the system's.
fn authorities() -> Result<Vec<Certificate>, Failure> {
    let Some(path) = env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty()) else {
        return Ok(Vec::new());
    };
    let unusable = |why: String| {
        let what = format!("failed to read AWS_CA_BUNDLE ({}): {why}", path.display());
        Failure::usage(what, "set it to a file of certificates in PEM format")
    };
    let pem = std::fs::read(&path).map_err(|error| unusable(error.to_string()))?;
    let certificates = Certificate::from_pem_bundle(&pem).map_err(|error| unusable(format_chain(&error)))?;
    if certificates.is_empty() {
        return Err(unusable("it holds no certificate".into()));
    }
    Ok(certificates)
}

/// Changes the options of the HTTP client that no setting of the builder reaches.
#[derive(Debug)]
struct Connector {
    authorities: Vec<Certificate>,
    limits_silence: bool,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient, Error> {
        let mut options = options.clone();
        for authority in &self.authorities {
            options = options.with_root_certificate(authority.clone());
        }
        if !has_own_timeout() {
            options = options.with_timeout_disabled();
        }
        if self.limits_silence && options.get_config_value(&ClientConfigKey::ReadTimeout).is_none() {
            options = options.with_read_timeout(STALL);
        }
        let client = ReqwestConnector::default().connect(&options);
        // A machine without root certificates can still reach an `http://` endpoint.
        if client.is_err() && options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() == Some("true")
        {
            return ReqwestConnector::default().connect(&options.with_no_system_certificates(true));
        }
        client
    }
}

/// Returns whether the operator has set a limit for whole requests.
fn has_own_timeout() -> bool {
    env::var("AWS_TIMEOUT").is_ok_and(|limit| !limit.trim().is_empty())
}

/// Fails an upload of this size if it takes longer than the slowest supported link would.
pub(super) async fn limit_upload<T>(
    bytes: usize,
    upload: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    if has_own_timeout() {
        return upload.await;
    }
    let limit = STALL + Duration::from_secs(bytes as u64 / UPLOAD_BYTES_PER_S_MIN);
    let timed_out =
        |_| Error::Generic { store: "S3", source: format!("an upload took over {limit:?}").into() };
    tokio::time::timeout(limit, upload).await.map_err(timed_out)?
}

/// Returns the HTTP status of a refusal. `object_store` has it only in the text.
pub(super) fn status(error: &Error) -> Option<u16> {
    format_chain(error).split_once("status code: ")?.1.get(..3)?.parse().ok()
}

/// Returns whether the same request may succeed later.
pub(super) fn may_pass(error: &Error) -> bool {
    match status(error) {
        // The connection failed, or the reply was cut off.
        None => matches!(error, Error::Generic { .. }),
        Some(400) => format_chain(error).contains("RequestTimeout"),
        // Not implemented, and full.
        Some(501 | 507) => false,
        Some(status) => matches!(status, 408 | 409 | 429 | 500..),
    }
}

/// Validates the settings that become parts of requests. Without an access key, `object_store` would ask
/// the instance metadata service, so that is refused unless it is allowed.
fn checked(
    mut builder: AmazonS3Builder,
    allows_instance_credentials: bool,
) -> Result<AmazonS3Builder, Failure> {
    use AmazonS3ConfigKey::{AccessKeyId, Endpoint, Region, S3Endpoint, SecretAccessKey, Token};
    for (key, variable) in [
        (AccessKeyId, "AWS_ACCESS_KEY_ID"),
        (SecretAccessKey, "AWS_SECRET_ACCESS_KEY"),
        (Token, "AWS_SESSION_TOKEN"),
        (Region, "AWS_REGION"),
        (Endpoint, "AWS_ENDPOINT_URL"),
        (S3Endpoint, "AWS_ENDPOINT_URL_S3"),
    ] {
        let Some(value) = builder.get_config_value(&key) else {
            if matches!(key, AccessKeyId | SecretAccessKey) && !allows_instance_credentials {
                let hint = "set it, or pass --instance-credentials to use the role of this pod or machine";
                return Err(Failure::new("backup_credentials", format!("{variable} is not set"), hint));
            }
            continue;
        };
        // Secrets that were made from files often end in a newline.
        let mut value = value.trim().to_owned();
        let is_allowed = |c: char| {
            if key == Region { c.is_ascii_alphanumeric() || "-_".contains(c) } else { !c.is_control() }
        };
        if !value.chars().all(is_allowed) {
            return Err(Failure::usage(format!("{variable} has an invalid character"), "correct it"));
        }
        if matches!(key, Endpoint | S3Endpoint) {
            let url = Url::parse(&value).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
            let url = url.ok_or_else(|| {
                Failure::usage(format!("{variable} is not a URL"), "write it as https://HOST:PORT")
            })?;
            if url.authority().contains('@') {
                let hint = "remove it, because error messages show the URL";
                return Err(Failure::usage(format!("{variable} contains a user or password"), hint));
            }
            builder = builder.with_allow_http(url.scheme() == "http");
            value = url.as_str().trim_end_matches('/').into();
        }
        builder = builder.with_config(key, value);
    }
    Ok(builder)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No store is built here, so nothing is contacted whatever the outcome.
    #[test]
    fn credentials_come_from_the_instance_only_on_request() {
        let refusal = |builder| checked(builder, false).unwrap_err().to_string();
        assert_eq!(refusal(AmazonS3Builder::new()), "AWS_ACCESS_KEY_ID is not set");
        assert!(checked(AmazonS3Builder::new(), true).is_ok());
        let keyed = AmazonS3Builder::new().with_access_key_id("id\r\n").with_secret_access_key("secret");
        assert_eq!(refusal(keyed.clone().with_endpoint("localhost:9000")), "AWS_ENDPOINT_URL is not a URL");
        assert!(refusal(keyed.clone().with_endpoint("http://a:b@localhost")).contains("password"));
        let id = checked(keyed, false).unwrap().get_config_value(&AmazonS3ConfigKey::AccessKeyId);
        assert_eq!(id.as_deref(), Some("id"));
    }

    /// No store is built here either.
    #[test]
    fn an_empty_variable_is_unset_unless_it_is_an_endpoint() {
        let with_empty = |name: &str| {
            let variables = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret"), (name, "")];
            checked(configured(variables.map(|(name, value)| (name.into(), value.into()))), false)
        };
        for (name, key) in
            [("AWS_SESSION_TOKEN", AmazonS3ConfigKey::Token), ("AWS_REGION", AmazonS3ConfigKey::Region)]
        {
            assert_eq!(with_empty(name).unwrap().get_config_value(&key), None);
        }
        assert_eq!(with_empty("AWS_ENDPOINT_URL").unwrap_err().to_string(), "AWS_ENDPOINT_URL is not a URL");
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_may_be_slow_but_not_endless() {
        for (seconds, succeeds) in [(500, true), (600, false)] {
            let upload = async {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                Ok(())
            };
            match limit_upload(4 << 20, upload).await {
                Ok(()) => assert!(succeeds),
                Err(error) => assert!(!succeeds && may_pass(&error)),
            }
        }
    }
}
