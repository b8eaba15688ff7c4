//! Tests of mutual TLS between members.

use std::sync::Arc;
use std::time::Duration;

use kvorum_core::replica::PeerChannel;
use kvorum_pki::{CertificateSubject, IssuingCa, RootCa, TrustDomain, TrustStore, Validity, tls};
use kvorum_types::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};

use super::super::tls::{PeerTlsConfig, TrustedPeers};
use super::super::{CertificateFileError, CertificateFiles, PeerTls};
use super::harness::{FaultyProxy, TIMEOUT, TestMember, TestMemberConfig, eventually};

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        Self(CertifiedIssuer::self_signed(params, key).expect("a certificate"))
    }

    fn files(&self, name: &str, cn: &str, usages: &[ExtendedKeyUsagePurpose]) -> CertificateFiles {
        let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
        params.distinguished_name.push(DnType::CommonName, cn);
        params.extended_key_usages = usages.to_vec();
        let key = KeyPair::generate().expect("a key");
        let leaf = params.signed_by(&key, &self.0).expect("a certificate");
        CertificateFiles {
            certificate_pem: leaf.pem().into_bytes(),
            key_pem: key.serialize_pem().into_bytes(),
            trusted_ca: kvorum_pki::tls::TrustedCa::Pem(self.0.pem().into_bytes()),
            ..CertificateFiles::default()
        }
    }

    fn good(&self) -> CertificateFiles {
        use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        self.files("127.0.0.1", "member", &[ClientAuth, ServerAuth])
    }
}

fn member(id: u64, options: &CertificateFiles) -> TestMember {
    let mut config = TestMemberConfig::new(id);
    config.tls = Some(PeerTls::new(options).expect("usable files"));
    config.start()
}

/// Checks that the first transport can connect to the second.
fn assert_connects(one: &CertificateFiles, two: &CertificateFiles) {
    let one = member(1, one);
    let two = member(2, two);
    one.set_members(&[(2, two.url())]);
    one.wait_connected(2);
}

/// Returns `true` if the first transport cannot connect to the second for some attempts.
fn is_rejected(one: &CertificateFiles, two: &CertificateFiles) -> bool {
    let one = member(1, one);
    let two = member(2, two);
    one.set_members(&[(2, two.url())]);
    std::thread::sleep(Duration::from_millis(700));
    !one.is_connected(2) && two.take_events().is_empty()
}

#[test]
fn members_of_same_ca_connect() {
    let authority = Authority::new();
    assert_connects(&authority.good(), &authority.good());
}

#[test]
fn rejects_invalid_certificates() {
    use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

    let authority = Authority::new();
    let other = Authority::new();
    let good = authority.good();
    let mut foreign = other.good();
    foreign.trusted_ca.clone_from(&good.trusted_ca);
    assert!(is_rejected(&foreign, &good), "client signed by another CA");
    assert!(is_rejected(&good, &foreign), "server signed by another CA");

    let server = authority.files("127.0.0.1", "member", &[ServerAuth]);
    assert!(is_rejected(&server, &good), "not meant for clients");
    let client = authority.files("127.0.0.1", "member", &[ClientAuth]);
    assert!(is_rejected(&good, &client), "not meant for servers");

    let elsewhere = authority.files("elsewhere.example", "member", &[ClientAuth, ServerAuth]);
    assert!(is_rejected(&good, &elsewhere), "has another name");

    // Only the server's name is verified.
    assert_connects(&elsewhere, &good);
}

#[test]
fn enforces_allowed_names() {
    use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

    let authority = Authority::new();
    let client = authority.files("127.0.0.1", "some-client", &[ClientAuth, ServerAuth]);
    let mut strict = authority.good();
    strict.allowed_cns = vec!["member".into()];
    assert_connects(&authority.good(), &strict);
    assert!(is_rejected(&client, &strict));

    let mut named = authority.good();
    named.allowed_hostnames = vec!["127.0.0.1".into(), "a.example".into()];
    assert_connects(&authority.good(), &named);
    let elsewhere = authority.files("b.example", "member", &[ClientAuth, ServerAuth]);
    assert!(is_rejected(&elsewhere, &named));
}

/// This is how an operator locks out a stolen key. The peer itself has no reason to reconnect.
#[test]
fn closes_connection_when_ca_is_no_longer_trusted() {
    let authority = Authority::new();
    let mut files = authority.good();
    let tls = PeerTls::new(&files).expect("usable files");
    let mut config = TestMemberConfig::new(2);
    config.tls = Some(tls.clone());

    let one = member(1, &authority.good());
    let two = config.start();
    one.set_members(&[(2, two.url())]);
    one.wait_connected(2);
    files.trusted_ca = Authority::new().good().trusted_ca;
    tls.replace(&PeerTls::new(&files).expect("usable files"));
    eventually("the connection ends", || !one.is_connected(2));
}

/// The cluster CA.
struct ClusterCa {
    domain: TrustDomain,
    root: RootCa,
    issuer: IssuingCa,
}

impl ClusterCa {
    fn new() -> Self {
        let domain = TrustDomain::generate().expect("random");
        let root = RootCa::generate(&domain, Validity::UNLIMITED).expect("a root");
        let issuer = root
            .new_issuing_ca(&domain, Validity::UNLIMITED)
            .expect("an issuer");

        Self {
            domain,
            root,
            issuer,
        }
    }

    /// Gives a member a new certificate.
    fn renew(&self, member_id: u64, member: &PeerTls) {
        let subject = CertificateSubject::Member {
            member_id,
            member_name: format!("node-{member_id}"),
            names: vec!["127.0.0.1".into()],
        };
        let validity = Validity::from_now(Timestamp::now(), Duration::from_secs(3600));
        let issued = self.issuer.issue(&subject, &self.domain, validity);
        let roots = vec![self.root.certificate.clone()];
        let trust = Arc::new(TrustStore::new(self.domain, roots));
        let configs =
            tls::peer_tls_configs(&issued.expect("issued"), trust.clone()).expect("usable");
        member.set(PeerTlsConfig {
            server: configs.server,
            join: None,
            client: configs.client,
            trusted: TrustedPeers::Members(trust),
        });
        member.move_streams();
    }
}

/// A renewal moves each stream to a connection with the new certificate. Every message still arrives once, in order.
#[test]
fn delivers_messages_across_certificate_renewals() {
    const FIRST_CONTROL: u64 = 1 << 32;
    const FIRST_APPEND: u64 = 2 << 32;

    let ca = ClusterCa::new();
    let tls = [1, 2].map(|id| {
        let member = PeerTls::default();
        ca.renew(id, &member);
        member
    });

    let [one, two] = [1, 2].map(|id| {
        let mut config = TestMemberConfig::new(id);
        config.tls = Some(tls[id as usize - 1].clone());
        // On a busy host, a short timeout would close a stream and lose its messages.
        config.election_timeout = TIMEOUT;
        config.start()
    });
    let proxy = FaultyProxy::new(two.address);
    one.set_members(&[(2, proxy.url().replace("http", "https"))]);

    // Messages are dropped until their stream has connected for the first time.
    let mut number = 0;
    for channel in [PeerChannel::Control, PeerChannel::Append] {
        one.send_until_received(&two, channel, &mut number);
    }

    // Renew continuously, so that a renewal hits every step of connection setup.
    let mut sent = 0;
    for _ in 0..40 {
        let connections = proxy.passed().len();
        eventually("a stream moves to a new connection", || {
            ca.renew(1, &tls[0]);
            one.send(2, PeerChannel::Control, FIRST_CONTROL + sent, 10);
            one.send(2, PeerChannel::Append, FIRST_APPEND + sent, 10);
            sent += 1;
            proxy.passed().len() > connections
        });
    }

    let mut next_control = FIRST_CONTROL;
    let mut next_append = FIRST_APPEND;
    while next_control < FIRST_CONTROL + sent || next_append < FIRST_APPEND + sent {
        let received = two.wait_number();
        let expected = match received {
            ..FIRST_CONTROL => continue,
            FIRST_CONTROL..FIRST_APPEND => &mut next_control,
            FIRST_APPEND.. => &mut next_append,
        };
        assert_eq!(received, *expected, "a message was lost or repeated");
        *expected += 1;
    }
}

#[test]
fn plain_and_tls_do_not_mix() {
    let authority = Authority::new();
    let plain = TestMemberConfig::new(1).start();
    let secure = member(2, &authority.good());
    plain.set_members(&[(2, format!("http://{}", secure.address))]);
    secure.set_members(&[(1, format!("https://{}", plain.address))]);
    std::thread::sleep(Duration::from_millis(400));
    assert!(!plain.is_connected(2) && !secure.is_connected(1));
}

#[test]
fn errors_identify_invalid_file() {
    let good = Authority::new().good();
    let broken = |change: fn(&mut CertificateFiles)| {
        let mut options = good.clone();
        change(&mut options);
        PeerTls::new(&options).expect_err("unusable")
    };
    let error = broken(|o| o.certificate_pem.clear());
    assert!(
        matches!(error, CertificateFileError::Certificate(_)),
        "{error}"
    );

    let error = broken(|o| o.key_pem.clear());
    assert!(matches!(error, CertificateFileError::Key(_)), "{error}");
    let error = broken(|o| o.trusted_ca = kvorum_pki::tls::TrustedCa::Pem(Vec::new()));
    assert!(
        matches!(error, CertificateFileError::TrustedCa(_)),
        "{error}"
    );

    let error = broken(|o| o.key_pem = Authority::new().good().key_pem);
    assert!(matches!(error, CertificateFileError::Pair(_)), "{error}");
}
