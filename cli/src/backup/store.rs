//! Opens a backup location, which is a directory or a prefix in an S3-compatible store.

use crate::failure::{Exit, Failure};
use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::Args;
use futures::TryStreamExt as _;
use merganser_backup::{Cause, Store};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, Error, ObjectStore, ObjectStoreExt as _, PutMode, RetryConfig};
use reqwest::Url;
use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Args)]
pub(super) struct LocationArgs {
    /// A directory, or s3://BUCKET/PREFIX. For S3, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION,
    /// and AWS_ENDPOINT_URL for a store other than Amazon's.
    #[arg(value_parser = location)]
    location: Location,
    /// Without an access key, get S3 credentials from the role of the pod or machine. This may contact the
    /// instance metadata service.
    #[arg(long)]
    instance_credentials: bool,
    /// How long to retry a request if S3 stops responding; at most 10m.
    #[arg(long, value_name = "TIME", default_value = "3m", value_parser = retry_for)]
    retry_for: Duration,
}

#[derive(Clone, Debug, PartialEq)]
enum Location {
    Directory(PathBuf),
    S3 { bucket: String, prefix: object_store::path::Path },
}

fn location(text: &str) -> Result<Location, String> {
    let expected = || "expected a directory, file:///DIRECTORY or s3://BUCKET/PREFIX".to_owned();
    match text.split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => {
            let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
            if bucket.is_empty() || !bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)) {
                return Err("a bucket's name consists of letters, digits and - . _".into());
            }
            let prefix = object_store::path::Path::parse(prefix).map_err(|error| error.to_string())?;
            Ok(Location::S3 { bucket: bucket.into(), prefix })
        }
        Some((scheme, _)) if scheme.eq_ignore_ascii_case("file") => Url::parse(text)
            .ok()
            .and_then(|url| url.to_file_path().ok())
            .map(Location::Directory)
            .ok_or_else(expected),
        // A mistyped URL must not become a local directory.
        None if !text.is_empty() && !text.to_ascii_lowercase().starts_with("s3:") => {
            Ok(Location::Directory(text.into()))
        }
        _ => Err(expected()),
    }
}

/// Retries repeat the request's signature, which S3 accepts for 15 minutes.
fn retry_for(text: &str) -> Result<Duration, String> {
    Some(crate::args::duration(text)?)
        .filter(|time| time.as_secs() <= 600)
        .ok_or("must be at most 10m".into())
}

impl LocationArgs {
    /// Creates the location if it is a directory, readable only by its owner.
    pub(super) fn create(&self) -> Result<()> {
        let Location::Directory(dir) = &self.location else { return Ok(()) };
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
        created.with_context(|| format!("failed to create the directory {}", dir.display()))
    }

    pub(super) async fn open(&self) -> Result<Objects> {
        match &self.location {
            Location::Directory(dir) => {
                if let Err(error) = fs::read_dir(dir) {
                    let exit = if error.kind() == std::io::ErrorKind::NotFound {
                        Exit::NotFound
                    } else {
                        Exit::Error
                    };
                    let what = format!("failed to open the directory {}: {error}", dir.display());
                    return Err(Failure::new("backup_store", what, "check the location")
                        .with_exit(exit)
                        .into());
                }
                Ok(Objects(Box::new(LocalFileSystem::new_with_prefix(dir)?.with_fsync(true))))
            }
            Location::S3 { bucket, prefix } => {
                // This fails only if a provider is installed already.
                #[allow(deprecated, reason = "deprecated only because it lacks post-quantum algorithms")]
                let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
                let builder =
                    checked(AmazonS3Builder::from_env(), self.instance_credentials)?.with_bucket_name(bucket);
                let open = |max_retries| {
                    let backoff =
                        BackoffConfig { max_backoff: Duration::from_secs(3), ..BackoffConfig::default() };
                    let retry = RetryConfig { backoff, max_retries, retry_timeout: self.retry_for };
                    let store = builder.clone().with_retry(retry).build().map_err(|error| explain(&error))?;
                    anyhow::Ok(Objects(Box::new(PrefixStore::new(store, prefix.clone()))))
                };
                // A wrong address is reported at once. Only a store that has responded is waited for.
                open(3)?.0.list(Some(&"commits".into())).try_next().await.map_err(|error| explain(&error))?;
                open(10_000)
            }
        }
    }

    /// Removes the partly written files that killed backups up to `newest` left in a directory, and empty
    /// subdirectories. `object_store` lists neither.
    pub(super) fn remove_leftovers(&self, newest: u64) -> std::io::Result<()> {
        let Location::Directory(root) = &self.location else { return Ok(()) };
        for dir in fs::read_dir(root.join("data"))? {
            let dir = dir?;
            let number = dir.file_name().to_string_lossy().into_owned();
            let is_over = number.len() == 10 && number.parse().is_ok_and(|id: u64| id <= newest);
            if !is_over || !dir.file_type()?.is_dir() {
                continue;
            }
            for file in fs::read_dir(dir.path())? {
                let path = format!("data/{number}/{}", file?.file_name().display());
                if path.split_once('#').and_then(|(object, _)| merganser_backup::uploader(object)).is_some() {
                    fs::remove_file(root.join(path))?;
                }
            }
            // This fails for a directory that still has objects.
            let _ = fs::remove_dir(dir.path());
        }
        Ok(())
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

/// Names the cause of a failure. `object_store` has no types for most of them, so this goes by the text.
fn explain(error: &Error) -> Failure {
    let text = crate::failure::format_chain(error);
    let mentions = |words: &[&str]| words.iter().any(|word| text.contains(word));
    let (code, cause, hint) =
        if mentions(&["No space left", "uota exceeded", "QuotaExceeded", "507 Insufficient"]) {
            ("backup_store_full", "the location is full", "free space there, or prune old backups")
        } else if mentions(&["401 Unauthorized", "403 Forbidden"]) {
            let hint =
                "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and their permissions for the bucket";
            ("backup_credentials", "the store refused the credentials", hint)
        } else if mentions(&["NoSuchBucket"]) {
            ("backup_store", "the bucket does not exist", "create it, or correct the location")
        } else if mentions(&["501 Not Implemented", "not supported"]) {
            ("backup_store", "the store lacks a feature", super::SINGLE_WRITER_HINT)
        } else {
            ("backup_store", "the store failed", "check the location, then run the command again")
        };
    Failure::new(code, format!("{cause}: {text}"), hint)
}

/// The objects at a location.
pub(super) struct Objects(Box<dyn ObjectStore>);

impl Store for Objects {
    async fn get(&self, path: &str) -> Result<Option<Bytes>, Cause> {
        match async { self.0.get(&path.into()).await?.bytes().await }.await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(explain(&error).into()),
        }
    }

    async fn put(&self, path: &str, bytes: Bytes) -> Result<(), Cause> {
        self.0.put(&path.into(), bytes.into()).await.map(drop).map_err(|error| explain(&error).into())
    }

    async fn put_new(&self, path: &str, bytes: Bytes) -> Result<bool, Cause> {
        let put = async || match self
            .0
            .put_opts(&path.into(), bytes.clone().into(), PutMode::Create.into())
            .await
        {
            Ok(_) => Ok(true),
            Err(Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(explain(&error).into()),
        };
        // `object_store` does not repeat a conditional write whose connection broke.
        match put().await {
            Err(_) => put().await,
            done => done,
        }
    }

    async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>, Cause> {
        let listed =
            self.0.list(Some(&directory.into())).map_ok(|object| (object.location.into(), object.size));
        listed.try_collect().await.map_err(|error| explain(&error).into())
    }

    async fn delete(&self, path: &str) -> Result<(), Cause> {
        match self.0.delete(&path.into()).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(explain(&error).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_url_is_not_taken_for_a_directory() {
        assert_eq!(location("my backups"), Ok(Location::Directory("my backups".into())));
        assert_eq!(location("file:///srv/a%20b"), Ok(Location::Directory("/srv/a b".into())));
        assert_eq!(
            location("S3://shop/a/b/"),
            Ok(Location::S3 { bucket: "shop".into(), prefix: "a/b".into() })
        );
        for wrong in ["", "s3:/shop", "s3://", "s3://a b", "s3://shop/../a", "gs://shop", "file://srv/a"] {
            assert!(location(wrong).is_err(), "{wrong}");
        }
    }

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

    #[test]
    fn a_full_disk_is_named() {
        for errno in [rustix::io::Errno::NOSPC, rustix::io::Errno::DQUOT] {
            let error = Error::Generic { store: "directory", source: std::io::Error::from(errno).into() };
            assert!(explain(&error).to_string().starts_with("the location is full"), "{error}");
        }
    }
}
