//! What a machine is set up for, and the configuration file that says so.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use cairn_cli::addresses::host_port;
use cairn_cli::config::why_unreadable;

use super::places::Places;
use super::{amendment, network};
use crate::ServerFile;

/// Port of the namenode unless another one is given.
pub const PORT: u16 = 7400;
/// Distance from the namenode's port to the datanode's.
const TO_DATANODE: u16 = 100;
/// Distance from a node's port to that of its HTTP server.
const TO_HTTP: u16 = 80;
/// Beginning of the first line of a file, up to the digest of all other lines.
const HEADER: &str = "# Written by `cairn init` or `cairn join`, which keep your edits. Digest: ";
/// Beginning of the line with the machine's name.
const NAME: &str = "# Machine: ";

/// The roles of a machine, with their settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Setup {
    /// The name in its certificates.
    pub name: String,
    /// Host name or IP address at which others reach it; empty for a client.
    pub host: String,
    /// Port of its namenode, from which the other ports follow.
    pub port: u16,
    /// Addresses of the cluster's namenodes.
    pub namenodes: Vec<String>,
    /// Whether it runs a namenode.
    pub has_namenode: bool,
    /// Whether its namenode brings the authority into the cluster.
    pub is_first: bool,
    /// Whether its namenode forms the cluster with a root directory of root, and not of its own user.
    pub owned_by_root: bool,
    /// The replicas with which its namenode forms the cluster, if not the default.
    pub replication: Option<u32>,
    /// The setting `min_replicas` with which it does so, if not the default.
    pub min_replicas: Option<u32>,
    /// Directories of its datanode; empty if it runs none.
    pub disks: Vec<PathBuf>,
    /// Rack of its datanode, if not the default.
    pub rack: Option<String>,
}

impl Setup {
    /// Whether it runs a node.
    pub fn is_server(&self) -> bool {
        self.has_namenode || !self.disks.is_empty()
    }

    /// Returns the address of its namenode.
    pub fn namenode_address(&self) -> String {
        host_port(&self.host, self.port)
    }

    /// Returns the text of the configuration file.
    pub fn render(&self, places: &Places) -> String {
        let text = format!("{NAME}{}\n\n{}", self.name, self.sections(places));
        format!("{HEADER}{}\n{text}", digest(&text))
    }

    /// Returns the sections of the configuration file.
    pub fn sections(&self, places: &Places) -> String {
        let path = |path: &Path| toml::Value::from(&*path.to_string_lossy());
        let line = |key: &str, value: toml::Value| format!("{key} = {value}\n");
        let node = |port: u16| {
            let own = |port| SocketAddr::new(network::listening_ip(&self.host), port).to_string().into();
            line("tls", path(&places.node()))
                + &line("listen", own(port))
                + &line("advertise", host_port(&self.host, port).into())
                + &line("http", own(port.saturating_add(TO_HTTP)))
                + &line("http_allowed_hosts", vec![self.name.as_str()].into())
        };
        let mut text = "[client]\n".to_owned();
        text += &line("namenodes", self.namenodes.clone().into());
        text += &line("tls", path(&places.user()));
        if self.has_namenode {
            text += "\n[namenode]\n";
            text += &line("dir", path(&places.namenode()));
            text += &node(self.port);
            text += &line("peers", self.namenodes.clone().into());
            text.extend(self.is_first.then(|| line("authority", path(&places.authority()))));
            text.extend(self.owned_by_root.then(|| line("owned_by_root", true.into())));
            text.extend(self.replication.map(|number| line("default_replication", number.into())));
            text.extend(self.min_replicas.map(|number| line("min_replicas", number.into())));
        }
        if !self.disks.is_empty() {
            text += "\n[datanode]\n";
            text += &line("dirs", Vec::from_iter(self.disks.iter().map(|disk| path(disk))).into());
            text += &node(self.port.saturating_add(TO_DATANODE));
            text += &line("host", self.name.as_str().into());
            text.extend(self.rack.as_deref().map(|rack| line("rack", rack.into())));
        }
        text
    }
}

/// A configuration file with at least one setting.
#[derive(Debug)]
pub struct Existing {
    /// Its text.
    pub text: String,
    /// Its settings.
    pub file: ServerFile,
    /// What it sets the machine up for; the name is empty if the file has none.
    pub setup: Setup,
}

impl Existing {
    /// Reads a file; `None` if it is missing or has only comments, as the package's.
    pub fn read(path: &Path) -> Result<Option<Existing>> {
        let read = match std::fs::read_to_string(path) {
            Ok(text) => Existing::parse(text),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(anyhow!(why_unreadable(&error))),
        };
        read.with_context(|| format!("cannot read the configuration file {}", path.display()))
    }

    fn parse(text: String) -> Result<Option<Existing>> {
        let file = ServerFile::parse(&text)?;
        if toml::from_str::<toml::Table>(&text)?.is_empty() {
            return Ok(None);
        }
        let (namenode, datanode) = (file.namenode.as_ref(), file.datanode.as_ref());
        let advertised = namenode.map(|node| (&node.advertise, 0));
        let advertised = advertised.or(datanode.map(|node| (&node.advertise, TO_DATANODE)));
        let (host, port) = advertised
            .and_then(|(address, distance)| {
                let (host, port) = address.rsplit_once(':')?;
                Some((host.trim_matches(['[', ']']), port.parse::<u16>().ok()?.saturating_sub(distance)))
            })
            .unwrap_or(("", PORT));
        let setup = Setup {
            name: text.lines().find_map(|line| line.strip_prefix(NAME)).unwrap_or_default().trim().into(),
            host: host.into(),
            port,
            namenodes: file.common.client.namenodes.clone(),
            has_namenode: namenode.is_some(),
            is_first: namenode.is_some_and(|node| node.authority.is_some()),
            owned_by_root: namenode.is_some_and(|node| node.owned_by_root),
            replication: namenode.map(|node| node.default_replication).and_then(unusual_replication),
            min_replicas: namenode.map(|node| node.min_replicas).filter(|number| *number > 1),
            disks: datanode.map(|node| node.dirs.clone()).unwrap_or_default(),
            rack: datanode.map(|node| node.rack.clone()).and_then(unusual_rack),
        };
        Ok(Some(Existing { text, file, setup }))
    }

    /// Whether a person has written or changed it.
    pub fn is_edited(&self) -> bool {
        self.text
            .split_once('\n')
            .is_none_or(|(first, text)| !first.ends_with(&format!("Digest: {}", digest(text))))
    }

    /// Returns its text with the settings of `wanted`, and all else as it is; `None` if a person has to make that change.
    pub fn amended(&self, wanted: &Setup, places: &Places) -> Option<String> {
        let before = Setup { name: wanted.name.clone(), ..self.setup.clone() };
        let text = amendment::apply(&self.text, &before.sections(places), &wanted.sections(places));
        let amended = text.and_then(|text| Existing::parse(text).ok()?).filter(|new| new.provides(wanted));
        amended.map(|new| new.text).or_else(|| self.provides(wanted).then(|| self.text.clone()))
    }

    /// Whether it uses the certificates in `places`.
    pub fn uses(&self, places: &Places) -> bool {
        let (namenode, datanode) = (self.file.namenode.iter(), self.file.datanode.iter());
        let mut nodes = namenode.map(|node| &node.tls).chain(datanode.map(|node| &node.tls));
        self.file.common.client.tls == Some(places.user()) && nodes.all(|tls| *tls == Some(places.node()))
    }

    /// Whether it has the roles and settings of `wanted`. The list of namenodes may be old: the roles learn the present one.
    pub fn provides(&self, wanted: &Setup) -> bool {
        let wanted = Setup {
            name: self.setup.name.clone(),
            namenodes: self.setup.namenodes.clone(),
            replication: wanted.replication.and_then(unusual_replication),
            rack: wanted.rack.clone().and_then(unusual_rack),
            ..wanted.clone()
        };
        wanted == self.setup
    }
}

fn unusual_replication(number: u32) -> Option<u32> {
    (number != cairn_proto::limits::DEFAULT_REPLICATION).then_some(number)
}

fn unusual_rack(rack: String) -> Option<String> {
    (rack != cairn_datanode::Config::default().rack).then_some(rack)
}

fn digest(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex()[..16].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places() -> Places {
        Places { config: "/c.toml".into(), state: "/state".into(), account: None }
    }

    fn first() -> Setup {
        Setup {
            name: "h1".into(),
            host: "10.0.0.1".into(),
            port: PORT,
            namenodes: vec!["10.0.0.1:7400".into()],
            has_namenode: true,
            is_first: true,
            owned_by_root: true,
            min_replicas: Some(2),
            replication: Some(2),
            disks: vec!["/disk1".into(), "/disk \"2\"\\".into()],
            rack: Some("/row1".into()),
        }
    }

    #[test]
    fn a_written_file_gives_its_setup_back_and_its_roles_accept_it() {
        let other = Setup {
            has_namenode: false,
            is_first: false,
            owned_by_root: false,
            min_replicas: None,
            replication: None,
            ..first()
        };
        let datanode = Setup { host: "fd00::1".into(), port: 9000, ..other.clone() };
        let client = Setup { host: String::new(), disks: Vec::new(), rack: None, ..other };
        for setup in [first(), datanode, client] {
            let existing = Existing::parse(setup.render(&places())).unwrap().unwrap();
            assert_eq!(existing.setup, setup);
            assert!(!existing.is_edited() && existing.uses(&places()));
            existing.file.namenode.map(|node| node.checked()).transpose().unwrap();
            if let Some(node) = existing.file.datanode {
                assert_eq!(node.listen.is_ipv6(), setup.host.contains(':'));
                cairn_datanode::Config { namenodes: setup.namenodes, ..node }.check().unwrap();
            }
        }
    }

    #[test]
    fn an_edit_is_noticed_and_the_packaged_file_does_not_count() {
        assert!(Existing::parse(include_str!("../../../../deploy/cairn.toml").into()).unwrap().is_none());
        let text = first().render(&places());
        for text in [text.clone() + "# mine\n", text.clone() + "[s3]\n", first().sections(&places())] {
            let existing = Existing::parse(text).unwrap().unwrap();
            assert!(existing.is_edited());
            assert!(existing.provides(&Setup { namenodes: vec!["other:1".into()], ..first() }));
            assert!(!existing.provides(&Setup { disks: vec!["/disk3".into()], ..first() }));
        }
        assert!(!Existing::parse(text.replace("/state/node", "/etc/node")).unwrap().unwrap().uses(&places()));
    }
}
