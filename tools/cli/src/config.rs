//! The configuration file, and the directories in which it is found.

use std::env;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use cairn_ops::trace::{self, Tracing};
use cairn_proto::version::VERSION;
use parking_lot::Mutex;
use serde::Deserialize;

use crate::config_advice::{advice, similar};
use crate::connection::Connection;
use crate::exit::{io_text, print_stderr};
use crate::quoting::one_line;

/// The environment variable with the collector of traces for all programs.
const OTLP: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";

/// The file: one section a role, each optional. Command-line flags override it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct File {
    /// `[client]`: commands and mounts.
    pub client: ClientSection,
    /// `[namenode]`: `cairn namenode`.
    pub namenode: Option<cairn_namenode::Config>,
    /// `[datanode]`: `cairn datanode`.
    pub datanode: Option<cairn_datanode::Config>,
    /// `[hdfs]`: `cairn hdfs`.
    pub hdfs: Option<cairn_hdfs::Config>,
    /// `[s3]`: `cairn s3`.
    pub s3: Option<cairn_s3::Config>,
    /// `[mount]`: `cairn mount`.
    pub mount: MountSection,
    /// `[trace]`: all roles and commands.
    pub trace: TraceSection,
    /// Sections that this version does not know. One file serves all machines, and some may run a later version.
    #[serde(skip)]
    unknown_sections: Vec<String>,
}

/// The sections of [`File`].
const SECTIONS: [&str; 7] = ["client", "namenode", "datanode", "hdfs", "s3", "mount", "trace"];

cairn_ops::settings! {
    /// `[client]`.
    pub struct ClientSection {
        /// Addresses of all namenodes, `host:port`.
        namenodes: Vec<String> = Vec::new(), "";
        /// Directory with a user's certificate; turns on TLS (docs/security.md).
        tls: Option<PathBuf> = None, "";
        /// Timeout of an operation, in seconds, including a change of leader; 60 unless set.
        operation_timeout_seconds: Option<u64> = None, "s";
        /// Number of open chunks that a client writes to at the same time; 2 unless set.
        lanes: Option<usize> = None, "";
    }
}

cairn_ops::settings! {
    /// `[mount]`.
    pub struct MountSection {
        /// Mount read-only; false unless set.
        read_only: Option<bool> = None, "";
        /// Let other users in (needs root, or `user_allow_other` in /etc/fuse.conf); true for root unless set.
        allow_other: Option<bool> = None, "";
        /// Longest time for which the kernel caches attributes, in milliseconds; 1000 unless set. Above that, they can be old.
        attr_ttl_ms: Option<u64> = None, "ms";
        /// Longest time for which the kernel caches names, in milliseconds; 1000 unless set. Above that, they can be old.
        entry_ttl_ms: Option<u64> = None, "ms";
        /// Number of threads that answer the kernel; as many as processors, 2 to 4, unless set.
        threads: Option<usize> = None, "";
        /// Mount options as `mount -o` takes them (docs/mounting.md).
        options: Option<String> = None, "";
        /// Address of the HTTP server with metrics; off unless set.
        http: Option<SocketAddr> = None, "";
        /// Host names that the HTTP server accepts, besides IP addresses.
        http_allowed_hosts | "http_names": Vec<String> = Vec::new(), "";
        /// Read-ahead of the kernel, in KiB; 4096 unless set.
        read_ahead_kib: Option<usize> = None, "KiB";
    }
}

cairn_ops::settings! {
    /// `[trace]`.
    pub struct TraceSection {
        /// Duration from which a step of a request is logged with its trace id, in milliseconds; 0: never.
        slow_threshold_ms | "slow_ms": u64 = 1_000, "ms";
        /// Address of a collector that accepts OTLP over HTTP with JSON, `http://HOST:4318`; else the environment's `OTEL_EXPORTER_OTLP_ENDPOINT`. Without either, no traces are sent.
        otlp_endpoint | "collector": Option<String> = None, "";
        /// Export one request in this many. Use the same number everywhere, so that traces are complete.
        sample_one_in | "one_of": u64 = 1, "";
    }
}

impl TraceSection {
    /// Returns the settings for tracing.
    pub fn tracing(&self) -> Tracing {
        Tracing {
            slow: Duration::from_millis(self.slow_threshold_ms),
            collector: self.otlp_endpoint.clone().or_else(collector_of_environment).unwrap_or_default(),
            one_of: self.sample_one_in,
        }
    }
}

/// Returns the collector in the environment. Its protocol may be one that this program does not support.
fn collector_of_environment() -> Option<String> {
    let base = env::var(OTLP).ok().filter(|base| !base.is_empty())?;
    let collector = traces_of(&base);
    match trace::check(&collector) {
        Ok(()) => Some(collector),
        Err(why) => {
            tracing::info!("trace export disabled: {OTLP}: {why}");
            None
        }
    }
}

/// Returns the address for traces, given the one for all signals (the OTLP exporter's specification).
fn traces_of(base: &str) -> String {
    format!("{}/v1/traces", base.trim_end_matches('/'))
}

impl File {
    /// Reads a file; an unknown key is an error that names it, an unknown section a warning on stderr.
    pub fn read(path: &Path) -> Result<File> {
        let text = std::fs::read_to_string(path).map_err(|error| anyhow!(why_unreadable(&error)));
        let text = text.with_context(|| format!("cannot read the configuration file {}", path.display()))?;
        let file =
            File::parse(&text).with_context(|| format!("in the configuration file {}", path.display()))?;
        // A command reads its file several times.
        static WARNED: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
        let mut warned = WARNED.lock();
        if !warned.iter().any(|known| known == path) {
            warned.push(path.into());
            for warning in file.warnings() {
                print_stderr(format_args!("cairn: warning: {}: {warning}", path.display()));
            }
        }
        Ok(file)
    }

    /// Returns a line for each section that has no effect.
    pub fn warnings(&self) -> Vec<String> {
        let warning = |name: &String| {
            let hint = similar(name, &SECTIONS).map(|known| format!("; did you mean [{known}]?"));
            let (name, hint) = (one_line(name), hint.unwrap_or_default());
            format!("section [{name}] is ignored: version {VERSION} does not know it{hint}")
        };
        self.unknown_sections.iter().map(warning).collect()
    }

    /// Parses the text of a file.
    pub fn parse(text: &str) -> Result<File> {
        let parsed: Result<File, toml::de::Error> = toml::from_str(text);
        let mut file = parsed.map_err(|error| match advice(error.message()) {
            Some(advice) => anyhow!("{}\n{advice}", error.to_string().trim_end()),
            None => anyhow!("{}", error.to_string().trim_end()),
        })?;
        let is_section = |value: &toml::Value| match value.as_array() {
            Some(values) => !values.is_empty() && values.iter().all(toml::Value::is_table),
            None => value.is_table(),
        };
        for (name, value) in toml::from_str::<toml::Table>(text)? {
            if SECTIONS.contains(&name.as_str()) {
                continue;
            }
            if !is_section(&value) {
                let (name, sections) = (one_line(&name), SECTIONS.join("], ["));
                bail!(
                    "unknown field `{name}` before the first section; a key belongs below one of [{sections}]"
                );
            }
            file.unknown_sections.push(name);
        }
        file.expand_home(env_path("HOME").as_deref());
        Ok(file)
    }

    /// Replaces a leading `~/` in paths, as people know it from their shell, by the home directory.
    fn expand_home(&mut self, home: Option<&Path>) {
        for path in self.paths() {
            if let (Ok(rest), Some(home)) = (path.strip_prefix("~"), home) {
                *path = home.join(rest);
            }
        }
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
            config.dirs.iter_mut().chain(&mut config.drain).map(Some).chain([config.tls.as_mut()])
        });
        let hdfs = self.hdfs.iter_mut().flat_map(|config| [config.tls.as_mut(), config.https_tls.as_mut()]);
        let s3 = self.s3.iter_mut().flat_map(|config| [config.tls.as_mut(), config.https.as_mut()]);
        namenode.chain(datanode).chain(hdfs).chain(s3).chain([self.client.tls.as_mut()]).flatten()
    }

    /// Reads the file of a command or a mount: the one that is named, else the user's, else the system's,
    /// else an empty one.
    pub fn of(connection: &Connection) -> Result<File> {
        File::named(File::path_of(connection).as_deref())
    }

    /// Returns the path of that file.
    pub fn path_of(connection: &Connection) -> Option<PathBuf> {
        let named = connection.config.clone().or_else(|| env_path("CAIRN_CONFIG"));
        named.or_else(|| ConfigDirs::from_environment().files().find(|path| path.is_file()))
    }

    /// Reads the file given by `--config` or `CAIRN_CONFIG`; without either, returns an empty one.
    pub fn named(flag: Option<&Path>) -> Result<File> {
        match flag.map(Path::to_path_buf).or_else(|| env_path("CAIRN_CONFIG")) {
            Some(path) => File::read(&path),
            None => Ok(File::default()),
        }
    }
}

/// Returns why the text of a configuration file cannot be read.
pub fn why_unreadable(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::InvalidData => "it is not UTF-8; save it in this encoding".into(),
        _ => io_text(error),
    }
}

/// Returns a path from the environment; an empty variable counts as unset.
pub fn env_path(name: &str) -> Option<PathBuf> {
    env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// Directories that the look-up needs from the environment.
#[derive(Debug, Clone, Default)]
pub struct ConfigDirs {
    /// `~/.config`.
    pub config_home: Option<PathBuf>,
    /// `~/.local/state`.
    pub state_home: Option<PathBuf>,
    /// `~/.local/share`.
    pub data_home: Option<PathBuf>,
    /// `/etc`.
    pub system: PathBuf,
}

impl ConfigDirs {
    /// Returns the XDG base directories.
    pub fn from_environment() -> ConfigDirs {
        let home = env_path("HOME");
        let below = |tail: &str| home.as_ref().map(|home| home.join(tail));
        ConfigDirs {
            config_home: env_path("XDG_CONFIG_HOME").or_else(|| below(".config")),
            state_home: env_path("XDG_STATE_HOME").or_else(|| below(".local/state")),
            data_home: env_path("XDG_DATA_HOME").or_else(|| below(".local/share")),
            system: PathBuf::from("/etc"),
        }
    }

    /// Returns the default paths of a configuration file: the user's, then the system's.
    pub fn files(&self) -> impl Iterator<Item = PathBuf> {
        let homes = self.config_home.iter().chain([&self.system]);
        homes.map(|home| home.join("cairn/cairn.toml")).collect::<Vec<_>>().into_iter()
    }

    /// Path of the file in which `cairn cluster up` stores the address of the last local cluster.
    pub fn current(&self) -> Option<PathBuf> {
        self.state_home.as_ref().map(|state| state.join("cairn/current"))
    }

    /// Path of the file with the directory of the selected cluster, which stays when the cluster is stopped.
    pub fn last(&self) -> Option<PathBuf> {
        self.state_home.as_ref().map(|state| state.join("cairn/last"))
    }

    /// Path of the directory with a file for each local cluster.
    pub fn clusters(&self) -> Option<PathBuf> {
        self.state_home.as_ref().map(|state| state.join("cairn/clusters"))
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::version::VERSION;

    use super::*;

    #[test]
    fn a_file_of_the_first_release_still_counts() {
        let released = "[namenode]\ndir = \"/n\"\nsnapshot_every = 7\nlog_keep = 8\nlog_recent_bytes = 9\nhttp_names = [\"a\"]\n\
            [datanode]\ncopies = 1\ncapacity_limit = 2\nchain_stall_ms = 3\nsync_stall_ms = 4\n\
            [mount]\nhttp_names = [\"b\"]\n[trace]\nslow_ms = 5\none_of = 6\ncollector = \"http://c:4318\"\n";
        let file = File::parse(released).unwrap();
        let (namenode, datanode) = (file.namenode.unwrap(), file.datanode.unwrap());
        let kept =
            (namenode.snapshot_interval_entries, namenode.log_retain_entries, namenode.log_cache_bytes);
        assert_eq!((kept, namenode.http_allowed_hosts), ((7, 8, 9), vec!["a".to_owned()]));
        assert_eq!((datanode.max_concurrent_copies, datanode.capacity_limit_bytes), (1, Some(2)));
        assert_eq!((datanode.chain_ack_timeout_ms, datanode.sync_timeout_ms), (3, 4));
        assert_eq!(file.mount.http_allowed_hosts, ["b"]);
        let trace = (file.trace.slow_threshold_ms, file.trace.sample_one_in, file.trace.otlp_endpoint);
        assert_eq!(trace, (5, 6, Some("http://c:4318".to_owned())));
    }

    #[test]
    fn a_tilde_is_the_home_directory() {
        let text = "[client]\ntls = \"~/tls\"\n[namenode]\ndir = \"~/nn\"\n[datanode]\ndirs = [\"~/dn\", \"/x/~\"]\n\
            [hdfs]\nhttps_tls = \"~/gw\"\n";
        let mut file: File = toml::from_str(text).unwrap();
        file.expand_home(Some(Path::new("/home/anna")));
        assert_eq!(file.client.tls.unwrap(), Path::new("/home/anna/tls"));
        assert_eq!(file.namenode.unwrap().dir, Path::new("/home/anna/nn"));
        assert_eq!(file.datanode.unwrap().dirs, [Path::new("/home/anna/dn"), Path::new("/x/~")]);
        assert_eq!(file.hdfs.unwrap().https_tls.unwrap(), Path::new("/home/anna/gw"));
    }

    #[test]
    fn an_unknown_key_is_named_with_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cairn.toml");
        for text in [
            "[client]\nnamenode = []\n",
            "namenodes = [\"a:1\"]\n",
            "tls = []\n",
            "[client.nfs]\n",
            "[mount]\nreadonly = true\n",
        ] {
            std::fs::write(&path, text).unwrap();
            let error = format!("{:#}", File::read(&path).unwrap_err());
            assert!(error.contains("unknown field"), "{error}");
            assert!(error.contains("cairn.toml"), "{error}");
        }
    }

    #[test]
    fn an_unknown_section_is_a_warning() {
        let text = "[nfs]\nlisten = 1\n[nfs.export]\n[[tier]]\n[client]\nlanes = 3\n[Datanodes]\ndirs = []\n";
        let file = File::parse(text).unwrap();
        assert_eq!(file.client.lanes, Some(3));
        let mut warnings = file.warnings();
        warnings.sort();
        let ignored =
            |name, hint| format!("section [{name}] is ignored: version {VERSION} does not know it{hint}");
        let wanted =
            [ignored("Datanodes", "; did you mean [datanode]?"), ignored("nfs", ""), ignored("tier", "")];
        assert_eq!(warnings, wanted);
    }

    #[test]
    fn traces_go_below_the_endpoint() {
        assert_eq!(traces_of("http://localhost:4318"), "http://localhost:4318/v1/traces");
        assert_eq!(traces_of("http://localhost:4318/otlp/"), "http://localhost:4318/otlp/v1/traces");
    }
}
