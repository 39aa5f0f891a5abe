//! The dashboard as a browser shows it.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

use cairn_proto::version::VERSION;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::support::browser::Browser;
use crate::support::http_client::{get, servers};
use crate::support::wait::wait_for;
use crate::support::{Cluster, Killed, make_file, text};

/// A name that would be an element if the page took it for markup.
const MARKUP: &str = "<img>&amp;";
const NAMES: &str = "#listing td:first-child";
const LEADER: &str = "#group [data-state=leader] .name";
const DESKTOP: (u32, u32) = (1200, 1020);
const PHONE: (u32, u32) = (375, 1400);

/// Opens a page by its tab.
pub fn visit(page: &mut Browser, tab: &str) {
    page.click("#pages a", tab);
    page.wait_for("#pages [aria-current=page]", |current| current == [tab]);
}

/// Runs `cairn dashboard`, and opens its address.
pub fn open_relay(page: &mut Browser, cluster: &Cluster, args: &[&str]) -> Killed {
    let mut command = cluster.command(&["dashboard", "--no-browser"]);
    let mut relay = Killed(command.args(args).stdout(Stdio::piped()).spawn().unwrap());
    let url = BufReader::new(relay.0.stdout.take().unwrap()).lines().next().expect("an address").unwrap();
    page.open(url.trim_start_matches("http://").trim_end_matches('/'));
    page.wait_for("#link", |state| state == ["live"]);
    relay
}

/// Presses the button with this label in a part of the page.
fn press(page: &mut Browser, part: &str, label: &str) {
    page.click(&format!("{part} [aria-label='{label}']:enabled"), "");
}

/// Returns the HTTP status of a POST, with or without the header that only the page's own origin can set.
fn post(page: &mut Browser, url: &str, has_header: bool) -> Value {
    let headers = if has_header { json!({ "X-Cairn-Action": "1" }) } else { json!({}) };
    page.evaluate(&format!(
        "fetch('{url}', {{ method: 'POST', headers: {headers} }}).then((all) => all.status)"
    ))
}

/// Returns the rate of repair that is set in the cluster.
fn repair_limit(page: &mut Browser) -> Value {
    page.evaluate("fetch('api/sample').then((all) => all.json()).then((sample) => sample.repair_limit)")
}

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

#[test(smoke)]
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
    visit(&mut page, "Activity");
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
    assert_eq!(post(&mut page, "api/kill?node=dn1", true), 405, "a namenode has no actions");
    assert_eq!(post(&mut page, "api/slow-motion?state=on", true), 405);
    assert_eq!(page.texts(".kill, #slow-motion:not([hidden])"), [""; 0]);
    visit(&mut page, "Activity");
    page.wait_for("#clients-rows .name", |names| names.iter().any(|name| name.starts_with("cairn-events@")));
    page.wait_for("#users-rows td:nth-child(2) .sub", |sums| {
        sums.first().is_some_and(|sum| sum != "0 in all")
    });
    a_large_cluster_fits_on_the_page(&mut page);
    chunks_that_are_being_counted_are_not_healthy(&mut page);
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
    .map(|(name, id, flag)| crate::access::security::user(&cluster, name, &["--uid", id, "--gid", id, flag]));
    cluster.ok(&["mkdir", "-p", "/private/plans"]);
    cluster.ok(&["chmod", "700", "/private"]);
    cluster.ok(&["quota", "set", "--bytes", "1G", "/private/plans", "--tls", text(&admin)]);
    let refusal = cluster.fails(&["dashboard", "--no-browser", "--tls", text(&tenant)]);
    assert!(refusal.contains("the certificate does not allow this"), "{refusal}");

    let mut relays = Vec::new();
    for (certificate, statuses) in [(observer, [403, 403]), (anna, [200, 400]), (admin, [200, 200])] {
        relays.push(open_relay(&mut page, &cluster, &["--tls", text(&certificate)]));
        visit(&mut page, "Upkeep");
        let quota = page.wait_for("#quotas-rows td", |cells| cells.len() == 3 && cells[1] == "0 B of 1 GiB");
        let events = page.wait_for("#events-list", |texts| texts.concat().contains("quota of"));
        assert_eq!([quota, events].map(|texts| texts[0].contains("plans")), [statuses[1] == 200; 2]);
        let listed = "Promise.all(['/', '/private'].map(async (path) => (await fetch(`api/list?path=${path}`)).status))";
        assert_eq!(page.evaluate(listed), json!(statuses));
    }
    visit(&mut page, "Files");
    page.wait_for(NAMES, |names| names.iter().any(|name| name == "▸private/"));
    page.wait_for("#certificates-rows td:last-child", |ends| {
        ends.len() == 3 && ends.iter().all(|end| end.starts_with("in "))
    });
    page.wait_for("#backups-rows td:last-child", |states| states.len() == 3);
    page.wait_for("#datanodes-rows td:last-child", |versions| versions == [VERSION]);
    let without_secret = "Promise.all(['/', '/events', '/api/list?path=/', '/0/api/sample'].map(async (path) => (await fetch(path)).status))";
    assert_eq!(page.evaluate(without_secret), json!([403, 403, 403, 403]));
}

#[test]
fn a_user_kills_datanodes_and_finds_the_files_and_the_way_back() {
    let Some(mut page) = Browser::start() else { return };
    let cluster = Cluster::up(&[
        "--namenodes",
        "3",
        "--datanodes=5",
        "--dead-after=3",
        "--chunk-size=1m",
        "--capacity=256m",
    ]);
    let file = cluster.scratch("file");
    make_file(&file, 64 << 20, 1);
    let path = format!("/{MARKUP}");
    cluster.ok(&["put", text(&file), &path]);
    cluster.wait_healed();
    cluster.ok(&["config", "set", "repair_bytes_per_second", "1048576"]);
    let _relay = open_relay(&mut page, &cluster, &[]);
    page.emulate(DESKTOP, "light");

    // Neither another local user nor another site can press a button, and a name is never a flag.
    assert_eq!(post(&mut page, "/api/kill?node=dn1", true), 403);
    assert_eq!(post(&mut page, "api/kill?node=dn1", false), 405);
    assert_eq!(post(&mut page, "api/kill?node=--help", true), 400);

    // The switch leaves the user's own rate alone.
    page.click("#slow-motion:not([hidden])", "");
    page.wait_for("#action-error", |errors| errors[0].contains("another rate of repair is set"));
    assert_eq!(post(&mut page, "api/slow-motion?state=off", true), 400);
    assert_eq!(repair_limit(&mut page), 1048576);

    // Copies flow between the survivors.
    press(&mut page, "#picture", "Kill dn2");
    page.wait_for("#parcels rect", |parcels| !parcels.is_empty());
    page.wait_for(".node.fallen .name", |names| names == ["dn2"]);
    page.wait_for("[data-code=DATANODES_DEAD] h2", |titles| titles.concat().contains("dn2"));
    cluster.ok(&["config", "set", "repair_bytes_per_second", "0"]);
    cluster.wait_healed();

    // One warning has the cause and names the file, and no repair is promised.
    let others = ["dn1", "dn3", "dn4", "dn5"];
    for name in others {
        press(&mut page, "#picture", &format!("Kill {name}"));
    }
    page.wait_for(".node[data-liveness=dead]", |dead| dead.len() == 5);
    page.wait_for("#health", |health| health == ["data missing"]);
    page.wait_for("[data-code=CHUNKS_MISSING] .affected a", |names| names == [path.as_str()]);
    page.wait_for(".warning > .code", |codes| codes == ["DATANODES_DEAD"]);
    page.wait_for(".warning .command", |commands| commands.concat().starts_with("cairn cluster start "));
    page.wait_for("#repair-progress[hidden]", |bars| bars.len() == 1);
    page.emulate(PHONE, "dark");
    page.screenshot("phone-missing");

    // The warning has the way back.
    for name in others.into_iter().chain(["dn2"]) {
        press(&mut page, "#warnings", &format!("Start {name}"));
    }
    page.wait_for("#health", |health| health == ["healthy"]);
    the_mark_follows_the_leader(&mut page);

    all_pages_fit_on_a_phone(&mut page, &cluster, &path);
    assert_eq!(page.texts("main img"), [""; 0], "a name has become markup");
    assert_eq!(page.errors, [""; 0]);
}

fn the_mark_follows_the_leader(page: &mut Browser) {
    page.wait_for("#namenodes-rows .name", |names| names == ["nn1", "nn2", "nn3"]);

    let first = page.wait_for(LEADER, |names| names.len() == 1).remove(0);
    press(page, "#group", &format!("Kill {first}"));
    let second = page.wait_for(LEADER, |names| names.len() == 1 && names[0] != first).remove(0);

    // Without a majority nobody leads, and the warning still has the way back.
    press(page, "#group", &format!("Kill {second}"));
    page.wait_for("#health", |health| health == ["unreachable"]);
    page.wait_for(LEADER, |names| names.is_empty());

    for name in [first, second] {
        press(page, "#warnings", &format!("Start {name}"));
    }
    page.wait_for("#health", |health| health == ["healthy"]);
}

/// The cluster and the data are those of the README, whose picture this takes.
#[test]
fn a_user_kills_a_datanode_and_watches_the_repair_in_slow_motion() {
    let Some(mut page) = Browser::start() else { return };
    let cluster = Cluster::up(&["--namenodes", "3", "--datanodes=4", "--chunk-size=1m", "--capacity=256m"]);
    let file = cluster.scratch("file");
    make_file(&file, 64 << 20, 1);
    cluster.ok(&["put", text(&file), "/random"]);
    cluster.wait_healed();
    let _first = open_relay(&mut page, &cluster, &[]);

    // The switch is guarded as the buttons are, and another dashboard shows its state.
    assert_eq!(post(&mut page, "/api/slow-motion?state=on", true), 403);
    assert_eq!(post(&mut page, "api/slow-motion?state=on", false), 405);
    assert_eq!(post(&mut page, "api/slow-motion?state=1", true), 400);
    page.click("#slow-motion[aria-checked=false]:not([hidden])", "");
    page.wait_for("#slow-motion[aria-checked=true]", |switches| switches.len() == 1);
    let second = open_relay(&mut page, &cluster, &[]);
    page.emulate(DESKTOP, "light");
    page.wait_for("#slow-motion[aria-checked=true]", |switches| switches.len() == 1);

    press(&mut page, "#picture", "Kill dn2");
    page.screenshot("countdown");
    page.wait_for("#parcels rect", |parcels| !parcels.is_empty());
    page.screenshot("dashboard");
    page.click("#slow-motion", "");
    page.wait_for("#slow-motion[aria-checked=false]:not([hidden])", |switches| switches.len() == 1);
    assert_eq!(repair_limit(&mut page), Value::Null);
    cluster.wait_healed();
    page.wait_for("#repair.complete", |texts| texts.concat().starts_with("complete: "));
    page.screenshot("complete");

    an_election_is_no_alarm_unless_it_lasts(&mut page, &cluster);
    the_countdown_follows_the_settings(&mut page, &cluster);
    assert_eq!(page.errors, [""; 0]);

    let refusal = page.evaluate("fetch('/').then((response) => response.text())");
    assert!(refusal.as_str().unwrap().contains("`cairn cluster status`"), "{refusal}");
    drop(second);
    page.wait_for(".remedy code", |commands| commands == ["cairn cluster up", "cairn cluster status"]);
}

/// A frozen follower holds up the election, and the test moves the page's clock.
fn an_election_is_no_alarm_unless_it_lasts(page: &mut Browser, cluster: &Cluster) {
    let leader = cluster.leader();
    let follower = Pid::from_raw(cluster.pid(if leader == "nn1" { "nn2" } else { "nn1" }) as i32);
    page.evaluate("performance.now = () => 0");
    kill(follower, Signal::SIGSTOP).unwrap();
    cluster.kill(&leader);
    page.wait_for("main.stale #health", |health| health == ["waiting for a leader"]);
    assert_eq!(page.texts(LEADER), [""; 0]);
    page.screenshot("failover");

    page.evaluate("performance.now = () => 1e9");
    page.wait_for("main.stale #health", |health| health == ["unreachable"]);

    kill(follower, Signal::SIGCONT).unwrap();
    page.wait_for(LEADER, |names| names.len() == 1);
    page.screenshot("counting");
}

fn the_countdown_follows_the_settings(page: &mut Browser, cluster: &Cluster) {
    cluster.start("dn2");
    page.wait_for("#picture [data-liveness=live]", |live| live.len() == 4);
    cluster.ok(&["config", "set", "dead_after_ms", "3000000"]);
    cluster.kill("dn3");
    page.wait_for("#countdown", |texts| texts[0].starts_with("dn3 is silent; repair begins in 4"));
    assert!(!page.texts("#repair")[0].contains("idle"));

    cluster.ok(&["config", "set", "repair_bytes_per_second", "1"]);
    page.wait_for("#countdown", |texts| texts[0].starts_with("dn3 is silent; repair is paused"));
    cluster.start("dn3");
    page.wait_for("#countdown", |texts| texts == [""]);
}

fn all_pages_fit_on_a_phone(page: &mut Browser, cluster: &Cluster, file: &str) {
    cluster.ok(&["mkdir", "/kept"]);
    cluster.ok(&["snapshot", "create", "/kept", "monday"]);
    cluster.ok(&["rm", file]);
    cluster.cluster_verb(&["add", "s3"]);
    for (tab, selector, expected) in [
        ("Overview", ".node .name", "dn5"),
        ("Nodes", "#disks-rows .name", "dn5"),
        ("Activity", "#clients-rows .name", "cairn-"),
        ("Files", NAMES, "kept/"),
        ("Snapshots", "#snapshots-rows [href='#/files/kept/.snapshot/monday']", "monday"),
        ("Trash", "#trash-rows .name", file),
        ("Gateways", "#gateways-rows code", "http://127.0.0.1:"),
        ("Upkeep", "#backups-rows td", "Backup schedule"),
        ("Events", "#events-list span", "dn"),
    ] {
        visit(page, tab);
        page.wait_for(selector, |texts| texts.concat().contains(expected));
        let overflows = "[...document.querySelectorAll('html, .scroll')].some((one) => one.scrollWidth > one.clientWidth)";
        assert_eq!(page.evaluate(overflows), false, "{tab}");
        page.screenshot(&format!("phone-{}", tab.to_lowercase()));
    }
}

#[test]
fn a_warning_names_only_files_that_the_viewer_could_list() {
    let Some(mut page) = Browser::start() else { return };
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--dead-after", "3", "--secure"]);
    let file = cluster.scratch("file");
    make_file(&file, 1024, 1);
    cluster.ok(&["mkdir", "-p", "/open", "/private", "/unlisted/open"]);
    let all = ["/open/a", "/private/b", "/unlisted/open/c"];
    cluster.ok(&["put", text(&file), all[0]]);
    cluster.ok(&["put", text(&file), all[1]]);
    cluster.ok(&["ln", all[1], all[2]]);
    for (mode, path) in
        [("755", "/open"), ("700", "/private"), ("711", "/unlisted"), ("755", "/unlisted/open")]
    {
        cluster.ok(&["chmod", mode, path]);
    }
    cluster.kill("dn1");

    // Root comes first: once it sees all files, the leader knows all chunks.
    for (name, id, right, visible, title) in [
        ("boss", "0", "--right=admin", &all[..], "3 affected files"),
        ("anna", "7000", "--right=files", &all[..1], "At least 1 affected file"),
    ] {
        let certificate = crate::access::security::user(&cluster, name, &["--uid", id, "--gid", id, right]);
        let _relay = open_relay(&mut page, &cluster, &["--tls", text(&certificate)]);
        page.wait_for("[data-code=CHUNKS_MISSING] summary", |titles| titles == [title]);
        assert_eq!(page.texts("[data-code=CHUNKS_MISSING] .affected a"), visible);

        visit(&mut page, "Files");
        page.wait_for("#listing .mark:not(:empty)", |marks| {
            marks == vec!["has unreadable files"; visible.len()]
        });
        page.click("#listing .entry", "open/");
        page.wait_for("#listing .mark", |marks| marks == ["unreadable"]);
    }
}

fn the_map_has_a_cell_for_each_chunk(page: &mut Browser) {
    page.wait_for("#map [data-kind=whole]", |cells| cells.len() >= 3);
    // At one moment, since the map changes.
    let seen = page.evaluate(
        "[document.querySelectorAll('#map i').length,
          ...['chunks-total', 'map-caption'].map((id) => document.getElementById(id).textContent),
          [...document.querySelectorAll('#chunks-legend li')].reduce((sum, item) =>
            sum + document.querySelectorAll(`#map [data-kind=${item.dataset.kind}]`).length, 0)]",
    );
    let cells = &seen[0];
    assert!(seen[1].as_str().unwrap().starts_with(&format!("{cells} chunks,")), "{seen}");
    assert_eq!(seen[2], format!("{cells} cells; a cell is a chunk"));
    assert_eq!(&seen[3], cells, "the legend has the colour of each cell");
}

fn nodes_have_versions_and_disks(page: &mut Browser, cluster: &Cluster) {
    visit(page, "Nodes");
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
    visit(page, "Files");
    page.click("#listing .entry", "tree/");
    page.wait_for(NAMES, |names| names == [&marked, "▸a/", "▸b/"]);
    page.click("#listing th button", "Size");
    page.wait_for(NAMES, |names| names == ["▸b/", &marked, "▸a/"]);
    assert_eq!(page.texts("#listing td:nth-child(2)"), ["3 MiB", "4 KiB", "1 KiB"]);
    assert_eq!(page.texts("#listing td:nth-child(3)"), ["2", "1", "1"]);
    let changed = page.texts("#listing td:nth-child(6)").remove(0);
    assert_eq!(changed.replace(char::is_numeric, "0"), "0000-00-00 00:00:00");
    let owners = page.texts("#listing td:nth-child(4)");
    assert!(!is_root || owners == [&format!("{MARKUP}:root"), "root:root", "root:root"], "{owners:?}");
    page.click("#listing th button", "Size");
    page.wait_for(NAMES, |names| names == ["▸a/", &marked, "▸b/"]);
    page.click("#listing .entry", MARKUP);
    page.click("#listing .entry", &format!("·{MARKUP}"));
    page.wait_for("#file h3", |title| title == [format!("{MARKUP}: 4 KiB in 1 chunk")]);

    // A directory has an address.
    page.evaluate("location.hash = '#/files/tree/b'");
    page.wait_for(NAMES, |names| names == ["·two", "·one"]);
}

/// Has the page draw a real sample that is multiplied, and looks before the next one comes.
fn a_large_cluster_fits_on_the_page(page: &mut Browser) {
    let seen = page.evaluate(
        "Promise.all([import('/nodes.js'), import('/map.js'), fetch('/api/sample').then((all) => all.json())]).then(([nodes, map, sample]) => {
          const one = sample.status.datanodes[0];
          sample.status.datanodes = Array.from({ length: 1000 }, (_, index) =>
            ({ ...one, node: index + 1, name: `<img>${index + 1}`, state: 'live', liveness: index === 776 ? 'dead' : 'live' }));
          sample.status.namenodes.forEach((node) => (node.name = node.address));
          nodes.update(sample, () => ({ read: 0, written: 0 }));
          map.update({ width: 4096, stretches: Array.from({ length: 500 }, (_, index) => [+(index === 9), 0, 0, 2000, 0, 0]) }, { repair: {} });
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

/// Has the page draw a scan that has found one chunk short and two whole, of five.
fn chunks_that_are_being_counted_are_not_healthy(page: &mut Browser) {
    let seen = page.evaluate(
        "import('/map.js').then((map) => [{ counting: true }, { auditing: true }, {}].map((repair) => {
          map.update({ width: 8, stretches: [[0, 0, 1, 2, 0, 0]] }, { repair, sealed_chunks: 5 });
          return [...document.querySelectorAll('#map i')].map((cell) => cell.dataset.kind).join(' ');
        }))",
    );
    let in_doubt = "few uncounted uncounted uncounted uncounted";
    assert_eq!(seen, json!([in_doubt, in_doubt, "few whole whole"]));
}

#[test]
#[ignore = "stress test: makes 9,000 files"]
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
    visit(&mut page, "Files");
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
