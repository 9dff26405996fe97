//! `merganser dev --demo`: a guided demo of conflict resolution on a running cluster.
//!
//! The demo partitions the network, makes the same kind of change on both sides, and shows six outcomes: last
//! writer wins, unresolved siblings, two built-in CRDTs, Automerge, and a plugin that is generated and built
//! on the spot.
//!
//! It shows only real commands of this executable, which a user could type, and their real output. It checks
//! every result that it describes, and fails if one differs. Afterwards the network is healed and the demo's
//! keyspaces remain.

mod plugin;
mod stage;
mod text;

use super::supervisor::Supervisor;
use anyhow::bail;
use merganser_client::{Resolution, proto::node_status::Link};
use stage::Presenter;
use std::{collections::BTreeSet, time::Duration};
use text::Writer;
use tokio::time::Instant;

/// How long the nodes may take to detect that a network partition has begun or ended.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the nodes may take to compile the built-in plugins.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(50);

/// One row of the table at the end.
struct Outcome {
    keyspace: &'static str,
    policy: String,
    here: &'static str,
    there: &'static str,
}

/// Runs the demo.
pub(super) async fn run(supervisor: &mut Supervisor) -> anyhow::Result<()> {
    if supervisor.names().len() < 3 {
        bail!("the demo needs three nodes");
    }
    if supervisor.has_several_datacenters() {
        bail!("the demo needs a cluster with one datacenter; choose another --dir");
    }
    let began = Instant::now();
    let mut stage = Presenter::new(supervisor)?;
    stage.title("A demo of conflict resolution");
    stage.say(
        "You can type every command below yourself, in another terminal, now or later.\n\
         All output is what the command really printed.",
    );
    stage.print_setup();

    prepare(&mut stage).await?;
    partition_and_write(&mut stage).await?;
    heal_and_read(&mut stage).await?;
    let policy = plugin::resolve_cart(&mut stage).await?;
    agree(&mut stage, policy).await?;
    stage.say(&format!("The demo took {:.1} s.", began.elapsed().as_secs_f64()));
    Ok(())
}

/// Creates keyspaces with different policies, and writes their initial values.
async fn prepare(stage: &mut Presenter<'_>) -> anyhow::Result<()> {
    stage.title("1. Each keyspace chooses how conflicts are resolved");
    stage.say(
        "A keyspace sets the number of replicas, how many must respond, and the conflict policy.\n\
         With quorums of one (--r 1 --w 1), both sides of a network partition can keep writing.",
    );
    for (name, policy) in [
        ("profiles", "lww"),
        ("carts", "siblings"),
        ("lists", "lattice:or-set"),
        ("visits", "lattice:pn-counter"),
        ("notes", "lattice:automerge"),
    ] {
        // The keyspace may exist from an earlier run.
        let verb = if stage.has_keyspace(name).await? { "set" } else { "create" };
        let mut command = vec!["keyspace", verb, name, "--policy", policy, "--r", "1", "--w", "1"];
        if name == "carts" {
            // A three-way plugin is attached after the conflict, and needs the cart that both sides started from.
            command.extend(["--ancestors", "8"]);
        }
        stage.run_quietly(&command).await?;
    }
    stage.say("Each node compiles the plugins of these policies, once. Then we write some initial values:");
    wait_for_plugins(stage).await?;
    stage.run(&["put", "carts", stage.key(), r#"{"milk":1,"tea":2}"#, "--blind", "--write", "ALL"]).await?;
    stage.run(&["apply", "lists", stage.key(), r#"{"add":["milk","bread"]}"#, "--write", "ALL"]).await?;
    stage.run(&["apply", "visits", stage.key(), "+10", "--write", "ALL"]).await?;
    let note = text::document("Our trip\n")?;
    stage.put_file("notes", "note.automerge", &note, &["--write", "ALL"]).await
}

/// Waits until every node has compiled the plugins. Until then, values are stored without validation.
async fn wait_for_plugins(stage: &Presenter<'_>) -> anyhow::Result<()> {
    let deadline = Instant::now() + COMPILE_TIMEOUT;
    let client = stage.client().connect([stage.address(&stage.names()[0])?]).await?;
    loop {
        let keyspaces = client.admin().keyspaces().await?;
        let waiting = keyspaces.iter().filter_map(|keyspace| keyspace.prepared.as_ref()?.waiting.first());
        match waiting.collect::<BTreeSet<_>>() {
            waiting if waiting.is_empty() => return Ok(()),
            waiting if Instant::now() > deadline => bail!("still compiling plugins: {waiting:?}"),
            _ => tokio::time::sleep(POLL).await,
        }
    }
}

/// Partitions the network, and writes on both sides.
async fn partition_and_write(stage: &mut Presenter<'_>) -> anyhow::Result<()> {
    stage.title("2. The network is partitioned, and both sides keep writing");
    let (left, right) = stage.sides();
    let groups: Vec<BTreeSet<String>> = vec![[left.clone()].into(), right.iter().cloned().collect()];
    let said = stage.supervisor().partition(&groups, false);
    stage.console(&format!("cut {left} | {}", right.join(" ")), &said);
    // From then on, a client on one side is routed only to nodes on that side.
    wait_for_links(stage, |from, to| (*from == left) == (*to == left)).await?;

    let (here, there) = (stage.address(&left)?, stage.address(&right[0])?);
    stage.say(&format!("Ada is on the side of node {left}. Everything she writes is acknowledged:"));
    stage.run(&["put", "profiles", stage.key(), "ada: gone fishing", "--blind", "--node", &here]).await?;
    stage.run(&["put", "carts", stage.key(), r#"{"milk":1}"#, "--read-first", "--node", &here]).await?;
    stage.run(&["apply", "lists", stage.key(), r#"{"add":"tea"}"#, "--node", &here]).await?;
    stage.run(&["apply", "visits", stage.key(), "+5", "--node", &here]).await?;
    edit(stage, "ada", &here, |writer| writer.append("Ada: by train!\n")).await?;

    stage.say(&format!("Ben is on the other side, at node {}, and sees none of her writes:", right[0]));
    stage.run(&["put", "profiles", stage.key(), "ben: back in town", "--blind", "--node", &there]).await?;
    let cart = r#"{"milk":1,"tea":2,"eggs":6}"#;
    stage.run(&["put", "carts", stage.key(), cart, "--read-first", "--node", &there]).await?;
    stage.run(&["apply", "lists", stage.key(), r#"{"remove":"bread"}"#, "--node", &there]).await?;
    stage.run(&["apply", "visits", stage.key(), "+3", "--node", &there]).await?;
    edit(stage, "ben", &there, |writer| writer.replace("Our trip", "Our trip to the lakes")).await?;
    Ok(())
}

/// Heals the network partition, and shows the result of each policy.
async fn heal_and_read(stage: &mut Presenter<'_>) -> anyhow::Result<()> {
    stage.title("3. The partition heals: which writes survive?");
    let said = stage.supervisor().heal();
    stage.console("heal", &said);
    wait_for_links(stage, |_, _| true).await?;

    stage.say(
        "`lww`: the last writer wins, by the clocks of two machines. Ada's write was acknowledged, but\n\
         is lost. Most stores do this everywhere; here it is one policy among others:",
    );
    stage.run_and_expect(&["get", "profiles", stage.key(), "--read", "ALL"], "ben: back in town").await?;
    stage.say(
        "`siblings`: Ada removed the tea and Ben added eggs. Neither saw the other's cart, so the store\n\
         keeps both. The reader gets both, and a context that covers both:",
    );
    let seen = stage.run(&["get", "carts", stage.key(), "--siblings", "--read", "ALL"]).await?;
    stage.expect(&seen, r#"{\"milk\":1}"#)?;
    stage.expect(&seen, "eggs")?;
    stage.say("`or-set`: a built-in CRDT plugin. Tea was added and bread removed; both changes apply:");
    stage.run_and_expect(&["query", "lists", stage.key(), "--read", "ALL"], r#"["milk","tea"]"#).await?;
    stage.say("`pn-counter`: 10 at the start, plus 5 on one side and 3 on the other:");
    stage.run_and_expect(&["query", "visits", stage.key(), "--read", "ALL"], "18").await?;
    stage.say("`automerge`: one text, edited on both sides; both edits are in it:");
    let text = stage.run(&["query", "notes", stage.key(), "text", "--read", "ALL"]).await?;
    stage.expect(&text, "Our trip to the lakes\n")?;
    stage.expect(&text, "Ada: by train!\n")
}

/// Queries every node directly, and shows that all give the same answers.
async fn agree(stage: &mut Presenter<'_>, policy: String) -> anyhow::Result<()> {
    stage.title("5. Every node gives the same answers");
    let outcomes = [
        Outcome { keyspace: "profiles", policy: "lww".into(), here: "gone fishing", there: "back in town" },
        Outcome { keyspace: "carts", policy, here: "remove tea", there: "add eggs" },
        Outcome {
            keyspace: "lists",
            policy: "lattice:or-set".into(),
            here: "add tea",
            there: "remove bread",
        },
        Outcome { keyspace: "visits", policy: "lattice:pn-counter".into(), here: "+5", there: "+3" },
        Outcome { keyspace: "notes", policy: "lattice:automerge".into(), here: "a line", there: "the title" },
    ];
    let names = stage.names();
    let mut rows = Vec::new();
    for outcome in outcomes {
        let answer = same_everywhere(stage, &names, outcome.keyspace).await?;
        let (here, there) = (outcome.here.to_owned(), outcome.there.to_owned());
        rows.push(vec![outcome.keyspace.to_owned(), outcome.policy, here, there, answer]);
    }
    let everyone = format!("{} answer", names.join(", "));
    stage.table(&["KEYSPACE", "POLICY", "ADA", "BEN", &everyone], rows);
    Ok(())
}

/// Polls until all nodes give the same answer, and returns it. The earlier reads repair lagging replicas
/// asynchronously, so this may take a moment.
async fn same_everywhere(stage: &Presenter<'_>, names: &[String], keyspace: &str) -> anyhow::Result<String> {
    let deadline = Instant::now() + DETECTION_TIMEOUT;
    loop {
        let mut answers = BTreeSet::new();
        for name in names {
            answers.insert(ask(stage, name, keyspace).await?);
        }
        match answers.pop_first() {
            Some(answer) if answers.is_empty() => return Ok(answer),
            _ if Instant::now() > deadline => bail!("the nodes answer differently in `{keyspace}`"),
            _ => tokio::time::sleep(POLL).await,
        }
    }
}

/// Returns the answer of node `name`, on one line.
async fn ask(stage: &Presenter<'_>, name: &str, keyspace: &str) -> anyhow::Result<String> {
    let address = stage.address(name)?;
    let client = stage.client().connect([address]).await?;
    let keys = client.keyspace(keyspace);
    let path = match keyspace {
        "lists" | "visits" => "",
        "notes" => "text",
        _ => {
            let entry = keys.get(stage.key()).await?;
            if let Resolution::Unresolved { reason } = entry.resolution() {
                bail!("{name} cannot resolve the cart: {reason}");
            }
            return Ok(entry.value()?.map(|value| line(value)).unwrap_or_default());
        }
    };
    Ok(line(&keys.query(stage.key(), path).await?.result))
}

fn line(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end().replace('\n', " / ")
}

/// Simulates one person's edit: fetches the document, changes it, and puts the changes.
async fn edit(
    stage: &mut Presenter<'_>,
    who: &str,
    address: &str,
    change: impl FnOnce(&mut Writer) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let document = stage.get_file("notes", &format!("{who}.automerge"), &["--node", address]).await?;
    let mut writer = Writer::open(&document)?;
    change(&mut writer)?;
    stage.put_file("notes", &format!("{who}.changes"), &writer.changes(), &["--node", address]).await
}

/// Waits until each node is connected to exactly those peers for which `joined` returns true.
async fn wait_for_links(
    stage: &mut Presenter<'_>,
    joined: impl Fn(&String, &String) -> bool,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + DETECTION_TIMEOUT;
    for name in stage.names() {
        let address = stage.address(&name)?;
        let client = stage.client().connect([address.clone()]).await?;
        loop {
            let status = client.admin().status_of(&address).await?;
            let others = status.nodes.iter().filter(|node| node.name != name);
            if others.into_iter().all(|node| (node.link() == Link::Up) == joined(&name, &node.name)) {
                break;
            }
            if Instant::now() > deadline {
                bail!("{name} did not detect the change in connectivity in time");
            }
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(())
}
