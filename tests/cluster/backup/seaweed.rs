//! An S3-compatible server on loopback: SeaweedFS, whose program `weed` must be on the `PATH`.
//!
//! Without it, tests say that they skip S3, unless `MERGANSER_SEAWEEDFS=required` is set, as in CI.

use super::files;
use crate::eventually;
use anyhow::ensure;
use merganser_launcher::Port;
use std::io::Write as _;
use std::process::Stdio;
use tokio::process::{Child, Command};

const SERVERS: [&str; 4] = ["s3", "filer", "master", "volume"];
const IDENTITIES: &str = r#"{"identities": [{"name": "tests", "actions": ["Admin", "Read", "List", "Write"],
    "credentials": [{"accessKey": "test-id", "secretKey": "test-secret"}]}]}"#;

/// A server with the bucket `shop`, which is killed when this is dropped.
pub(super) struct Seaweed {
    dir: tempfile::TempDir,
    /// The HTTP and gRPC ports of each of the [`SERVERS`].
    ports: Vec<Port>,
    process: Option<Child>,
}

impl Seaweed {
    /// Starts the server if it is installed, without waiting for it.
    pub(super) fn new() -> Option<Seaweed> {
        if std::process::Command::new("weed").arg("version").output().is_err() {
            let message = "no `weed`: skipped the backups to S3";
            assert!(std::env::var_os("MERGANSER_SEAWEEDFS").is_none(), "{message}");
            // The test harness would hide `eprintln!`.
            let _ = writeln!(std::io::stderr(), "{message}");
            return None;
        }
        let mut server = Seaweed {
            dir: tempfile::tempdir().unwrap(),
            ports: Port::several(2 * SERVERS.len()).unwrap(),
            process: None,
        };
        std::fs::write(server.dir.path().join("identities.json"), IDENTITIES).unwrap();
        server.start();
        Some(server)
    }

    pub(super) fn start(&mut self) {
        let flags = "-logtostderr server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false \
            -master.peers=none -master.volumeSizeLimitMB=64 -volume.max=32 -volume.minFreeSpace=0 \
            -filer.localSocket=filer.sock -s3 -s3.config=identities.json -s3.port.iceberg=0 -s3.localSocket=s3.sock";
        let mut command = Command::new("weed");
        command.args(flags.split(' ')).current_dir(&self.dir).kill_on_drop(true);
        for (server, ports) in SERVERS.iter().zip(self.ports.chunks(2)) {
            command.args([
                format!("-{server}.port={}", ports[0].number()),
                format!("-{server}.port.grpc={}", ports[1].number()),
            ]);
        }
        self.process = Some(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    }

    pub(super) async fn kill(&mut self) {
        self.process.take().unwrap().kill().await.unwrap();
        // With its Raft log, the master would wait 15 s for an election. The volumes have all that it needs.
        std::fs::remove_dir_all(self.dir.path().join(format!("m{}", self.ports[4].number()))).unwrap();
    }

    /// Waits for the server, and creates the bucket as a directory of the filer.
    pub(super) async fn create_bucket(&self) {
        #[allow(deprecated, reason = "deprecated only because it lacks post-quantum algorithms")]
        let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        eventually("SeaweedFS stores a file", async || {
            http.get(self.endpoint()).send().await?;
            let reply = http
                .put(format!("http://127.0.0.1:{}/buckets/shop/other", self.ports[2].number()))
                .body("x")
                .send()
                .await?;
            ensure!(reply.status().is_success(), "{reply:?}");
            Ok(())
        })
        .await;
    }

    fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[0].number())
    }

    pub(super) fn environment(&self) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ENDPOINT_URL", self.endpoint()),
            ("AWS_ACCESS_KEY_ID", "test-id".into()),
            ("AWS_SECRET_ACCESS_KEY", "test-secret".into()),
        ]
    }

    /// Returns the size of the volumes.
    pub(super) fn stored_bytes(&self) -> u64 {
        let volumes =
            files(self.dir.path()).into_iter().filter(|file| file.extension().is_some_and(|it| it == "dat"));
        volumes.map(|file| file.metadata().unwrap().len()).sum()
    }
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        // No flag moves these sockets into the temporary directory.
        for (server, ports) in SERVERS.iter().zip(self.ports.chunks(2)) {
            let _ = std::fs::remove_file(format!("/tmp/seaweedfs-{server}-grpc-{}.sock", ports[1].number()));
        }
    }
}
