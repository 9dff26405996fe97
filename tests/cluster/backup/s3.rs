//! Tests the conventions and failures of S3 against a mock on loopback. Like a bucket with Object Lock, it
//! requires checksums, and like some compatible stores, it has no bulk delete.

use super::{Site, random, values};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpListener;
use tokio_rustls::{TlsAcceptor, rustls};

const AT: &str = "s3://shop";
/// Longer than the limit that `object_store` has for a whole request.
const SLOW_SECONDS: usize = 33;

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Replies with this status and error code.
    Refuse(&'static str, &'static str),
    /// Sends half of the reply.
    CutOff,
    /// Closes the connection without a reply.
    Close,
    /// Takes [`SLOW_SECONDS`] to confirm a large upload, or to send a download.
    Slow,
}

#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Vec<u8>>,
    /// Each strikes once, at the first request whose first line begins with its text.
    faults: Vec<(String, Fault)>,
    /// The first lines of the requests that were made slow, and of those among them that came again.
    slowed: Vec<String>,
    repeated: Vec<String>,
    /// The heads of all uploads.
    uploads: Vec<String>,
}

type Shared = Arc<Mutex<Bucket>>;

impl Bucket {
    fn take_fault(&mut self, head: &str, body_bytes: usize) -> Option<Fault> {
        let line = head.lines().next()?.to_owned();
        if self.slowed.contains(&line) {
            self.repeated.push(line.clone());
        }
        let is_small_upload = (1..64 << 10).contains(&body_bytes);
        let fits = |(start, fault): &(String, Fault)| {
            line.starts_with(start) && !(matches!(fault, Fault::Slow) && is_small_upload)
        };
        let (_, fault) = self.faults.remove(self.faults.iter().position(fits)?);
        if matches!(fault, Fault::Slow) {
            self.slowed.push(line);
        }
        Some(fault)
    }

    fn reply(&mut self, head: &str, body: Vec<u8>) -> (&'static str, Vec<u8>) {
        let (method, target) = head.split_once(' ').unwrap();
        let target = target.split(' ').next().unwrap();
        let path = target.trim_start_matches("/shop/");
        match method {
            "GET" if target.contains("list-type=2") => {
                let prefix = target.split("prefix=").nth(1).unwrap().split(['%', '&']).next().unwrap();
                let mut xml = "<ListBucketResult>".to_owned();
                for (key, object) in self.objects.iter().filter(|(key, _)| key.starts_with(prefix)) {
                    let (size, time) = (object.len(), "<LastModified>2026-01-01T00:00:00Z</LastModified>");
                    xml += &format!("<Contents><Key>{key}</Key><Size>{size}</Size>{time}</Contents>");
                }
                ("200 OK", (xml + "</ListBucketResult>").into())
            }
            "GET" | "HEAD" => {
                self.objects.get(path).map_or(("404 Not Found", vec![]), |it| ("200 OK", it.clone()))
            }
            "PUT" if !head.contains("x-amz-checksum-sha256:") => ("400 Bad Request", "Object Lock".into()),
            "PUT" if head.contains("if-none-match:") && self.objects.contains_key(path) => {
                ("412 Precondition Failed", vec![])
            }
            "PUT" => {
                self.objects.insert(path.into(), body);
                ("200 OK", vec![])
            }
            "DELETE" => {
                self.objects.remove(path);
                ("200 OK", vec![])
            }
            _ => ("501 Not Implemented", vec![]),
        }
    }
}

/// Answers one request.
async fn serve(bucket: Shared, stream: impl AsyncRead + AsyncWrite + Unpin) -> std::io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head).await? == 0 {
            return Ok(());
        }
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body).await?;
    if head.starts_with("PUT") {
        bucket.lock().unwrap().uploads.push(head.clone());
    }
    let fault = bucket.lock().unwrap().take_fault(&head, body.len());
    let (status, reply) = match fault {
        Some(Fault::Refuse(status, code)) => (status, format!("<Error><Code>{code}</Code></Error>").into()),
        Some(Fault::Close) => return Ok(()),
        _ => bucket.lock().unwrap().reply(&head, body),
    };
    if matches!(fault, Some(Fault::Slow)) && reply.is_empty() {
        tokio::time::sleep(Duration::from_secs(SLOW_SECONDS as u64)).await;
    }
    let headers = "etag: \"1\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\nconnection: close";
    let head = format!("HTTP/1.1 {status}\r\n{headers}\r\ncontent-length: {}\r\n\r\n", reply.len());
    stream.write_all(head.as_bytes()).await?;
    match fault {
        Some(Fault::CutOff) => stream.write_all(&reply[..reply.len() / 2]).await?,
        Some(Fault::Slow) => {
            for piece in reply.chunks((reply.len() / SLOW_SECONDS).max(1)) {
                tokio::time::sleep(Duration::from_secs(1)).await;
                stream.write_all(piece).await?;
            }
        }
        _ => stream.write_all(&reply).await?,
    }
    stream.shutdown().await
}

/// Starts the mock, and a cluster of one key whose commands use it.
async fn start(tls: Option<TlsAcceptor>) -> (Site, Shared) {
    let (mut site, bucket) = (Site::start(1).await, Shared::default());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let scheme = if tls.is_some() { "https" } else { "http" };
    site.environment.extend([
        ("AWS_ENDPOINT_URL", format!("{scheme}://{}", listener.local_addr().unwrap())),
        ("AWS_ACCESS_KEY_ID", "test-id".into()),
        ("AWS_SECRET_ACCESS_KEY", "test-secret".into()),
    ]);
    let served = bucket.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (bucket, tls) = (served.clone(), tls.clone());
            tokio::spawn(async move {
                match tls {
                    Some(tls) => serve(bucket, tls.accept(stream).await?).await,
                    None => serve(bucket, stream).await,
                }
            });
        }
    });
    site.run("keyspace create carts --policy lww").await;
    site.client.keyspace("carts").put_blind("ada", random(256 << 10)).await.unwrap();
    (site, bucket)
}

#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn passing_failures_are_retried() {
    let (mut site, bucket) = start(None).await;
    // The machine has no root certificates.
    std::fs::create_dir(site.path("empty")).unwrap();
    site.environment.extend([("SSL_CERT_FILE", "/dev/null".into()), ("SSL_CERT_DIR", "empty".into())]);
    let faults = [
        ("GET /shop?", Fault::CutOff),
        ("PUT /shop/data", Fault::Refuse("400 Bad Request", "RequestTimeout")),
        ("PUT /shop/commits", Fault::Refuse("409 Conflict", "ConditionalRequestConflict")),
        ("GET /shop/data", Fault::CutOff),
        ("DELETE", Fault::Close),
        ("DELETE", Fault::Close),
    ];
    bucket.lock().unwrap().faults.extend(faults.map(|(start, fault)| (start.to_owned(), fault)));
    for command in ["create", "create --full", "prune --keep 1", "restore --as copy"] {
        site.run(&format!("backup {command} {AT}")).await;
    }
    let [saved, restored] = ["carts", "copy"].map(|name| site.client.keyspace(name));
    assert!(values(&restored, "ada").await == values(&saved, "ada").await);
    {
        let bucket = bucket.lock().unwrap();
        assert!(bucket.faults.is_empty(), "{:?}", bucket.faults);
        assert!(bucket.objects.keys().all(|path| !path.starts_with("data/0000000001")));
    }
    site.environment.push(("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required".into()));
    site.fails(&format!("backup create {AT}"), "backup_store", "Object Lock").await;
}

#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn a_private_authority_is_trusted_on_request() {
    #[allow(deprecated, reason = "deprecated only because it lacks post-quantum algorithms")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(identity.signing_key.serialize_der());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let config = config.with_single_cert(vec![identity.cert.der().clone()], key.into()).unwrap();
    let (mut site, _) = start(Some(Arc::new(config).into())).await;
    site.fails(&format!("backup create {AT}"), "backup_store", "").await;
    site.environment.push(("AWS_CA_BUNDLE", "authority.pem".into()));
    site.fails(&format!("backup create {AT}"), "usage", "AWS_CA_BUNDLE").await;
    std::fs::write(site.path("authority.pem"), identity.cert.pem()).unwrap();
    site.run(&format!("backup create {AT}")).await;
}

#[tokio::test]
#[ignore = "exhaustive: waits for half a minute"]
async fn exhaustive_slow_transfers_are_not_cut_off() {
    let (site, bucket) = start(None).await;
    site.run(&format!("backup create {AT}")).await;
    // With 4 MiB in one block, the upload may take minutes, so a busy machine does not matter.
    for sort in ["1", "2", "3", "4"] {
        let key = merganser_client::key("ada", sort).unwrap();
        site.client.keyspace("carts").put_blind(key, random(1 << 20)).await.unwrap();
    }
    {
        let mut bucket = bucket.lock().unwrap();
        let largest = bucket.objects.iter().max_by_key(|(_, object)| object.len()).unwrap().0.clone();
        for start in [format!("GET /shop/{largest}"), "PUT /shop/data".to_owned()] {
            bucket.faults.push((start, Fault::Slow));
        }
    }
    let (verify, create) = (format!("backup verify {AT} --id 1"), format!("backup create {AT} --full"));
    tokio::join!(site.run(&verify), site.run(&create));
    let bucket = bucket.lock().unwrap();
    assert!(bucket.faults.is_empty() && bucket.repeated.is_empty(), "{:?}", bucket.repeated);
}

#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn uploads_name_their_encryption_key() {
    let (mut site, bucket) = start(None).await;
    let variables = [("AWS_SERVER_SIDE_ENCRYPTION", "aws:kms"), ("AWS_SSE_KMS_KEY_ID", "alias/backups")];
    site.environment.extend(variables.map(|(name, value)| (name, value.to_owned())));
    for command in ["create", "create --full", "prune --keep 1"] {
        site.run(&format!("backup {command} {AT}")).await;
    }
    let uploads = &bucket.lock().unwrap().uploads;
    assert!(!uploads.is_empty());
    for head in uploads {
        assert!(head.contains("x-amz-server-side-encryption: aws:kms\r\n"), "{head}");
        assert!(head.contains("x-amz-server-side-encryption-aws-kms-key-id: alias/backups\r\n"), "{head}");
    }
}
