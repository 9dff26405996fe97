//! Shopping carts whose conflicts the store resolves: with a built-in set type, and with a custom plugin.
//!
//! The plugin is the one that `merganser plugin new` generates (`plugin-sdk/template/resolver`). The example
//! uploads the prebuilt module from this repository.

use super::{ensure_keyspace, wait_for_plugin};
use anyhow::ensure;
use merganser_client::{Client, Resolution};

const PLUGIN: &[u8] = include_bytes!("../../plugins/artifacts/template-cart.wasm");

/// The final contents of the two carts, as JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Carts {
    /// The cart that is stored as an `or-set`.
    pub set: String,
    /// The cart that the plugin resolved.
    pub resolved: String,
}

/// Runs the example.
pub async fn run(client: &Client) -> anyhow::Result<Carts> {
    Ok(Carts { set: as_a_set(client).await?, resolved: by_a_plugin(client).await? })
}

/// Changes a set through operations. The store knows how to merge them, so there is no conflict to resolve.
async fn as_a_set(client: &Client) -> anyhow::Result<String> {
    ensure_keyspace(&client.admin(), "cart-sets", "lattice:or-set").await?;
    wait_for_plugin(&client.admin(), "cart-sets").await?;
    let carts = client.keyspace("cart-sets");
    carts.apply("ada", r#"{"add":["milk","tea"]}"#).await?;
    let (removed, added) =
        tokio::join!(carts.apply("ada", r#"{"remove":"milk"}"#), carts.apply("ada", r#"{"add":"eggs"}"#));
    removed.and(added)?;
    let set = carts.query("ada", "").await?;
    let set = String::from_utf8(set.result.to_vec())?;
    println!("as a set: {set}");
    Ok(set)
}

/// Stores the cart as the application's own JSON document. A plugin tells the store how to merge concurrent
/// versions.
async fn by_a_plugin(client: &Client) -> anyhow::Result<String> {
    let admin = client.admin();
    let uploaded = admin.upload_plugin("example-cart", PLUGIN, |_| {}).await?;
    ensure!(uploaded.waiting.is_empty(), "every node holds the plugin");
    ensure_keyspace(&admin, "carts-by-plugin", "resolver:example-cart").await?;
    wait_for_plugin(&admin, "carts-by-plugin").await?;
    let carts = client.keyspace("carts-by-plugin");

    let mut cart = carts.get("ada").await?;
    cart.put(r#"{"milk":1}"#).await?;
    let (mut phone, mut laptop) = (cart.clone(), cart);
    phone.put(r#"{"milk":1,"tea":2}"#).await?;
    laptop.put(r#"{"milk":2}"#).await?;

    let mut seen = carts.get("ada").await?;
    ensure!(
        matches!(seen.resolution(), Resolution::Resolved { .. }),
        "the plugin resolves the siblings on read"
    );
    let settled = String::from_utf8(seen.value()?.map(|value| value.to_vec()).unwrap_or_default())?;
    println!("by the plugin: {settled}");

    // A put after that read replaces both versions, so the application need not know about them.
    seen.put("{}").await?;
    ensure!(carts.get_siblings("ada").await?.siblings().len() == 1, "the put covers all that was shown");
    Ok(settled)
}
