//! The two files with a machine's settings: the program's machine file, and the administrator's configuration file.
//!
//! Release 0.2.0 kept everything in the latter. Such a file stays as it is until the setup changes.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use cairn_cli::machine_file::{self, read_if_exists};
use toml::Table;
use toml::de::{DeTable, DeValue};

use super::places::Places;
use super::setup::Setup;
use crate::ServerFile;

/// First line of a machine file.
const HEADER: &str = "# Do not edit: `cairn init` and `cairn join` replace this file. The configuration file overrides its keys.\n";
/// A configuration file without settings.
const BLANK: &str =
    "# Your settings; `man cairn.toml` has all keys. They override the machine file beside this one.\n";
/// Beginning of the first line that release 0.2.0 wrote; it ends with the digest of all other lines.
const RELEASED_HEADER: &str = "# Written by `cairn init`";
/// Beginning of the line with the machine's name.
const NAME: &str = "# Machine: ";
/// Keys by which an administrator may have restricted who reaches a node.
const LISTENING: [&str; 2] = ["listen", "http"];

/// The texts of the files; `None`: that file is missing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Files {
    machine: Option<String>,
    config: Option<String>,
}

/// The settings of a machine that belongs to a cluster.
#[derive(Debug)]
pub struct Existing {
    /// The file that records the setup.
    pub path: PathBuf,
    /// The settings of both files.
    pub file: ServerFile,
    /// What they set the machine up for; the name is empty if the files have none.
    pub setup: Setup,
}

impl Existing {
    /// Reads the settings; `None` if they name neither a cluster nor a node.
    pub fn read(config: &Path) -> Result<Option<Existing>> {
        Files::read(config)?.existing(config)
    }

    /// Whether it uses the certificates in `places`.
    pub fn uses(&self, places: &Places) -> bool {
        let (namenode, datanode) = (self.file.namenode.iter(), self.file.datanode.iter());
        let mut nodes = namenode.map(|node| &node.tls).chain(datanode.map(|node| &node.tls));
        self.file.common.client.tls == Some(places.user()) && nodes.all(|tls| *tls == Some(places.node()))
    }
}

impl Files {
    /// Reads a configuration file and its machine file.
    pub fn read(config: &Path) -> Result<Files> {
        Ok(Files {
            config: read_if_exists(config)?,
            machine: read_if_exists(&machine_file::path_beside(config))?,
        })
    }

    /// As [`Existing::read`].
    pub fn existing(&self, config: &Path) -> Result<Option<Existing>> {
        let [machine, own] = [&self.machine, &self.config].map(|text| text.as_deref().unwrap_or_default());
        let unreadable = |path: &Path| format!("cannot read the configuration file {}", path.display());
        ServerFile::parse(own).with_context(|| unreadable(config))?;
        let path = if self.machine.is_some() { machine_file::path_beside(config) } else { config.into() };
        let merged = machine_file::merge(machine, own).and_then(|text| ServerFile::parse(&text));
        let file = merged.with_context(|| unreadable(&path))?;
        let name = machine.lines().chain(own.lines()).find_map(|line| line.strip_prefix(NAME));
        let setup = Setup::of(name.unwrap_or_default().trim(), &file);
        let is_set_up = setup.is_server() || !setup.namenodes.is_empty() || file.common.client.tls.is_some();
        Ok(is_set_up.then_some(Existing { path, file, setup }))
    }

    /// Returns the files that set the machine up as `wanted`, and their settings.
    pub fn changed_to(&self, wanted: &Setup, places: &Places) -> Result<(Files, ServerFile)> {
        let (mut config, after) = (self.config.clone().unwrap_or(BLANK.into()), wanted.sections(places));
        if let Some(Existing { setup, file, .. }) = self.existing(&places.config)? {
            let finds_cluster = setup.namenodes.iter().any(|address| wanted.namenodes.contains(address));
            if self.machine.is_none() && setup.provides(wanted) && finds_cluster {
                return Ok((self.clone(), file));
            }
            let before = Setup { name: wanted.name.clone(), ..setup }.sections(places);
            config = without_replaced(&config, &toml::from_str(&before)?, &toml::from_str(&after)?)
                .with_context(|| format!("{} conflicts with this change", places.config.display()))?;
        }
        let machine = Some(format!("{HEADER}{NAME}{}\n\n{after}", wanted.name));
        let files = Files { machine, config: Some(config) };
        match files.existing(&places.config)? {
            Some(new) if new.setup.provides(wanted) && new.uses(places) => Ok((files, new.file)),
            _ => bail!(
                "{} overrides some of these settings; remove them there, and repeat this command:\n{}",
                places.config.display(),
                after.trim_end()
            ),
        }
    }

    /// Returns the paths and texts that differ from `old`, in the order in which they are written: no key is missing in
    /// between, and the units start only with a configuration file.
    pub fn changes<'a>(&'a self, old: &Files, config: &Path) -> Vec<(PathBuf, &'a str)> {
        let both = [
            (machine_file::path_beside(config), &self.machine, &old.machine),
            (config.into(), &self.config, &old.config),
        ];
        both.into_iter()
            .filter(|(_, new, old)| new != old)
            .filter_map(|(path, new, _)| Some((path, new.as_deref()?)))
            .collect()
    }
}

/// Returns a configuration without the keys that would hide a change of the machine file, and those that release 0.2.0 wrote.
fn without_replaced(config: &str, before: &Table, after: &Table) -> Result<String> {
    let released = config.split_once('\n').filter(|(first, _)| first.starts_with(RELEASED_HEADER));
    let mut text = match released {
        Some((first, rest)) if first.ends_with(&digest(rest)) => return Ok(BLANK.into()),
        Some((_, rest)) => rest.split_inclusive('\n').filter(|line| !line.starts_with(NAME)).collect(),
        None => config.to_owned(),
    };
    let own: Table = toml::from_str(config)?;
    for (section, keys) in before {
        for (key, old) in keys.as_table().into_iter().flatten() {
            let [own, new] = [&own, after].map(|table| table.get(section)?.get(key));
            let hides_change = own.is_some() && new != Some(old) && new != own;
            if hides_change && own != Some(old) && LISTENING.contains(&key.as_str()) {
                bail!("`{key}` in [{section}] has to change; remove it, and repeat this command");
            }
            if hides_change || released.is_some() && own == Some(old) {
                text = without_key(&text, section, key)
                    .with_context(|| format!("remove `{key}` from [{section}], and repeat this command"))?;
            }
        }
    }
    Ok(text)
}

/// Removes a key that begins a line, and keeps all comments.
fn without_key(text: &str, section: &str, key: &str) -> Option<String> {
    let document = DeTable::parse(text).ok()?;
    let (_, keys) = document.get_ref().iter().find(|(name, _)| name.get_ref() == section)?;
    let DeValue::Table(keys) = keys.get_ref() else { return None };
    let (name, value) = keys.iter().find(|(name, _)| name.get_ref() == key)?;
    let head = text[..name.span().start].trim_end_matches([' ', '\t']);
    let tail = text[value.span().end..].trim_start_matches([' ', '\t']);
    head.ends_with('\n').then(|| [head, tail.strip_prefix('\n').unwrap_or(tail)].concat())
}

fn digest(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex()[..16].to_owned()
}

#[cfg(test)]
mod tests {
    use super::super::setup::PORT;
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

    fn with_config(text: &str) -> Files {
        Files { machine: None, config: Some(text.into()) }
    }

    fn released(addition: &str) -> Files {
        let text = format!("{NAME}h1\n\n{}", first().sections(&places()));
        with_config(&format!("{RELEASED_HEADER}. Digest: {}\n{text}{addition}", digest(&text)))
    }

    fn other_disk() -> Setup {
        Setup { disks: vec!["/disk3".into()], ..first() }
    }

    #[test]
    fn the_machine_file_gives_its_setup_back_and_the_configuration_stays() {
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
        let shared = with_config("[namenode]\nhttp_names = ['a']\n[datanode]\nhttp = '127.0.0.1:1'\n");
        for setup in [first(), datanode, client] {
            let (files, file) = shared.changed_to(&setup, &places()).unwrap();
            assert_eq!(files.existing(&places().config).unwrap().unwrap().setup, setup);
            assert_eq!(files.config, shared.config);
            assert_eq!(files.changed_to(&setup, &places()).unwrap().0, files);
            file.namenode.map(|node| node.checked()).transpose().unwrap();
            if let Some(node) = file.datanode {
                assert_eq!((node.listen.is_ipv6(), node.http.unwrap().port()), (setup.host.contains(':'), 1));
                cairn_datanode::Config { namenodes: setup.namenodes, ..node }.check().unwrap();
            }
        }
    }

    #[test]
    fn the_packaged_example_is_no_setup() {
        let files = with_config(include_str!("../../../../deploy/cairn.toml"));
        assert!(files.existing(&places().config).unwrap().is_none());
    }

    #[test]
    fn a_released_file_is_split_at_the_first_change_also_after_an_interruption() {
        let own = "copies = 1 # mine\n[s3]\n";
        for (old, left) in [
            (released(""), BLANK.into()),
            (released(own), format!("\n[client]\n\n[namenode]\n\n[datanode]\n{own}")),
        ] {
            assert_eq!(old.changed_to(&first(), &places()).unwrap().0, old);
            let (new, _) = old.changed_to(&other_disk(), &places()).unwrap();
            assert_eq!(new.config, Some(left));
            let interrupted = Files { machine: new.machine.clone(), ..old };
            assert_eq!(interrupted.changed_to(&other_disk(), &places()).unwrap().0, new);
        }
    }

    #[test]
    fn an_override_never_hides_a_change() {
        let (files, _) = Files::default().changed_to(&first(), &places()).unwrap();
        let change = |text: &str, wanted| {
            let files = Files { config: Some(text.into()), ..files.clone() };
            files.changed_to(&wanted, &places()).ok()?.0.config
        };
        assert_eq!(
            change("[datanode]\ndirs = [\n'/a',\n] # mine\n", other_disk()).unwrap(),
            "[datanode]\n# mine\n"
        );
        assert_eq!(change("datanode = { dirs = ['/a'] }\n", other_disk()), None);
        assert_eq!(change("[datanode]\nhttp = '127.0.0.1:1'\n", Setup { port: 9000, ..first() }), None);
        for text in ["[datanode]\nrack = '/other'\n", "[datanode]\ntls = '/etc/node'\n"] {
            assert!(with_config(text).changed_to(&first(), &places()).is_err());
        }
    }
}
