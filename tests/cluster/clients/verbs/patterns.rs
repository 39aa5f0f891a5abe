//! Patterns that are expanded to names in the cluster.

use std::fs;

use super::small;
use crate::support::text;

#[test]
fn patterns_stand_for_names_of_the_cluster() {
    let cluster = small();
    let local = cluster.scratch("local");
    fs::write(&local, "x").unwrap();
    cluster.ok(&["mkdir", "-p", "/logs/1", "/logs/2", "/into"]);
    for path in
        ["/logs/a.csv", "/logs/b.csv", "/logs/c.txt", "/logs/.hidden.csv", "/logs/1/d.csv", "/logs/2/d.csv"]
    {
        cluster.ok(&["put", text(&local), path]);
    }
    assert_eq!(cluster.ok(&["ls", "/logs/*.csv"]), "/logs/a.csv\n/logs/b.csv\n");
    assert_eq!(cluster.ok(&["ls", "/logs/[0-9]/d.csv"]), "/logs/1/d.csv\n/logs/2/d.csv\n");
    assert_eq!(cluster.ok(&["cat", "/lo?s/{c.txt,a.*,?.csv}"]), "xxx", "each once");
    assert_eq!(cluster.ok(&["ls", "-d", "/logs/*/"]), "/logs/1\n/logs/2\n");
    assert_eq!(cluster.ok(&["tail", "/logs/c*"]), "x");
    assert_eq!(cluster.ok(&["tail", "/logs/*.csv"]), "==> /logs/a.csv <==\nx\n==> /logs/b.csv <==\nx");
    for verb in ["ls", "stat", "du", "rm", "checksum", "chunks", "fsck"] {
        let printed = cluster.fails(&[verb, "/logs/*.gz"]);
        assert!(
            printed.contains("/logs/*.gz: no such file, and no name matches the pattern"),
            "{verb}: {printed}"
        );
    }
    cluster.ok(&["rm", "-f", "/logs/*.gz"]);
    // If only some patterns match, the others are reported and determine the exit code.
    let output = cluster.run(&["ls", "/logs/*.gz", "/logs/*.txt"]);
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(1), &b"/logs/c.txt\n"[..]));
    let back = cluster.scratch("back");
    fs::create_dir(&back).unwrap();
    cluster.ok(&["get", "/logs/?.csv", text(&back)]);
    assert_eq!(fs::read_dir(&back).unwrap().count(), 2);
    cluster.ok(&["cp", "/logs/*.csv", "/into"]);
    cluster.ok(&["mv", "/into/a*", "/into/z"]);
    assert_eq!(cluster.ok(&["ls", "/into"]), "b.csv\nz\n");
    assert!(cluster.fails(&["cp", "/logs/*.csv", "/new"]).contains("/new: no such file"));
}

#[test]
fn a_name_that_is_there_means_itself() {
    let cluster = small();
    cluster.ok(&["touch", "/[1]", "/1", "/a*", "/ab", "/x{1,2}"]);
    cluster.ok(&["rm", "/[1]", "/a*", "/x{1,2}"]);
    assert_eq!(cluster.ok(&["ls", "/"]), "1\nab\n");
    // It matches a name now. Destinations are never expanded.
    cluster.ok(&["touch", "/a*"]);
    assert!(cluster.fails(&["mkdir", "/a*"]).contains("/ab: file exists"));
    assert_eq!(cluster.ok(&["ls", "/"]), "1\nab\n");
    cluster.ok(&["cp", "/ab", "/a*"]);
    cluster.ok(&["rm", "/a\\*"]);
    assert!(cluster.fails(&["rm", "/a\\*"]).contains("no such file"));
    assert_eq!(cluster.ok(&["ls", "/"]), "1\nab\n");
    assert!(cluster.fails(&["ls", &format!("/{}", "{a,b}".repeat(20))]).contains("braces"));
}
