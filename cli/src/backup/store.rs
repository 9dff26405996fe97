//! Opens a backup location, which is a directory or a prefix in an S3-compatible store.

use super::s3;
use crate::failure::{Exit, Failure, format_chain};
use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::Args;
use futures::TryStreamExt as _;
use merganser_backup::{Cause, Store};
use object_store::local::LocalFileSystem;
use object_store::{Error, ObjectStore, ObjectStoreExt as _, PutMode};
use reqwest::Url;
use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The first pause before a request is repeated, and the longest.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(3));

/// The directories of a location that hold keys, values and users.
const DATA_DIRECTORIES: [&str; 2] = ["data", "segments"];

#[derive(Debug, Args)]
pub(super) struct LocationArgs {
    /// A directory, or s3://BUCKET/PREFIX. For S3, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION,
    /// and AWS_ENDPOINT_URL for a store other than Amazon's.
    #[arg(value_parser = location)]
    location: Location,
    /// Without an access key, get S3 credentials from the role of the pod or machine. This may contact the
    /// instance metadata service.
    #[arg(long, help_heading = "S3")]
    instance_credentials: bool,
    /// How long to retry a request if S3 stops responding; at most 10m.
    #[arg(long, value_name = "TIME", default_value = "3m", value_parser = retry_for, help_heading = "S3")]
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

fn retry_for(text: &str) -> Result<Duration, String> {
    Some(crate::args::duration(text)?)
        .filter(|time| time.as_secs() <= 600)
        .ok_or("must be at most 10m".into())
}

impl LocationArgs {
    /// Creates the location if it is a directory, readable only by its owner, and keeps the saved data private.
    pub(super) fn create(&self) -> Result<()> {
        let Location::Directory(dir) = &self.location else { return Ok(()) };
        create_durably(dir).with_context(|| format!("failed to create the directory {}", dir.display()))?;
        // A location that exists, such as a mount point, may be open to all accounts.
        for dir in DATA_DIRECTORIES.map(|name| dir.join(name)) {
            close_to_others(&dir).with_context(|| format!("failed to make {} private", dir.display()))?;
        }
        Ok(())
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
                let store = Arc::new(LocalFileSystem::new_with_prefix(dir)?.with_fsync(true));
                Ok(Objects { store: store.clone(), uploads: store, retry_for: None })
            }
            Location::S3 { bucket, prefix } => {
                let s3::Bucket { store, uploads } = s3::open(bucket, prefix, self.instance_credentials)?;
                // A wrong address is reported at once. Only a store that has responded is waited for.
                let probe = Objects { store, uploads, retry_for: Some(Duration::ZERO) };
                probe.request(async || probe.store.list(Some(&"commits".into())).try_next().await).await?;
                Ok(Objects { retry_for: Some(self.retry_for), ..probe })
            }
        }
    }

    /// Removes the partly written files that killed backups up to `newest` left in a directory, and empty
    /// subdirectories. `object_store` lists neither.
    pub(super) fn remove_leftovers(&self, newest: u64) -> std::io::Result<()> {
        let Location::Directory(root) = &self.location else { return Ok(()) };
        let mut parents = Vec::from(["data", "meta/parts", "meta/layouts"].map(String::from));
        parents.extend(names_in(&root.join("segments"))?.iter().map(|name| format!("segments/{name}")));
        for parent in parents {
            for number in names_in(&root.join(&parent))? {
                let dir = root.join(&parent).join(&number);
                let is_over = number.len() == 10 && number.parse().is_ok_and(|id: u64| id <= newest);
                if !is_over || dir.is_symlink() {
                    continue;
                }
                for file in names_in(&dir)? {
                    let path = format!("{parent}/{number}/{file}");
                    if path
                        .split_once('#')
                        .and_then(|(object, _)| merganser_backup::uploader(object))
                        .is_some()
                    {
                        fs::remove_file(root.join(path))?;
                    }
                }
                // This fails for a directory that still has objects.
                let _ = fs::remove_dir(dir);
            }
        }
        Ok(())
    }
}

/// Returns the names in a directory, or none if there is no such directory.
fn names_in(dir: &Path) -> std::io::Result<Vec<String>> {
    use std::io::ErrorKind::{NotADirectory, NotFound};
    match fs::read_dir(dir) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(Vec::new()),
        entries => {
            entries?.map(|entry| entry.map(|it| it.file_name().to_string_lossy().into_owned())).collect()
        }
    }
}

/// Creates a directory and its missing ancestors so that they survive a power loss.
fn create_durably(dir: &Path) -> std::io::Result<()> {
    let dir = std::path::absolute(dir)?;
    let missing = Vec::from_iter(dir.ancestors().take_while(|path| !path.exists()));
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
    for parent in missing.into_iter().filter_map(Path::parent) {
        fs::File::open(parent)?.sync_all()?;
    }
    Ok(())
}

/// Creates a directory if needed, and takes all access from accounts other than its owner and its group.
fn close_to_others(dir: &Path) -> std::io::Result<()> {
    use std::io::ErrorKind::{PermissionDenied, Unsupported};
    create_durably(dir)?;
    let mode = fs::metadata(dir)?.permissions().mode();
    match fs::set_permissions(dir, fs::Permissions::from_mode(mode & !0o007)) {
        // The directory's owner, or the options of a mount, decide.
        Err(error) if matches!(error.kind(), PermissionDenied | Unsupported) => Ok(()),
        changed => changed,
    }
}

/// Names the cause of a failure. `object_store` has no types for most of them, so this goes by the text.
pub(super) fn explain(error: &Error) -> Failure {
    let text = format_chain(error);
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
        } else if mentions(&["UnknownIssuer"]) {
            ("backup_store", "the store's certificate is not trusted", "name its authority in AWS_CA_BUNDLE")
        } else if mentions(&["400 Bad Request", "501 Not Implemented"]) && mentions(&["x-amz-checksum"]) {
            (
                "backup_store",
                "the store refused a checksum",
                "set AWS_REQUEST_CHECKSUM_CALCULATION=when_required",
            )
        } else if mentions(&["501 Not Implemented", "not supported"])
            // In a directory, a conditional write is a hard link.
            || (mentions(&["Unable to rename"]) && mentions(&["not permitted"]))
        {
            ("backup_store", "the store lacks a feature", super::SINGLE_WRITER_HINT)
        } else {
            ("backup_store", "the store failed", "check the location, then run the command again")
        };
    Failure::new(code, format!("{cause}: {text}"), hint)
}

/// The objects at a location.
pub(super) struct Objects {
    store: Arc<dyn ObjectStore>,
    /// The same objects, with the time limits for uploads.
    uploads: Arc<dyn ObjectStore>,
    /// How long a request is repeated after its first failure. `None` for a directory, whose errors do not pass.
    retry_for: Option<Duration>,
}

impl Objects {
    /// Makes a request, and repeats it at least once if its failure may pass. All requests of a backup are safe
    /// to repeat.
    async fn request<T>(&self, attempt: impl AsyncFn() -> Result<T, Error>) -> Result<T, Failure> {
        let (mut pause, mut deadline) = (RETRY_PAUSE.0, None);
        loop {
            let error = match attempt().await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            let is_late = deadline.is_some_and(|deadline| Instant::now() >= deadline);
            let Some(retry_for) = self.retry_for.filter(|_| !is_late && s3::may_pass(&error)) else {
                return Err(explain(&error));
            };
            deadline.get_or_insert(Instant::now() + retry_for);
            tokio::time::sleep(pause).await;
            pause = RETRY_PAUSE.1.min(2 * pause);
        }
    }

    async fn upload(&self, path: &str, bytes: &Bytes, mode: PutMode) -> Result<(), Error> {
        let path = path.into();
        let put = self.uploads.put_opts(&path, bytes.clone().into(), mode.into());
        match self.retry_for {
            Some(_) => s3::limit_upload(bytes.len(), put).await.map(drop),
            None => put.await.map(drop),
        }
    }
}

impl Store for Objects {
    async fn get(&self, path: &str) -> Result<Option<Bytes>, Cause> {
        let get = async || match self.store.get(&path.into()).await {
            Ok(reply) => reply.bytes().await.map(Some),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        };
        Ok(self.request(get).await?)
    }

    async fn put(&self, path: &str, bytes: Bytes) -> Result<(), Cause> {
        Ok(self.request(async || self.upload(path, &bytes, PutMode::Overwrite).await).await?)
    }

    async fn put_new(&self, path: &str, bytes: Bytes) -> Result<bool, Cause> {
        let put = async || match self.upload(path, &bytes, PutMode::Create).await {
            Ok(()) => Ok(true),
            // S3 answers 409 while another write to the path is under way, which may yet fail.
            Err(error) if s3::status(&error) == Some(409) => {
                self.store.head(&path.into()).await.map(|_| false).map_err(|_| error)
            }
            Err(Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(error),
        };
        Ok(self.request(put).await?)
    }

    async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>, Cause> {
        let list = async || {
            let listed = self.store.list(Some(&directory.into()));
            listed.map_ok(|object| (object.location.into(), object.size)).try_collect().await
        };
        Ok(self.request(list).await?)
    }

    async fn list_after(&self, directory: &str, offset: &str) -> Result<Vec<(String, u64)>, Cause> {
        let list = async || {
            let listed = self.store.list_with_offset(Some(&directory.into()), &offset.into());
            listed.map_ok(|object| (object.location.into(), object.size)).try_collect().await
        };
        Ok(self.request(list).await?)
    }

    async fn delete(&self, path: &str) -> Result<(), Cause> {
        let delete = async || match self.store.delete(&path.into()).await {
            Err(Error::NotFound { .. }) => Ok(()),
            deleted => deleted,
        };
        Ok(self.request(delete).await?)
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

    #[test]
    fn a_directory_without_links_needs_a_single_writer() {
        let source =
            format!("Unable to rename file: {}", std::io::Error::from(rustix::io::Errno::PERM)).into();
        let failure = explain(&Error::Generic { store: "directory", source });
        assert!(crate::failure::describe(&failure.into()).hint.contains("--single-writer"));
    }

    #[test]
    fn saved_data_is_private_in_a_public_directory() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (dir.path().join("data"), dir.path().join("segments"));
        fs::create_dir(&old).unwrap();
        fs::set_permissions(&old, fs::Permissions::from_mode(0o755)).unwrap();
        let location = Location::Directory(dir.path().into());
        LocationArgs { location, instance_credentials: false, retry_for: Duration::ZERO }.create().unwrap();
        let modes = [old, new].map(|dir| fs::metadata(dir).unwrap().permissions().mode() & 0o777);
        assert_eq!(modes, [0o750, 0o700]);
    }

    #[test]
    fn a_full_disk_is_named() {
        for errno in [rustix::io::Errno::NOSPC, rustix::io::Errno::DQUOT] {
            let error = Error::Generic { store: "directory", source: std::io::Error::from(errno).into() };
            assert!(explain(&error).to_string().starts_with("the location is full"), "{error}");
        }
    }
}
