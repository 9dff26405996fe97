//! Two concurrent writers, and a reader that resolves their conflict in application code.
//!
//! For a plugin that does this for every reader, see `shopping_cart`.

use super::ensure_keyspace;
use anyhow::ensure;
use merganser_client::{Client, Sibling};
use std::collections::BTreeSet;

/// Runs the example, and returns the key's final value.
pub async fn run(client: &Client) -> anyhow::Result<String> {
    ensure_keyspace(&client.admin(), "guests", "siblings").await?;
    let parties = client.keyspace("guests");

    let mut party = parties.get("friday").await?;
    party.put("ada").await?;

    // Both writers read the same list, and each adds a name to it.
    let mut laptop = parties.get("friday").await?;
    let mut phone = parties.get("friday").await?;
    laptop.put("ada, ben").await?;
    let late = phone.put("ada, cleo").await?;
    println!("the second write is one of {} siblings: its reply already shows the conflict", late.siblings);

    // Neither overwrote the other, because neither had seen the other.
    let mut both = parties.get("friday").await?;
    ensure!(both.value().is_err(), "there is no single value to show");
    for version in both.siblings() {
        println!("  version: {}", text(version));
    }

    // A put with the context of that read replaces exactly the versions that the read returned.
    let names: BTreeSet<String> = both
        .siblings()
        .iter()
        .flat_map(|version| text(version).split(", ").map(String::from).collect::<Vec<_>>())
        .collect();
    let resolved = names.into_iter().collect::<Vec<_>>().join(", ");
    both.put(resolved).await?;

    let after = parties.get("friday").await?;
    let resolved =
        after.value()?.map(|value| String::from_utf8_lossy(value).into_owned()).unwrap_or_default();
    println!("resolved: {resolved}");
    Ok(resolved)
}

fn text(version: &Sibling) -> String {
    version.value().map(|value| String::from_utf8_lossy(value).into_owned()).unwrap_or_default()
}
