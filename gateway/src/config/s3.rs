//! Settings of the gateway: plain data, as a configuration file spells them.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use cairn_proto::{ErrorCode, Result};

/// Maximum length of an id that a client sends.
const MAX_ID: usize = 64;

cairn_ops::settings! {
    /// Settings of the S3 gateway. Unknown keys are an error.
    pub struct Config {
        /// Listening address for clients.
        listen: SocketAddr = (Ipv4Addr::LOCALHOST, 9000).into(), "";
        /// Host name under which clients reach it; else the listening address, or this host's name if that is a wildcard.
        advertise: String = String::new(), "";
        /// Address of the HTTP server with metrics; off unless set.
        http: Option<SocketAddr> = None, "";
        /// Host names that the HTTP server with metrics accepts, besides IP addresses.
        http_allowed_hosts: Vec<String> = Vec::new(), "";
        /// Addresses of all namenodes.
        namenodes: Vec<String> = Vec::new(), "";
        /// Directory with the gateway's certificate; turns on TLS towards the cluster (docs/security.md).
        tls: Option<PathBuf> = None, "";
        /// Directory with a certificate for clients, of certbot or `cairn ca node`; turns on HTTPS.
        https: Option<PathBuf> = None, "";
        /// Directory of the cluster whose subdirectories are the buckets.
        directory: String = "/".to_owned(), "";
        /// Host names before which clients may put the bucket's name, as in BUCKET.s3.example.
        domains: Vec<String> = Vec::new(), "";
        /// Name of the region that clients are told. They may sign requests for any region.
        region: String = "us-east-1".to_owned(), "";
        /// Buckets that everybody may read without an access key, as the user `nobody`.
        anonymous_buckets: Vec<String> = Vec::new(), "";
        /// Whether a new bucket is its creator's alone (mode 700), and users list only their own buckets, as in AWS.
        private_buckets: bool = false, "";
        /// Whether owners may open buckets and objects to clients without an access key, by the ACL `public-read`.
        public_acls: bool = false, "";
        /// Further access keys of this gateway, each as "USER:ID:SECRET". The variable CAIRN_S3_ACCESS_KEYS adds more.
        access_keys: Vec<String> = Vec::new(), "";
        /// Time without a new part after which an unfinished multipart upload is removed.
        upload_expiry_hours: u64 = 168, "h";
        /// Maximum number of connections of clients.
        max_connections: usize = 10_000, "";
        /// Memory for the bodies of all requests, and as much for responses; further requests wait.
        request_memory_mib: usize = 1024, "MiB";
    }
}

impl Config {
    /// Rejects settings that cannot work, and names the one that is wrong.
    pub fn check(&self) -> Result<()> {
        let invalid = |detail: String| Err(ErrorCode::Invalid.because(detail));
        if self.max_connections == 0 {
            return invalid("max_connections: at least 1".into());
        }
        if !(128..=1 << 20).contains(&self.request_memory_mib) {
            return invalid("request_memory_mib: from 128 to 1048576".into());
        }
        if self.upload_expiry_hours == 0 {
            return invalid("upload_expiry_hours: at least 1".into());
        }
        if !self.directory.starts_with('/') || self.directory.split('/').any(|part| part == "..") {
            return invalid(format!(
                "directory: {:?} is not an absolute path of the cluster",
                self.directory
            ));
        }
        let mut ids = std::collections::BTreeSet::new();
        let is_wrong = |key: &String| !GivenKey::parse(key).is_some_and(|key| ids.insert(key.id.to_owned()));
        if let Some(at) = self.access_keys.iter().position(is_wrong) {
            // The text may have a secret.
            return invalid(format!(
                "access_keys: key {} is not USER:ID:SECRET, with an id of its own and a secret of at least 8 characters",
                at + 1
            ));
        }
        let is_host = |name: &String| !name.is_empty() && !name.contains([':', '/', ' ']);
        if !self.advertise.is_empty() && !is_host(&self.advertise) {
            return invalid(format!(
                "advertise: {:?} is not a host name; the port is that of `listen`",
                self.advertise
            ));
        }
        if let Some(name) = self.domains.iter().find(|name| !is_host(name)) {
            return invalid(format!("domains: {name:?} is not a host name; ports are left out"));
        }
        Ok(())
    }
}

/// A key in the settings of a gateway. The cluster does not store it.
pub struct GivenKey<'a> {
    /// The name or the number of its user.
    pub user: &'a str,
    /// The id.
    pub id: &'a str,
    /// The secret.
    pub secret: &'a str,
}

impl GivenKey<'_> {
    /// Reads `USER:ID:SECRET`.
    pub fn parse(text: &str) -> Option<GivenKey<'_>> {
        let (user, rest) = text.split_once(':')?;
        let (id, secret) = rest.split_once(':')?;
        let is_valid = !user.is_empty() && is_id(&id.replace(['-', '_'], "A")) && secret.len() >= 8;
        is_valid.then_some(GivenKey { user, id, secret })
    }
}

/// Whether a client may have this id: it becomes a name in a directory.
pub fn is_id(id: &str) -> bool {
    (1..=MAX_ID).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_cannot_work_are_rejected() {
        assert!(Config::default().check().is_ok());
        let cases = [
            (Config { request_memory_mib: 1, ..Config::default() }, "request_memory_mib"),
            (Config { max_connections: 0, ..Config::default() }, "max_connections"),
            (Config { upload_expiry_hours: 0, ..Config::default() }, "upload_expiry_hours"),
            (Config { access_keys: vec!["anna:ID:short".into()], ..Config::default() }, "key 1"),
            (Config { access_keys: vec!["anna:ID:long enough".into(); 2], ..Config::default() }, "key 2"),
            (Config { directory: "data".into(), ..Config::default() }, "\"data\""),
            (Config { advertise: "http://s3.example".into(), ..Config::default() }, "advertise"),
            (Config { domains: vec!["s3.example:9000".into()], ..Config::default() }, "s3.example:9000"),
        ];
        for (config, named) in cases {
            let error = config.check().unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }
}
