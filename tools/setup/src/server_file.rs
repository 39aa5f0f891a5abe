//! The configuration file with the sections of the servers.

use std::path::{Path, PathBuf};

use anyhow::Result;
use cairn_cli::config::{File, deserialize, env_path, expand_home};
use cairn_cli::connection::Connection;
use serde::Deserialize;

/// The whole configuration file: one section a role, each optional. Command-line flags override it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ServerFile {
    /// The sections that commands and mounts use.
    #[serde(skip)]
    pub common: File,
    /// `[namenode]`: `cairn namenode`.
    pub namenode: Option<cairn_namenode::Config>,
    /// `[datanode]`: `cairn datanode`.
    pub datanode: Option<cairn_datanode::Config>,
    /// `[hdfs]`: `cairn hdfs`.
    pub hdfs: Option<cairn_gateway::config::hdfs::Config>,
    /// `[s3]`: `cairn s3`.
    pub s3: Option<cairn_gateway::config::s3::Config>,
}

impl ServerFile {
    /// Reads a file as [`File::read`] does.
    pub fn read(path: &Path) -> Result<ServerFile> {
        let (common, servers) = File::read_with(path, ServerFile::parse_servers)?;
        Ok(ServerFile { common, ..servers })
    }

    /// Reads the file of a command, as [`File::of`] does.
    pub fn of(connection: &Connection) -> Result<ServerFile> {
        File::path_of(connection).map_or_else(|| Ok(ServerFile::default()), |path| ServerFile::read(&path))
    }

    /// Reads the file given by `--config` or `CAIRN_CONFIG`; without either, returns an empty one.
    pub fn named(connection: &Connection) -> Result<ServerFile> {
        File::named_path(connection).map_or_else(|| Ok(ServerFile::default()), |path| ServerFile::read(&path))
    }

    /// Parses the text of a file.
    pub fn parse(text: &str) -> Result<ServerFile> {
        Ok(ServerFile { common: File::parse(text)?, ..ServerFile::parse_servers(text)? })
    }

    /// Rejects a text with a mistake in the section of a server.
    pub fn check(text: &str) -> Result<()> {
        ServerFile::parse_servers(text).map(drop)
    }

    fn parse_servers(text: &str) -> Result<ServerFile> {
        let mut file: ServerFile = deserialize(text)?;
        expand_home(file.paths(), env_path("HOME").as_deref());
        Ok(file)
    }

    /// Returns the paths that depend on the directory in which a role is started.
    pub fn relative_paths(&mut self) -> Vec<PathBuf> {
        self.paths()
            .filter(|path| path.is_relative() && !path.as_os_str().is_empty())
            .map(|path| path.clone())
            .collect()
    }

    fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let namenode =
            self.namenode.iter_mut().flat_map(|config| [Some(&mut config.dir), config.tls.as_mut()]);
        let datanode = self.datanode.iter_mut().flat_map(|config| {
            let labelled = config.classes.iter_mut().filter_map(|label| label.dir.as_mut());
            config
                .dirs
                .iter_mut()
                .chain(&mut config.drain)
                .chain(labelled)
                .map(Some)
                .chain([config.tls.as_mut()])
        });
        let hdfs = self
            .hdfs
            .iter_mut()
            .flat_map(|config| [config.tls.as_mut(), config.https_tls.as_mut(), config.keytab.as_mut()]);
        let s3 = self.s3.iter_mut().flat_map(|config| [config.tls.as_mut(), config.https.as_mut()]);
        namenode.chain(datanode).chain(hdfs).chain(s3).chain([self.common.client.tls.as_mut()]).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_the_first_release_still_counts() {
        let released = "[namenode]\ndir = \"/n\"\nsnapshot_every = 7\nlog_keep = 8\nlog_recent_bytes = 9\nhttp_names = [\"a\"]\n\
            [datanode]\ncopies = 1\ncapacity_limit = 2\nchain_stall_ms = 3\nsync_stall_ms = 4\n\
            [mount]\nhttp_names = [\"b\"]\n[trace]\nslow_ms = 5\none_of = 6\ncollector = \"http://c:4318\"\n";
        let file = ServerFile::parse(released).unwrap();
        let (namenode, datanode) = (file.namenode.unwrap(), file.datanode.unwrap());
        let kept =
            (namenode.snapshot_interval_entries, namenode.log_retain_entries, namenode.log_cache_bytes);
        assert_eq!((kept, namenode.http_allowed_hosts), ((7, 8, 9), vec!["a".to_owned()]));
        assert_eq!((datanode.max_concurrent_copies, datanode.capacity_limit_bytes), (1, Some(2)));
        assert_eq!((datanode.chain_ack_timeout_ms, datanode.sync_timeout_ms), (3, 4));
        assert_eq!(file.common.mount.http_allowed_hosts, ["b"]);
        let trace = (
            file.common.trace.slow_threshold_ms,
            file.common.trace.sample_one_in,
            file.common.trace.otlp_endpoint,
        );
        assert_eq!(trace, (5, 6, Some("http://c:4318".to_owned())));
    }

    #[test]
    fn a_tilde_is_the_home_directory() {
        let text = "[client]\ntls = \"~/tls\"\n[namenode]\ndir = \"~/nn\"\n[datanode]\ndirs = [\"~/dn\", \"/x/~\"]\n\
            [hdfs]\nhttps_tls = \"~/gw\"\n";
        let mut file: ServerFile = toml::from_str(text).unwrap();
        file.common = toml::from_str(text).unwrap();
        expand_home(file.paths(), Some(Path::new("/home/anna")));
        assert_eq!(file.common.client.tls.unwrap(), Path::new("/home/anna/tls"));
        assert_eq!(file.namenode.unwrap().dir, Path::new("/home/anna/nn"));
        assert_eq!(file.datanode.unwrap().dirs, [Path::new("/home/anna/dn"), Path::new("/x/~")]);
        assert_eq!(file.hdfs.unwrap().https_tls.unwrap(), Path::new("/home/anna/gw"));
    }

    #[test]
    fn rejected_values_come_with_the_expected_form() {
        for (text, wanted) in [
            ("[namenode]\ndir = \"/n\"\nchunk_size = 64MB", "in quotes, as \"nn1:7400\" or \"10G\""),
            ("[datanode]\nscrub_period_hours = 1.5", "a whole number of hours, or a time"),
            ("[datanode]\nreserve_bytes = -1", "a whole number of bytes, or a size"),
            ("[datanode]\ncapacity_limit = 1\ncapacity_limit_bytes = 2", "duplicate field"),
            ("[client]\nlanes = \"8\"", "without quotes: 8"),
            ("[client]\nnamenodes = \"a:1, b:1\"", "[\"a:1\", \"b:1\"]"),
            ("[client]\nnamenodes = [127.0.0.1:29993]", "in quotes"),
            ("[namenode]\ndir = \"/n\"\nlisten = \"localhost:7414\"", "IP:PORT"),
            ("[namenode]\ndir = \"/n\"\nlisten = 7414", "IP:PORT"),
        ] {
            let error = format!("{:#}", ServerFile::parse(text).unwrap_err());
            assert!(error.contains(wanted), "{text}: {error}");
        }
    }
}
