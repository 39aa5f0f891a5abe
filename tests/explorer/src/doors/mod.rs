//! Runs programs whose steps go through mounts, the library, the commands, WebHDFS and S3, as several users. What one door
//! has acknowledged, every other one has to show next, with the same rights, quota and policy.

mod http;
mod local;
mod model;
mod program;

use std::fmt::Display;
use std::fs::{File, Permissions};
use std::io::{Error, Result};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use cairn_engine::{Admin, Config, FileSystem, Protection, User};
use serde_json::Value as Json;
use tokio::runtime::Runtime;

use self::http::Key;
use self::model::{Model, Outcome, Refusal, SET_GROUP, START, Value};
use self::program::{Caller, Door, Operation, Step};
pub use self::program::{Program, generate};
use crate::call::Path;
use crate::cluster::{Cluster, Settings};
use crate::finding::Finding;
use crate::site::Site;
use crate::tree::describe;

/// The bucket, in which each program has a directory.
const BUCKET: &str = "doors";

fn other(error: impl Display) -> Refusal {
    Refusal::Other(error.to_string())
}

fn sorted(names: impl Iterator<Item = impl Into<String>>) -> Value {
    let mut names: Vec<String> = names.map(Into::into).collect();
    names.sort();
    Value::Names(names)
}

/// Returns those of Hadoop's entries of an access control list that name a user.
fn named_users<'a>(entries: impl Iterator<Item = &'a str>) -> Value {
    sorted(entries.filter(|entry| entry.starts_with("user:") && !entry.starts_with("user::")))
}

/// A cluster with all its doors. Dropping it removes its processes, mounts and files.
pub struct Doors {
    /// Root's connections of the library.
    libraries: Vec<FileSystem>,
    runtime: Runtime,
    cluster: Cluster,
    /// The program, which other users may not be able to reach by its path.
    program: File,
    namenodes: Vec<String>,
    mounts: Vec<PathBuf>,
    web: Vec<String>,
    s3: Vec<String>,
    /// The keys of [`Caller::ALL`].
    keys: Vec<Key>,
    programs: u64,
}

impl Doors {
    /// Whether this process can act as other users.
    pub fn can_start() -> bool {
        User::current().uid == 0
    }

    /// Starts a cluster with two mounts, and two gateways of each kind.
    pub fn start(settings: Settings) -> Result<Doors> {
        if !Doors::can_start() {
            return Err(Error::other("only root can act as several users"));
        }
        let program = File::open(&settings.program)?;
        let mut cluster = Cluster::start(settings, 2)?;
        std::fs::set_permissions(cluster.scratch(), Permissions::from_mode(0o755))?;
        for caller in &Caller::ALL[1..] {
            let id = &caller.id().to_string();
            cluster.output(&["user", "set", caller.word(), "--uid", id, "--gid", id])?;
            cluster.output(&["user", "set", "--group", caller.word(), "--gid", id])?;
        }
        let directory = cluster.scratch().join("cluster").display().to_string();
        for kind in ["hdfs", "hdfs", "s3", "s3"] {
            cluster.output(&["cluster", "add", kind, "--dir", &directory])?;
        }
        let mut keys = Vec::new();
        for caller in Caller::ALL {
            let key = cluster.output(&["s3", "key", "create", "--json", "--user", caller.word()])?;
            let key: Json = serde_json::from_slice(&key)?;
            let text = |name: &str| key[name].as_str().unwrap_or_default().to_owned();
            keys.push(Key { id: text("access_key_id"), secret: text("secret_access_key") });
        }
        let status: Json =
            serde_json::from_slice(&cluster.output(&["cluster", "status", "--json", "--dir", &directory])?)?;
        let addresses = |role: &str, key: &str| -> Vec<String> {
            let nodes = status["nodes"].as_array().into_iter().flatten().filter(|node| node["role"] == role);
            nodes.filter_map(|node| node[key].as_str()).map(str::to_owned).collect()
        };
        let (namenodes, web, s3) =
            (addresses("namenode", "address"), addresses("hdfs", "http"), addresses("s3", "address"));
        let tops = cluster.begin(&["allow_other".into(), "allow_other,delegate_existing".into()])?;
        let mounts = tops.iter().filter_map(|top| top.ancestors().nth(2)).map(PathBuf::from).collect();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let config = Config { namenodes: namenodes.clone(), ..Config::default() };
        let connect = |_| runtime.block_on(FileSystem::connect(config.clone(), &User::root()));
        let libraries = (0..2).map(connect).collect::<cairn_engine::Result<_>>()?;
        Ok(Doors { libraries, runtime, cluster, program, namenodes, mounts, web, s3, keys, programs: 0 })
    }

    /// Runs a program in a new directory, and returns the first finding that `wants` returns true for. After another one
    /// at a step that changes something, the rest of the program is left out.
    pub fn run(&mut self, program: &Program, wants: &dyn Fn(&Finding) -> bool) -> Result<Option<Finding>> {
        self.programs += 1;
        self.runtime.block_on(self.prepare())?;
        let mut model = Model::new();
        for (index, step) in program.0.iter().enumerate() {
            let Some(mut expected) = model.apply(step) else { continue };
            if let (Door::Mount(_), Ok(Value::Attributes(_, _, Some((_, replication))))) =
                (&step.door, &mut expected)
            {
                *replication = 0;
            }
            if let (Door::Web(_), Ok(Value::Attributes(mode, ..))) = (&step.door, &mut expected) {
                *mode &= !SET_GROUP;
            }
            let found = self.perform(step);
            if found != expected {
                let finding = Finding { step: Some(index), ..name_difference(step, &expected, &found) };
                if wants(&finding) {
                    return Ok(Some(finding));
                } else if !matches!(
                    step.operation,
                    Operation::Get(_) | Operation::List(_) | Operation::Stat(_) | Operation::Acl(_)
                ) {
                    break;
                }
            }
            // A door that writes in place keeps the new file without its bytes.
            if let (Err(Refusal::Quota), Operation::Put(path, _) | Operation::Copy(_, path)) =
                (found, &step.operation)
            {
                cairn_engine::filesystem::if_exists(
                    self.runtime.block_on(self.libraries[0].remove_file(self.whole(path))),
                )?;
            }
        }
        Ok(self.cluster.check_node_logs().into_iter().find(wants))
    }

    /// Returns the shortest program with a finding of the same name that is found within `budget`.
    pub fn shrink(&mut self, program: &Program, finding: &Finding, budget: Duration) -> Program {
        let (began, mut steps) = (Instant::now(), program.0.clone());
        let Some(last) = finding.step else { return program.clone() };
        steps.truncate(last + 1);
        for span in [32, 8, 1] {
            let mut end = steps.len() - 1;
            while end > 0 && began.elapsed() < budget {
                let start = end.saturating_sub(span);
                let candidate = Program([&steps[..start], &steps[end..]].concat());
                if matches!(self.run(&candidate, &|found| found.name == finding.name), Ok(Some(_))) {
                    steps = candidate.0;
                }
                end = start;
            }
        }
        Program(steps)
    }

    /// Returns the path in the cluster.
    fn whole(&self, path: &Path) -> String {
        format!("/{BUCKET}/{}/{path}", self.programs).trim_end_matches("/.").to_owned()
    }

    async fn prepare(&self) -> cairn_engine::Result<()> {
        let files = &self.libraries[0];
        for (path, replication, max_bytes) in START {
            let path = self.whole(&Path(path.into()));
            files.create_dir_all(&path).await?;
            files.set_permissions(&path, 0o777).await?;
            files.set_policy(&path, Protection::Replicas(replication)).await?;
            if let Some(bytes) = max_bytes {
                Admin::new(files.cluster(), &User::root()).set_quota(&path, None, Some(bytes as u64)).await?;
            }
        }
        Ok(())
    }

    fn perform(&self, Step { door, caller, operation }: &Step) -> Outcome {
        let (whole, id) = (|path: &Path| self.whole(path), caller.id());
        match *door {
            Door::Mount(number) => {
                let point = self.mounts[number % 2].display();
                let top = format!("{point}{}", whole(&Path(".".into())));
                local::mount(caller, operation, |path| format!("{top}/{path}"))
            }
            Door::Library(number) => {
                let files = FileSystem::new(self.libraries[number % 2].cluster(), &User::new(id, id));
                self.runtime.block_on(local::library(&files, operation, whole))
            }
            Door::Command => {
                let mut cairn = Command::new(format!("/proc/self/fd/{}", self.program.as_raw_fd()));
                cairn.arg0("cairn").uid(id).gid(id).current_dir("/").stdin(Stdio::null());
                cairn.env_clear().env("CAIRN_NAMENODES", self.namenodes.join(","));
                local::command(
                    cairn,
                    &self.cluster.scratch().join("bytes").display().to_string(),
                    operation,
                    whole,
                )
            }
            Door::Web(number) => http::web(&self.web[number % 2], caller, operation, whole),
            Door::S3(number) => {
                let key = Caller::ALL.iter().zip(&self.keys).find(|(owner, _)| *owner == caller);
                http::s3(&self.s3[number % 2], key.expect("each user has a key").1, operation, whole)
            }
        }
    }
}

fn name_difference(step: &Step, expected: &Outcome, found: &Outcome) -> Finding {
    let kind = match (expected, found) {
        (_, Err(Refusal::Other(_))) => "error",
        (Err(Refusal::Denied), _) | (_, Err(Refusal::Denied)) => "rights",
        (Err(Refusal::Quota), _) | (_, Err(Refusal::Quota)) => "quota",
        (Ok(Value::Bytes(_)), Ok(_)) => "content",
        (Ok(Value::Attributes(..)), Ok(_)) => "attributes",
        _ => "names",
    };
    let show = |outcome: &Outcome| match outcome {
        Ok(Value::Bytes(bytes)) => describe(bytes),
        Ok(Value::Attributes(mode, (uid, gid), file)) => {
            format!("mode {mode:o}, uid {uid}, gid {gid}, size and replicas {file:?}")
        }
        Ok(value) => format!("{value:?}"),
        Err(refusal) => format!("{refusal:?}"),
    };
    let place = format!("{}-{}", step.door.word(), step.operation.word());
    Finding::new(kind, &place, format!("`{step}` returned {}, expected {}", show(found), show(expected)))
}
