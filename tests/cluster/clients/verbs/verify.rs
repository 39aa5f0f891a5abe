//! `cairn verify` names each difference, and takes no error for equality.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, symlink};

use serde_json::{Value, json};

use super::small;
use crate::support::{make_tree, text};

fn differences_are_found_among(files: usize) {
    let cluster = small();
    let tree = cluster.scratch("tree");
    make_tree(&tree, files, 200, 1);
    for name in ["acl", "bit", "first", "marked"] {
        fs::write(tree.join(name), "0").unwrap();
    }
    fs::hard_link(tree.join("first"), tree.join("second")).unwrap();
    symlink("acl", tree.join("link")).unwrap();
    let bit = File::options().write(true).open(tree.join("bit")).unwrap();
    bit.write_all_at(b"0", 1 << 36).unwrap();
    let run = |line: &str| {
        let output = cluster.run(&line.replace('~', text(&tree)).split(' ').collect::<Vec<_>>());
        (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
    };
    let ok = |line: &str| assert_eq!(run(line), (0, String::new()), "{line}");
    ok("put -p ~ /t");
    ok("verify --times ~ cairn:/t");

    let time = bit.metadata().unwrap().modified().unwrap();
    bit.write_all_at(b"1", 1 << 36).and_then(|()| bit.set_modified(time)).unwrap();
    ok("dfs -setfacl -m user:4711:--- /t/acl");
    ok("put -pf ~/second /t/second");
    let (code, printed) = run("verify ~ cairn:/t");
    // Either name of the file may be compared last.
    let mut lines = Vec::from_iter(printed.lines().map(|line| line.replace("first", "second")));
    lines.sort();
    assert_eq!((code, lines.join("; ")), (1, "acl acl; content bit; links second".into()));

    for line in [
        "mv /t/bit /t/other",
        "ln -sf bit /t/link",
        "dfs -setfattr -n user.a /t/marked",
        "chmod 700 /t/marked",
    ] {
        ok(line);
    }
    let (code, printed) = run("verify --json --ignore acl,links --exclude /d* ~ cairn:/t");
    let mut report: Value = serde_json::from_str(&printed).unwrap();
    report["differences"].as_array_mut().unwrap().sort_by_key(|it| it["path"].to_string());
    let expected = json!([
        { "path": "bit", "differs": ["only-a"] },
        { "path": "link", "differs": ["content"] },
        { "path": "marked", "differs": ["mode", "xattrs"] },
        { "path": "other", "differs": ["only-b"] },
    ]);
    assert_eq!((code, &report["differences"], &report["equal"]), (1, &expected, &json!(false)));
    assert_eq!(run("verify ~/none cairn:/none").0, 2);
    cluster.kill("dn1");
    assert_eq!(run("verify --timeout 1 ~/first cairn:/t/first").0, 2);
}

#[test]
fn a_bit_a_list_and_a_hard_link_make_a_difference() {
    differences_are_found_among(30);
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn they_are_found_among_100_000_files() {
    differences_are_found_among(100_000);
}
