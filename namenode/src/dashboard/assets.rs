//! The files of the dashboard's page. They refer to each other by relative URLs, so they work below any path.

use cairn_ops::http::HttpResponse;

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Returns the file at a path.
pub(super) fn asset(path: &str) -> Option<HttpResponse> {
    match path {
        "/" => Some(HttpResponse::of(HTML, include_str!("page/index.html"))),
        "/app.css" => Some(HttpResponse::of(CSS, include_str!("page/app.css"))),
        "/activity.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/activity.js"))),
        "/app.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/app.js"))),
        "/chart.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/chart.js"))),
        "/control.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/control.js"))),
        "/failover.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/failover.js"))),
        "/files.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/files.js"))),
        "/format.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/format.js"))),
        "/gateways.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/gateways.js"))),
        "/map.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/map.js"))),
        "/nodes.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/nodes.js"))),
        "/picture.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/picture.js"))),
        "/restorable.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/restorable.js"))),
        "/summary.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/summary.js"))),
        "/table.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/table.js"))),
        "/upkeep.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/upkeep.js"))),
        "/users.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/users.js"))),
        "/icon.svg" => Some(HttpResponse::of("image/svg+xml", include_str!("page/icon.svg"))),
        _ => None,
    }
}
