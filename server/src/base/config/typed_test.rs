//! Configurations as people type them and as their editors save them.

use super::load::variables;
use super::*;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

const FILE: &str = r#"
[node]
name = "a"
[cluster]
name = "dev"
secret = "sixteen bytes or more"
members = [{ name = "a", client_address = "localhost:7401", peer_address = "LocalHost:7501" }]
[storage]
dir = "data"
"#;

fn load(bytes: impl AsRef<[u8]>, overrides: &[(&str, &str)]) -> Result<Config, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    let overrides: Vec<_> = overrides.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
    Config::load(Some(file.path()), &overrides).map_err(|error| error.to_string())
}

fn shown(config: &Config, key: &str) -> String {
    config.settings().into_iter().find(|setting| setting.key == key).unwrap().value
}

#[test]
fn a_file_may_be_utf16_and_may_name_localhost() {
    let text = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
    let config = load(text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(), &[]).unwrap();
    assert_eq!(config.client_address().unwrap().to_string(), "127.0.0.1:7401");
    assert_eq!(config.peer_address().unwrap().to_string(), "127.0.0.1:7501");
    let error = load([b"# caf\xe9", FILE.as_bytes()].concat(), &[]).unwrap_err();
    assert!(error.contains("line 1: byte 0xE9 is not UTF-8"), "{error}");
}

#[test]
fn letter_case_does_not_matter_in_values() {
    let config =
        load(FILE, &[("log.format", "JSON"), ("log.level", "WARN"), ("tls.insecure", "True")]).unwrap();
    assert_eq!((config.log.format, config.tls.insecure), (LogFormat::Json, true));
    assert!(config.warnings().is_empty());
    let error = load(FILE, &[("log.format", "xml")]).unwrap_err();
    assert!(error.contains("`text` or `json`") && error.contains("log.format"), "{error}");
}

#[test]
fn an_empty_value_is_refused_with_its_source() {
    for key in ["cluster.secret_file", "audit.file", "traces.ca_file"] {
        let error = load(FILE, &[(key, "")]).unwrap_err();
        assert!(error.starts_with(&format!("`{key}` is empty (set by --set)")), "{error}");
    }
}

#[test]
fn settings_that_are_valid_but_unlikely_get_a_warning() {
    let rows = [
        ("cluster.secret", "sixteen bytes or more ", "white space"),
        ("cluster.secret", "\u{feff} sixteen bytes or more", "white space"),
        ("log.level", "warning", "logs nothing"),
        ("log.level", "", "logs nothing"),
    ];
    for (key, value, expected) in rows {
        let warnings = load(FILE, &[(key, value)]).unwrap().warnings();
        assert!(matches!(&warnings[..], [only] if only.contains(expected)), "{value:?}: {warnings:?}");
    }
    let marked = load(FILE, &[("cluster.secret", "\u{feff}sixteen bytes or more")]).unwrap();
    assert!(marked.warnings().is_empty());
    assert_eq!(shown(&marked, "cluster.secret"), "<21 bytes>");
}

#[test]
fn only_our_own_variables_must_be_text() {
    let latin1 = || OsString::from_vec(b"caf\xe9".to_vec());
    let foreign =
        [("OTHER".into(), latin1()), (latin1(), "x".into()), ("MERGANSER_LOG__LEVEL".into(), "warn".into())];
    let read = variables(foreign.into_iter()).unwrap();
    assert_eq!(read, [("MERGANSER_LOG__LEVEL".to_owned(), "warn".to_owned())].into());
    let error = variables([("MERGANSER_NODE__NAME".into(), latin1())].into_iter()).unwrap_err();
    assert!(error.to_string().contains("MERGANSER_NODE__NAME is not UTF-8"), "{error}");
}

#[test]
fn a_path_that_is_not_utf8_does_not_hide_the_settings() {
    let mut config = load(FILE, &[]).unwrap();
    config.storage.dir = OsString::from_vec(b"caf\xe9".to_vec()).into();
    config.tls.dir = Some(config.storage.dir.clone());
    assert_eq!(shown(&config, "node.name"), "a");
    assert_eq!(shown(&config, "storage.dir"), "caf\u{fffd}");
}
