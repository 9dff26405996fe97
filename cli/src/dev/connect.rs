//! The line of code that connects to the cluster, in each language.

use std::path::Path;

/// The number of addresses in a line. They are enough to fail over, and keep the line short.
const ADDRESSES_MAX: usize = 3;

/// Returns each language's name and code. `tls` is the directory of the client certificates.
pub(super) fn lines(addresses: &[&str], tls: Option<&Path>) -> Vec<(&'static str, String)> {
    let addresses = &addresses[..addresses.len().min(ADDRESSES_MAX)];
    let Some(first) = addresses.first() else { return Vec::new() };
    let nodes = literal(&addresses.join(","));
    let [python, typescript, go, rust, curl] = match tls.map(Path::to_string_lossy) {
        None => ["", "", "", "", "http"].map(String::from),
        Some(dir) => {
            let [ca, certificate, key] =
                ["ca.crt", "tls.crt", "tls.key"].map(|file| shell_word(&format!("{dir}/{file}")));
            // curl would take the rest of the name for a password.
            let certificate = certificate.replace(':', r"\:");
            [
                format!(", tls={}", literal(&dir)),
                format!(", {{ tls: {} }}", literal(&dir)),
                format!(", merganser.TLSDir({})", literal(&dir)),
                format!(".tls(Tls::read({dir:?})?)"),
                format!("--cacert {ca} --cert {certificate} --key {key} https"),
            ]
        }
    };
    vec![
        ("Python", format!("db = merganser.connect({nodes}{python})")),
        ("TypeScript", format!("const db = await connect({nodes}{typescript});")),
        ("Go", format!("db, err := merganser.Connect(ctx, {nodes}{go})")),
        // This client learns the other addresses.
        ("Rust", format!("let db = Client::builder(){rust}.connect([{first:?}]).await?;")),
        ("curl", format!("curl {curl}://{first}/v1/keyspaces")),
    ]
}

/// Returns a JSON string, which is also a string literal of Python, TypeScript and Go.
fn literal(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn shell_word(text: &str) -> String {
    if text.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(tls: Option<&str>) -> Vec<String> {
        let lines = lines(&["h:1", "h:2", "h:3", "h:4"], tls.map(Path::new));
        lines.into_iter().map(|(_, code)| code).collect()
    }

    #[test]
    fn a_plaintext_cluster_needs_only_addresses() {
        assert_eq!(
            code(None),
            [
                r#"db = merganser.connect("h:1,h:2,h:3")"#,
                r#"const db = await connect("h:1,h:2,h:3");"#,
                r#"db, err := merganser.Connect(ctx, "h:1,h:2,h:3")"#,
                r#"let db = Client::builder().connect(["h:1"]).await?;"#,
                "curl http://h:1/v1/keyspaces",
            ]
        );
    }

    #[test]
    fn the_directory_of_the_certificates_is_quoted_for_each_language() {
        assert_eq!(
            code(Some(r#"/a's "b""#)),
            [
                r#"db = merganser.connect("h:1,h:2,h:3", tls="/a's \"b\"")"#,
                r#"const db = await connect("h:1,h:2,h:3", { tls: "/a's \"b\"" });"#,
                r#"db, err := merganser.Connect(ctx, "h:1,h:2,h:3", merganser.TLSDir("/a's \"b\""))"#,
                r#"let db = Client::builder().tls(Tls::read("/a's \"b\"")?).connect(["h:1"]).await?;"#,
                r#"curl --cacert '/a'\''s "b"/ca.crt' --cert '/a'\''s "b"/tls.crt' --key '/a'\''s "b"/tls.key' https://h:1/v1/keyspaces"#,
            ]
        );
    }
}
