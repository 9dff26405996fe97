//! Scenarios on scripted nodes: requests that wait for earlier ones.

use crate::{
    driver::{Driver, Key},
    script::{Answer, Script, found},
};
use anyhow::{Result, ensure};
use merganser_proto::v1::GetReply;
use serde_json::json;

fn ada() -> Key {
    Key::new("carts", "ada")
}

pub(crate) async fn an_entry_confirms_its_last_write(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({"attempts_max": 1})).await?;
    driver.ok(ada().get()).await?;
    script.answer(["lost_reply", "lost_reply"].map(Answer::failure));
    same!(driver.code(ada().put("1", "entry")).await?, "uncertain");
    same!(driver.code(ada().put("2", "entry")).await?, "unavailable");
    driver.ok(ada().put("3", "entry")).await?;
    let [first, failed, confirmed, next] = script.exactly()?;
    for retry in [failed.put()?, confirmed.put()?] {
        ensure!(retry.request_id == first.put()?.request_id && retry.retry_of_ms_ago > 0, "{retry:?}");
    }
    same!([&next.put()?.value, &next.put()?.context], ["3", "w3"]);

    for (refusal, code) in [("forgotten", "changed"), ("changed", "changed"), ("too_large", "too_large")] {
        driver.ok(ada().get()).await?;
        script.answer(["lost_reply", refusal].map(Answer::failure));
        same!(driver.code(ada().put("4", "entry")).await?, "uncertain");
        same!(driver.code(ada().delete("entry")).await?, code);
        same!(script.exactly::<2>()?[1].put()?.value, "4");
        driver.ok(ada().put("5", "entry")).await?;
        same!(script.exactly::<3>()?[2].put()?.value, "5");
    }

    // In an atomic keyspace, nothing is retried.
    let read = GetReply { atomic: true, ..found(&[], "read") };
    script.answer([Answer::Get(read), Answer::failure("lost_reply")]);
    driver.ok(ada().get()).await?;
    same!(driver.code(ada().put("6", "entry")).await?, "uncertain");
    driver.ok(ada().put("7", "entry")).await?;
    let [_, first, second] = script.exactly()?;
    same!(second.put()?.context, first.put()?.context);
    Ok(())
}

pub(crate) async fn a_burst_takes_turns(driver: &mut Driver, script: &Script) -> Result<()> {
    const BURST: u64 = 40;
    let burst = ada().op("increments", json!({"count": BURST, "concurrency": BURST}));
    script.connect(driver, json!({"in_flight_max": 2})).await?;
    same!(driver.ok(burst.clone()).await?["acknowledged"], BURST);

    // While no node answers, the waiting requests fail without having been sent.
    script.connect(driver, json!({"in_flight_max": 2, "attempts_max": 1, "timeout_ms": 1000})).await?;
    script.answer((0..BURST).map(|_| Answer::Silence));
    let reply = driver.ok(burst).await?;
    let unsent = reply["errors"]["unavailable"].as_u64().unwrap_or(0);
    let sent = script.seen().len() as u64;
    ensure!(unsent > 0 && unsent + sent <= BURST, "{sent} were sent: {reply}");
    Ok(())
}
