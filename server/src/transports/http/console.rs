//! Serves the files of the web console (`server/console`), which are compiled in.
//!
//! They hold no data, so they are public. The console reads and changes everything through the HTTP API.

use super::{body, response};
use hyper::header::{HeaderValue, LOCATION};
use hyper::{Method, Response, StatusCode};
use tonic::body::Body;

const PREFIX: &str = "/console/";
/// Requiring Trusted Types while allowing no policy makes a browser refuse to parse any string as HTML. Stored
/// values have this origin too, but `browser` keeps them from being loaded as scripts or styles.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";
const HEADERS: [(&str, &str); 6] = [
    ("content-security-policy", POLICY),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-cache"),
];

macro_rules! files {
    ($($name:literal,)*) => { &[$(($name, include_str!(concat!("../../../console/", $name)))),*] };
}

const FILES: &[(&str, &str)] = files![
    "icon.svg",
    "index.html",
    "lib/alarms.js",
    "lib/api.js",
    "lib/attempts.js",
    "lib/bytes.js",
    "lib/datacenters.js",
    "lib/dev.js",
    "lib/diff.js",
    "lib/dom.js",
    "lib/format.js",
    "lib/http.js",
    "lib/router.js",
    "lib/traffic.js",
    "main.js",
    "mode.json",
    "pages/cluster.js",
    "pages/conflicts.js",
    "pages/key.js",
    "pages/keyspaces.js",
    "pages/plugins.js",
    "pages/sign-in.js",
    "pages/tour.js",
    "styles/base.css",
    "styles/figures.css",
    "styles/widgets.css",
    "ui/chart.js",
    "ui/dry-run.js",
    "ui/forms.js",
    "ui/graph.js",
    "ui/merge.js",
    "ui/policy.js",
    "ui/ring.js",
    "ui/search.js",
    "ui/shell.js",
    "ui/value.js",
    "ui/widgets.js",
    "ui/writes.js",
];

/// Returns the response to a request for a file of the web console, or `None` for any other request.
pub fn console_file(method: &Method, path: &str) -> Option<Response<Body>> {
    if method != Method::GET && method != Method::HEAD {
        return None;
    }
    let mut file = if matches!(path, "/" | "/console") {
        let mut redirect = response(
            "text/plain",
            "The web console is at /console/, and /v1/openapi.json describes the API.\n",
        );
        *redirect.status_mut() = StatusCode::FOUND;
        redirect.headers_mut().insert(LOCATION, HeaderValue::from_static("console/"));
        redirect
    } else {
        let name = if path == PREFIX { "index.html" } else { path.strip_prefix(PREFIX)? };
        let (_, text) = FILES.iter().find(|(known, _)| *known == name)?;
        let content_type = match name.rsplit('.').next()? {
            "html" => "text/html; charset=utf-8",
            "css" => "text/css; charset=utf-8",
            "js" => "text/javascript; charset=utf-8",
            "svg" => "image/svg+xml",
            _ => "application/json",
        };
        response(content_type, *text)
    };
    for (name, value) in HEADERS {
        file.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Some(file.map(body::whole))
}
