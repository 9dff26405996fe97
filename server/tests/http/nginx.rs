//! Runs nginx with the configuration of the manual, in front of a node with TLS and users.
//!
//! Without nginx the test says that it was skipped, or fails if `MERGANSER_NGINX=required`.

use super::access::{certificates, principal, tls};
use super::client::{Headers, Http, key};
use super::watch::{EVENT_SOURCE, Events};
use crate::cluster::Cluster;
use merganser_client::{Client, Tls};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

const PAGE: &str = include_str!("../../../docs/how-to/use-a-reverse-proxy.md");

struct Nginx(Child);

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts nginx as one process whose files are in `dir`, and returns once it listens.
fn start(program: &str, dir: &Path, site: &str) -> Nginx {
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|it| format!("{it}_temp_path {it};"));
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr notice; events {{}}
         http {{ access_log off; gzip on; gzip_types *; {} {site} }}",
        temporary.concat()
    );
    std::fs::write(dir.join("nginx.conf"), config).unwrap();
    let mut command = Command::new(program);
    command.arg("-p").arg(dir).args(["-c", "nginx.conf"]).stderr(Stdio::piped());
    let mut nginx = Nginx(command.spawn().unwrap());
    let log = BufReader::new(nginx.0.stderr.as_mut().unwrap());
    // nginx logs its version after it has bound its ports.
    let mut lines = log.lines().map(Result::unwrap).inspect(|line| println!("{line}"));
    assert!(lines.any(|line| line.contains(": nginx/")), "nginx did not start");
    nginx
}

#[tokio::test]
#[ignore = "long: needs nginx"]
async fn documented_configuration_works() {
    let is_installed = |program: &&str| Command::new(program).arg("-v").output().is_ok();
    let Some(program) = ["nginx", "/usr/sbin/nginx"].into_iter().find(is_installed) else {
        assert_ne!(std::env::var("MERGANSER_NGINX").as_deref(), Ok("required"), "nginx is not installed");
        // The test harness would hide `eprintln!`.
        return std::io::stderr()
            .write_all(b"skipped the reverse proxy test: nginx is not installed\n")
            .unwrap();
    };
    let mut cluster = Cluster::addresses(1);
    let [own, of_proxy] = certificates(cluster.dir.path(), ["node-0", "client/proxy"]);
    let mut config = cluster.config(0);
    config.tls.dir = Some(own.clone());
    cluster.nodes[0] = Some(merganser_server::start(config).unwrap());
    assert!(cluster.nodes[0].as_ref().unwrap().serves().await);
    let direct = Http::of(&cluster, tls(&of_proxy, Some(&of_proxy))).await;
    direct.send("PUT", "/v1/keyspaces/k", &[], r#"{"n": 1, "policy": "lww"}"#).await.is(201);
    let grpc = Client::builder().tls(Tls::read(&of_proxy).unwrap()).connect([&direct.address]).await.unwrap();
    let ada = grpc.admin().add_principal(principal("ada", &["read:k", "write:k"])).await.unwrap();
    let token = format!("Bearer {}", ada.token);
    let ada = ("authorization", token.as_str());
    drop(grpc);

    let spare = Cluster::addresses(1);
    let proxy =
        Http { address: spare.members[0].client_address.clone(), tls: tls(&own, None), ..direct.clone() };
    let mut site = PAGE.split("```").find_map(|block| block.strip_prefix("nginx\n")).unwrap().to_owned();
    for (documented, actual) in [
        ("443", proxy.address.as_str()),
        ("127.0.0.1:7401", &direct.address),
        ("/etc/nginx/site", own.to_str().unwrap()),
        ("/etc/nginx/merganser", of_proxy.to_str().unwrap()),
    ] {
        assert!(site.contains(documented), "{documented}");
        site = site.replace(documented, actual);
    }
    let _nginx = start(program, spare.dir.path(), &site);
    let send = async |method: &str, path: &str, headers: Headers<'_>, body: &str| {
        proxy.try_send(method, &format!("/db{path}"), headers, body.to_owned()).await.unwrap()
    };

    assert_eq!(send("GET", "/", &[], "").await.is(302).header("location"), "console/");
    send("GET", "/console/main.js", &[], "").await.is(200);
    send("GET", &key("cfg"), &[], "").await.refused(401, "missing_right");

    let origin = format!("https://{}", proxy.address);
    let console = [ada, ("origin", &origin), ("sec-fetch-site", "same-origin")];
    let names =
        ["cfg", "%2Fcfg", "cfg%2F", "a%2Fb", "a%2F%2Fb", "a%2F..%2Fcfg", "%252F", "a%3Fb%23", "%FF%20+"];
    for name in names {
        send("PUT", &key(&format!("{name}?blind")), &console, name).await.is(200);
    }
    for name in names {
        assert_eq!(direct.send("GET", &key(name), &[ada], "").await.body, name);
    }
    send("DELETE", &key("%2Fcfg?blind"), &console, "").await.is(200);
    send("GET", &key("%2Fcfg"), &console, "").await.is(404);
    assert_eq!(send("GET", &key("cfg"), &console, "").await.body, "cfg");

    // The node's limit decides, and a tag that compression has weakened still works.
    send("PUT", &key("large?blind"), &console, &"x".repeat((1 << 20) + 1)).await.refused(413, "too_large");
    send("PUT", &key("large?blind"), &console, &"x".repeat(1 << 20)).await.is(200);
    let compressed = send("GET", &key("large"), &[ada, ("accept-encoding", "gzip")], "").await.is(200);
    let tag = compressed.header("etag");
    assert!(tag.starts_with("W/"), "{tag}");
    send("GET", &key("large"), &[ada, ("if-none-match", tag)], "").await.is(304);
    send("PUT", &key("large"), &[ada, ("if-match", tag)], "small").await.is(200);

    let watch = format!("/db{}", key("cfg/watch"));
    let mut events = Events::open(&proxy, &watch, &[ada, EVENT_SOURCE]).await;
    assert_eq!(events.next().await.unwrap()["listing_done"], true);
    cluster.stop_node(0);
    assert_eq!(Events::open(&proxy, &watch, &[ada, EVENT_SOURCE]).await.next().await, None);
    send("GET", &key("cfg"), &console, "").await.is(502);
    send("PUT", &key("cfg?blind"), &[ada, EVENT_SOURCE], "lost").await.is(502);
}
