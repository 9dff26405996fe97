//! Tests of access checks against a catalog, and of the audit records. `tests/cluster` tests the gRPC layer.

use super::*;
use crate::base::config;
use merganser_core::base::id::NodeId;
use merganser_core::model::catalog::Grant;
use merganser_core::model::version::Stamp;
use serde_json::json;
use tonic::Code;

const NOW_MS: u64 = 1_000;

fn principal(name: &str, rights: &[&str], tokens: &[(&str, Option<u64>)]) -> Principal {
    let token = |(text, expires_ms): &(&str, _)| AccessToken {
        hash: TokenHash::of(text.as_bytes()),
        expires_ms: *expires_ms,
    };
    Principal {
        name: name.into(),
        tokens: tokens.iter().map(token).collect(),
        grants: rights.iter().map(|right| right.parse::<Grant>().unwrap()).collect(),
    }
}

fn catalog(counter: u64, principals: Vec<Principal>) -> Catalog {
    let revision = Revision { counter, stamp: Stamp::default(), node: NodeId(1) };
    let by_name = principals.into_iter().map(|principal| (principal.name.clone(), principal)).collect();
    Catalog { principals: Some(Principals { revision, by_name }), ..Catalog::default() }
}

fn access(principals: Vec<Principal>, audit: Option<Audit>) -> Arc<Access> {
    let access = Access::new(|| Duration::from_millis(NOW_MS), audit, Arc::default());
    access.follow(&catalog(1, principals));
    Arc::new(access)
}

fn with_header(access: &Arc<Access>, authorization: &str) -> Requester {
    let headers = HeaderMap::from_iter([(AUTHORIZATION, authorization.parse().unwrap())]);
    access.requester("a.B/C", &headers, Some(&Caller::at(([10, 0, 0, 9], 4_000).into())))
}

fn with_certificate(access: &Arc<Access>, holder: Holder) -> Requester {
    let identity = Identity { cluster: "shop".into(), holder };
    Requester { credential: Credential::Certificate(Arc::new(identity)), ..with_header(access, "") }
}

fn with_nothing(access: &Arc<Access>) -> Requester {
    access.requester("a.B/C", &HeaderMap::new(), None)
}

#[test]
fn rights_follow_the_presented_credential() {
    let access = access(
        vec![
            principal("ada", &["read:carts", "metrics"], &[("new", None), ("old", Some(NOW_MS))]),
            principal("bob", &["write:*"], &[("soon", Some(NOW_MS + 1))]),
            principal(ANYONE, &["read:public"], &[]),
        ],
        None,
    );
    let rows = [
        (with_header(&access, "Bearer new"), Right::Read, "carts", true),
        (with_header(&access, "bearer  new"), Right::Read, "carts", true),
        (with_header(&access, "Bearer new"), Right::Write, "carts", false),
        (with_header(&access, "Bearer new"), Right::Metrics, "", true),
        (with_header(&access, "Bearer new"), Right::Operator, "", false),
        (with_header(&access, "Bearer new"), Right::Read, "public", true),
        (with_header(&access, "Bearer old"), Right::Read, "carts", false),
        (with_header(&access, "Bearer soon"), Right::Write, "carts", true),
        (with_header(&access, "Basic new"), Right::Read, "carts", false),
        (with_header(&access, "new"), Right::Read, "carts", false),
        (with_nothing(&access), Right::Read, "public", true),
        (with_nothing(&access), Right::Read, "carts", false),
        (with_certificate(&access, Holder::Client("ada".into())), Right::Read, "carts", true),
        (with_certificate(&access, Holder::Client("eve".into())), Right::Read, "carts", false),
        (with_certificate(&access, Holder::Node("ada".into())), Right::Read, "carts", false),
        (with_certificate(&access, Holder::Node("a".into())), Right::Operator, "", true),
    ];
    for (requester, right, keyspace, may) in rows {
        assert_eq!(
            requester.may(right, keyspace).is_ok(),
            may,
            "{:?} {right:?} {keyspace}",
            requester.credential
        );
    }
}

#[test]
fn a_refusal_names_the_right_and_who_lacks_it() {
    let access = access(vec![principal("ada", &[], &[("t", None)])], None);
    let missing = with_header(&access, "Bearer t").may(Right::Write, &"x".repeat(5_000)).unwrap_err();
    assert_eq!((missing.principal.as_str(), missing.right), ("ada", Right::Write));
    assert_eq!(missing.keyspace.len(), KEYSPACE_CHARS_MAX);
    for (requester, why) in [
        (with_header(&access, "Bearer x"), "invalid access token"),
        (with_nothing(&access), "authentication required"),
        (with_certificate(&access, Holder::Client("eve".into())), "the certificate matches no user"),
    ] {
        let status = requester.require_authentication(None).unwrap_err();
        assert!(status.code() == Code::Unauthenticated && status.message().starts_with(why), "{status:?}");
    }
    assert_eq!(access.metrics.requests_refused_right.get(), 4);
}

#[test]
fn an_anonymous_caller_has_only_granted_rights() {
    let access = Arc::new(Access::new(|| Duration::ZERO, None, Arc::default()));
    let caller = Caller::anonymous(([10, 0, 0, 9], 4_000).into());
    let admit = || {
        let version = tonic::codegen::http::Version::HTTP_2;
        access
            .admit("/merganser.v1.Kv/Get", version, &HeaderMap::new(), Some(&caller))
            .err()
            .map(|it| it.code())
    };
    assert_eq!(admit(), Some(Code::ResourceExhausted), "a client tries another node");
    access.mark_joined();
    assert_eq!(admit(), Some(Code::Unauthenticated));
    let requester = access.requester("a.B/C", &HeaderMap::new(), Some(&caller));
    assert!(!requester.has(Right::Read, "public") && !requester.has_anywhere(Right::Read));
    requester.may(Right::Metrics, "").unwrap_err();
    access.follow(&catalog(1, vec![principal(ANYONE, &["read:public"], &[])]));
    assert_eq!(admit(), None);
    assert!(requester.has(Right::Read, "public") && !requester.has(Right::Write, "public"));
}

#[test]
fn new_catalog_applies_to_requests_in_flight() {
    let access = Arc::new(Access::new(|| Duration::ZERO, None, Arc::default()));
    let (before, requester) = (Instant::now(), with_header(&access, "Bearer t"));
    assert!(access.is_open() && access.was_open(before) && requester.has(Right::Write, "carts"));
    access.follow(&catalog(1, vec![principal("ada", &["read:*"], &[("t", None)])]));
    assert!(access.was_open(before) && !access.was_open(Instant::now()));
    assert!(requester.has(Right::Read, "carts") && !requester.has(Right::Write, "carts"));
    access.follow(&catalog(2, Vec::new()));
    assert!(!requester.has(Right::Read, "carts") && !access.is_open());
}

#[tokio::test]
async fn changes_and_refusals_are_in_the_audit_log_and_tokens_are_not() {
    let dir = tempfile::tempdir().unwrap();
    let audit = Audit::start(&config::Audit::default(), dir.path(), "a").unwrap();
    let access = access(vec![principal("ada", &[], &[("secret", None)])], Some(audit));
    let requester = with_header(&access, "Bearer secret");
    let what = || json!({ "keyspace": "carts" });
    requester.change(what(), async { Ok(()) }).await.unwrap();
    let refused: Result<(), Status> = Err(Status::aborted("the key secret has changed"));
    requester.change(what(), async { refused }).await.unwrap_err();
    drop(
        tokio::time::timeout(
            Duration::ZERO,
            requester.change(what(), std::future::pending::<Result<(), _>>()),
        )
        .await,
    );
    requester.may(Right::Write, "carts").unwrap_err();
    drop((requester, access));

    let text = std::fs::read_to_string(dir.path().join("audit.log")).unwrap();
    assert!(!text.contains("secret"), "{text}");
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let outcomes: Vec<&str> = lines.iter().filter_map(|line| line["outcome"].as_str()).collect();
    let unknown = "unknown: the client disconnected first";
    assert_eq!(outcomes, ["done", "failed: Aborted", unknown, "ada lacks the right write:carts"]);
    let shown = format!("token {}", TokenHash::of(b"secret"));
    for line in &lines {
        let told = [&line["who"], &line["shown"], &line["from"], &line["call"], &line["node"]];
        assert_eq!(told, ["ada", shown.as_str(), "10.0.0.9:4000", "a.B/C", "a"]);
        assert!(line["at"].as_str().is_some_and(|at| at.ends_with('Z')), "{line}");
    }
    assert_eq!((&lines[0]["what"], &lines[3]["what"]), (&what(), &Value::Null));
}
