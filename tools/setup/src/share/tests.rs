//! From command lines to the files of a server. `tests/conformance/` runs the servers themselves.

use std::fs;
use std::path::Path;

use anyhow::Result;
use clap::Parser;

use super::mount::Mount;
use super::server::{LOCAL_CONFIG, Protocol, Server};
use super::table::{Share, ShareTable};
use super::words::Name;
use super::{Verb, check_account, ganesha, programs, samba, serving, status};

#[derive(Parser)]
struct Line {
    #[command(subcommand)]
    verb: Verb,
}

fn share(line: &str) -> Result<Share> {
    match Line::try_parse_from(["share"].into_iter().chain(line.split(' ')))?.verb {
        Verb::Nfs(on) => Ok(on.args.share()?),
        Verb::Smb(on) => Ok(on.args.share()?),
        _ => panic!("{line} shares nothing"),
    }
}

fn table(lines: &[&str]) -> Result<ShareTable> {
    let mut table = ShareTable::new("c".into(), Name::of_host("h1"));
    for line in lines {
        table.insert(share(line)?)?;
    }
    Ok(table)
}

fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in {text}");
    }
}

#[test]
fn bad_input_is_refused_with_its_cause() {
    for (line, cause) in [
        ("nfs /a", "--clients"),
        ("smb /a", "--users"),
        ("smb /a --users=", "the name of a user"),
        ("nfs /a --clients 0.0.0.0/0", "everybody"),
        ("nfs /a\"b --name a --clients ::1", "quote"),
        ("smb /a\nb --name a --users anna", "line break"),
        ("smb / --users anna", "give --name"),
        ("rm smb /teams/web", "give the share's name"),
        ("smb /homes --users anna", "give --name"),
    ] {
        assert_has(&share(line).unwrap_err().to_string(), &[cause]);
    }
    assert_has(&check_account(&"root".parse().unwrap()).unwrap_err().to_string(), &["ordinary users"]);
    for unknown in ["cairn-no-such-user", "@cairn-no-such-group"] {
        assert!(check_account(&unknown.parse().unwrap()).is_err());
    }
}

#[test]
fn an_export_admits_only_its_clients_and_squashes_root() {
    let config = |line: &str| ganesha::config(Path::new("/d"), &table(&[line]).unwrap(), "").unwrap();
    let usual = config("nfs /lab/a/ --clients 10.0.0.0/24,fd00::1");
    assert_has(&usual, &["Path = \"/d/mount/lab/a\";", "Pseudo = \"/a\";", "\"/d/mount/.nfs/h1\""]);
    assert_has(&usual, &["Access_Type = None;", "Clients = 10.0.0.0/24, fd00::1;", "Access_Type = RW;"]);
    assert_has(&usual, &["Squash = root_squash;", "PrivilegedPort = true;"]);

    let other = config("nfs / --name all --clients ::1 --read-only --no-root-squash --insecure --id 7");
    assert_has(&other, &["Path = \"/d/mount\";", "Export_Id = 7;", "Access_Type = RO;"]);
    assert_has(&other, &["Squash = no_root_squash;", "PrivilegedPort = false;"]);
}

#[test]
fn groups_come_from_the_server_only_on_request() {
    let config = |line: &str| ganesha::config(Path::new("/d"), &table(&[line]).unwrap(), "").unwrap();
    assert!(!config("nfs /a --clients ::1").contains("Manage_Gids ="));
    assert_has(&config("nfs /a --clients ::1 --manage-gids"), &["Manage_Gids = true;"]);
}

#[test]
fn a_local_lease_leaves_the_records_of_clients_in_the_cluster() {
    let table = table(&["nfs /a --clients ::1"]).unwrap();
    let config = ganesha::config(Path::new("/d"), &table, "NFSv4 { Lease_Lifetime = 7; }").unwrap();

    assert_has(&config, &["RecoveryRoot = \"/d/mount/.nfs/h1\";\n    Lease_Lifetime = 7;\n}"]);
    assert_eq!(["NFSv4", "Lease_Lifetime"].map(|word| config.matches(word).count()), [1, 1]);
}

#[test]
fn the_defaults_of_samba_precede_the_local_configuration() {
    let config = samba::config(Path::new("/d"), None, &table(&["smb /a --users anna"]).unwrap());
    let (defaults, sections) = config.split_once("include = /d/local.conf").unwrap();

    for key in ["vfs objects", "oplocks", "strict sync", "shadow:", "catia:", "domain.conf"] {
        assert!(defaults.contains(key) && !sections.contains(key), "{key} in {config}");
    }
}

#[test]
fn only_a_change_of_users_spares_the_other_clients() {
    let old = share("smb /a --users anna").unwrap();
    assert!(old.differs_only_in_users(&share("smb /a --users ben").unwrap()));

    for option in ["--read-only", "--clients ::1", "--case-sensitive"] {
        assert!(!old.differs_only_in_users(&share(&format!("smb /a --users ben {option}")).unwrap()));
    }
}

#[test]
fn a_share_without_later_options_has_the_format_of_0_4_0() {
    let text = table(&["nfs /a --clients ::1", "smb /b --users anna"]).unwrap().text().unwrap();
    assert!(!text.contains("manage_gids") && !text.contains("case_sensitive"), "{text}");

    let later =
        table(&["nfs /a --clients ::1 --manage-gids", "smb /b --users anna --case-sensitive"]).unwrap();
    assert_eq!(ShareTable::parse(&later.text().unwrap()).unwrap(), later);
}

#[test]
fn samba_does_not_share_the_rpc_server_of_winbind() {
    let config = samba::config(Path::new("/d"), None, &table(&["smb /a --users anna"]).unwrap());

    assert_has(&config, &["\npid directory = /d/state\n", "\nncalrpc dir = /d/state/ncalrpc\n"]);
    assert!(!config.contains("private dir"), "the machine's passwords still apply: {config}");
}

#[test]
fn a_server_of_0_4_0_keeps_its_modules() {
    let config = |table: &ShareTable| samba::config(Path::new("/d"), None, table);
    let mut old = ShareTable::parse("cluster_id = 'c'\nserver = 'h1'").unwrap();
    old.insert(share("smb /a --users anna").unwrap()).unwrap();

    assert_has(&config(&old), &["\nvfs objects = shadow_copy2\n"]);
    assert_has(&config(&table(&["smb /a --users anna"]).unwrap()), &["catia streams_xattr\n"]);
}

#[test]
fn a_server_of_0_4_0_keeps_its_modules_after_its_last_share() {
    let top = tempfile::tempdir().unwrap();
    let server = Server::new(top.path(), Protocol::Smb).unwrap();
    fs::create_dir(&server.dir).unwrap();
    server.apply(&ShareTable::parse("cluster_id = 'c'\nserver = 'h1'").unwrap(), None).unwrap();

    let is_native =
        |cluster: &str| server.empty_table(cluster.into(), Name::of_host("h1")).unwrap().native_storage;
    assert_eq!([is_native("c"), is_native("other")], [false, true]);
}

#[test]
fn a_local_configuration_that_samba_misreads_changes_no_share() {
    let top = tempfile::tempdir().unwrap();
    let server = Server::new(top.path(), Protocol::Smb).unwrap();
    fs::create_dir(&server.dir).unwrap();
    let refusal = |local: &str| {
        fs::write(server.dir.join(LOCAL_CONFIG), local).unwrap();
        server.apply(&table(&["smb /a --users anna"]).unwrap(), None).unwrap_err().to_string()
    };

    assert_has(&refusal("\u{feff}server smb encrypt = required\n"), &["byte order mark"]);
    if programs::find("testparm").is_some() {
        assert_has(&refusal("map archive = no # a comment\n"), &["value is not boolean"]);
    }
    if programs::find("smbd").is_some() {
        assert_has(&refusal("vfs objects = friut\n"), &["no module friut"]);
    }
    assert!(server.table().unwrap().is_none());
}

#[test]
fn an_smb_share_needs_a_login_and_its_mount() {
    let table = table(&["smb /%U/a --users anna,@staff --clients 10.0.0.0/24 --read-only"]).unwrap();
    let config = samba::config(Path::new("/d"), None, &table);
    assert_has(
        &config,
        &[
            "\nguest ok = no\n",
            "\nvalid users = \"anna\" \"+staff\"\n",
            "\nread only = yes\n",
            "\nwrite list =\n",
        ],
    );
    assert_has(
        &config,
        &["\nhosts allow = 10.0.0.0/24\n", "mountpoint -q /d/mounts/a\nroot preexec close = yes\n"],
    );
    assert!(!config.contains("%U") && !config.contains("private dir"), "{config}");
}

#[test]
fn export_ids_depend_only_on_names() {
    let lines = ["nfs /a --clients ::1", "nfs /abc --clients ::1"];
    assert_eq!(table(&lines).unwrap(), table(&[lines[1], lines[0]]).unwrap());
    assert_eq!(share(lines[1]).unwrap().id().unwrap().get(), 7091);
}

#[test]
fn another_directory_never_gets_the_id_of_a_removed_export() {
    let old = Share { inode: 5, ..share("nfs /2025 --name data --clients ::1").unwrap() };
    let new = Share { inode: 6, ..share("nfs /2026 --name data --clients ::1").unwrap() };
    let mut table = table(&[]).unwrap();
    table.insert(old.clone()).unwrap();

    table.remove(&old.name);
    let table = ShareTable::parse(&table.text().unwrap()).unwrap();

    assert_eq!(Some(table.default_id(&old)), old.id());
    assert_ne!(Some(table.default_id(&new)), old.id());
}

#[test]
fn a_directory_that_was_replaced_in_place_gets_another_id_once() {
    let mut table = table(&[]).unwrap();
    let ids = [5, 5, 6, 6, 7].map(|inode| {
        let mut share = Share { inode, ..share("nfs /abc --clients ::1").unwrap() };
        share.set_id(table.default_id(&share));
        table.insert(share).unwrap();
        table.shares[0].id().unwrap().get()
    });

    assert_eq!(ids, [7091, 7091, 7092, 7092, 7093]);
}

#[test]
fn a_repeated_command_drops_no_restriction_by_omission() {
    let first = "smb /a --users anna --read-only --clients 10.0.0.2";
    for (line, cause) in [
        ("smb /a --users anna,bob --clients 10.0.0.2", "--read-only"),
        ("smb /a --users anna,bob --read-only", "--clients 10.0.0.2"),
    ] {
        assert_has(&table(&[first, line]).unwrap_err().to_string(), &[cause]);
    }
    for (line, option) in
        [("nfs /a --clients ::1", "--manage-gids"), ("smb /a --users anna", "--case-sensitive")]
    {
        assert_has(&table(&[&format!("{line} {option}"), line]).unwrap_err().to_string(), &[option]);
    }

    let complete = "smb /a --users anna,bob --read-only --clients 10.0.0.0/24";
    assert_eq!(table(&[first, complete]).unwrap(), table(&[complete]).unwrap());
}

#[test]
fn a_repeated_command_changes_only_the_access() {
    let first = "nfs /a --clients ::1 --id 1";
    let second = "nfs /a --clients ::2 --id 1";
    assert_eq!(table(&[first, second]).unwrap(), table(&[second]).unwrap());
    for (line, cause) in [
        ("nfs /b/a --clients ::1", "already shared"),
        ("nfs /A --clients ::1", "already shared"),
        ("nfs /a --clients ::1 --id 2", "give --id 1"),
        ("nfs /b --clients ::1 --id 1", "same export id"),
    ] {
        assert_has(&table(&[first, line]).unwrap_err().to_string(), &[cause]);
    }
}

#[test]
fn the_file_is_checked_like_a_command_line() {
    let text = table(&["smb /a --users anna"]).unwrap().text().unwrap();
    ShareTable::parse(&text).unwrap();
    for users in ["", r#""anna\nguest ok = yes""#] {
        assert!(ShareTable::parse(&text.replace("\"anna\"", users)).is_err(), "{users}");
    }
    assert!(Server::new(Path::new("/a;b"), Protocol::Smb).is_err());
}

#[test]
fn changes_are_recorded_and_keep_the_local_configuration() {
    for (protocol, line) in [(Protocol::Nfs, "nfs /a --clients ::1"), (Protocol::Smb, "smb /a --users anna")]
    {
        let top = tempfile::tempdir().unwrap();
        let server = Server::new(top.path(), protocol).unwrap();
        let mut table = table(&[line]).unwrap();
        let name = table.shares[0].name.clone();
        server.apply(&table, Some(&name)).unwrap();
        assert_eq!(server.table().unwrap().as_ref(), Some(&table));
        assert!(!server.configure(&table).unwrap());

        fs::write(server.dir.join(LOCAL_CONFIG), "mine").unwrap();
        table.remove(&name);
        server.apply(&table, Some(&name)).unwrap();
        assert_eq!(server.table().unwrap(), None);
        assert!(!fs::read_to_string(server.config()).unwrap().to_lowercase().contains("path = "));
        assert_eq!(fs::read_to_string(server.dir.join(LOCAL_CONFIG)).unwrap(), "mine");
    }
}

#[test]
fn a_directory_can_have_shares_with_different_names() {
    let table =
        table(&["smb /a --users anna", "smb /a --name old --users ben", "smb /b --users anna"]).unwrap();
    let aliases = Vec::from_iter(table.aliases(&table.shares[0]).map(|share| share.name.as_str()));
    assert_eq!(aliases, ["old"]);
}

#[test]
fn only_exports_have_a_mount_in_common() {
    let is_used = |protocol: Protocol, lines: &[&str]| {
        let server = Server::new(Path::new("/d"), protocol).unwrap();
        Mount::of(&server, &"a".parse().unwrap()).is_used(&server, Some(&table(lines).unwrap()))
    };
    assert!(is_used(Protocol::Nfs, &["nfs /b --clients ::1"]));
    assert!(!is_used(Protocol::Nfs, &[]));
    assert!(is_used(Protocol::Smb, &["smb /a --users anna"]));
    assert!(!is_used(Protocol::Smb, &["smb /b --users anna"]));
}

#[test]
fn the_directory_below_a_missing_mount_is_not_exported() {
    let top = tempfile::tempdir().unwrap();
    let server = Server::new(top.path(), Protocol::Nfs).unwrap();
    let mut table = table(&["nfs /a --clients ::1"]).unwrap();
    server.apply(&table, None).unwrap();
    fs::create_dir_all(ganesha::exported(&server.dir, &table.shares[0])).unwrap();
    assert_has(&serving::prepare_exports(&server, &mut table).unwrap_err().to_string(), &["not mounted"]);
    assert_has(status::statuses_in(top.path()).unwrap()[0].problem.as_deref().unwrap(), &["not mounted"]);
}

#[test]
fn no_symbolic_link_leads_to_an_export() {
    let top = tempfile::tempdir().unwrap();
    let dir = top.path().canonicalize().unwrap();
    fs::create_dir_all(dir.join("a/b")).unwrap();
    std::os::unix::fs::symlink("a", dir.join("link")).unwrap();
    let found =
        ["a/b", "a/c", "link", "link/b"].map(|path| serving::is_real_directory(&dir.join(path)).unwrap());
    assert_eq!(found, [true, false, false, false]);
}

#[test]
fn modules_are_found_on_debian_and_rhel() {
    for libraries in ["lib/aarch64-linux-gnu", "lib64"] {
        let usr = tempfile::tempdir().unwrap();
        let has_module = || programs::has_module(&usr.path().join("sbin/smbd"), samba::SOFTWARE.module);
        let module = usr.path().join(libraries).join(samba::SOFTWARE.module);
        fs::create_dir_all(module.parent().unwrap()).unwrap();
        assert!(!has_module());
        fs::write(module, "").unwrap();
        assert!(has_module());
    }
}
