//! What `cluster status` says about disks that are being rebuilt. The figures come from the nodes' metrics.

use super::{MemberStatus, age};
use merganser_client::proto::Metric;

/// Returns a line for each node that is being rebuilt, or nothing if none is.
pub(super) fn text(statuses: &[MemberStatus]) -> String {
    let mut text = String::new();
    for (node, own) in statuses {
        if let Some(progress) = own.as_ref().ok().and_then(|own| describe(&own.metrics)) {
            text += &format!("\nREBUILDING: {} {progress}", node.name);
        }
    }
    if text.is_empty() { text } else { format!("\n{text}") }
}

fn describe(metrics: &[Metric]) -> Option<String> {
    let value = |name: &str| metrics.iter().find(|it| it.name == name).map(|it| it.value as u64);
    if value("rebuilding")? == 0 {
        return None;
    }
    let (Some(copied), Some(serving)) = (value("rebuild_copied_percent"), value("rebuild_serving_percent"))
    else {
        return Some("runs a release that reports no progress".to_owned());
    };
    let mut text = format!("has copied {copied} % of its ranges and serves {serving} %");
    if let Some(left_ms) = value("rebuild_left_ms").filter(|ms| *ms > 0) {
        text += &format!("; about {} left", age(left_ms));
    } else if copied == 100 {
        text += "; it needs all their other replicas to finish";
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(values: &[f64]) -> Option<String> {
        let names = ["rebuilding", "rebuild_copied_percent", "rebuild_serving_percent", "rebuild_left_ms"];
        let mut metrics = Vec::new();
        for (name, &value) in names.into_iter().zip(values) {
            metrics.push(Metric { name: name.to_owned(), help: String::new(), value });
        }
        describe(&metrics)
    }

    #[test]
    fn shows_progress_and_time_left() {
        assert_eq!(of(&[0.0; 4]), None);
        assert_eq!(of(&[1.0]).unwrap(), "runs a release that reports no progress");
        assert_eq!(
            of(&[1.0, 64.0, 16.0, 180_000.0]).unwrap(),
            "has copied 64 % of its ranges and serves 16 %; about 3 min left"
        );
        assert!(of(&[1.0, 100.0, 60.0, 0.0]).unwrap().ends_with("other replicas to finish"));
    }
}
