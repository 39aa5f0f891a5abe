//! Names of users and groups, which Hadoop's clients send, and their numbers, which the cluster keeps.
//!
//! A name is looked for in the cluster's own table ([`cairn_gateway::user_table`]), then on this machine ([`local`]). A
//! name that neither knows has a number that is derived from it. A number without a name is shown as the number, and taken
//! back as one. Only the users that the settings name act as root, whatever number a name has.

mod local;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_engine::Cluster;
use cairn_gateway::config::proxy_user::ProxyUser;
use cairn_gateway::permit::Permit;
use cairn_gateway::user_table::{DERIVED, NOBODY, Table, User, check_name, number};
use cairn_proto::fs::Cred;
use cairn_proto::{ErrorCode, Result};
use parking_lot::{Mutex, RwLock};
use tokio::task::AbortHandle;

use crate::config::Config;
use crate::exception::{self, At, Exception};
use crate::method::{Caller, Login, Proof};
use local::LocalNames;

/// Time between two reads of the cluster's table.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum length of a name that is looked up, in bytes.
const MAX_NAME: usize = 255;
/// Maximum number of derived numbers that are remembered besides the table: clients choose the names.
const MAX_SEEN: usize = 10_000;

/// The names that this gateway knows.
pub struct Users {
    shared: Arc<RwLock<Arc<SharedNames>>>,
    local: LocalNames,
    superusers: Vec<String>,
    proxy_users: Vec<ProxyUser>,
    /// Whether a name alone is not enough.
    requires_proof: bool,
    /// `None`: the table does not change.
    cluster: Option<Cluster>,
    /// Held while a name is added, so that the first calls of a new user wait for one change of the table.
    adding: tokio::sync::Mutex<()>,
    /// Derived numbers that the table does not have, with their names if clients have used these here.
    seen: Mutex<HashMap<u32, Option<String>>>,
    reload: Option<AbortHandle>,
}

/// The cluster's table, also by number.
struct SharedNames {
    table: Table,
    has_room: bool,
    user_names: HashMap<u32, String>,
    group_names: HashMap<u32, String>,
}

impl SharedNames {
    fn new(table: Table) -> SharedNames {
        let user_names = table.users.iter().map(|(name, user)| (user.uid, name.clone())).collect();
        let group_names = table.groups.iter().map(|(name, gid)| (*gid, name.clone())).collect();
        SharedNames { has_room: table.has_room(), table, user_names, group_names }
    }

    /// Returns the caller's user, or the proxy that acts for it, if that is revoked.
    fn revoked<'a>(&self, caller: &'a Caller) -> Option<&'a str> {
        match &caller.proof {
            _ if self.table.is_revoked(&caller.user, caller.cred.uid) => Some(&caller.user),
            Proof::Ticket { holder } if self.table.revoked.contains_key(holder) => Some(holder),
            _ => None,
        }
    }
}

impl Drop for Users {
    fn drop(&mut self) {
        if let Some(task) = &self.reload {
            task.abort();
        }
    }
}

impl Users {
    /// Loads the names: the cluster's own, then those of this machine.
    pub async fn load(cluster: &Cluster, config: &Config) -> Result<Users> {
        let mut users = Users::new(Table::load(cluster, &Cred::root()).await?, config);
        let task = cairn_host::spawn(reload(cluster.clone(), Arc::clone(&users.shared)));
        (users.cluster, users.reload) = (Some(cluster.clone()), Some(task.abort_handle()));
        Ok(users)
    }

    /// Creates the names of a table that does not change.
    pub fn new(table: Table, config: &Config) -> Users {
        Users {
            shared: Arc::new(RwLock::new(Arc::new(SharedNames::new(table)))),
            local: LocalNames::default(),
            superusers: config.superusers.clone(),
            // `Config::check` reports wrong entries.
            proxy_users: config.proxy_users.iter().flat_map(|entry| ProxyUser::parse(entry)).collect(),
            requires_proof: config.keytab.is_some(),
            cluster: None,
            adding: Default::default(),
            seen: Mutex::default(),
            reload: None,
        }
    }

    /// Returns the rights of a login, or refuses it. Each call, request and operation of every port passes here.
    pub fn caller(&self, Login { user, proof }: Login, address: IpAddr) -> exception::Result<Caller> {
        if self.requires_proof {
            if proof == Proof::None {
                return Err(Exception::access_control("authentication required"));
            }
            // Above all, a principal that consists of digits must not become the user with that number.
            if let Err(error) = check_name(&user)
                && self.find(&user).is_none()
            {
                return Err(Exception::access_control(format!("unknown user {}", error.detail)));
            }
        }
        let caller = Caller { cred: self.cred(&user), user, proof, address, call: 0, client: None };
        match self.shared().revoked(&caller) {
            Some(name) => Err(Exception::access_control(format!("user {name} was revoked"))),
            None => Ok(caller),
        }
    }

    /// Ends the caller's transfer when the caller is revoked.
    pub fn watch(&self, caller: &Caller, permit: &Permit) {
        let (shared, caller) = (Arc::clone(&self.shared), caller.clone());
        permit.holds_while(move || std::future::ready(shared.read().revoked(&caller).is_none()));
    }

    /// Returns the numbers of a user and its groups.
    fn cred(&self, user: &str) -> Cred {
        if self.is_superuser(user) {
            return Cred::root();
        }
        let known = self.find(user).or_else(|| {
            let uid = number(user).filter(|uid| *uid != 0)?;
            let named = self.name_of(uid).and_then(|name| self.find(&name)).filter(|found| found.uid == uid);
            Some(named.unwrap_or(User { uid, gid: NOBODY, groups: Vec::new() }))
        });
        match known {
            Some(User { uid, gid, groups }) if uid != 0 => Cred { uid, gid, groups },
            Some(_) => Cred { uid: NOBODY, gid: NOBODY, groups: Vec::new() },
            None => Cred {
                uid: self.derive(user),
                gid: self.shared().table.derived_user(user).gid,
                groups: Vec::new(),
            },
        }
    }

    /// Adds an unknown caller to the cluster's table before a change, so that all gateways show its files with its name.
    pub async fn admit(&self, caller: &mut Caller) -> exception::Result<()> {
        if DERIVED.contains(&caller.cred.uid) && self.shared().has_room && check_name(&caller.user).is_ok() {
            self.number(&caller.user, false, true).await.at("/")?;
            caller.cred = self.cred(&caller.user);
        }
        // Outside the table, two names can have one number, and so each other's files.
        if self.requires_proof && !self.shared().has_room && self.uid(&caller.user).is_none() {
            let user = &caller.user;
            return Err(Exception::access_control(format!(
                "{user} has no number, and the table of users is full; add the user with `cairn user set`"
            )));
        }
        Ok(())
    }

    /// As [`Users::cred`], also for a user whom the table has got only now.
    pub async fn latest_cred(&self, user: &str) -> Cred {
        // After an error, the table is as old as for other calls.
        _ = self.number(user, false, false).await;
        self.cred(user)
    }

    /// Returns the number of a user or, if `is_group`, of a group. If `adds`, an unknown name goes into the cluster's table,
    /// as far as that can hold it.
    pub async fn number(&self, name: &str, is_group: bool, adds: bool) -> Result<u32> {
        let known = || if is_group { self.gid(name) } else { self.uid(name) };
        if let (None, Some(cluster)) = (known(), &self.cluster) {
            let _alone = if adds { Some(self.adding.lock().await) } else { None };
            // On a copy first, so that a name that is not added costs no change.
            if load(cluster, &self.shared).await?.add(name, is_group) && adds {
                match Table::change(cluster, &Cred::root(), |table| Ok(table.add(name, is_group))).await {
                    // The cluster is in safe mode.
                    Err(error) if error.code == ErrorCode::ReadOnly => {}
                    added => tracing::info!(
                        name,
                        is_group,
                        is_new = added?,
                        "unknown name is in the table of users"
                    ),
                }
                load(cluster, &self.shared).await?;
            }
        }
        Ok(known().unwrap_or_else(|| self.derive(name)))
    }

    /// Returns the number of an unknown name, and remembers the name: clients compare the owner of a file with their own.
    fn derive(&self, name: &str) -> u32 {
        let derived = self.shared().table.derived_number(name);
        let is_shown = (1..=MAX_NAME).contains(&name.len()) && number(name).is_none();
        self.see(derived, is_shown.then(|| name.to_owned()));
        derived
    }

    fn see(&self, number: u32, name: Option<String>) {
        let mut seen = self.seen.lock();
        if seen.len() >= MAX_SEEN {
            seen.clear();
        }
        let known = seen.entry(number).or_default();
        *known = name.or(known.take());
    }

    /// Reads the table again if another gateway may have added one of these numbers, so that it is shown by its name.
    pub async fn learn(&self, mut numbers: Vec<u32>) {
        numbers.retain(|number| DERIVED.contains(number) && !self.seen.lock().contains_key(number));
        let shared = self.shared();
        numbers.retain(|number| {
            !shared.user_names.contains_key(number) && !shared.group_names.contains_key(number)
        });
        // After an error, the number is shown.
        if let Some(cluster) = self.cluster.as_ref().filter(|_| !numbers.is_empty())
            && load(cluster, &self.shared).await.is_ok()
        {
            numbers.into_iter().for_each(|number| self.see(number, None));
        }
    }

    /// Returns a user's groups, the primary one first. An unknown user has none.
    pub fn groups(&self, user: &str) -> Vec<String> {
        let Some(cred) = self.uid(user).map(|_| self.cred(user)) else { return Vec::new() };
        let others = cred.groups.iter().copied().filter(|gid| *gid != cred.gid);
        std::iter::once(cred.gid).chain(others).map(|gid| self.group_name(gid)).collect()
    }

    /// Returns the login with which a client acts for a user, or an error if it may not.
    pub fn act_for(&self, login: Login, user: &str, address: IpAddr) -> exception::Result<Login> {
        if login.proof == Proof::Token && login.user != user {
            return Err(Exception::access_control(format!(
                "the token of {} cannot act for {user}",
                login.user
            )));
        }
        Ok(Login { user: self.impersonate(&login.user, user, address)?, ..login })
    }

    /// Returns the user that `real` acts for, or an error if it may not.
    fn impersonate(&self, real: &str, effective: &str, address: IpAddr) -> exception::Result<String> {
        let is_in = |group: &str| self.groups(effective).iter().any(|name| name == group);
        let allows = |proxy: &ProxyUser| proxy.name == real && proxy.allows(address, effective, is_in);
        if (real.is_empty() && !self.requires_proof)
            || real == effective
            || (self.proxy_users.iter().any(allows) && !self.shared().table.revoked.contains_key(real))
        {
            return Ok(effective.to_owned());
        }
        Err(Exception::not_authorized(format!("User: {real} is not allowed to impersonate {effective}")))
    }

    /// Returns the name of a user; the number, if it has none. Root's files belong to the first superuser, because
    /// clients compare the owner with their own name.
    pub fn user_name(&self, uid: u32) -> String {
        self.name_of(uid).unwrap_or_else(|| self.unlisted(uid))
    }

    /// Returns the name of a group; the number, if it has none.
    pub fn group_name(&self, gid: u32) -> String {
        let shared = self.shared();
        let name = shared.group_names.get(&gid).cloned();
        name.or_else(|| self.local.group_name(gid)).unwrap_or_else(|| self.unlisted(gid))
    }

    /// Returns how a number without a name of its kind is shown. A user and a group with one name have one derived number.
    fn unlisted(&self, number: u32) -> String {
        let shared = self.shared();
        let other = shared.user_names.get(&number).or(shared.group_names.get(&number));
        let name = other.filter(|_| DERIVED.contains(&number)).cloned();
        name.or_else(|| self.seen.lock().get(&number)?.clone()).unwrap_or_else(|| number.to_string())
    }

    /// Returns the number of a user by its name, or by the number itself.
    fn uid(&self, name: &str) -> Option<u32> {
        if self.is_superuser(name) {
            return Some(0);
        }
        self.find(name).map(|user| user.uid).or_else(|| number(name))
    }

    /// Returns the number of a group by its name, or by the number itself.
    fn gid(&self, name: &str) -> Option<u32> {
        let shared = self.shared().table.groups.get(name).copied();
        let local = || if name.len() <= MAX_NAME { self.local.group(name) } else { None };
        shared.or_else(local).or_else(|| number(name))
    }

    fn is_superuser(&self, name: &str) -> bool {
        self.superusers.iter().any(|user| user == name)
    }

    fn find(&self, name: &str) -> Option<User> {
        if name.is_empty() || name.len() > MAX_NAME {
            return None;
        }
        self.shared().table.users.get(name).cloned().or_else(|| self.local.user(name))
    }

    fn name_of(&self, uid: u32) -> Option<String> {
        let shared = self.shared().user_names.get(&uid).cloned();
        let superuser = || self.superusers.first().filter(|_| uid == 0).cloned();
        shared.or_else(superuser).or_else(|| self.local.user_name(uid))
    }

    fn shared(&self) -> Arc<SharedNames> {
        Arc::clone(&self.shared.read())
    }
}

/// Reads the table again and again, so that a change reaches every gateway.
async fn reload(cluster: Cluster, shared: Arc<RwLock<Arc<SharedNames>>>) {
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        if let Err(error) = load(&cluster, &shared).await {
            tracing::warn!(%error, "table of users not read; using the previous one");
        }
    }
}

async fn load(cluster: &Cluster, shared: &RwLock<Arc<SharedNames>>) -> Result<Table> {
    let table = Table::load(cluster, &Cred::root()).await?;
    if shared.read().table != table {
        *shared.write() = Arc::new(SharedNames::new(table.clone()));
    }
    Ok(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn users(table: &str) -> Users {
        let config = Config {
            superusers: vec!["hdfs".into(), "admin".into()],
            proxy_users: vec!["hive".into()],
            ..Config::default()
        };
        Users::new(Table::parse(table).unwrap(), &config)
    }

    #[test]
    fn the_cluster_has_the_first_word_and_this_machine_the_second() {
        let users = users("user daemon 7001 7002 7003\nuser anna 7000 7000 -\ngroup staff 7100\n");
        assert_eq!(users.cred("daemon"), Cred { uid: 7001, gid: 7002, groups: vec![7003] });
        assert_eq!((users.user_name(7000), users.uid("anna")), ("anna".into(), Some(7000)));
        assert_eq!((users.group_name(7100), users.gid("staff")), ("staff".into(), Some(7100)));
        let local = nix::unistd::User::from_name("bin").unwrap().unwrap();
        assert_eq!(users.cred("bin").uid, local.uid.as_raw());
        assert_eq!(users.user_name(local.uid.as_raw()), "bin");
    }

    #[test]
    fn numbers_without_a_name_are_shown_and_taken_back() {
        let users = users("user anna 7000 7000 7001\n");
        assert_eq!((users.user_name(7999), users.uid("7999")), ("7999".into(), Some(7999)));
        assert_eq!((users.group_name(7999), users.gid("7999")), ("7999".into(), Some(7999)));
        assert_eq!(users.cred("7999"), Cred { uid: 7999, gid: NOBODY, groups: vec![] });
        assert_eq!(users.cred("7000"), users.cred("anna"), "a number with a name is that user");
        assert_eq!(users.uid("nobody knows"), None);
        assert_eq!(users.gid("nobody knows"), None);
    }

    #[test]
    fn only_users_that_the_settings_name_are_root() {
        let users = users("user boss 0 0 -\n");
        let unknown = ["0", "00", "+0", "", "unknown", "4294967296", &"x".repeat(100_000)];
        let numbers = std::collections::BTreeSet::from(unknown.map(|name| users.cred(name).uid));
        assert!(
            numbers.len() == unknown.len() && numbers.iter().all(|uid| DERIVED.contains(uid)),
            "{numbers:?}"
        );
        for name in ["root", "boss"] {
            assert_eq!(users.cred(name), Cred { uid: NOBODY, gid: NOBODY, groups: vec![] }, "{name:.20}");
        }
        assert_eq!((users.cred("hdfs").uid, users.cred("admin").uid), (0, 0));
        assert_eq!((users.uid("hdfs"), users.uid("root")), (Some(0), Some(0)), "files can be given to root");
    }

    #[test]
    fn a_name_that_is_not_in_the_table_is_shown_where_it_was_used() {
        let (here, there) = (users(""), users(""));
        let uid = here.cred("Anna Berg").uid;
        assert_eq!([here.user_name(uid), here.group_name(uid)], ["Anna Berg"; 2]);
        assert_eq!(there.cred(&there.user_name(uid)).uid, uid, "elsewhere, its number stands for it");
        assert_ne!(here.user_name(here.cred("0").uid), "0", "that would stand for root");
    }

    #[test]
    fn roots_files_belong_to_the_first_superuser() {
        assert_eq!(users("").user_name(0), "hdfs");
        assert_eq!(users("user boss 0 0 -\n").user_name(0), "boss");
        assert_eq!(Users::new(Table::default(), &Config::default()).user_name(0), "root");
    }

    #[test]
    fn with_kerberos_a_user_needs_a_proof_and_a_proxy_user_a_ticket() {
        let config = Config {
            keytab: Some("/k".into()),
            proxy_users: vec!["hive groups=jobs".into()],
            ..Config::default()
        };
        let users = Users::new(Table::parse("user etl 7000 7000 7100\ngroup jobs 7100\n").unwrap(), &config);
        let ticket = |user: &str| Login { user: user.into(), proof: Proof::Ticket { holder: user.into() } };
        assert_eq!(users.caller(ticket("etl"), HERE).unwrap().cred.uid, 7000);
        for refused in [Login::claimed("etl"), ticket("7000"), ticket("")] {
            assert!(users.caller(refused, HERE).is_err());
        }
        assert_eq!(users.act_for(ticket("hive"), "etl", HERE).unwrap().user, "etl");
        assert!(users.act_for(ticket("hive"), "other", HERE).is_err());
        assert!(users.act_for(Login { proof: Proof::Token, ..ticket("hive") }, "etl", HERE).is_err());
    }

    #[test]
    fn only_proxy_users_act_for_others() {
        let users = users("");
        assert_eq!(users.impersonate("hive", "anna", HERE).unwrap(), "anna");
        assert_eq!(users.impersonate("anna", "anna", HERE).unwrap(), "anna");
        assert_eq!(users.impersonate("", "anna", HERE).unwrap(), "anna");
        let refused = users.impersonate("bob", "anna", HERE).unwrap_err();
        assert_eq!(refused, Exception::not_authorized("User: bob is not allowed to impersonate anna"));
    }
}
