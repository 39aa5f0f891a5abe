//! A program with the items that 3ac985c has added.
use std::path::Path;

use cairn_client::mirror::Round;
use cairn_client::{Admin, Coding, Config, Env, FileSystem, Result, Tls, User};

pub(crate) async fn run(address: String) -> Result<()> {
    let config = Config { namenodes: vec![address], machine: Env::secured(None), ..Config::default() };
    let files = FileSystem::connect(config, &User::root()).await?;
    let admin = Admin::new(files.cluster(), &User::root());

    admin.change_setting("safe_mode", Some(1)).await?;
    assert!(files.create_dir("/safe").await.is_err_and(|error| error.is_safe_mode()));
    admin.change_setting("safe_mode", None).await?;
    assert!(files.metadata("/safe").await.is_err_and(|error| !error.is_safe_mode()));
    files.close().await
}

fn secured(directory: &Path) -> std::result::Result<Env, Box<dyn std::error::Error>> {
    Ok(Env::secured(Some(Tls::load(directory)?)))
}

fn coding() -> Option<Coding> {
    Coding::new(4, 2)
}

fn mixed(round: Round) -> Vec<Vec<u8>> {
    round.mixed
}
