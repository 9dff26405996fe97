//! The code of docs/how-to/write-an-application.md.

use futures::TryStreamExt as _;
use merganser_client::{Client, Error, WatchEvent, Written, proto::KeyspaceSettings};
use serde_json::{Value, json};

/// Creates the keyspaces unless they exist.
pub async fn create_keyspaces(db: &Client) -> Result<(), Error> {
    for (name, policy) in [("shop-carts", "json-merge"), ("shop-sales", "pn-counter")] {
        let settings = KeyspaceSettings { policy: policy.into(), ..Default::default() };
        db.admin().ensure_keyspace(name, settings).await?;
    }
    Ok(())
}

/// Adds one of an item to a user's cart.
pub async fn add_item(db: &Client, user: &str, item: &str) -> Result<Written, Error> {
    let document = db.keyspace("shop-carts").document(user).on_conflict(|siblings| Ok(unite(&siblings)));
    let edit = |cart: &mut Value| {
        cart[item] = json!(cart[item].as_u64().unwrap_or(0) + 1);
        Ok(())
    };
    document.update(edit).await
}

/// Returns a cart with the largest quantity of each item.
pub fn unite(siblings: &[Value]) -> Value {
    let mut united = json!({});
    for cart in siblings.iter().filter_map(Value::as_object) {
        for (item, quantity) in cart {
            united[item] = json!(united[item].as_u64().max(quantity.as_u64()));
        }
    }
    united
}

/// Counts one sale of an item.
pub async fn count_sale(db: &Client, item: &str) -> Result<Written, Error> {
    db.keyspace("shop-sales").apply(item, "+1").await
}

/// Retries a write if its outcome is unknown.
pub async fn confirm(result: Result<Written, Error>) -> Result<Written, Error> {
    match result {
        Err(Error::Uncertain(write)) => write.retry().await,
        known => known,
    }
}

/// Shows a user's cart and its changes, until the future is dropped.
pub async fn watch_cart(db: &Client, user: &str, mut show: impl FnMut(Value)) -> anyhow::Result<()> {
    let mut siblings: Vec<Value> = Vec::new();
    let mut events = db.keyspace("shop-carts").watch(user).events();
    while let Some(event) = events.try_next().await? {
        match event {
            WatchEvent::Changed(entry) => {
                siblings.clear();
                for value in entry.siblings().iter().filter_map(|version| version.value()) {
                    siblings.push(serde_json::from_slice(value)?);
                }
            }
            WatchEvent::Reset | WatchEvent::Removed { .. } => siblings.clear(),
            WatchEvent::Synced { .. } => show(unite(&siblings)),
            WatchEvent::Interrupted(_) => {}
        }
    }
    Ok(())
}
