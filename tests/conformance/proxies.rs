//! One address that leads to all nodes: haproxy balances connections, and nginx single calls.
//!
//! A proxy that is not installed is skipped, unless `MERGANSER_HAPROXY` or `MERGANSER_NGINX` is `required`.

use crate::{
    cluster::{await_health, connect, executable},
    driver::{CLIENTS, Driver, Key, with},
    eventually, say,
};
use anyhow::{Context as _, Result, ensure};
use futures::future::join_all;
use merganser_examples::{ensure_keyspace, local::LocalCluster};
use merganser_launcher::Port;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    net::TcpStream,
    process::{Child, Command},
};

const INCREMENTS: u64 = 60;

struct Proxy {
    name: &'static str,
    connect: Value,
    _process: Child,
    _port: Port,
    _directory: TempDir,
}

fn haproxy_config(cluster: &LocalCluster, address: &str) -> String {
    let servers =
        Vec::from_iter(cluster.nodes().iter().map(|node| format!("server {} {}\n", node.name, node.client)));
    format!(
        "global
           maxconn 200
         listen merganser
           bind {address}
           mode tcp
           balance roundrobin
           timeout connect 60s
           timeout client 90s
           timeout server 90s
           {}",
        servers.concat()
    )
}

fn nginx_config(cluster: &LocalCluster, address: &str) -> String {
    let servers = cluster.addresses().join("; server ");
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|it| format!("{it}_temp_path {it};"))
        .concat();
    let certificates = cluster.certificates().display();
    format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
         http {{
           access_log off; {temporary}
           upstream merganser {{ server {servers}; keepalive 64; }}
           server {{
             listen {address} http2;
             grpc_ssl_protocols TLSv1.3;
             grpc_ssl_certificate {certificates}/tls.crt;
             grpc_ssl_certificate_key {certificates}/tls.key;
             location / {{ grpc_pass grpcs://merganser; }}
           }}
         }}"
    )
}

async fn start_all(cluster: &LocalCluster) -> Result<Vec<Proxy>> {
    let mut proxies = Vec::new();
    for (name, port) in ["haproxy", "nginx"].into_iter().zip(Port::several(2)?) {
        let is_installed = |program: &String| std::process::Command::new(program).arg("-v").output().is_ok();
        let Some(program) = [name.into(), format!("/usr/sbin/{name}")].into_iter().find(is_installed) else {
            let setting = std::env::var(format!("MERGANSER_{}", name.to_uppercase()));
            ensure!(setting.as_deref() != Ok("required"), "{name} is not installed");
            say(&format!("skipped {name}: it is not installed"));
            continue;
        };
        let (directory, address) = (tempfile::tempdir()?, format!("127.0.0.1:{}", port.number()));
        let (file, mut command) = (directory.path().join("config"), Command::new(program));
        // Retries would hide a refused deadline.
        let mut connect = with(
            connect(cluster),
            json!({"addresses": [address], "follow_topology": false, "attempts_max": 1}),
        );
        if name == "haproxy" {
            std::fs::write(&file, haproxy_config(cluster, &address))?;
            command.arg("-f");
        } else {
            std::fs::write(&file, nginx_config(cluster, &address))?;
            command.arg("-p").arg(directory.path()).arg("-c");
            connect.as_object_mut().expect("a command is an object").remove("tls");
        }
        let process = command.arg(file).kill_on_drop(true).spawn()?;
        eventually(async || Ok(TcpStream::connect(&address).await?)).await?;
        proxies.push(Proxy { name, connect, _process: process, _port: port, _directory: directory });
    }
    Ok(proxies)
}

impl Proxy {
    async fn check(&self, driver: &mut Driver) -> Result<()> {
        for pipelined in [false, true] {
            let key = format!("{} {} {pipelined}", self.name, driver.client);
            driver.ok(with(self.connect.clone(), json!({"pipelined": pipelined}))).await?;
            driver.ok(Key::new("latest", key.clone()).put("milk", "blind")).await?;
            let counter = Key::new("counters", key);
            let increments = counter.op("increments", json!({"count": INCREMENTS, "concurrency": 8}));
            same!(driver.ok(increments).await?["errors"], json!({}));
            same!(driver.ok(counter.op("counter_get", json!({}))).await?["value"], INCREMENTS);
        }
        Ok(())
    }
}

#[tokio::test]
#[ignore = "exhaustive: needs haproxy and nginx"]
async fn exhaustive_no_timely_write_is_late() -> Result<()> {
    let mut drivers: Vec<Driver> = join_all(CLIENTS.map(Driver::start)).await.into_iter().flatten().collect();
    let cluster = LocalCluster::start(&executable()).await?;
    let admin = cluster.client()?.connect(cluster.addresses()).await?.admin();
    for (name, policy) in [("latest", "lww"), ("counters", "lattice:pn-counter")] {
        eventually(async || Ok(ensure_keyspace(&admin, name, policy).await?)).await?;
    }
    await_health(&cluster).await?;
    for proxy in start_all(&cluster).await? {
        for driver in &mut drivers {
            let route = format!("{} through {}", driver.client, proxy.name);
            proxy.check(driver).await.context(route)?;
        }
    }
    cluster.stop().await?;
    Ok(())
}
