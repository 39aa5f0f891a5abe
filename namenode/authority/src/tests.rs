//! The leader's decisions over the real state machine.

mod rights;

use std::time::Duration;

use cairn_host::tls::peer::CertificateIdentity;
use cairn_host::tls::right::Right;
use cairn_metadata::memory::MemoryStore;
use cairn_metadata::store::{Durability, Store, View};
use cairn_proto::Result;
use cairn_proto::control::authority_request::Action;
use cairn_proto::control::{
    CertificateReply, CreateToken, EnrollRequest, RenewRequest, RevokeName, RotateAuthority,
};
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{self, Authority, ChangeAuthority, NamenodeInfo, TokenRole, outcome};
use cairn_proto::limits::MIN_FEATURE_LEVEL;

use crate::administration::{Context, administer};
use crate::certificate::{Certificate, is_current, list_number, revoked_serials};
use crate::token::JoinToken;
use crate::{Decision, enrollment, renewal, signer};

const LIFE_S: i64 = 1000;

struct Cluster {
    store: MemoryStore,
    now_ns: i64,
    namenodes: Vec<NamenodeInfo>,
}

impl Cluster {
    fn new() -> Cluster {
        let cluster = Cluster {
            store: MemoryStore::default(),
            now_ns: 1_800_000_000_000_000_000,
            namenodes: Vec::new(),
        };
        cluster
            .apply(Op::InitializeCluster(fs::InitializeCluster {
                cluster_id: "c".into(),
                ..Default::default()
            }))
            .unwrap();
        cluster.apply(Op::RaiseFeatureLevel(fs::RaiseFeatureLevel { level: MIN_FEATURE_LEVEL })).unwrap();
        let signers = vec![signer::create("test", signer::SIGNER_LIFE, None, cluster.now_ns).unwrap()];
        let authority =
            Some(Authority { signers, certificate_life_ms: LIFE_S as u64 * 1000, ..Default::default() });
        cluster
            .apply(Op::ChangeAuthority(Box::new(ChangeAuthority { authority, ..Default::default() })))
            .unwrap();
        cluster
    }

    fn apply(&self, op: Op) -> Result<()> {
        let command = fs::Command {
            mutation: Some(fs::Mutation { op: Some(op) }),
            cred: Some(fs::Cred::root()),
            ..Default::default()
        };
        let (batch, mut result) =
            (fs::CommandBatch { time_ns: self.now_ns, log_time_ns: None, commands: vec![command] }, None);
        let applied = self.store.write(Durability::Applied, &mut |txn| {
            result = cairn_metadata::apply(txn, &batch)?.remove(0).result;
            Ok(())
        });
        applied.unwrap();
        if let Some(outcome::Result::Error(error)) = result { Err(error.into()) } else { Ok(()) }
    }

    fn view<T>(&self, read: impl Fn(&dyn View) -> T) -> T {
        let mut found = None;
        let read = self.store.read(&mut |view| {
            found = Some(read(view));
            Ok(())
        });
        read.unwrap();
        found.unwrap()
    }

    fn decide<R>(&self, decide: impl Fn(&dyn View) -> Result<Decision<R>>) -> Result<R> {
        let Decision { reply, change } = self.view(decide)?;
        change.map_or(Ok(()), |change| self.apply(Op::ChangeAuthority(Box::new(change))))?;
        Ok(reply)
    }

    fn pass(&mut self, seconds: i64) {
        self.now_ns += seconds * 1_000_000_000;
    }

    fn act(&self, action: Action) -> Result<String> {
        self.act_as("root", action)
    }

    fn act_as(&self, name: &str, action: Action) -> Result<String> {
        let caller = &CertificateIdentity::parse(&format!("cairn:user:{name}?uid=0&gid=0")).unwrap();
        let context = Context { caller, namenodes: &self.namenodes, now_ns: self.now_ns };
        Ok(self.decide(|view| administer(view, Some(&action), context))?.result)
    }

    fn token(&self, role: TokenRole, uses: u32, user: &str) -> JoinToken {
        let request =
            CreateToken { role: role.into(), life_ms: 100_000, uses: Some(uses), user: user.into() };
        self.act(Action::CreateToken(request)).unwrap().parse().unwrap()
    }

    fn enroll(&self, request: &EnrollRequest) -> Result<Vec<String>> {
        let reply = self.decide(|view| enrollment::enroll(view, request, self.now_ns))?;
        Ok(reply.certificates.into_iter().map(|own| own.chain).collect())
    }

    /// Asks as the holder of `certificate`, and replaces it if the leader says so.
    fn renew(&self, certificate: &mut String) -> Result<CertificateReply> {
        let (caller, request) = (
            read(certificate).identity.unwrap(),
            RenewRequest { certificate: certificate.clone(), early: false },
        );
        let reply = self.decide(|view| renewal::renew(view, &caller, &request, self.now_ns))?;
        reply.error.clone().map_or(Ok(()), Err)?;
        reply.certificates.iter().for_each(|new| certificate.clone_from(&new.chain));
        Ok(reply)
    }

    /// Returns a certificate for a new key, as somebody makes it who has a copy of the oldest signer.
    fn issue_offline(&self, uri: &str) -> String {
        let identity = &CertificateIdentity::parse(uri).unwrap();
        let public_key = &signer::public_key(&signer::new_key().unwrap()).unwrap();
        let request = signer::Request {
            identity,
            addresses: &[],
            public_key,
            life: Duration::from_secs(1000),
            is_offline: true,
        };
        signer::issue(&self.view(crate::authority).unwrap().signers[0], request, self.now_ns).unwrap()
    }

    fn revoke(&self, name: &str) -> Result<String> {
        self.act(Action::Revoke(RevokeName { name: name.into() }))
    }
}

fn read(pem: &str) -> Certificate {
    Certificate::first(pem.as_bytes()).unwrap()
}

fn request(token: &JoinToken, name: &str) -> EnrollRequest {
    let key = || signer::public_key(&signer::new_key().unwrap()).unwrap().into();
    let (secret, role) = (token.secret.to_vec().into(), token.role.into());
    EnrollRequest {
        secret,
        role,
        name: name.into(),
        addresses: vec![name.into()],
        node_key: key(),
        user_key: key(),
        dry_run: false,
    }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T>, cause: &str) {
    let error = result.unwrap_err();
    assert!(error.detail.contains(cause), "{error}");
}

#[test]
fn a_confinement_passes_from_the_token_to_the_certificate_and_its_renewals() {
    let mut cluster = Cluster::new();
    let uri = "cairn:user:team?uid=0&gid=0&groups=&subdir=/teams/a%20b";
    let joined = cluster.enroll(&request(&cluster.token(TokenRole::Client, 1, uri), "h1")).unwrap().remove(0);
    let offline = cluster.issue_offline(uri);
    cluster.pass(LIFE_S * 2 / 3);
    for first in [joined, offline] {
        let mut renewed = first.clone();
        cluster.renew(&mut renewed).unwrap();
        assert_ne!(renewed, first);
        assert_eq!([first, renewed].map(|pem| read(&pem).identity.unwrap().uri()), [uri, uri]);
    }
}

#[test]
fn a_token_is_good_for_its_role_its_uses_and_its_time() {
    let mut cluster = Cluster::new();
    let (once, other) =
        (cluster.token(TokenRole::Datanode, 1, ""), cluster.token(TokenRole::Datanode, 9, ""));
    let first = request(&once, "h1");
    assert_refused(
        cluster.enroll(&EnrollRequest { role: TokenRole::Namenode.into(), ..first.clone() }),
        "is for a datanode",
    );
    assert_refused(
        cluster.enroll(&EnrollRequest { secret: vec![7; 16].into(), ..first.clone() }),
        "does not know",
    );
    assert_eq!(cluster.enroll(&EnrollRequest { dry_run: true, ..request(&once, "h9") }).unwrap(), ["", ""]);
    let given = cluster.enroll(&first).unwrap();
    let uris = given.iter().map(|pem| read(pem).identity.unwrap().uri());
    assert_eq!(
        Vec::from_iter(uris),
        ["cairn:node:h1?roles=datanode", "cairn:user:h1.host?uid=65534&gid=65534&groups="]
    );
    assert_refused(cluster.enroll(&request(&once, "h2")), "used up");
    assert_refused(cluster.enroll(&request(&other, "h1")), "cairn ca revoke h1");
    for (address, cause) in [("H1.", "node h1 has the address"), ("*.example", "no name or address")] {
        assert_refused(
            cluster.enroll(&EnrollRequest { addresses: vec![address.into()], ..request(&other, "h2") }),
            cause,
        );
    }
    cluster.pass(101);
    assert_refused(cluster.enroll(&request(&other, "h2")), "has expired");
    assert_eq!(cluster.enroll(&first).unwrap(), given, "a repetition");
}

#[test]
fn of_two_joins_that_were_decided_at_once_one_is_stored() {
    let cluster = Cluster::new();
    let token = cluster.token(TokenRole::Namenode, 1, "");
    let changes = ["a", "b"]
        .map(|name| cluster.view(|view| enrollment::enroll(view, &request(&token, name), cluster.now_ns)));
    let stored = changes.map(|decided| {
        cluster.apply(Op::ChangeAuthority(Box::new(decided.unwrap().change.unwrap()))).is_ok()
    });
    assert_eq!(stored, [true, false]);
}

#[test]
fn a_token_survives_its_text_and_no_part_of_it_does() {
    let token = JoinToken::new(TokenRole::Client, vec!["[::1]:7400".into(), "b:1".into()], [3; 20]);
    let token = JoinToken { secret: [5; 16], ..token };
    let text = token.to_string();
    assert_eq!(format!(" {text}\r\n").parse(), Ok(token));
    assert!((0..text.len()).all(|length| text[..length].parse::<JoinToken>().is_err()));
}

#[test]
fn a_renewal_keeps_the_rights_and_a_revocation_ends_all_certificates_of_the_name() {
    let mut cluster = Cluster::new();
    let anna = "cairn:user:anna?uid=5&gid=6&groups=7,8";
    let token = cluster.token(TokenRole::Client, 5, anna);
    let (at_home, at_work) = (request(&token, "a"), request(&token, "b"));
    let [first, other] = [&at_home, &at_work].map(|request| cluster.enroll(request).unwrap().remove(0));
    let mut own = first.clone();
    cluster.pass(LIFE_S / 2 - 1);
    assert!(cluster.renew(&mut own).unwrap().certificates.is_empty());
    cluster.pass(1);
    cluster.renew(&mut own).unwrap();
    assert_eq!(
        (read(&own).identity.unwrap().uri(), read(&own).public_key),
        (anna.into(), read(&first).public_key)
    );
    assert_eq!(read(&own).issued.not_after_ns, cluster.now_ns + LIFE_S * 1_000_000_000);
    assert_eq!(cluster.renew(&mut first.clone()).unwrap().certificates[0].chain, own, "the reply was lost");

    let mut node =
        cluster.enroll(&request(&cluster.token(TokenRole::Datanode, 1, ""), "h")).unwrap().remove(0);
    cluster.revoke("anna").unwrap();
    let revoked = revoked_serials(cluster.renew(&mut node).unwrap().revocation_lists.as_bytes()).unwrap();
    assert_eq!(revoked.len(), 3);
    assert!([&first, &other, &own].iter().all(|pem| revoked.contains(&read(pem).issued.serial.to_vec())));
    assert_refused(cluster.renew(&mut own), "was revoked");
    assert_refused(cluster.enroll(&at_home), "does not know");
    let secret = cluster.token(TokenRole::Client, 1, anna).secret.to_vec().into();
    assert_refused(cluster.enroll(&EnrollRequest { secret, ..at_home }), "was revoked");
    assert_refused(cluster.revoke("ann"), "no node, user or token");
}

#[test]
fn a_certificate_of_another_signer_is_not_renewed() {
    let cluster = Cluster::new();
    let identity = &CertificateIdentity::parse("cairn:node:h?roles=namenode").unwrap();
    let public_key = &signer::public_key(&signer::new_key().unwrap()).unwrap();
    let request = signer::Request {
        identity,
        addresses: &[],
        public_key,
        life: Duration::from_secs(1),
        is_offline: true,
    };
    let foreign = signer::create("test", signer::SIGNER_LIFE, None, cluster.now_ns).unwrap();
    assert_refused(
        cluster.renew(&mut signer::issue(&foreign, request, cluster.now_ns).unwrap()),
        "not of the authority",
    );
}

#[test]
fn the_old_signer_is_trusted_until_all_use_the_new_one() {
    let mut cluster = Cluster::new();
    let mut own = cluster.enroll(&request(&cluster.token(TokenRole::Namenode, 1, ""), "h1")).unwrap();
    cluster.namenodes.push(NamenodeInfo {
        id: 1,
        address: "h1:7400".into(),
        reachable: true,
        ..Default::default()
    });
    assert_refused(cluster.revoke("h1"), "runs namenode 1");
    let trusted = |reply: CertificateReply| Certificate::all(reply.authorities.as_bytes()).unwrap();
    let old = trusted(cluster.renew(&mut own[0]).unwrap()).remove(0);
    cluster.act(Action::Rotate(RotateAuthority::default())).unwrap();
    assert_refused(cluster.act(Action::Rotate(RotateAuthority { retire: true })), "has not renewed");
    let mut before = own[1].clone();
    own.iter_mut().for_each(|pem| assert_eq!(trusted(cluster.renew(pem).unwrap()).len(), 2));
    let [leaf, cross] = Certificate::all(own[0].as_bytes()).unwrap().try_into().unwrap();
    assert!(leaf.is_signed_by(&cross) && cross.is_signed_by(&old) && !leaf.is_signed_by(&old));
    cluster.renew(&mut own[0]).unwrap();
    cluster.renew(&mut before.clone()).unwrap();
    assert_refused(cluster.act(Action::Rotate(RotateAuthority { retire: true })), "being loaded");
    cluster.pass(10);
    assert_eq!(trusted(cluster.renew(&mut own[0]).unwrap()).len(), 2, "the user has not shown the new one");
    cluster.renew(&mut own[1]).unwrap();
    let [new] = trusted(cluster.renew(&mut own[0]).unwrap()).try_into().unwrap();
    assert!(leaf.is_signed_by(&new));
    assert_refused(cluster.renew(&mut before), "not of the authority");
}

#[test]
fn a_certificate_that_a_revoked_namenode_makes_from_its_old_store_is_listed() {
    let cluster = Cluster::new();
    let own = cluster.enroll(&request(&cluster.token(TokenRole::Namenode, 1, ""), "h3")).unwrap().remove(0);
    let mut made = cluster.view(|view| renewal::reissue(view, &read(&own), cluster.now_ns)).unwrap();
    assert!(cluster.revoke("h3").unwrap().contains("cairn ca rotate"));
    assert_refused(cluster.renew(&mut made), "was revoked");
    let list = cluster.view(crate::authority).unwrap().signers.remove(0).revocation_list;
    assert!(revoked_serials(list.as_bytes()).unwrap().contains(&read(&made).issued.serial.to_vec()));
    assert_refused(cluster.view(|view| renewal::reissue(view, &read(&own), cluster.now_ns)), "was revoked");
}

#[test]
fn a_clock_that_was_off_leaves_no_certificate_in_the_way() {
    let mut cluster = Cluster::new();
    let first = cluster.enroll(&request(&cluster.token(TokenRole::Namenode, 1, ""), "h1")).unwrap().remove(0);
    assert_refused(cluster.view(|view| renewal::reissue(view, &read(&first), 0)), "set the clock");
    cluster.pass(86_400);
    cluster.renew(&mut first.clone()).unwrap();
    cluster.pass(LIFE_S / 2 - 86_400);
    let mut own = first.clone();
    cluster.renew(&mut own).unwrap();
    assert_eq!(read(&own).issued.issued_ns, cluster.now_ns);
}

#[test]
fn a_certificate_that_its_node_has_never_shown_does_not_count() {
    let mut cluster = Cluster::new();
    let first = cluster.enroll(&request(&cluster.token(TokenRole::Datanode, 1, ""), "h")).unwrap().remove(0);
    let end =
        |cluster: &Cluster| cluster.view(|view| crate::recorded_ends(view, "h")).map(|ends| ends.own_ns);
    let mut own = first.clone();
    cluster.pass(LIFE_S / 2);
    cluster.renew(&mut own).unwrap();
    assert_eq!(end(&cluster), Some(read(&first).issued.not_after_ns));
    cluster.renew(&mut own).unwrap();
    assert_eq!(end(&cluster), Some(read(&own).issued.not_after_ns));
    cluster.revoke("h").unwrap();
    assert_eq!(end(&cluster), None);
}

#[test]
fn a_revoked_administrator_has_and_makes_no_tokens() {
    let cluster = Cluster::new();
    cluster.enroll(&request(&cluster.token(TokenRole::Client, 1, ""), "c")).unwrap();
    let wish =
        CreateToken { role: TokenRole::Namenode.into(), life_ms: 1000, uses: Some(1), ..Default::default() };
    let make = || cluster.act_as("c.host", Action::CreateToken(wish.clone()));
    let (theirs, other) = (make().unwrap().parse().unwrap(), cluster.token(TokenRole::Namenode, 1, ""));
    cluster.revoke("c").unwrap();
    assert_refused(make(), "was revoked");
    assert_refused(cluster.enroll(&request(&theirs, "h")), "does not know");
    cluster.enroll(&request(&other, "h")).unwrap();
}

#[test]
fn a_rotation_shuts_out_old_tokens_and_unknown_keys_and_waits_for_no_superseded_one() {
    let mut cluster = Cluster::new();
    let uri = "cairn:node:h?roles=datanode";
    let earlier = read(&cluster.issue_offline(uri));
    let holder =
        fs::Holder { certificates: vec![earlier.issued.clone()], ..crate::holder::of(&earlier).unwrap() };
    let change = crate::change(&cluster.view(crate::authority).unwrap(), None);
    cluster
        .apply(Op::ChangeAuthority(Box::new(ChangeAuthority { holders: vec![holder], ..change })))
        .unwrap();
    let (mut own, token) = (cluster.issue_offline(uri), cluster.token(TokenRole::Namenode, 1, ""));
    cluster.renew(&mut own).unwrap();
    let rotate = |cluster: &Cluster| cluster.act(Action::Rotate(RotateAuthority::default())).unwrap();
    rotate(&cluster);
    assert_refused(cluster.renew(&mut cluster.issue_offline("cairn:user:x?uid=0&gid=0")), "is not recorded");
    assert!(rotate(&cluster).contains("under way"));
    cluster.renew(&mut own).unwrap();
    cluster.renew(&mut own).unwrap();
    cluster.pass(10);
    assert!(rotate(&cluster).contains("retired"));
    assert_refused(cluster.enroll(&request(&token, "h2")), "does not know");
}

#[test]
fn a_datanode_gains_the_role_of_a_client_and_keeps_it() {
    let cluster = Cluster::new();
    let machine = request(&cluster.token(TokenRole::Datanode, 1, ""), "h4");
    let is_proxy = |role: TokenRole| {
        let secret = cluster.token(role, 1, "").secret.to_vec().into();
        let chains = cluster.enroll(&EnrollRequest { secret, role: role.into(), ..machine.clone() }).unwrap();
        read(chains.last().unwrap()).identity
            == Some(enrollment::identities("h4", TokenRole::Client).unwrap().1.stating(Some(Right::Proxy)))
    };
    assert_eq!(
        [TokenRole::Datanode, TokenRole::Client, TokenRole::Datanode].map(is_proxy),
        [false, true, true]
    );
}

#[test]
fn a_machine_revokes_itself_and_no_person_of_its_name() {
    let cluster = Cluster::new();
    let join = |role, user| cluster.enroll(&request(&cluster.token(role, 1, user), "anna")).unwrap();
    let (machine, mut person) =
        (join(TokenRole::Datanode, ""), join(TokenRole::Client, "cairn:user:anna?uid=5&gid=5"));
    let leave = || Action::Revoke(RevokeName { name: crate::administration::OWN_MACHINE.into() });
    cluster.act_as("anna", leave()).unwrap_err();
    cluster.act_as("anna.host", leave()).unwrap();
    assert!(machine.into_iter().all(|mut certificate| cluster.renew(&mut certificate).is_err()));
    cluster.renew(&mut person[0]).unwrap();
}

#[test]
fn renewals_keep_the_address_that_a_namenode_has_moved_to() {
    let mut cluster = Cluster::new();
    let mut old =
        cluster.enroll(&request(&cluster.token(TokenRole::Namenode, 1, ""), "h1")).unwrap().remove(0);
    let mut own = read(&old);
    own.addresses = vec!["moved".into()];
    let mut new = cluster.view(|view| renewal::reissue(view, &own, cluster.now_ns)).unwrap();
    cluster.renew(&mut new).unwrap();
    cluster.renew(&mut old).unwrap();
    cluster.pass(LIFE_S * 3 / 4);
    assert_eq!(cluster.renew(&mut new).unwrap().certificates.len(), 1);
    assert_eq!(read(&new).addresses, ["moved"]);
}

#[test]
fn an_authority_that_was_made_with_a_clock_ahead_signs_after_the_correction() {
    let mut cluster = Cluster::new();
    let early = read(&cluster.issue_offline("cairn:node:h?roles=namenode"));
    cluster.pass(-30 * 86_400);
    assert!(!is_current(&early.issued, cluster.now_ns));
    let new = cluster.view(|view| renewal::reissue(view, &early, cluster.now_ns)).unwrap();
    assert!(is_current(&read(&new).issued, cluster.now_ns));
}

#[test]
fn the_number_of_a_revocation_list_grows_when_the_clock_goes_back() {
    let cluster = Cluster::new();
    let mut signer = cluster.view(crate::authority).unwrap().signers.remove(0);
    let [first, second] = [cluster.now_ns, cluster.now_ns / 2].map(|now_ns| {
        signer::revoke(&mut signer, Vec::new(), now_ns).unwrap();
        list_number(&signer.revocation_list).unwrap()
    });
    assert!(first < second);
}

#[test]
fn the_path_length_of_an_authority_allows_the_cross_certificate_of_its_successor() {
    let signer = Cluster::new().view(crate::authority).unwrap().signers.remove(0);
    let der = read(&signer.certificate).der;
    let (_, root) = x509_parser::parse_x509_certificate(&der).unwrap();
    assert_eq!(root.basic_constraints().unwrap().unwrap().value.path_len_constraint, Some(1));
}

#[test]
fn new_keys_are_on_the_curve_p256() {
    let signer = signer::create("test", Duration::from_secs(60), None, 0).unwrap();
    for key in [signer.key, signer::new_key().unwrap()] {
        assert_eq!(rcgen::KeyPair::from_pem(&key).unwrap().algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}
