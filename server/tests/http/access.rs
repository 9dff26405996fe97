//! Tests that HTTP has the TLS, the rights and the audit log of gRPC.

use super::client::{Http, key, node};
use crate::cluster::Cluster;
use merganser_client::{Admin, Client, Token};
use merganser_proto::v1::AddPrincipalRequest;
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto::ring};

/// The operations that any authenticated user may perform, without any rights.
const FOR_PRINCIPALS: [&str; 7] = [
    "who_am_i",
    "plugin_logs",
    "plugin_stats",
    "list_keyspaces",
    "get_keyspace",
    "list_plugins",
    "get_plugin",
];

pub(super) fn principal(name: &str, rights: &[&str]) -> AddPrincipalRequest {
    let rights = rights.iter().map(|right| right.to_string()).collect();
    AddPrincipalRequest { name: name.into(), rights, ..Default::default() }
}

/// Adds the user `ada` with these rights and `bob` with none. Returns an operator's client, and their
/// `Authorization` headers.
pub(super) async fn add_users(cluster: &Cluster, rights: &[&str]) -> (Admin, [String; 2]) {
    let address = [&cluster.members[0].client_address];
    let anyone = Client::connect(address).await.unwrap().admin();
    let ada = anyone.add_principal(principal("ada", rights)).await.unwrap();
    let token = Token::new(&std::fs::read_to_string(&ada.operator_token_file).unwrap()).unwrap();
    let operator = Client::builder().token(token).connect(address).await.unwrap().admin();
    let bob = operator.add_principal(principal("bob", &[])).await.unwrap();
    (operator, [ada.token, bob.token].map(|token| format!("Bearer {token}")))
}

/// Stops the node, and returns the lines of its audit log that name `who`.
fn audited(cluster: &mut Cluster, who: &str) -> Vec<Value> {
    cluster.stop_node(0);
    let log = std::fs::read_to_string(cluster.config(0).storage.dir.join("audit.log")).unwrap();
    let lines = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.filter(|line| line["who"] == who).collect()
}

#[tokio::test]
async fn every_operation_refuses_callers_without_authentication_or_the_required_right() {
    let (cluster, http) = node("siblings").await;
    let (_, [_, bob]) = add_users(&cluster, &[]).await;
    for (template, operations) in http.document["paths"].as_object().unwrap() {
        let path = template.replace("{keyspace}", "k").replace("{key}", "a").replace("{plugin}", "lww");
        let path = path.replace("{entry}", "00").replace("{input}", "00");
        for (method, operation) in operations.as_object().unwrap() {
            let (method, id) = (method.to_uppercase(), operation["operationId"].as_str().unwrap());
            let (query, status) = match id {
                "drop_keyspace" => ("?keep_ms=0", 403),
                "watch_partition" => ("?key=a", 403),
                // The right depends on the input's keyspace.
                "plugin_input" => ("", 404),
                _ => ("", if FOR_PRINCIPALS.contains(&id) { 200 } else { 403 }),
            };
            let path = format!("{path}{query}");
            for http in http.versions().iter().filter(|_| id != "describe") {
                for headers in [&[][..], &[("authorization", "Bearer wrong")]] {
                    let refused = http.send(&method, &path, headers, "").await;
                    refused.refused(401, "missing_right");
                    assert_eq!(refused.header("www-authenticate"), "Bearer");
                }
                let headers =
                    [("authorization", bob.as_str()), ("content-type", "application/merge-patch+json")];
                let reply = http.send(&method, &path, &headers, "").await;
                assert_eq!(reply.status, status, "{id}");
            }
        }
    }
    http.get("/v1/openapi.json").await.is(200);
}

#[tokio::test]
async fn a_user_does_what_was_granted_and_changes_and_refusals_are_audited() {
    let (mut cluster, http) = node("siblings").await;
    let (_, [ada, _]) = add_users(&cluster, &["read:k", "write:k", "admin:x", "publish"]).await;
    let ada = [("authorization", &*ada)];
    http.send("PUT", &key("a?blind"), &ada, "milk").await.is(200);
    assert_eq!(http.send("GET", &key("a"), &ada, "").await.is(200).body, "milk");
    http.send("PUT", "/v1/keyspaces/x", &ada, r#"{"n": 1}"#).await.is(201);
    let refused =
        http.send("PUT", "/v1/keyspaces/x/keys/a?blind", &ada, "").await.refused(403, "missing_right");
    assert_eq!(refused["missing_right"], json!({ "principal": "ada", "right": "write", "keyspace": "x" }));
    http.send("POST", "/v1/plugins", &ada, "not a module").await.is(400);

    let lines = audited(&mut cluster, "ada");
    let expected = [
        ("merganser.v1.Keyspaces/Create", "done"),
        ("merganser.v1.Kv/Put", "ada lacks the right write:x"),
        ("merganser.v1.Plugins/Upload", "failed"),
    ];
    assert_eq!(lines.len(), expected.len(), "{lines:?}");
    for (line, (call, outcome)) in lines.iter().zip(expected) {
        assert!(line["call"] == call && line["outcome"].as_str().unwrap().starts_with(outcome), "{line}");
        assert!(line["from"].as_str().unwrap().starts_with("127.0.0.1:"), "{line}");
    }
}

/// Creates an authority, and below `root` a directory of certificates for each of `holders`.
pub(super) fn certificates<const N: usize>(root: &Path, holders: [&str; N]) -> [PathBuf; N] {
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    // OpenSSL takes a certificate for self-signed if it has the name of its issuer.
    params.distinguished_name.push(rcgen::DnType::CommonName, "authority");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let authority = params.self_signed(&key).unwrap().pem();
    let issuer = Issuer::new(params, key);
    holders.map(|holder| {
        let mut params = CertificateParams::new(["localhost".into(), "127.0.0.1".into()]).unwrap();
        params.subject_alt_names.push(SanType::URI(format!("merganser://test/{holder}").try_into().unwrap()));
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        let (dir, key) = (root.join(holder), KeyPair::generate().unwrap());
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join("ca.crt"), &authority).unwrap();
        std::fs::write(dir.join("tls.crt"), params.signed_by(&key, &issuer).unwrap().pem()).unwrap();
        std::fs::write(dir.join("tls.key"), key.serialize_pem()).unwrap();
        dir
    })
}

/// Returns the configuration of a client that trusts the authority in `trusted` and presents `shown`.
#[allow(deprecated, reason = "the nodes use `ring` too")]
pub(super) fn tls(trusted: &Path, shown: Option<&Path>) -> Option<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(trusted.join("ca.crt")).unwrap()).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let Some(dir) = shown else { return Some(builder.with_no_client_auth()) };
    let chain = vec![CertificateDer::from_pem_file(dir.join("tls.crt")).unwrap()];
    let key = PrivateKeyDer::from_pem_file(dir.join("tls.key")).unwrap();
    Some(builder.with_client_auth_cert(chain, key).unwrap())
}

#[tokio::test]
async fn with_tls_a_client_needs_a_certificate_of_the_cluster_and_is_the_user_that_it_names() {
    let mut cluster = Cluster::addresses(1);
    let [own, ada, bob] = certificates(cluster.dir.path(), ["node-0", "client/ada", "client/bob"]);
    let [foreign] = certificates(&cluster.dir.path().join("foreign"), ["client/ada"]);
    let mut config = cluster.config(0);
    config.tls.dir = Some(own);
    cluster.nodes[0] = Some(merganser_server::start(config).unwrap());
    assert!(cluster.nodes[0].as_ref().unwrap().serves().await);
    let http = Http::of(&cluster, tls(&ada, Some(&ada))).await;
    http.send("PUT", "/v1/keyspaces/k", &[], r#"{"n": 1, "policy": "lww"}"#).await.is(201);
    let grpc = Client::builder().tls(merganser_client::Tls::read(&ada).unwrap());
    let grpc = grpc.connect([&http.address]).await.unwrap();
    grpc.admin().add_principal(principal("ada", &["read:k", "write:k"])).await.unwrap();

    for http in http.versions() {
        // The certificate rules out DNS rebinding, so the node answers under any name.
        http.send("PUT", &key("a?blind"), &[("host", "proxy.example")], "milk").await.is(200);
        for tls in [None, tls(&ada, None), tls(&ada, Some(&foreign))] {
            let refused = Http { tls, ..http.clone() }.try_send("PUT", &key("a?blind"), &[], "lost").await;
            assert!(refused.is_err(), "{refused:?}");
        }
        let unknown = Http { tls: tls(&ada, Some(&bob)), ..http.clone() };
        unknown.get(&key("a")).await.refused(401, "missing_right");
        // A browser adds the user's certificate to the requests of any page.
        let page = [("origin", "https://page.example")];
        http.send("PUT", &key("a?blind"), &page, "lost").await.refused(403, "cross_origin");
        assert_eq!(http.get(&key("a")).await.is(200).body, "milk");
        http.get("/v1/cluster").await.refused(403, "missing_right");
    }
    drop(grpc);
    let lines = audited(&mut cluster, "ada");
    assert!(lines.last().unwrap()["shown"].as_str().unwrap().starts_with("certificate"), "{lines:?}");
}
