//! The configuration file, and the directories in which it is found.

use std::env;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use cairn_ops::trace::{self, Tracing};
use cairn_proto::version::VERSION;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::config_advice::{advice, invisible_character, similar};
use crate::connection::Connection;
use crate::exit::{io_text, print_stderr};
use crate::machine_file::parse_completed;
use crate::quoting::one_line;

/// The environment variable with the collector of traces for all programs.
const OTLP: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";

static SERVER_CHECK: OnceLock<fn(&str) -> Result<()>> = OnceLock::new();

/// The sections of the file that commands and mounts use, each optional. Command-line flags override it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct File {
    /// `[client]`: commands and mounts.
    pub client: ClientSection,
    /// `[mount]`: `cairn mount`.
    pub mount: MountSection,
    /// `[trace]`: all roles and commands.
    pub trace: TraceSection,
    /// Sections that this version does not know. One file serves all machines, and some may run a later version.
    #[serde(skip)]
    unknown_sections: Vec<String>,
}

/// All sections of the file.
const SECTIONS: [&str; 7] = ["client", "namenode", "datanode", "hdfs", "s3", "mount", "trace"];

cairn_ops::settings! {
    /// `[client]`.
    pub struct ClientSection {
        /// Addresses of all namenodes, `host:port`.
        namenodes: Vec<String> = Vec::new(), "";
        /// Directory with a user's certificate; turns on TLS (docs/security.md).
        tls: Option<PathBuf> = None, "";
        /// Timeout of an operation, in seconds, including a change of leader; 60 unless set. The calls of a mount have one only if it is set.
        operation_timeout_seconds: Option<u64> = None, "s";
        /// Number of open chunks that a client writes to at the same time; 2 unless set.
        lanes: Option<usize> = None, "";
        /// Memory for written bytes that the datanodes have not acknowledged, 4 to 2048; 64 unless set. A mount with a replay log uses at most 192.
        write_buffer_mib: Option<usize> = None, "MiB";
        /// What a sequential reader fetches ahead from a near datanode, 1 to 256; 8 unless set. All readers together take up to 16 times as much.
        read_ahead_mib: Option<usize> = None, "MiB";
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
        /// Number of threads that answer the kernel; unless set, 2 to 4 for up to 8 processors, then one for every two, up to 16.
        threads: Option<usize> = None, "";
        /// Mount options as `mount -o` takes them (docs/reference/mounting.md).
        options: Option<String> = None, "";
        /// Address of the HTTP server with metrics; off unless set.
        http: Option<SocketAddr> = None, "";
        /// Host names that the HTTP server accepts, besides IP addresses.
        http_allowed_hosts | "http_names": Vec<String> = Vec::new(), "";
        /// Read-ahead of the kernel, in KiB; 256 unless set.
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
        Ok(File::read_with(path, SERVER_CHECK.get().copied().unwrap_or(|_| Ok(())))?.0)
    }

    /// As [`File::read`]; also returns what `parse_servers` makes of the text.
    pub fn read_with<T>(path: &Path, parse_servers: fn(&str) -> Result<T>) -> Result<(File, T)> {
        let text = std::fs::read_to_string(path).map_err(|error| anyhow!(why_unreadable(&error)));
        let text = text.with_context(|| format!("cannot read the configuration file {}", path.display()))?;
        let parsed = parse_completed(path, &text, |text| Ok((File::parse(text)?, parse_servers(text)?)));
        let (file, servers) =
            parsed.with_context(|| format!("in the configuration file {}", path.display()))?;
        // A command reads its file several times.
        static WARNED: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
        let mut warned = WARNED.lock();
        if !warned.iter().any(|known| known == path) {
            warned.push(path.into());
            for warning in file.warnings() {
                print_stderr(format_args!("cairn: warning: {}: {warning}", path.display()));
            }
        }
        Ok((file, servers))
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
        let mut file: File = deserialize(text)?;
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
        expand_home(&mut file.client.tls, env_path("HOME").as_deref());
        Ok(file)
    }

    /// Reads the file of a command or a mount: the one that is named, else the user's, else the system's,
    /// else an empty one.
    pub fn of(connection: &Connection) -> Result<File> {
        File::path_of(connection).map_or_else(|| Ok(File::default()), |path| File::read(&path))
    }

    /// Returns the path of that file.
    pub fn path_of(connection: &Connection) -> Option<PathBuf> {
        File::named_path(connection)
            .or_else(|| ConfigDirs::from_environment().files().find(|path| path.is_file()))
    }

    /// Returns the path given by `--config` or `CAIRN_CONFIG`.
    pub fn named_path(connection: &Connection) -> Option<PathBuf> {
        connection.config.clone().or_else(|| env_path("CAIRN_CONFIG"))
    }
}

/// Has [`File::read`] reject mistakes in the sections of servers, too, whose types this crate does not know.
pub fn check_servers_with(check: fn(&str) -> Result<()>) {
    SERVER_CHECK.get_or_init(|| check);
}

/// Parses the sections that `T` has. An error says which form is expected.
pub fn deserialize<T: DeserializeOwned>(text: &str) -> Result<T> {
    toml::from_str(text).map_err(|error| {
        // The span of a missing key is a whole section, whose comments may hold anything.
        let rejected = error.span().and_then(|span| text.get(span)).filter(|part| !part.contains('\n'));
        match rejected.and_then(invisible_character).or_else(|| advice::<T>(text, error.span()?)) {
            Some(advice) => anyhow!("{}\n{advice}", error.to_string().trim_end()),
            None => anyhow!("{}", error.to_string().trim_end()),
        }
    })
}

/// Replaces a leading `~/` in paths, as people know it from their shell, by the home directory.
pub fn expand_home<'a>(paths: impl IntoIterator<Item = &'a mut PathBuf>, home: Option<&Path>) {
    for path in paths {
        if let (Ok(rest), Some(home)) = (path.strip_prefix("~"), home) {
            *path = home.join(rest);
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
    fn a_no_break_space_is_named() {
        let error = |line: &str| format!("{:#}", File::parse(&format!("[client]\n{line}\n")).unwrap_err());
        for line in ["lanes =\u{a0}3", "lanes\u{a0}= 3", "\u{a0}lanes = 3", "lanes = 3\u{a0}"] {
            let error = error(line);
            assert!(error.contains("(U+00A0)") && !error.contains("in quotes"), "{error}");
        }
        assert!(error("tls = a/b # c\u{a0}d").contains("in quotes"));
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
