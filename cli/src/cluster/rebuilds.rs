//! What `cluster status` says about disks that are being rebuilt. The figures come from the nodes' metrics.

use super::{MemberStatus, age};
use merganser_client::proto::Metric;

/// Returns a line for each node that is being rebuilt, or nothing if none is. `down` names the members that are down.
pub(super) fn text(statuses: &[MemberStatus], down: &[&str]) -> String {
    let mut text = String::new();
    for (node, own) in statuses {
        if let Some(progress) = own.as_ref().ok().and_then(|own| describe(&own.metrics, down)) {
            text += &format!("\nREBUILDING: {} {progress}", node.name);
        }
    }
    if text.is_empty() { text } else { format!("\n{text}") }
}

fn describe(metrics: &[Metric], down: &[&str]) -> Option<String> {
    let value = |name: &str| metrics.iter().find(|it| it.name == name).map(|it| it.value as u64);
    if value("rebuilding")? == 0 {
        return None;
    }
    let (copied, serving) = (value("rebuild_copied_percent")?, value("rebuild_serving_percent")?);
    let mut text = format!("has copied {copied} % of its ranges and serves {serving} %");
    if let Some(left_ms) = value("rebuild_left_ms").filter(|ms| *ms > 0) {
        text += &format!("; about {} left", age(left_ms));
    } else if copied == 100 && serving < 100 {
        text += "; the rest must still be compared with all their other replicas";
    } else if copied == 100 {
        // The percentages come from a sample, which leaves out empty keyspaces.
        text += "; its last comparisons are unfinished";
    }
    if !down.is_empty() {
        text += &format!("; it may have to wait for members that are down: {}", down.join(", "));
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(values: &[f64]) -> Option<String> {
        with_down(values, &[])
    }

    fn with_down(values: &[f64], down: &[&str]) -> Option<String> {
        let names = ["rebuilding", "rebuild_copied_percent", "rebuild_serving_percent", "rebuild_left_ms"];
        let mut metrics = Vec::new();
        for (name, &value) in names.into_iter().zip(values) {
            metrics.push(Metric { name: name.to_owned(), help: String::new(), value });
        }
        describe(&metrics, down)
    }

    #[test]
    fn shows_progress_and_time_left() {
        assert_eq!(of(&[0.0; 4]), None);
        assert_eq!(
            of(&[1.0, 64.0, 16.0, 180_000.0]).unwrap(),
            "has copied 64 % of its ranges and serves 16 %; about 3 min left"
        );
        assert!(of(&[1.0, 100.0, 60.0, 0.0]).unwrap().ends_with("all their other replicas"));
        assert!(of(&[1.0, 100.0, 100.0, 0.0]).unwrap().ends_with("comparisons are unfinished"));
    }

    #[test]
    fn names_members_that_are_down() {
        assert_eq!(with_down(&[0.0; 4], &["b"]), None);
        assert!(with_down(&[1.0, 100.0, 60.0, 0.0], &["b", "c"]).unwrap().ends_with("are down: b, c"));
    }
}
