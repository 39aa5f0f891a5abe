//! The bucket and the key that a request names, by its host or its path.

use http::uri::Authority;
use http::{HeaderMap, Uri, header};

use crate::config::Config;
use crate::headers::header_text;
use crate::query::encoded;

/// Returns the path of a request, still encoded, with its bucket also if that stands in the host's name.
pub fn resource(domains: &[String], uri: &Uri, headers: &HeaderMap) -> String {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    split_host(domains, host).1.map(|bucket| format!("/{bucket}")).unwrap_or_default() + uri.path()
}

/// Returns the bucket of a request, which is empty if it has none, and whether it has a key.
pub fn locate(domains: &[String], uri: &Uri, headers: &HeaderMap) -> (String, bool) {
    let resource = resource(domains, uri, headers);
    let path = percent_encoding::percent_decode_str(&resource).decode_utf8_lossy();
    let mut parts = path.splitn(3, '/').skip(1);
    (parts.next().unwrap_or_default().into(), parts.next().is_some_and(|key| !key.is_empty()))
}

/// Returns the name of a host without its port, and the bucket in it.
pub fn split_host<'a>(domains: &[String], host: &'a str) -> (&'a str, Option<&'a str>) {
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    let bucket = domains.iter().find_map(|domain| name.strip_suffix(domain.as_str())?.strip_suffix('.'));
    (name, bucket.filter(|bucket| !bucket.is_empty()))
}

/// Returns the URL of an object, at the address under which a request has reached the gateway or its proxy.
pub fn url(config: &Config, headers: &HeaderMap, bucket: &str, key: &str) -> String {
    let is_secure =
        config.https.is_some() || headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    let scheme = if is_secure { "https" } else { "http" };
    let host = header_text(headers, "host").filter(|host| host.parse::<Authority>().is_ok());
    let host = host.unwrap_or_else(|| config.listen.to_string());
    match split_host(&config.domains, &host).1 {
        Some(_) => format!("{scheme}://{host}/{}", encoded(key)),
        None => format!("{scheme}://{host}/{}/{}", encoded(bucket), encoded(key)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_of_an_object_is_absolute_and_encoded() {
        let config = Config { domains: vec!["s3.example".into()], ..Config::default() };
        let url = |host: &str, scheme: &str| {
            let pairs = [("host", host), ("x-forwarded-proto", scheme)];
            let headers = HeaderMap::from_iter(
                pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())),
            );
            url(&config, &headers, "b", "d/a b#1")
        };
        assert_eq!(url("gw:9000", ""), "http://gw:9000/b/d/a%20b%231");
        assert_eq!(url("b.s3.example", "https"), "https://b.s3.example/d/a%20b%231");
        assert_eq!(url("<a>", "other"), "http://127.0.0.1:9000/b/d/a%20b%231");
    }
}
