//! `cairn config`: settings of the running cluster, which all namenodes follow at once.

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::connection::WithConnection;
use cairn_cli::exit::Usage;
use cairn_cli::output::{self, Table};
use cairn_engine::fs::SettingInfo;
use cairn_proto::quantity::Unit;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::manual::reference::{Section, sections};

use super::List;

/// Commands of `cairn config`.
#[derive(Subcommand)]
pub enum Config {
    /// List the settings with their current values
    Ls(WithConnection<List>),
    /// Print the value of a setting
    Get(WithConnection<Get>),
    /// Change a setting; all namenodes follow within a second
    Set(WithConnection<Set>),
    /// Use the value from the namenodes' configuration again; for the trash, a day (default_replication has none)
    Unset(WithConnection<Get>),
}

/// Arguments of `cairn config get` and `cairn config unset`.
#[derive(Args)]
pub struct Get {
    /// Name of the setting
    name: String,
}

/// Arguments of `cairn config set`.
#[derive(Args)]
pub struct Set {
    /// Name of the setting
    name: String,
    /// New value, as 3, 64M, 30s or on
    value: String,
}

/// Lists the settings.
pub async fn list(client: Client, args: List) -> Result<()> {
    let settings = client.cluster().settings().await?;
    if args.json {
        let describe = |setting: &SettingInfo| {
            json!({
                "name": setting.name, "value": setting.value, "unit": setting.unit,
                "changed": setting.changed, "about": setting.about,
            })
        };
        return output::print_json(&settings.iter().map(describe).collect());
    }
    let mut table = Table::new(&["setting", ">value", "from", "meaning"]);
    for setting in &settings {
        let from = if setting.changed { "cluster" } else { "namenodes" };
        table.row(vec![setting.name.clone(), shown(setting), from.into(), setting.about.clone()]);
    }
    output::print(table.render(0))
}

/// Prints the value of a setting.
pub async fn get(client: Client, args: Get) -> Result<()> {
    let setting = find(&client, &args.name).await?;
    output::print_line(shown(&setting))
}

/// Changes a setting.
pub async fn set(client: Client, args: Set) -> Result<()> {
    let setting = find(&client, &args.name).await?;
    let value = parse(&setting.unit, &args.value).map_err(|why| Usage(format!("{}: {why}", args.name)))?;
    Ok(client.admin().change_setting(&args.name, Some(value)).await?)
}

/// Goes back to the value in the namenodes' configuration.
pub async fn unset(client: Client, args: Get) -> Result<()> {
    Ok(client.admin().change_setting(&args.name, None).await?)
}

async fn find(client: &Client, name: &str) -> Result<SettingInfo> {
    let found = client.cluster().settings().await?.into_iter().find(|setting| setting.name == name);
    let unknown = || {
        let has_key = |section: &Section| section.keys.iter().any(|key| key.name == name);
        let in_file = sections()
            .into_iter()
            .find(has_key)
            .map(|section| format!(", but cairn.toml has that key in [{}]", section.name));
        Usage(format!(
            "no setting {name:?}{}; `cairn config ls` lists the settings (those of a new version once its upgrade is finalized)",
            in_file.unwrap_or_default()
        ))
    };
    Ok(found.ok_or_else(unknown)?)
}

/// Reads a value in its unit.
fn parse(unit: &str, text: &str) -> Result<u64, String> {
    match unit {
        "switch" => match text {
            "on" | "true" | "1" => Ok(1),
            "off" | "false" | "0" => Ok(0),
            _ => Err(format!("{text}: neither on nor off")),
        },
        "bytes/s" => output::parse_size(text).map_err(|error| error.to_string()),
        "ms" if text == "off" => Ok(0),
        _ => match Unit::named(unit) {
            Some(unit) => unit.parse(text),
            None => text.parse().map_err(|_| format!("{text}: not a number")),
        },
    }
}

fn shown(setting: &SettingInfo) -> String {
    match setting.unit.as_str() {
        "switch" => if setting.value == 0 { "off" } else { "on" }.into(),
        "bytes/s" => format!("{}/s", output::size(setting.value)),
        "ms" if setting.value == 0 => "off".into(),
        "ms" => output::span(setting.value),
        _ => setting.value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_in_their_units() {
        assert_eq!(parse("bytes/s", "64M"), Ok(64 << 20));
        assert_eq!(
            [parse("ms", "30s"), parse("ms", "1500"), parse("ms", "off")],
            [Ok(30_000), Ok(1500), Ok(0)]
        );
        assert_eq!([parse("switch", "on"), parse("switch", "off"), parse("", "3")], [Ok(1), Ok(0), Ok(3)]);
        assert_eq!([parse("ms", "1w"), parse("ms", "250ms")], [Ok(604_800_000), Ok(250)]);
        assert!(parse("switch", "maybe").is_err() && parse("", "3 replicas").is_err());
    }
}
