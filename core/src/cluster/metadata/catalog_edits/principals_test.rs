//! Tests of concurrent changes to users through several nodes.

use super::keyspaces_test::{agreed, ask, create, is_done, one, replies, send};
use crate::model::catalog::{
    ANYONE, AccessToken, FIRST_OPERATOR, Grant, Policy, Principal, Right, Settings, TokenHash,
};
use crate::protocol::admin::{AdminProblem, AdminReply, AdminRequest, PrincipalChange};
use crate::scenario::*;
use std::collections::{BTreeMap, BTreeSet};

fn token(text: &str) -> AccessToken {
    AccessToken { hash: TokenHash::of(text.as_bytes()), expires_ms: None }
}

fn grants(rights: &[&str]) -> BTreeSet<Grant> {
    rights.iter().map(|right| right.parse().unwrap()).collect()
}

fn change(name: &str, change: PrincipalChange) -> AdminRequest {
    AdminRequest::ChangePrincipal { name: name.into(), change }
}

fn add(name: &str, rights: &[&str]) -> AdminRequest {
    let (token, first_operator) = (Some(token(name)), Some(token("file")));
    change(name, PrincipalChange::Add { grants: grants(rights), token, first_operator })
}

fn set(name: &str, grant: &[&str], revoke: &[&str]) -> AdminRequest {
    change(name, PrincipalChange::Set { grant: grants(grant), revoke: grants(revoke) })
}

fn remove(name: &str) -> AdminRequest {
    change(name, PrincipalChange::Remove)
}

fn principals(cluster: &Cluster) -> BTreeMap<String, Principal> {
    agreed(cluster).principals.as_ref().map(|known| known.by_name.clone()).unwrap_or_default()
}

fn operators(cluster: &Cluster) -> Vec<String> {
    let all = principals(cluster).into_values();
    all.filter(|principal| principal.may(Right::Operator, "")).map(|principal| principal.name).collect()
}

#[test]
fn with_the_first_principal_comes_an_operator_and_with_the_second_none() {
    let mut cluster = Cluster::new(3);
    let AdminReply::Principals(view) = ask(&mut cluster, 0, add("ada", &["read:*"])) else {
        panic!("refused")
    };
    assert_eq!((view.principals.len(), view.ready.len(), view.waiting.len()), (2, 3, 0));
    assert!(is_done(&ask(&mut cluster, 1, add("bob", &["read:*"]))));
    let all = principals(&cluster);
    assert_eq!(all.keys().collect::<Vec<_>>(), ["ada", "bob", FIRST_OPERATOR]);
    assert_eq!(
        (all[FIRST_OPERATOR].tokens.clone(), &all[FIRST_OPERATOR].grants),
        (vec![token("file")], &Grant::all())
    );
    assert_eq!(operators(&cluster), [FIRST_OPERATOR]);

    let mut cluster = Cluster::new(3);
    assert!(is_done(&ask(&mut cluster, 0, add(FIRST_OPERATOR, &["read:*"]))));
    assert_eq!(principals(&cluster)[FIRST_OPERATOR].tokens, [token(FIRST_OPERATOR), token("file")]);
    assert_eq!(operators(&cluster), [FIRST_OPERATOR]);
}

#[test]
fn of_two_concurrent_first_principals_one_is_refused_as_unverified() {
    for (a, b) in [(0, 1), (2, 0), (1, 1)] {
        let mut cluster = Cluster::new(3);
        send(&mut cluster, a, add("ada", &["read:*"]));
        send(&mut cluster, b, add("eve", &["operator"]));
        let replies = replies(&mut cluster);
        assert_eq!(replies.iter().filter(|reply| is_done(reply)).count(), 1, "{replies:?}");
        assert!(replies.contains(&AdminReply::Failed(AdminProblem::Unverified)), "{replies:?}");
        assert_eq!(principals(&cluster).len(), 2);
    }
}

#[test]
fn through_a_node_that_has_not_heard_of_principals_nobody_changes_anything() {
    for request in [add("eve", &["operator"]), create("x", Settings::new(Policy::Siblings))] {
        let mut cluster = Cluster::new(3);
        cluster.keyspace("first", Policy::Siblings);
        cluster.isolate(2);
        assert!(is_done(&ask(&mut cluster, 0, add("ada", &["read:*"]))));
        cluster.blocked_links.clear();
        send(&mut cluster, 2, request);
        let replies = replies(&mut cluster);
        assert!(!replies.iter().any(is_done), "{replies:?}");
        assert!(agreed(&cluster).keyspaces.len() == 1 && principals(&cluster).len() == 2);
    }
}

#[test]
fn there_is_always_an_operator_whatever_two_of_them_do_at_once() {
    for (a, b) in [(0, 1), (1, 2), (2, 0), (1, 1)] {
        let mut cluster = Cluster::new(3);
        assert!(is_done(&ask(&mut cluster, 0, add("ada", &["operator"]))));
        send(&mut cluster, a, remove("ada"));
        send(&mut cluster, b, set(FIRST_OPERATOR, &[], &["operator"]));
        let replies = replies(&mut cluster);
        assert_eq!(replies.iter().filter(|reply| is_done(reply)).count(), 1, "{replies:?}");
        assert_eq!(operators(&cluster).len(), 1);
    }
}

#[test]
fn changes_that_cannot_be_say_why() {
    let mut cluster = Cluster::new(1);
    assert!(is_done(&ask(&mut cluster, 0, add("ada", &["read:*"]))));
    let renewal = |former_until_ms| PrincipalChange::Renew { token: token("new"), former_until_ms };
    let nobody = PrincipalChange::Add { grants: grants(&["read:public"]), token: None, first_operator: None };
    assert!(is_done(&ask(&mut cluster, 0, change(ANYONE, nobody))));
    let rows = [
        (add("ada", &[]), "already exists"),
        (add("-x", &[]), "must be 1 to 64 letters"),
        (remove("eve"), "there is no principal"),
        (change("eve", renewal(None)), "there is no principal"),
        (set("ada", &[], &["read:carts"]), "was not granted read:carts; its grants are: read:*"),
        (remove(FIRST_OPERATOR), "the last operator"),
        (set(ANYONE, &["operator"], &[]), "is everybody"),
        (change(ANYONE, renewal(None)), "is everybody"),
    ];
    for (request, expected) in rows {
        match ask(&mut cluster, 0, request) {
            AdminReply::Failed(problem) => assert!(problem.to_string().contains(expected), "{problem}"),
            done => panic!("{expected}: {done:?}"),
        }
    }
}

#[test]
fn a_new_token_ends_the_former_at_once_or_in_a_while() {
    let mut cluster = Cluster::new(1);
    assert!(is_done(&ask(&mut cluster, 0, add("ada", &["read:*"]))));
    let mut renew = |text, former_until_ms| {
        let renewal = PrincipalChange::Renew { token: token(text), former_until_ms };
        assert!(is_done(&ask(&mut cluster, 0, change("ada", renewal))));
        principals(&cluster)["ada"].tokens.clone()
    };
    assert_eq!(renew("2", Some(7)), [token("2"), AccessToken { expires_ms: Some(7), ..token("ada") }]);
    assert_eq!(renew("3", Some(9)), [token("3"), AccessToken { expires_ms: Some(9), ..token("2") }]);
    assert_eq!(renew("4", None), [token("4")]);
}

#[test]
fn operators_of_a_closed_cluster_still_change_everything_else() {
    let mut cluster = Cluster::new(3);
    assert!(is_done(&ask(&mut cluster, 0, add("ada", &["admin:*"]))));
    let view = one(ask(&mut cluster, 1, create("x", Settings::new(Policy::Siblings))));
    assert_eq!((view.entry.name.as_str(), view.waiting.len()), ("x", 0));
}
