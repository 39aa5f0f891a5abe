use cairn_proto::control::CreateTokenWithRight;

use super::*;

impl Cluster {
    /// Admits a client as version 0.2.0 did, whose records and certificates state no right.
    fn admit_without_right(&self, machine: &EnrollRequest) -> String {
        let decided = self.view(|view| enrollment::enroll(view, machine, self.now_ns)).unwrap();
        let mut change = decided.change.unwrap();
        let authority = self.view(crate::authority).unwrap();

        let holder = &mut change.holders[0];
        holder.right.clear();
        holder.certificates.clear();
        crate::holder::issue(holder, crate::current(&authority).unwrap(), self.now_ns).unwrap();
        let certificate = crate::holder::newest(holder).chain;

        self.apply(Op::ChangeAuthority(Box::new(change))).unwrap();
        certificate
    }

    fn token_with(&self, right: &str) -> Result<JoinToken> {
        let token =
            Some(CreateToken { role: TokenRole::Client.into(), life_ms: 100_000, ..Default::default() });
        Ok(self
            .act(Action::CreateTokenWithRight(CreateTokenWithRight { token, right: right.into() }))?
            .parse()
            .unwrap())
    }

    /// Returns the user's certificate.
    fn join(&self, machine: &EnrollRequest, token: JoinToken) -> String {
        let request = EnrollRequest {
            secret: token.secret.to_vec().into(),
            role: token.role.into(),
            ..machine.clone()
        };
        self.enroll(&request).unwrap().pop().unwrap()
    }

    fn narrow(&self, name: &str, right: &str) -> Result<String> {
        self.act(Action::Narrow(fs::RightLimit { name: name.into(), right: right.into() }))
    }

    fn limits(&self) -> Vec<String> {
        self.view(crate::authority).unwrap().narrowed.into_iter().map(|limit| limit.right).collect()
    }
}

fn right(certificate: &str) -> Right {
    read(certificate).identity.unwrap().user().unwrap().right()
}

#[test]
fn each_token_adds_its_right_and_takes_none() {
    use Right::*;
    let cluster = Cluster::new();
    let token = |role| cluster.token(role, 1, "");
    let machine = request(&token(TokenRole::Datanode), "h1");
    let tokens = [
        token(TokenRole::Datanode),
        token(TokenRole::Client),
        cluster.token_with("gateway").unwrap(),
        token(TokenRole::Client),
        token(TokenRole::Datanode),
        token(TokenRole::Namenode),
    ];
    assert_eq!(
        tokens.map(|token| right(&cluster.join(&machine, token))),
        [Observe, Proxy, Gateway, Gateway, Gateway, Admin]
    );
    assert_refused(cluster.narrow("h1.host", "files"), "namenode");
    assert_refused(cluster.token_with("all"), "unknown right");
}

#[test]
fn an_earlier_certificate_keeps_its_rights_until_it_is_narrowed() {
    let mut cluster = Cluster::new();
    let machine = request(&cluster.token(TokenRole::Client, 1, ""), "c");
    let mut certificate = cluster.admit_without_right(&machine);
    let mut copy = certificate.clone();
    cluster.pass(LIFE_S * 3 / 4);
    assert_eq!(cluster.renew(&mut certificate).unwrap().certificates.len(), 1);
    assert_eq!(right(&certificate), Right::Admin);
    assert_eq!(right(&cluster.join(&machine, cluster.token(TokenRole::Client, 1, ""))), Right::Admin);

    cluster.narrow("c.host", "proxy").unwrap();
    assert_eq!(cluster.limits(), ["proxy"]);
    for certificate in [&mut certificate, &mut copy] {
        cluster.renew(certificate).unwrap();
        assert_eq!(right(certificate), Right::Proxy);
        assert_eq!(cluster.renew(certificate).unwrap().certificates, []);
    }
    assert_eq!(right(&cluster.join(&machine, cluster.token(TokenRole::Client, 1, ""))), Right::Proxy);
    assert_refused(cluster.narrow("c.host", "admin"), "has only");
    assert_eq!(right(&cluster.join(&machine, cluster.token_with("gateway").unwrap())), Right::Gateway);
    assert_eq!(cluster.limits(), ["gateway"]);
}

#[test]
fn the_key_on_one_machine_is_revoked_alone_with_the_users_tokens() {
    let cluster = Cluster::new();
    let token = cluster.token(TokenRole::Client, 5, "cairn:user:root?uid=0&gid=0");
    let mut certificates =
        ["lost", "kept"].map(|machine| cluster.enroll(&request(&token, machine)).unwrap().remove(0));
    for wrong in ["root@", "root@other", "@lost"] {
        assert_refused(cluster.revoke(wrong), "has joined on");
    }
    cluster.revoke("root@lost").unwrap();
    assert_eq!(certificates.each_mut().map(|certificate| cluster.renew(certificate).is_ok()), [false, true]);
    assert_refused(cluster.enroll(&request(&token, "back")), "does not know");
}

#[test]
fn a_new_token_does_not_restore_the_right_of_another_key() {
    let cluster = Cluster::new();
    let join = |machine| {
        cluster.enroll(&request(&cluster.token(TokenRole::Client, 1, "cairn:user:kim?uid=0&gid=0"), machine))
    };
    let mut certificate = join("old").unwrap().remove(0);
    let mut wide = certificate.clone();
    cluster.narrow("kim", "files").unwrap();
    for _ in ["issued", "in use"] {
        assert_refused(join("new"), "not renewed");
        cluster.renew(&mut certificate).unwrap();
    }
    assert_eq!(right(&join("new").unwrap()[0]), Right::Admin);
    assert_refused(cluster.renew(&mut wide), "revoked");
    cluster.renew(&mut certificate).unwrap();
    assert_eq!(right(&certificate), Right::Files);
}
