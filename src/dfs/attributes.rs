//! `-getfacl`, `-setfacl`, `-getfattr` and `-setfattr`.

use anyhow::Result;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output::{self, hex};
use cairn_cli::path_error::At;
use cairn_engine::{Error, ErrorCode, Metadata};
use cairn_proto::acl::Entries;
use cairn_transfer::tree::Walk;

use super::syntax::Request;
use super::{acl, expand, print_path};
use crate::names::Names;

/// Prefixes of names that exist.
const PREFIXES: [&str; 5] = ["user.", "trusted.", "security.", "system.", "raw."];

/// Returns the paths of a command and, with `-R`, what is below them.
async fn walk(client: &Client, request: &Request) -> Result<Walk> {
    Ok(Walk::unreserved(client, expand(client, &request.arguments).await?, request.has("R")))
}

/// Prints access control lists.
pub async fn getfacl(client: &Client, request: &Request) -> Result<()> {
    let mut names = Names::load(client).await;
    let mut walk = walk(client, request).await?;
    while let Some(entry) = walk.next_listed().await {
        print_path("# file: ", request, &entry.path)?;
        output::print_line(format!(
            "# owner: {}\n# group: {}",
            names.user(entry.attr.uid),
            names.group(entry.attr.gid)
        ))?;
        let lists =
            client.report.ok(client.files.acl_of(&entry.attr).await.at(&entry.path)).unwrap_or_default();
        let lines = acl::lines(&lists, |id, group| if group { names.group(id) } else { names.user(id) });
        output::print_line(String::from_iter(lines.into_iter().map(|line| line + "\n")))?;
    }
    Ok(())
}

/// Changes access control lists.
pub async fn setfacl(client: &Client, request: &Request) -> Result<()> {
    let names = Names::try_load(client).await?;
    let spec = ["m", "x", "-set"].into_iter().find_map(|option| Some((option, request.value(option)?)));
    let (option, spec) = match spec {
        Some((option, text)) => {
            (option, acl::parse(text, option == "x", |name, group| names.id(name, group)).map_err(Usage)?)
        }
        None if request.has("b") => ("b", Entries::default()),
        None if request.has("k") => ("k", Entries::default()),
        None => return Err(Usage("<aclSpec> is missing".into()).into()),
    };
    // With `-R`, default entries are meant for the directories only.
    let for_files = if request.has("R") { spec.clone().without_default() } else { spec.clone() };
    let mut walk = walk(client, request).await?;
    while let Some(entry) = walk.next_listed().await {
        let spec = if entry.attr.is_dir() { &spec } else { &for_files };
        // A link has no list, and one that a walk has found may lead out of the tree.
        if !entry.attr.is_symlink() {
            entry.outcome(client, change_lists(client, &entry.attr, option, spec).await.at(&entry.path));
        }
    }
    Ok(())
}

async fn change_lists(client: &Client, file: &Metadata, option: &str, spec: &Entries) -> Result<(), Error> {
    let old = client.files.acl(file).await?;
    let new = match option {
        "b" => Ok(old.minimal()),
        "k" => Ok(old.without_default()),
        "m" => old.modify(spec),
        "x" => old.remove(spec),
        _ => old.replace(spec),
    };
    client.files.set_acl(file, &new.map_err(|text| ErrorCode::Invalid.because(text))?).await
}

/// Prints extended attributes.
pub async fn getfattr(client: &Client, request: &Request) -> Result<()> {
    let encoding = request.value("e").unwrap_or("text");
    if !["text", "hex", "base64"].contains(&encoding) {
        return Err(Usage(format!("Invalid/unsupported encoding option specified: {encoding}")).into());
    }
    let mut walk = walk(client, request).await?;
    while let Some(entry) = walk.next_listed().await {
        print_path("# file: ", request, &entry.path)?;
        let names = match request.value("n") {
            Some(name) => vec![name.into()],
            None => {
                let listed = client.report.ok(client.files.list_xattrs(&entry.attr).await.at(&entry.path));
                listed
                    .into_iter()
                    .flatten()
                    .filter(|name| name.as_encoded_bytes().starts_with(b"user."))
                    .collect::<Vec<_>>()
            }
        };
        for name in names {
            match client.report.ok(client.files.get_xattr(&entry.attr, &name).await.at(&entry.path)) {
                Some(Some(value)) => {
                    output::print_line(format!("{}{}", name.display(), encoded(&value, encoding)))?
                }
                Some(None) => client.report.failed("At least one of the attributes provided was not found."),
                None => {}
            }
        }
    }
    Ok(())
}

fn encoded(value: &[u8], encoding: &str) -> String {
    match encoding {
        _ if value.is_empty() => String::new(),
        "hex" => format!("=0x{}", hex(value)),
        "base64" => format!("=0s{}", BASE64_STANDARD.encode(value)),
        _ => format!("=\"{}\"", String::from_utf8_lossy(value)),
    }
}

/// Parses a value: text, with or without quotes, `0x` and hexadecimal digits, or `0s` and base64.
fn decoded(text: &str) -> Option<Vec<u8>> {
    if let Some(digits) = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        return hex_simd::decode_to_vec(digits).ok();
    }
    if let Some(digits) = text.strip_prefix("0s").or_else(|| text.strip_prefix("0S")) {
        return BASE64_STANDARD.decode(digits).ok();
    }
    let plain = text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text);
    Some(plain.as_bytes().to_vec())
}

/// Sets or removes an extended attribute.
pub async fn setfattr(client: &Client, request: &Request) -> Result<()> {
    let name = request.value("n").or_else(|| request.value("x"));
    let Some(name) = name else {
        return Err(Usage("Must specify '-n name' or '-x name' option.".into()).into());
    };
    if !PREFIXES.iter().any(|prefix| name.to_lowercase().starts_with(prefix)) {
        let expected =
            "An XAttr name must be prefixed with user/trusted/security/system/raw, followed by a '.'";
        return Err(Usage(expected.into()).into());
    }
    let text = request.value("v").unwrap_or("");
    let value = decoded(text).ok_or_else(|| Usage(format!("{text}: not a value")))?;

    let mut walk = walk(client, request).await?;
    while let Some(entry) = walk.next_listed().await {
        let done = match request.value("x") {
            Some(_) => client.files.remove_xattr(&entry.attr, name).await,
            None => client.files.set_xattr(&entry.attr, name, &value).await,
        };
        client.report.ok(done.at(&entry.path));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_written_as_in_hadoop() {
        assert_eq!(encoded(b"hello", "text"), "=\"hello\"");
        assert_eq!(encoded(b"hello", "hex"), "=0x68656c6c6f");
        assert_eq!(encoded(b"", "text"), "");
        for text in ["hello", "\"hello\"", "0x68656c6c6f", "0saGVsbG8="] {
            assert_eq!(decoded(text).as_deref(), Some(&b"hello"[..]), "{text}");
        }
        assert_eq!(decoded("0x123"), None);
    }
}
