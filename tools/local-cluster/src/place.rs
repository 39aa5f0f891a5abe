//! The directory of the cluster that a command of `cairn cluster` is for.

use std::path::PathBuf;

use anyhow::{Result, bail};
use cairn_cli::config::ConfigDirs;
use cairn_cli::exit::Usage;
use cairn_cli::selection::{default_dir, has_cluster, remedy_for_missing, selected};
use clap::Args;

/// Which cluster is meant.
#[derive(Args)]
pub struct InDir {
    /// Cluster directory [default: that of the last `cairn cluster up` or `use`]
    #[arg(long, value_name = "DIR", env = "CAIRN_CLUSTER_DIR")]
    dir: Option<PathBuf>,
}

impl InDir {
    /// Returns the directory, which must have a cluster: the given one, else that of the selected cluster, else the
    /// default one.
    pub fn existing(&self) -> Result<PathBuf> {
        let dirs = ConfigDirs::from_environment();
        let place = self.dir.clone().or_else(|| selected(&dirs)).or_else(|| default_dir(&dirs));
        match place {
            Some(dir) if has_cluster(&dir) => Ok(dir),
            Some(dir) => bail!("{}", remedy_for_missing(&dir, &dirs)),
            None => bail!(Usage("no cluster directory: give --dir DIR".into())),
        }
    }

    /// Returns the directory in which `up` starts or creates a cluster.
    pub fn for_up(&self) -> Option<PathBuf> {
        let dirs = ConfigDirs::from_environment();
        let selected = || selected(&dirs).filter(|dir| has_cluster(dir));
        self.dir.clone().or_else(selected).or_else(|| default_dir(&dirs))
    }
}
