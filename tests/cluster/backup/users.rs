//! Tests that users and their rights reach a new cluster, and that their access tokens do not.

use super::Site;
use serde_json::{Value, json};

#[tokio::test]
async fn users_are_restored_on_request() {
    let (mut site, mut target) = tokio::join!(Site::start(1), Site::start(1));
    site.run("keyspace create carts").await;
    site.client.keyspace("carts").put_blind("ada", "tea").await.unwrap();
    let ada = site.run("user add ada read:*").await;
    let (ada_token, operator_file) =
        (ada["token"].as_str().unwrap(), ada["operator_token_file"].as_str().unwrap());
    site.run(&format!("--token-file {operator_file} user add ben write:carts --without-token")).await;
    assert_eq!(site.run(&format!("--token-file {operator_file} backup create saved")).await["users"], 3);
    site.environment.push(("MERGANSER_TOKEN", ada_token.into()));
    assert_eq!(site.run("backup create saved").await["users"], Value::Null);
    std::fs::rename(site.path("saved"), target.path("saved")).unwrap();

    let advice = "restore-users LOCATION --id 1";
    target.run("keyspace create live").await;
    let restore_keys = "restore-keys saved --keyspace carts --into live --key ada --yes";
    for words in
        ["restore saved", "restore saved --id 1", "restore saved --id 1 --job a --part 0/1", restore_keys]
    {
        let (refusal, _) = target.fails(&format!("backup {words}"), "restore_unprotected", "had users").await;
        assert!(refusal["error"].to_string().contains(advice), "{refusal}");
    }
    assert_eq!(target.run(&format!("backup {restore_keys} --unprotected")).await["created"], 1);
    target.run("backup restore saved --as copy --unprotected").await;
    let (refusal, _) = target.fails("backup restore-users saved", "not_found", "no users").await;
    assert!(refusal["error"].to_string().contains(advice), "{refusal}");
    assert_eq!(target.run("backup restore-users saved --id 1").await["users"][0]["status"], "would be added");
    assert_eq!(target.run("user whoami").await["open"], true);

    let restored = target.run("backup restore-users saved --id 1 --yes").await;
    let column = |result: &Value, field| {
        Value::from_iter(result.as_array().unwrap().iter().map(|it| it[field].clone()))
    };
    assert_eq!(column(&restored["users"], "needs_token"), json!([true, false, false]));
    target.environment.push(("MERGANSER_TOKEN", restored["operator_token"].as_str().unwrap().into()));
    assert_eq!(column(&target.run("user list").await, "rights"), column(&restored["users"], "rights"));
    let again = target.run("backup restore-users saved --id 1 --yes").await;
    assert_eq!(column(&again["users"], "status"), json!(["exists", "exists", "exists"]));

    target.run("backup restore saved").await;

    let renewed = target.run("user renew ada").await;
    target.environment.push(("MERGANSER_TOKEN", ada_token.into()));
    target.fails("get carts ada", "missing_right", "invalid access token").await;
    target.environment.push(("MERGANSER_TOKEN", renewed["token"].as_str().unwrap().into()));
    target.run("get carts ada").await;
}

#[tokio::test]
async fn rights_that_allow_nothing_are_neither_granted_nor_listed() {
    let site = Site::start(1).await;
    site.fails("user add ada read:*,feed:*", "invalid_argument", "`feed:*` cannot be granted").await;
    let added = site.run("user add ada read:*").await;
    let user = format!("--token-file {} user", added["operator_token_file"].as_str().unwrap());
    site.fails(&format!("{user} grant ada approve"), "invalid_argument", "`approve` cannot be granted").await;
    let rights = json!(["read:*", "write:*", "admin:*", "attach:*", "publish", "operator", "metrics"]);
    assert_eq!(site.run(&format!("{user} list")).await[1]["rights"], rights);
}

#[tokio::test]
async fn a_first_grant_to_anyone_names_the_command_that_works() {
    let site = Site::start(1).await;
    site.fails("user grant anyone read:*", "not_found", "merganser user add anyone").await;
}

#[tokio::test]
async fn users_of_a_later_backup_protect_an_earlier_one() {
    let (site, target) = tokio::join!(Site::start(1), Site::start(1));
    site.run("keyspace create carts").await;
    site.run("backup create saved").await;
    let ada = site.run("user add ada read:*").await;
    std::fs::write(site.path("ada"), ada["token"].as_str().unwrap()).unwrap();
    let saved = site.path("saved");
    let restore = format!("backup restore {} --id 1", saved.display());
    for (token_file, advice) in
        [("ada", "user add"), (ada["operator_token_file"].as_str().unwrap(), "--id 3")]
    {
        site.run(&format!("--token-file {token_file} backup create saved")).await;
        let (refusal, _) = target.fails(&restore, "restore_unprotected", "had users").await;
        assert!(refusal["error"].to_string().contains(advice), "{refusal}");
    }
    target.run(&format!("{restore} --unprotected")).await;
}
