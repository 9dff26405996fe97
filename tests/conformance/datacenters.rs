//! Scenarios with several datacenters: which nodes a client uses, and the levels and copies that it sends.

use crate::{
    cluster::{connect, executable},
    driver::{CLIENTS, Driver, Key, with},
    eventually,
    script::{Answer, Script},
};
use anyhow::{Result, ensure};
use futures::future::join_all;
use merganser_examples::local::LocalCluster;
use merganser_proto::v1::quorum::{Kind, Level};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tokio::net::TcpSocket;

const ATTEMPTS: usize = 6;

fn ada() -> Key {
    Key::new("carts", "ada")
}

/// Returns the command that connects to some of the scripted nodes.
fn connect_to(script: &Script, seeds: &[usize], options: Value) -> Value {
    let addresses: Vec<&String> = seeds.iter().map(|seed| &script.addresses[*seed]).collect();
    let fields = json!({"addresses": addresses, "follow_topology": true, "attempts_max": ATTEMPTS});
    script.connect_command(with(fields, options))
}

/// Returns a socket that is bound but does not listen, and so refuses connections, and its address.
fn refusing() -> Result<(TcpSocket, String)> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    let address = socket.local_addr()?.to_string();
    Ok((socket, address))
}

fn nodes_seen(script: &Script) -> BTreeSet<usize> {
    script.seen().iter().map(|seen| seen.node).collect()
}

/// Sends requests of every kind, and then some that every node refuses. Only `local` may receive any, and each
/// of those must.
async fn uses_exactly(driver: &mut Driver, script: &Script, local: &[usize]) -> Result<()> {
    let local = BTreeSet::from_iter(local.iter().copied());
    let batch = json!({"op": "batch_write", "keyspace": "carts", "items": [{"key": "ada", "value": "milk"}]});
    script.answer([]);
    same!(driver.ok(batch.clone()).await?["items"][0].get("error"), None::<&Value>);
    for key in 0..8 {
        driver.ok(Key::new("carts", key.to_string()).put("milk", "blind")).await?;
    }
    driver.ok(ada().op("watch", json!({}))).await?;
    driver.ok(json!({"op": "events"})).await?;
    let mut used = nodes_seen(script);
    // A client may learn in the background where its other seeds are.
    eventually(async || {
        for command in [ada().get(), ada().apply("+1"), batch.clone()] {
            // A client may send a batch once before it counts the attempts of its items.
            script.answer(vec![Answer::failure("not_serving"); ATTEMPTS + 1]);
            let reply = driver.send(&command).await?;
            used.extend(nodes_seen(script));
            let error = reply.get("error").unwrap_or(&reply["ok"]["items"][0]["error"]);
            ensure!(error == "not_serving" || error == "unavailable" || !used.is_subset(&local), "{reply}");
        }
        ensure!(used.is_superset(&local), "only {used:?} of {local:?} were tried");
        Ok(())
    })
    .await?;
    same!(used, local);
    Ok(())
}

pub(crate) async fn levels_reach_the_node(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    for (name, level) in [
        ("local_one", Level::LocalOne),
        ("local_quorum", Level::LocalQuorum),
        ("each_quorum", Level::EachQuorum),
    ] {
        script.answer([]);
        driver.ok(ada().with(json!({"read": name})).get()).await?;
        driver.ok(ada().with(json!({"write": name})).put("milk", "blind")).await?;
        let [get, put] = script.exactly()?;
        let sent = [get.get()?.read, put.put()?.write].map(|quorum| quorum.and_then(|quorum| quorum.kind));
        same!(sent, [Some(Kind::Level(level.into())); 2]);
    }
    Ok(())
}

pub(crate) async fn copies_make_the_round_trip(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    let copies = json!([{"datacenter": "us", "n": 2}, {"datacenter": "eu", "n": 3}]);
    let create = json!({"op": "create_keyspace", "name": "carts", "policy": "lww", "copies": copies});
    same!(driver.ok(create).await?["copies"], copies);
    Ok(())
}

pub(crate) async fn a_named_datacenter_is_found(driver: &mut Driver, script: &Script) -> Result<()> {
    script.place(["us", "eu", "eu"], None);
    // Finding it takes none of a request's attempts.
    driver.ok(connect_to(script, &[0], json!({"local_datacenter": "eu", "attempts_max": 1}))).await?;
    driver.ok(ada().put("milk", "blind")).await?;
    ensure!(!nodes_seen(script).contains(&0), "the seed received the request");
    for seeds in [&[0][..], &[1, 0]] {
        driver.ok(connect_to(script, seeds, json!({"local_datacenter": "eu"}))).await?;
        uses_exactly(driver, script, &[1, 2]).await?;
    }
    Ok(())
}

pub(crate) async fn the_first_datacenter_is_kept(driver: &mut Driver, script: &Script) -> Result<()> {
    script.place(["us", "eu", "us"], None);
    for (seeds, local) in [([0, 1, 2], &[0, 2][..]), ([1, 0, 2], &[1])] {
        driver.ok(connect_to(script, &seeds, json!({}))).await?;
        uses_exactly(driver, script, local).await?;
    }
    Ok(())
}

pub(crate) async fn seeds_serve_if_advertised_addresses_fail(
    driver: &mut Driver,
    script: &Script,
) -> Result<()> {
    let (_socket, address) = refusing()?;
    script.place(["us", "eu", "us"], Some(&address));
    for (options, local) in [(json!({}), &[0, 2][..]), (json!({"local_datacenter": "eu"}), &[1])] {
        driver.ok(connect_to(script, &[0, 1, 2], options)).await?;
        uses_exactly(driver, script, local).await?;
    }
    Ok(())
}

pub(crate) async fn an_unreachable_datacenter_is_not_left(
    driver: &mut Driver,
    script: &Script,
) -> Result<()> {
    let (_socket, refused) = refusing()?;
    // The second address leads back to the wrong datacenter.
    for address in [&refused, &script.addresses[0], "not an address"] {
        script.place(["us", "eu", "eu"], Some(address));
        let connect = connect_to(script, &[0], json!({"local_datacenter": "eu", "attempts_max": 2}));
        same!(driver.code_after(connect, ada().put("milk", "blind")).await?, "unavailable");
    }
    script.exactly::<0>().map(drop)
}

pub(crate) async fn an_unknown_datacenter_is_refused(driver: &mut Driver, script: &Script) -> Result<()> {
    for (datacenters, known) in [(["us", "eu", "eu"], "eu, us"), (["default"; 3], "default")] {
        script.place(datacenters, None);
        let mut reply = driver.send(&connect_to(script, &[0], json!({"local_datacenter": "ap"}))).await?;
        if reply.get("ok").is_some() {
            reply = driver.send(&ada().put("milk", "blind")).await?;
        }
        same!(reply["error"], "unknown_datacenter");
        let message = reply["message"].to_string();
        ensure!(message.contains("`ap`") && message.contains(known), "{message}");
    }
    same!(driver.code(connect_to(script, &[0], json!({"local_datacenter": ""}))).await?, "invalid_argument");
    script.exactly::<0>().map(drop)
}

pub(crate) async fn the_default_datacenter_can_be_named(driver: &mut Driver, script: &Script) -> Result<()> {
    driver.ok(connect_to(script, &[0], json!({"local_datacenter": "default"}))).await?;
    uses_exactly(driver, script, &[0, 1, 2]).await
}

/// A local level works only where the keyspace has copies, which shows the datacenter that a request reached.
async fn check_real_datacenters(driver: &mut Driver, cluster: &LocalCluster) -> Result<()> {
    let us = cluster.nodes().iter().filter(|node| node.name.starts_with("us")).map(|node| &node.client);
    let through_us = with(connect(cluster), json!({"addresses": Vec::from_iter(us)}));
    driver.ok(with(through_us.clone(), json!({"local_datacenter": "eu"}))).await?;
    let [in_eu, in_both] = ["eu", "both"].map(|suffix| format!("{}-{suffix}", driver.client));
    let (eu, us) = (json!({"datacenter": "eu", "n": 2}), json!({"datacenter": "us", "n": 1}));
    for (name, copies) in [(&in_eu, json!([eu])), (&in_both, json!([eu, us]))] {
        let create = json!({"op": "create_keyspace", "name": name, "policy": "lww", "copies": copies});
        same!(driver.ok(create).await?["copies"], copies);
    }
    let in_eu = Key::new(&in_eu, "ada").with(json!({"read": "local_one", "write": "local_quorum"}));
    let in_both = Key::new(&in_both, "ada").with(json!({"read": "local_quorum", "write": "each_quorum"}));
    for key in [&in_eu, &in_both] {
        eventually(async || driver.ok(key.put("milk", "blind")).await).await?;
        same!(driver.ok(key.get()).await?["values"], json!(["milk"]));
    }

    driver.ok(through_us.clone()).await?;
    same!(driver.ok(in_both.get()).await?["values"], json!(["milk"]));
    same!(driver.code(in_eu.get()).await?, "invalid_argument");
    let unknown = with(through_us, json!({"local_datacenter": "ap"}));
    same!(driver.code_after(unknown, in_both.get()).await?, "unknown_datacenter");
    Ok(())
}

#[tokio::test]
#[ignore = "long: needs the clients in other languages"]
async fn two_real_datacenters_with_all_clients() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let cluster =
        LocalCluster::start_with(&executable(), directory.path(), &["--datacenters", "eu=2,us=1"]).await?;
    let mut failures = Vec::new();
    for mut driver in join_all(CLIENTS.map(Driver::start)).await.into_iter().flatten() {
        let result = check_real_datacenters(&mut driver, &cluster).await;
        failures.extend(result.err().map(|error| format!("{}: {error:#}", driver.client)));
    }
    cluster.stop().await?;
    ensure!(failures.is_empty(), "\n{}", failures.join("\n"));
    Ok(())
}
