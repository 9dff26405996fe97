//! Tests hostile connections: bytes that follow no protocol, idle unauthenticated connections, and a node
//! without the cluster secret. The nodes must reject and count them, and keep serving.

use crate::{direct, eventually, executable};
use anyhow::ensure;
use merganser_client::Quorum;
use merganser_examples::{ensure_keyspace, local::LocalCluster};
use std::process::Stdio;
use tokio::{io::AsyncWriteExt as _, net::TcpStream, process::Command};

/// The number of idle connections to each port of a node.
const SILENT: usize = 2_000;
/// How much the node's resident memory may grow during the test.
const GROWTH_KIB_MAX: u64 = 64 << 10;

#[tokio::test]
#[ignore = "long: opens thousands of connections"]
async fn thousands_of_idle_connections_cost_little_and_block_no_client() {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    // macOS has no hard limit, and may refuse a soft one above this.
    let raised = rustix::process::Rlimit { current: limit.maximum.or(Some(10_240)), ..limit };
    rustix::process::setrlimit(rustix::process::Resource::Nofile, raised).unwrap();
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let client = direct(&cluster, &cluster.addresses()[0]).await;
    ensure_keyspace(&client.admin(), "kept", "siblings").await.unwrap();
    let [a, ..] = cluster.nodes() else { panic!("the cluster has three nodes") };
    let (a, pid) = (a.clone(), std::fs::read_to_string(a.dir.join("pid")).unwrap());
    let resident_kib = || -> u64 {
        if !cfg!(target_os = "linux") {
            let ps =
                std::process::Command::new("ps").args(["-o", "rss=", "-p", pid.trim()]).output().unwrap();
            return String::from_utf8_lossy(&ps.stdout).trim().parse().unwrap();
        }
        let status = std::fs::read_to_string(format!("/proc/{}/status", pid.trim())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.trim().trim_end_matches(" kB").parse().unwrap()
    };
    let before = resident_kib();

    let mut silent = Vec::new();
    for address in [&a.client, &a.peer] {
        for _ in 0..SILENT {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
    }
    // `restart` returns once b is connected to the others.
    cluster.console("restart b").await.unwrap();
    let newcomer = direct(&cluster, &a.client).await;
    newcomer.keyspace("kept").with_write(Quorum::All).put_blind("key", "value").await.unwrap();
    let grown = resident_kib().saturating_sub(before);
    assert!(grown < GROWTH_KIB_MAX, "{grown} KiB for {} connections", silent.len());
    let status = newcomer.admin().status_of(&a.client).await.unwrap();
    let refused = status.metrics.iter().find(|metric| metric.name == "connections_refused_stranger").unwrap();
    assert!(refused.value >= SILENT as f64, "{refused:?}");
    drop(silent);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn unauthenticated_connections_are_refused_and_the_nodes_keep_serving() {
    let cluster = LocalCluster::start(executable()).await.unwrap();
    let client = cluster.client().unwrap().connect(cluster.addresses()).await.unwrap();
    ensure_keyspace(&client.admin(), "kept", "siblings").await.unwrap();
    client.keyspace("kept").put_blind("key", "value").await.unwrap();

    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let frame_of_16_mib = [&preface[..], &[0xff, 0xff, 0xff, 0x00, 0x00, 0x00, 0x00, 0x00, 0x01]].concat();
    let noise: Vec<u8> = (0..4096_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    let mut silent = Vec::new();
    for address in cluster.nodes().iter().flat_map(|node| [&node.client, &node.peer]) {
        silent.push(TcpStream::connect(address).await.unwrap());
        for bytes in
            [&b"GET / HTTP/1.1\r\n\r\n"[..], &noise, &frame_of_16_mib, &[preface, &noise[..]].concat()]
        {
            let mut stream = TcpStream::connect(address).await.unwrap();
            // The node may close the connection before all bytes are written.
            let _ = stream.write_all(bytes).await;
        }
    }

    let mut impostors = Vec::new();
    let directory = tempfile::tempdir().unwrap();
    for node in cluster.nodes() {
        // Copy the node's configuration, with a different directory, secret and ports.
        let data_dir = directory.path().join(&node.name);
        let original = std::fs::read_to_string(node.dir.join("node.toml")).unwrap();
        let mut config: toml::Table = original.parse().unwrap();
        config["storage"]["dir"] = data_dir.to_string_lossy().into_owned().into();
        config["cluster"]["secret"] = "a secret that is not the secret".into();
        for port in ["client", "peer", "admin"] {
            config["listen"][port] = "127.0.0.1:0".into();
        }
        let file = directory.path().join(format!("{}.toml", node.name));
        std::fs::write(&file, config.to_string()).unwrap();
        let mut impostor = Command::new(executable());
        impostor.arg("serve").arg("--config").arg(&file).kill_on_drop(true);
        impostors
            .push(impostor.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    }
    eventually("a node that does not hold the secret is refused", async || {
        let mut refused = 0.0;
        for address in cluster.addresses() {
            let status = direct(&cluster, &address).await.admin().status_of(&address).await?;
            let metrics = status.metrics.iter().filter(|metric| metric.name == "links_refused_secret");
            refused += metrics.map(|metric| metric.value).sum::<f64>();
        }
        ensure!(refused >= 1.0, "nobody was refused");
        Ok(())
    })
    .await;

    for address in cluster.addresses() {
        let own = direct(&cluster, &address).await.keyspace("kept");
        let seen = own.get("key").await.unwrap();
        assert!(seen.value().unwrap().is_some_and(|value| value == "value"), "{seen:?}");
    }
    drop((silent, impostors));
    cluster.stop().await.unwrap();
}
