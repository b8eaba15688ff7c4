//! Compares which client certificates kvorum and etcd accept with the same `trusted-ca-file`.

use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_tests::cli::output;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::reference;
use kvorum_tests::skip::program_or_skip;
use kvorum_tests::until::until;
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    NameConstraints, date_time_ymd,
};

use super::certificates::{Authority, FILES};

type Flaw = (&'static str, fn(&mut CertificateParams));

/// Each one is applied to each certificate of each shape in turn.
const FLAWS: [Flaw; 14] = [
    ("nothing", |_| {}),
    ("expired", |params| {
        params.not_after = date_time_ymd(2020, 1, 1)
    }),
    ("not valid yet", |params| {
        params.not_before = date_time_ymd(3000, 1, 1)
    }),
    ("CA:FALSE", |params| params.is_ca = IsCa::ExplicitNoCa),
    ("no basic constraints", |params| params.is_ca = IsCa::NoCa),
    ("path length 0", |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))
    }),
    ("no keyCertSign", |params| {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature]
    }),
    ("for servers", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]
    }),
    ("for clients", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]
    }),
    ("anyExtendedKeyUsage", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any]
    }),
    ("unknown critical extension", |params| {
        add_critical(params, &[1, 3, 6, 1, 4, 1, 55555, 1], &[5, 0])
    }),
    // One policy, 1.2.3.
    ("critical policies", |params| {
        add_critical(params, &[2, 5, 29, 32], &[0x30, 6, 0x30, 4, 6, 2, 0x2a, 3])
    }),
    ("excluded name", |params| constrain(params, "other.example")),
    ("permitted name", |params| {
        constrain(params, "client.example")
    }),
];

/// Roles of the certificates in a chain, from the trusted one to the client's. A `leaf CA` is a client with `CA:TRUE`.
const SHAPES: [&[&str]; 4] = [
    &["pinned leaf"],
    &["root", "leaf"],
    &["root", "leaf CA"],
    &["root", "intermediate", "leaf"],
];

/// What etcd accepts and kvorum does not. `differences-from-etcd.md` lists the same.
fn is_known_difference(shape: &[&str], role: &str, flaw: &str) -> bool {
    let is_ca_leaf = shape.contains(&"leaf CA");
    match flaw {
        "anyExtendedKeyUsage" => ["leaf", "intermediate"].contains(&role),
        "critical policies" => role != "root",
        "path length 0" => role == "leaf" && shape.contains(&"intermediate"),
        "permitted name" => role == "root" && is_ca_leaf,
        _ => false,
    }
}

fn add_critical(params: &mut CertificateParams, oid: &[u64], content: &[u8]) {
    let mut extension = CustomExtension::from_oid_content(oid, content.to_vec());
    extension.set_criticality(true);
    params.custom_extensions.push(extension);
}

fn constrain(params: &mut CertificateParams, name: &str) {
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName(name.to_owned())],
        excluded_subtrees: Vec::new(),
    });
}

/// Writes `NUMBER.crt` and `NUMBER.key`, and returns the certificate to trust.
fn write_chain(
    dir: &Path,
    number: usize,
    shape: &[&str],
    flawed: &str,
    flaw: fn(&mut CertificateParams),
) -> String {
    let mut pems = Vec::new();
    let mut issuer: Option<Issuer<'_, KeyPair>> = None;
    for role in shape {
        let mut params = CertificateParams::new(["client.example".to_owned()]).expect("a name");
        params.distinguished_name = DistinguishedName::new();
        params
            .distinguished_name
            .push(DnType::CommonName, format!("{role} {number}"));
        if !role.ends_with("leaf") {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        if *role == flawed {
            flaw(&mut params);
        }

        let key = KeyPair::generate().expect("a key");
        let signed = match &issuer {
            Some(issuer) => params.signed_by(&key, issuer),
            None => params.self_signed(&key),
        };
        pems.push(signed.expect("signs").pem());
        fs::write(dir.join(format!("{number}.key")), key.serialize_pem()).expect("writes");
        issuer = Some(Issuer::new(params, key));
    }

    let presented: String = pems
        .iter()
        .rev()
        .take((pems.len() - 1).max(1))
        .cloned()
        .collect();
    fs::write(dir.join(format!("{number}.crt")), presented).expect("writes");
    pems.swap_remove(0)
}

#[test]
#[ignore = "slow tier: long"]
fn no_certificate_is_accepted_that_etcd_rejects() {
    let Some((etcd, curl)) = reference::etcd().zip(program_or_skip("curl")) else {
        return;
    };
    let dir = TestDir::new("verifiers");
    Authority::new(dir.path());

    let roles = SHAPES
        .iter()
        .flat_map(|shape| shape.iter().map(move |role| (*shape, *role)));
    let cases: Vec<_> = roles
        .flat_map(|(shape, role)| FLAWS.map(|flaw| (shape, role, flaw)))
        .collect();
    let numbered = cases.iter().enumerate();
    let trusted: String = numbered
        .map(|(number, (shape, role, (_, flaw)))| {
            write_chain(dir.path(), number, shape, role, *flaw)
        })
        .collect();
    fs::write(dir.path().join("ca.pem"), trusted).expect("writes");

    let etcd_dir = TestDir::new("verifiers-etcd");
    let [by_kvorum, by_etcd] =
        [Member::plain(&dir), Member::etcd(&etcd, &etcd_dir)].map(|mut member| {
            let url = format!("https://{}", member.address());
            member.set_flags([
                format!("--listen-client-urls={url}"),
                format!("--advertise-client-urls={url}"),
            ]);
            member.set_flags(
                FILES.map(|(flag, file)| format!("{flag}={}", dir.path().join(file).display())),
            );
            member.spawn();

            let accepts = |number: usize| {
                let mut curl = Command::new(&curl);
                curl.current_dir(dir.path())
                    .args([
                        "-fsSk",
                        "--cert",
                        &format!("{number}.crt"),
                        "--key",
                        &format!("{number}.key"),
                    ])
                    .arg(format!("{url}/version"));
                output(&mut curl).status.success()
            };
            until(|| accepts(0).then_some(()).ok_or_else(|| member.log()));
            (0..cases.len()).map(accepts).collect::<Vec<_>>()
        });

    let mut unexpected = Vec::new();
    for (number, (shape, role, (flaw, _))) in cases.iter().enumerate() {
        let (kvorum, etcd) = (by_kvorum[number], by_etcd[number]);
        let expected = if is_known_difference(shape, role, flaw) {
            (false, true)
        } else {
            (etcd, etcd)
        };
        if (kvorum, etcd) != expected {
            unexpected.push(format!(
                "{role} of {shape:?}, {flaw}: kvorum {kvorum}, etcd {etcd}"
            ));
        }
    }
    assert!(unexpected.is_empty(), "{unexpected:#?}");
}
