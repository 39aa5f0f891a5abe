//! The dashboard as a browser shows it.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

use cairn_proto::version::VERSION;
use serde_json::{Value, json};

use crate::browser::Browser;
use crate::http::{get, servers};
use crate::support::{Cluster, Killed, make_file, text};
use crate::wait::wait_for;

/// A name that would be an element if the page took it for markup.
const MARKUP: &str = "<img>&amp;";
const NAMES: &str = "#listing td:first-child";

/// Waits until a namenode's history has a point at which bytes were written. `meanwhile` runs before each look.
fn wait_for_writes(cluster: &Cluster, address: &str, meanwhile: impl Fn()) {
    let history = || {
        meanwhile();
        serde_json::from_str(&get(address, "/api/history").2).ok()
    };
    let has_writes = |history: &Value| {
        history["points"].as_array().unwrap().iter().any(|point| point["written"].as_u64() > Some(1024))
    };
    wait_for("writes in the history", Duration::from_secs(90), history, has_writes, || cluster.logs());
}

#[test]
fn the_dashboard_answers_an_administrators_questions() {
    let Some(mut page) = Browser::start() else { return };
    let cluster = Cluster::up(&["--namenodes", "3", "--datanodes", "2", "--chunk-size", "1m"]);
    let (servers, leader) = (servers(&cluster), cluster.leader());
    let tree = cluster.scratch("tree");
    for (directory, file, kib) in
        [("a", "one", 1), ("b", "one", 2048), ("b", "two", 1024), (MARKUP, MARKUP, 4)]
    {
        fs::create_dir_all(tree.join(directory)).unwrap();
        make_file(&tree.join(directory).join(file), kib << 10, 1);
    }
    cluster.ok(&["put", text(&tree), "/tree"]);
    // A namenode that starts may get its history from either.
    for follower in ["nn1", "nn2", "nn3"].into_iter().filter(|name| *name != leader) {
        // The chunks of these files leave gaps among the ids.
        wait_for_writes(&cluster, &servers[follower], || {
            cluster.ok(&["put", text(&tree.join("b/two")), "/gone"]);
            cluster.ok(&["rm", "/gone"]);
        });
    }

    // The page comes from a namenode that has lost its memory, and the leader is another one than during the writes.
    cluster.kill(&leader);
    cluster.leader();
    cluster.start(&leader);
    wait_for_writes(&cluster, &servers[&leader], || ());
    let _reader = Killed(cluster.spawn(&["events", "-f"]));
    page.open(&servers[&leader]);
    let axis = page.wait_for("#chart-written .value", |labels| !labels.is_empty());
    assert!(axis[0] == "0" && axis[2].ends_with("iB/s") && axis[2] != "1 KiB/s", "{axis:?}");
    let times = page.texts("#chart-written .time");
    assert!(times.len() >= 4 && times.iter().all(|time| time.len() == 5), "{times:?}");
    assert!(
        page.evaluate("document.querySelector('#chart-written .line').getBBox().width").as_f64() > Some(0.0)
    );

    the_map_has_a_cell_for_each_chunk(&mut page);
    nodes_have_versions_and_disks(&mut page, &cluster);
    directories_have_sizes_and_owners(&mut page, &cluster);
    page.wait_for("#clients-rows .name", |names| names.iter().any(|name| name.starts_with("cairn-events@")));
    page.wait_for("#users-rows td:nth-child(2) .sub", |sums| {
        sums.first().is_some_and(|sum| sum != "0 in all")
    });
    a_large_cluster_fits_on_the_page(&mut page);
    assert_eq!(page.texts("main img"), [""; 0], "a name has become markup");
    assert_eq!(page.errors, [""; 0]);
}

#[test]
fn the_command_opens_the_dashboard_of_a_secure_cluster_with_the_callers_rights() {
    let Some(mut page) = Browser::start() else { return };
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--secure"]);
    let [observer, anna, admin, tenant] = [
        ("monitor", "7000", "--right=observe"),
        ("anna", "7000", "--right=files"),
        ("boss", "0", "--right=admin"),
        ("tenant", "0", "--subdir=/private"),
    ]
    .map(|(name, id, flag)| crate::security::user(&cluster, name, &["--uid", id, "--gid", id, flag]));
    cluster.ok(&["mkdir", "-p", "/private/plans"]);
    cluster.ok(&["chmod", "700", "/private"]);
    cluster.ok(&["quota", "set", "--bytes", "1G", "/private/plans", "--tls", text(&admin)]);
    let refusal = cluster.fails(&["dashboard", "--no-browser", "--tls", text(&tenant)]);
    assert!(refusal.contains("the certificate does not allow this"), "{refusal}");

    let mut relays = Vec::new();
    for (certificate, statuses) in [(observer, [403, 403]), (anna, [200, 400]), (admin, [200, 200])] {
        let mut command = cluster.command(&["dashboard", "--no-browser", "--tls", text(&certificate)]);
        let mut relay = Killed(command.stdout(Stdio::piped()).spawn().unwrap());
        let url = BufReader::new(relay.0.stdout.take().unwrap()).lines().next().expect("an address").unwrap();
        relays.push(relay);
        page.open(url.trim_start_matches("http://").trim_end_matches('/'));
        let quota = page.wait_for("#quotas-rows td", |cells| cells.len() == 3 && cells[1] == "0 B of 1 GiB");
        let events = page.wait_for("#events-list", |texts| texts.concat().contains("quota of"));
        assert_eq!([quota, events].map(|texts| texts[0].contains("plans")), [statuses[1] == 200; 2]);
        let listed = "Promise.all(['/', '/private'].map(async (path) => (await fetch(`api/list?path=${path}`)).status))";
        assert_eq!(page.evaluate(listed), json!(statuses));
    }
    page.wait_for(NAMES, |names| names.iter().any(|name| name == "▸private/"));
    page.wait_for("#certificates-rows td:last-child", |ends| {
        ends.len() == 3 && ends.iter().all(|end| end.starts_with("in "))
    });
    page.wait_for("#backups-rows td:last-child", |states| states.len() == 3);
    page.wait_for("#datanodes-rows td:last-child", |versions| versions == [VERSION]);
    let without_secret = "Promise.all(['/', '/events', '/api/list?path=/', '/0/api/sample'].map(async (path) => (await fetch(path)).status))";
    assert_eq!(page.evaluate(without_secret), json!([403, 403, 403, 403]));
}

fn the_map_has_a_cell_for_each_chunk(page: &mut Browser) {
    page.wait_for("#map [data-kind=whole]", |cells| cells.len() >= 3);
    // At one moment, since the map changes.
    let seen = page.evaluate(
        "[document.querySelectorAll('#map i').length,
          ...['chunks-total', 'map-caption'].map((id) => document.getElementById(id).textContent),
          [...document.querySelectorAll('#chunks-legend li')].map((item) =>
            document.querySelectorAll(`#map [data-kind=${item.dataset.kind}]`).length - item.lastChild.textContent)]",
    );
    let cells = &seen[0];
    assert!(seen[1].as_str().unwrap().starts_with(&format!("{cells} chunks,")), "{seen}");
    assert_eq!(seen[2], format!("{cells} cells; a cell is a chunk"));
    assert_eq!(seen[3], json!([0, 0, 0, 0, 0, 0]), "the legend counts the cells of each colour");
}

fn nodes_have_versions_and_disks(page: &mut Browser, cluster: &Cluster) {
    page.wait_for("#namenodes-rows td:last-child", |versions| versions == [VERSION; 3]);
    page.wait_for("#datanodes-rows td:last-child", |versions| versions == [VERSION; 2]);
    page.wait_for("#disks-rows .pill", |states| states == ["working"; 2]);
    let status = cluster
        .wait_for("disks", |status| status["datanodes"][0]["disks"][0]["used"].as_u64() > Some(3 << 20));
    let path = status["datanodes"][0]["disks"][0]["path"].as_str().unwrap();
    page.click("#datanodes-rows [href='#disks']", "1");
    assert_eq!(page.texts("#disks-rows td:nth-child(2)"), [path]);
    assert!(page.texts("#disks-rows td:nth-child(4)")[0].ends_with(" free"));
    let report = cluster.ok(&["report"]);
    assert!(report.contains(&format!("\nDirectory: {path} (")), "{report}");
    assert_eq!(report.matches(&format!("\nVersion: {VERSION}\n")).count(), 5, "{report}");
}

fn directories_have_sizes_and_owners(page: &mut Browser, cluster: &Cluster) {
    let is_root = nix::unistd::geteuid().is_root();
    if is_root {
        cluster.ok(&["user", "set", MARKUP, "--uid", "4711", "--gid", "4711"]);
        cluster.ok(&["chown", "4711", "/tree/b"]);
    }
    let marked = format!("▸{MARKUP}/");
    page.click("#listing .entry", "tree/");
    page.wait_for(NAMES, |names| names == [&marked, "▸a/", "▸b/"]);
    page.click("#listing th button", "Size");
    page.wait_for(NAMES, |names| names == ["▸b/", &marked, "▸a/"]);
    assert_eq!(page.texts("#listing td:nth-child(2)"), ["3 MiB", "4 KiB", "1 KiB"]);
    assert_eq!(page.texts("#listing td:nth-child(3)"), ["2", "1", "1"]);
    let owners = page.texts("#listing td:nth-child(4)");
    assert!(!is_root || owners == [&format!("{MARKUP}:root"), "root:root", "root:root"], "{owners:?}");
    page.click("#listing th button", "Size");
    page.wait_for(NAMES, |names| names == ["▸a/", &marked, "▸b/"]);
    page.click("#listing .entry", MARKUP);
    page.click("#listing .entry", &format!("·{MARKUP}"));
    page.wait_for("#file h3", |title| title == [format!("{MARKUP}: 4 KiB in 1 chunk")]);
}

/// Has the page draw a real sample that is multiplied, and looks before the next one comes.
fn a_large_cluster_fits_on_the_page(page: &mut Browser) {
    let seen = page.evaluate(
        "Promise.all([import('/nodes.js'), import('/map.js'), fetch('/api/sample').then((all) => all.json())]).then(([nodes, map, sample]) => {
          const one = sample.status.datanodes[0];
          sample.status.datanodes = Array.from({ length: 1000 }, (_, index) =>
            ({ ...one, node: index + 1, host: `<img>${index + 1}`, liveness: index === 776 ? 'dead' : 'live' }));
          nodes.update(sample, { id: 1 }, () => ({ read: 0, written: 0 }));
          map.update({ width: 4096, stretches: Array.from({ length: 500 }, (_, index) => [+(index === 9), 0, 0, 2000, 0, 0]) }, 1000001);
          const all = (selector) => [...document.querySelectorAll(selector)].map((one) => one.textContent);
          const hosts = all('#datanodes-rows .name');
          const filter = Object.assign(document.getElementById('datanodes-filter'), { value: '#99' });
          filter.dispatchEvent(new Event('input'));
          return [hosts.length, hosts[0], ...all('#datanodes-rows .name, #map-caption'), all('#map i').length, all('#map [data-kind=missing]').length];
        })",
    );
    let caption = "600 cells; a cell is 1,667 chunks (the last is 1,468), in the colour of its worst";
    assert_eq!(seen, json!([20, "<img>777", caption, "<img>99", 600, 1]));
}

#[test]
#[ignore = "long: makes 9,000 files"]
fn a_directory_is_sorted_however_many_answers_it_takes() {
    let Some(mut page) = Browser::start() else { return };
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1"]);
    let tree = cluster.scratch("many");
    fs::create_dir(&tree).unwrap();
    for number in 0..9_000 {
        let length = [(8_900, 30), (700, 20), (8_191, 10), (8_192, 10)].iter().find(|one| one.0 == number);
        fs::write(tree.join(format!("{number:04}")), vec![0; length.map_or(0, |one| one.1)]).unwrap();
    }
    cluster.ok(&["put", text(&tree), "/many"]);
    page.open(&servers(&cluster)["nn1"]);
    page.click("#listing .entry", "many/");
    page.click("#listing-more:not([hidden])", "Show more");
    assert_eq!(page.wait_for(NAMES, |names| names.len() == 1_000)[999], "·0999");
    for (heading, first) in [
        ("Name", ["·8999", "·8998", "·8997", "·8996", "·8995"]),
        ("Size", ["·8900", "·0700", "·8191", "·8192", "·0000"]),
    ] {
        page.click("#listing th button", heading);
        page.wait_for("#listing-note", |note| note == ["the first 500 of 9,000 entries"]);
        assert_eq!(page.texts(NAMES)[..5], first);
    }
    assert_eq!(page.errors, [""; 0]);
}
