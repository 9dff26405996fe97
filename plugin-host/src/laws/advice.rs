//! What a violation means for the data of a keyspace, and what the author can do about it.

use crate::laws::law::Law;
use crate::plugin::World;

/// The file of a project in which its author declares the possible edits.
pub const SETTINGS_FILE: &str = "merganser-plugin.toml";

const SUMS: &str = "Sums need a replicated type, such as `pn-counter`: two clients that each lower 10 to 9 look like \
                    one, so no merge of values can count both.";

const FORMATS: &str = "If the plugin reads two formats and writes one, as during an upgrade, implement `fingerprint`: \
                       decode the state, and return its encoding in one of them.";

/// The consequence of a violation, and its remedy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Advice {
    /// What happens in a cluster.
    pub consequence: String,
    /// What to change.
    pub remedy: String,
}

fn advice(consequence: &str, remedy: impl Into<String>) -> Advice {
    Advice { consequence: consequence.into(), remedy: remedy.into() }
}

/// Returns the advice for a violation that has none of its own.
pub(super) fn of(law: Law, world: World) -> Advice {
    match (law, world) {
        (Law::Deterministic, _) => advice(
            "Nodes compute different results for one conflict.",
            "Derive the result only from the arguments, and use ordered maps.",
        ),
        (Law::Order, World::Resolver | World::ThreeWay) => advice(
            "The result depends on which node took which write, so an arbitrary side loses.",
            "Break every tie by the timestamps and then by the bytes, never by position.",
        ),
        (Law::Order, _) => advice(
            "Replicas that receive the same writes in different orders disagree.",
            "Break every tie by the bytes, and sort the output or implement `fingerprint`.",
        ),
        (Law::Idempotent, World::Resolver) => advice(
            "Resolving changes data that was not in conflict.",
            "Keep all that a value holds, or let `validate` reject what you cannot keep.",
        ),
        (Law::Idempotent, World::ThreeWay) => advice(
            "A change that both sides made is applied twice or lost.",
            format!("Take an equal change once. {SUMS} {}", declare("If clients never make this edit")),
        ),
        (Law::Idempotent, _) => advice(
            "Replicas exchange states repeatedly, and each exchange changes the value.",
            format!(
                "Combine by maximum or union. Sums need a replicated type that keeps a total for each actor, such as \
                 `pn-counter`. {FORMATS}"
            ),
        ),
        (Law::Associative, _) => advice(
            "Replicas that merge the same writes in different groups disagree.",
            "Use one total order for all comparisons, without averages or tolerances, and read every state.",
        ),
        (Law::Settling, World::ThreeWay) => advice(
            "A retried write changes the value again, for example by counting or appending twice.",
            format!("Do not add up or concatenate the sides; give list items ids. {SUMS}"),
        ),
        (Law::Settling, _) => advice(
            "The value depends on which siblings were resolved first, so a write can be lost or count twice.",
            format!(
                "Decide by the values alone, as a maximum or a union does, or create the keyspace with \
                 `--write-back-never`. {SUMS}"
            ),
        ),
        (Law::Inflation, _) => advice(
            "An acknowledged operation can be lost or take effect twice.",
            "Record each operation under its own actor and dot, and recognize retries by their id, as `History` in \
             `sdk/causal` does.",
        ),
        (Law::Canonical, _) => advice(
            "The conflict stays unresolved, or the key holds a value that clients cannot write back.",
            "Return only what `validate` accepts. If the sides cannot be combined validly, a resolver or three-way \
             merge can leave them unresolved.",
        ),
        (Law::Resources, _) => advice(
            "Such a call fails on every node, so the key keeps its siblings or the write is refused.",
            "Handle this input, or let `validate` reject it. If fuel or memory ran out, raise the budget or limit the \
             size of values.",
        ),
        (Law::Merges | Law::Lossless, _) => advice(
            "Concurrent writes are dropped or stay unmerged.",
            "Compute the result from all inputs, and let `validate` reject whatever cannot be merged.",
        ),
        (Law::OneSided, _) => advice(
            "A client's edit is lost even if nobody else changed the value.",
            format!(
                "Compare each side with the base, and take the one that changed. {}",
                declare("If clients never make this edit, as with a field that only rises")
            ),
        ),
    }
}

fn declare(condition: &str) -> String {
    format!("{condition}, say so under [edits] in {SETTINGS_FILE}.")
}

/// Suggests a rule for the object or array at `path`.
fn suggest(condition: &str, path: Option<&str>, rule: &str) -> String {
    let suggestion =
        |path| format!(" {condition}, add `\"{path}\" = \"{rule}\"` under [edits] in {SETTINGS_FILE}.");
    path.map(suggestion).unwrap_or_default()
}

pub(super) fn timeout() -> Advice {
    advice(
        "The plugin was not fully checked.",
        "Repeat the check on a less busy machine, or make the plugin faster.",
    )
}

pub(super) fn rewritten() -> Advice {
    advice(
        "Unless only its format changes, a merge alters or drops stored data, such as a field that the plugin does not \
         know.",
        format!("Keep that data, or let `validate` reject it, so that the writer gets an error. {FORMATS}"),
    )
}

pub(super) fn weak_fingerprint() -> Advice {
    advice(
        "The checker takes different states for equal, so it cannot see replicas disagree.",
        "Return the canonical encoding of the whole state, or a strong hash of it.",
    )
}

pub(super) fn lost_edit(parent: Option<&str>) -> Advice {
    advice(
        "When two clients edit the value concurrently, acknowledged data disappears.",
        format!(
            "Merge each member, element or line against the base, or return unresolved. Let `validate` reject what \
             the merge cannot keep.{}",
            suggest("If clients replace this part as one value", parent, "whole")
        ),
    )
}

pub(super) fn undone_removal(parent: Option<&str>) -> Advice {
    advice(
        "What one client removed returns if another edits the value concurrently.",
        format!(
            "Drop what the base has and one side lacks.{}",
            suggest("If clients never remove anything here", parent, "grows")
        ),
    )
}

pub(super) fn altered() -> Advice {
    advice(
        "A merge corrupts data, for example by rounding a number or by shortening or recoding text.",
        format!(
            "Copy values exactly, or let `validate` reject those that you cannot represent, such as integers above \
             2^53 in JavaScript. {}",
            declare("If the merge computes this value")
        ),
    )
}

pub(super) fn both_lost() -> Advice {
    advice(
        "When two clients change the same part, neither change takes effect.",
        "Let one side win and report the other as discarded, or return unresolved.",
    )
}

pub(super) fn hidden_loss() -> Advice {
    advice(
        "The writer is told that nothing was lost, so `update` does not repeat the edit.",
        "Add the path to `discarded` in the report.",
    )
}

pub(super) fn hidden_coincidence() -> Advice {
    advice(
        "Two clients that each raise 5 to 6 are both told that their edit took effect, so `update` loses an increment.",
        "Where both sides differ from the base and equal each other, add the path to `coincided` in the report.",
    )
}

pub(super) fn lost_creation() -> Advice {
    advice(
        "When two clients create a key concurrently, what one of them wrote disappears.",
        "Without a base, merge against an empty value, or return unresolved.",
    )
}

pub(super) fn lost_base() -> Advice {
    advice(
        "After a long network partition, a client's data disappears unnoticed.",
        "If the base is lost, return unresolved, keep the data of both sides, or report a discarded change.",
    )
}

pub(super) fn dropped() -> Advice {
    advice(
        "Acknowledged data disappears if a value is large or has unusual text or numbers.",
        "Keep every entry, or let `validate` reject the values that you cannot keep whole.",
    )
}
