//! Puts, gets, updates and deletes a key, without any conflicts.
//!
//! The example leaves only its keyspace behind.

use super::ensure_keyspace;
use anyhow::ensure;
use merganser_client::{Client, State};

/// Runs the example.
pub async fn run(client: &Client) -> anyhow::Result<()> {
    ensure_keyspace(&client.admin(), "quickstart", "siblings").await?;
    let greetings = client.keyspace("quickstart");

    // An entry is the result of a read, together with its causal context.
    let mut greeting = greetings.get("hello").await?;
    let written = greeting.put("world").await?;
    println!("written as {:?}, acknowledged by {}", written.dot, written.acks.replicas.join(", "));

    // The entry keeps the context of its own write, so the next one needs no read in between.
    greeting.put("whole world").await?;
    let seen = greetings.get("hello").await?;
    println!("hello {}", String::from_utf8_lossy(seen.value()?.map_or(b"", |value| value)));
    ensure!(seen.value()?.is_some_and(|value| value == "whole world"), "the second put replaces the first");

    greeting.delete().await?;
    let gone = greetings.get("hello").await?;
    ensure!(gone.state() != State::Found, "a delete removes what its context covers");
    println!("deleted");
    Ok(())
}
