//! Backups on an S3 server whose TLS certificate is from a private CA, or self-signed.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::{fs, thread};

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{output, text};
use kvorum_tests::process::{TestDir, kvorum_bin};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

const EMPTY_BUCKET: &str = "<ListBucketResult><Name>b</Name><KeyCount>0</KeyCount>\
                            <IsTruncated>false</IsTruncated></ListBucketResult>";

/// Starts a server with an empty bucket and a certificate from `authority`, and returns its port.
fn serve(authority: &CertifiedIssuer<'_, KeyPair>, name: &str) -> u16 {
    let key = KeyPair::generate().expect("a key");
    let certificate = CertificateParams::new([name.to_owned()]).expect("a name");
    serve_with(
        &certificate.signed_by(&key, authority).expect("signs"),
        &key,
    )
}

/// Lists the bucket `b`, which only the domain `s3.invalid` takes from the host name.
fn respond(request: &str) -> (&'static str, &'static str) {
    let is_in_host = request.contains("host: b.s3.invalid");
    let listing = if is_in_host { "GET /?" } else { "GET /b?" };
    if request.starts_with(listing) {
        ("200 OK", EMPTY_BUCKET)
    } else {
        ("404 Not Found", "")
    }
}

/// The server runs until the process exits.
fn serve_with(certificate: &rcgen::Certificate, key: &KeyPair) -> u16 {
    let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
    let config =
        ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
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
                let (status, body) = respond(&String::from_utf8_lossy(&request));
                let length = body.len();
                let head = format!(
                    "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n"
                );
                let sent = stream.write_all((head + body).as_bytes());
                sent.expect("the client reads the response");
            }
        }
    });
    port
}

/// Starts a proxy that connects every tunnel to a local port, and returns its URL.
fn serve_proxy(port: u16) -> String {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let head: String = BufReader::new(&client)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .collect();
            assert!(head.starts_with("CONNECT ") && head.contains(".invalid:443 "));
            client
                .write_all(b"HTTP/1.1 200 OK\r\n\r\n")
                .expect("the client waits");

            let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("is running");
            for (from, to) in [(&client, &server), (&server, &client)] {
                let [mut from, mut to] =
                    [from, to].map(|socket| socket.try_clone().expect("is open"));
                thread::spawn(move || {
                    (
                        std::io::copy(&mut from, &mut to),
                        to.shutdown(Shutdown::Write),
                    )
                });
            }
        }
    });
    url
}

fn restore_command(dir: &TestDir, endpoint: &str, ca_file: Option<&Path>) -> Command {
    let mut command = Command::new(kvorum_bin());
    command
        .args([
            "restore",
            "--from=s3://b/backups",
            "--recovery-key=recovery.key",
            "--data-dir=restored",
        ])
        .current_dir(dir.path())
        .env_clear()
        .env("AWS_ENDPOINT_URL", endpoint)
        .env("AWS_ACCESS_KEY_ID", "id")
        .env("AWS_SECRET_ACCESS_KEY", "secret")
        .envs(ca_file.map(|file| ("AWS_CA_BUNDLE", file)));
    command
}

#[test]
fn reaches_self_signed_server_through_proxy_in_either_style() {
    let dir = TestDir::new("s3-proxy");
    BackupKeys::new(&dir);

    // As `openssl req -x509` creates it.
    let hosts = ["s3.invalid", "b.s3.invalid", "b.example.invalid"];
    let mut params = CertificateParams::new(hosts.map(str::to_owned)).expect("are names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let certificate = params.self_signed(&key).expect("signs");
    let ca_file = dir.path().join("server.pem");
    fs::write(&ca_file, certificate.pem()).expect("writes");

    let proxy = serve_proxy(serve_with(&certificate, &key));
    for host in hosts.into_iter().chain(["s3.invalid/b"]) {
        let mut command = restore_command(&dir, &format!("https://{host}/"), Some(&ca_file));
        let error = text(&output(command.env("HTTPS_PROXY", &proxy)));
        assert!(error.contains("no kvorum backups found"), "{host}: {error}");
    }
}

#[test]
fn trusts_private_ca_from_aws_ca_bundle() {
    let dir = TestDir::new("s3");
    BackupKeys::new(&dir);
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
        let mut command = restore_command(
            &dir,
            &format!("https://127.0.0.1:{port}"),
            ca_file.map(|path| &**path),
        );
        let error = text(&output(&mut command));
        assert!(error.contains(expected), "{expected}: {error}");
    }
}
