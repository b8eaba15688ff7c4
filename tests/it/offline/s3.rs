//! Backups on an S3 server whose TLS certificate is from a private CA.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::{fs, thread};

use kvorum_tests::process::{TestDir, kvorum_bin};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

const EMPTY_BUCKET: &str = "<ListBucketResult><Name>b</Name><KeyCount>0</KeyCount>\
                            <IsTruncated>false</IsTruncated></ListBucketResult>";

/// Starts a server with an empty bucket and returns its port. It runs until the process exits.
fn serve(authority: &CertifiedIssuer<'_, KeyPair>, name: &str) -> u16 {
    let key = KeyPair::generate().expect("a key");
    let certificate = CertificateParams::new([name.to_owned()]).expect("a name");
    let certificate = certificate.signed_by(&key, authority).expect("signs");
    let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
    let config =
        ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key)
            .expect("the key matches the certificate");
    let config = Arc::new(config);

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let port = listener.local_addr().expect("bound").port();
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let session = ServerConnection::new(Arc::clone(&config)).expect("valid");
            let mut stream = StreamOwned::new(session, socket);
            let mut request = [0; 4096];

            // A client that rejects the certificate sends no request.
            if stream.read(&mut request).is_ok_and(|length| length > 0) {
                let length = EMPTY_BUCKET.len();
                let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n");
                let sent = stream.write_all((head + EMPTY_BUCKET).as_bytes());
                sent.expect("the client reads the response");
            }
        }
    });
    port
}

/// Tries to restore from the server and returns the error.
fn restore(dir: &Path, port: u16, ca_file: Option<&Path>) -> String {
    let mut command = Command::new(kvorum_bin());
    command
        .args(["restore", "--from", "s3://b/backups", "--data-dir"])
        .arg(dir.join("restored"))
        .env("AWS_ENDPOINT_URL", format!("https://127.0.0.1:{port}"))
        .env("AWS_ACCESS_KEY_ID", "id")
        .env("AWS_SECRET_ACCESS_KEY", "secret")
        .env_remove("AWS_CA_BUNDLE")
        .envs(ca_file.map(|file| ("AWS_CA_BUNDLE", file)));
    let output = command.output().expect("starts");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn trusts_private_ca_from_aws_ca_bundle() {
    let dir = TestDir::new("s3");
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let authority = CertifiedIssuer::self_signed(params, key).expect("signs");
    let [ca_file, missing] = ["ca.pem", "missing.pem"].map(|name| dir.path().join(name));
    fs::write(&ca_file, authority.pem()).expect("writes");

    let port = serve(&authority, "127.0.0.1");
    let other = serve(&authority, "another.example");
    for (port, ca_file, expected) in [
        (port, None, "set AWS_CA_BUNDLE"),
        (port, Some(&missing), "missing.pem"),
        (other, Some(&ca_file), "S3 server 127.0.0.1 is invalid"),
        (port, Some(&ca_file), "no kvorum backups found"),
    ] {
        let error = restore(dir.path(), port, ca_file.map(|path| &**path));
        assert!(error.contains(expected), "{expected}: {error}");
    }
}
