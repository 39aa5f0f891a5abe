//! The bucket and the key that a request names, by its host or its path.

use http::{HeaderMap, Uri, header};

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
