//! What operators load into other programs, written from one table: the figures of docs/reference/alerts.md, the alarms and the
//! dashboard in `ops/`. `MERGANSER_BLESS=1` writes them anew.

use crate::admin::figures;
use crate::cluster::Cluster;
use merganser_server::{FIGURES, Figure};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write as _;

const HEAD: &str =
    "# Written from server/src/metrics/figures.rs by `MERGANSER_BLESS=1 cargo test --test main ops`.\n";

/// Holds a file to what it should be.
fn hold(path: &str, expected: &str) {
    let path = format!("{}/../{path}", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("MERGANSER_BLESS").is_some() {
        std::fs::write(&path, expected).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(found == expected, "{path} is behind the table of figures; run with MERGANSER_BLESS=1");
}

#[test]
fn the_figures_of_the_documentation_are_the_table() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/alerts.md");
    let document = std::fs::read_to_string(path).unwrap();
    let (begin, end) = ("<!-- figures -->\n", "<!-- end of figures -->");
    let from = document.find(begin).expect("the document has the mark") + begin.len();
    let to = document.find(end).expect("the document has the end mark");
    let mut table = "| figure | good | if not | alarm |\n|---|---|---|---|\n".to_owned();
    for Figure { names, good, if_not, alarm } in FIGURES {
        let alarm = alarm.map_or_else(String::new, |alarm| format!("`Merganser{}`", alarm.name));
        writeln!(table, "| {names} | {good} | {if_not} | {alarm} |").unwrap();
    }
    hold("docs/reference/alerts.md", &format!("{}{table}{}", &document[..from], &document[to..]));
}

#[test]
fn the_alarms_are_the_table() {
    let mut rules = format!("{HEAD}groups:\n  - name: merganser\n    rules:\n");
    let text = |text: &str| Value::from(text).to_string();
    for (alarm, figure) in FIGURES.iter().filter_map(|figure| Some((figure.alarm?, figure))) {
        let advice = format!("{}: {}", figure.names.replace('`', ""), figure.if_not.replace('`', ""));
        write!(
            rules,
            "      - alert: Merganser{}\n        expr: {}\n        for: {}\n        labels: {{severity: {}}}\n        \
             annotations:\n          summary: {}\n          advice: {}\n",
            alarm.name,
            text(alarm.expression),
            alarm.lasts,
            alarm.severity,
            text(alarm.summary),
            text(&advice),
        )
        .unwrap();
    }
    hold("ops/alarms.yaml", &rules);
}

/// What a node tells: names, without what the kind adds, and kinds.
async fn kinds() -> BTreeMap<String, String> {
    let told = figures(&Cluster::start(1), 0).await;
    let lines = told.lines().filter_map(|line| line.strip_prefix("# TYPE merganser_")?.split_once(' '));
    lines.map(|(name, kind)| (name.to_owned(), kind.to_owned())).collect()
}

/// The words between backquotes.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Whatever is told under a name of the table, which may end with a star.
fn told<'a>(kinds: &'a BTreeMap<String, String>, name: &str) -> Vec<(&'a String, &'a String)> {
    let name = name.strip_suffix("_ms").map_or_else(|| name.to_owned(), |name| format!("{name}_seconds"));
    let is_it = |found: &str| name.strip_suffix('*').map_or(found == name, |start| found.starts_with(start));
    kinds.iter().filter(|(found, _)| is_it(found)).collect()
}

#[tokio::test]
async fn alarms_ask_for_nothing_that_no_node_tells() {
    let kinds = kinds().await;
    for alarm in FIGURES.iter().filter_map(|figure| figure.alarm) {
        let words = alarm.expression.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
        for name in words.filter_map(|word| word.strip_prefix("merganser_")) {
            let is_told = kinds.iter().any(|(told, kind)| match kind.as_str() {
                "counter" => name.strip_suffix("_total") == Some(told),
                "histogram" => name.strip_suffix("_count").or(name.strip_suffix("_bucket")) == Some(told),
                _ => name == told,
            });
            assert!(is_told, "{} asks for {name}", alarm.name);
        }
    }
}

#[tokio::test]
async fn the_dashboard_shows_every_figure_of_the_table() {
    let kinds = kinds().await;
    let mut panels = Vec::new();
    let of = r#"cluster="$cluster",node=~"$node""#;
    let times = format!("merganser_request_duration_seconds_bucket{{{of},outcome=\"ok\"}}[$__rate_interval]");
    let count = format!("merganser_request_duration_seconds_count{{{of}");
    for (title, unit, expression, legend) in [
        ("Requests", "reqps", format!("sum by (kind) (rate({count}}}[$__rate_interval]))"), "{{kind}}"),
        (
            "Not answered with ok",
            "reqps",
            format!("sum by (outcome) (rate({count},outcome!=\"ok\"}}[$__rate_interval]))"),
            "{{outcome}}",
        ),
        (
            "Time of 50 %",
            "s",
            format!("histogram_quantile(0.5, sum by (kind, le) (rate({times})))"),
            "{{kind}}",
        ),
        (
            "Time of 99 %",
            "s",
            format!("histogram_quantile(0.99, sum by (kind, le) (rate({times})))"),
            "{{kind}}",
        ),
    ] {
        panels.push(panel(panels.len(), title, "", unit, &[(expression, legend.to_owned())]));
    }
    for figure in FIGURES {
        let mut targets = Vec::new();
        for name in quoted(figure.names) {
            let told = told(&kinds, name);
            assert!(!told.is_empty(), "no node tells {name}");
            for (name, kind) in told {
                let legend = format!("{{{{node}}}} {{{{member}}}} {name}");
                match kind.as_str() {
                    "counter" => {
                        let rate = format!("rate(merganser_{name}_total{{{of}}}[$__rate_interval])");
                        targets.push((rate, legend));
                    }
                    "histogram" => {}
                    _ => targets.push((format!("merganser_{name}{{{of}}}"), legend)),
                }
            }
        }
        if !targets.is_empty() {
            let about = format!("Good: {}. If not: {}", figure.good, figure.if_not);
            panels.push(panel(panels.len(), &figure.names.replace('`', ""), &about, "short", &targets));
        }
    }
    let variable = |name: &str, query: &str, many: bool| {
        json!({
            "name": name, "type": "query", "query": query, "refresh": 2, "multi": many, "includeAll": many,
            "datasource": {"type": "prometheus", "uid": "${source}"},
            "current": if many { json!({"text": "All", "value": "$__all"}) } else { json!({}) },
        })
    };
    let dashboard = json!({
        "title": "Merganser", "uid": "merganser", "schemaVersion": 38, "editable": true, "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": [
            {"name": "source", "type": "datasource", "query": "prometheus"},
            variable("cluster", "label_values(merganser_ready, cluster)", false),
            variable("node", "label_values(merganser_ready{cluster=\"$cluster\"}, node)", true),
        ]},
        "panels": panels,
    });
    hold("ops/dashboard.json", &format!("{dashboard:#}\n"));
}

/// Three in a row.
fn panel(place: usize, title: &str, about: &str, unit: &str, targets: &[(String, String)]) -> Value {
    let target =
        |(expression, legend): &(String, String)| json!({"expr": expression, "legendFormat": legend});
    let targets: Vec<Value> = targets.iter().map(target).collect();
    json!({
        "id": place + 1, "type": "timeseries", "title": title, "description": about,
        "datasource": {"type": "prometheus", "uid": "${source}"},
        "gridPos": {"w": 8, "h": 7, "x": place % 3 * 8, "y": place / 3 * 7},
        "fieldConfig": {"defaults": {"unit": unit, "min": 0}, "overrides": []},
        "targets": targets,
    })
}
