//! What commands say about credentials, and what they refuse to reveal.

use kvorum_tests::cli::text;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;

#[test]
fn import_does_not_print_the_target_of_a_link() {
    let dir = TestDir::new("import-link");
    let member = Member::with_ca(&dir, "a").started();
    let (secret, link) = (dir.path().join("secret"), dir.path().join("keys.yaml"));
    std::fs::write(&secret, "password: hunter2\n").expect("it is writable");
    std::os::unix::fs::symlink(&secret, &link).expect("it is new");

    let link = link.to_str().expect("UTF-8");
    let output = text(&member.run_cli(&["keys", "import", link, "--dry-run"]));
    assert!(
        output.contains("is a link") && !output.contains("hunter2"),
        "{output}"
    );
}

#[test]
fn development_image_rejects_foreign_pages() {
    let image = include_str!("../../../packaging/Dockerfile");
    let (_, cors) = image.split_once("KVORUM_CORS=").expect("it is set");
    let cors = format!("--cors={}", cors.split(' ').next().expect("a value"));
    let member = Member::plain(&TestDir::new("foreign-pages"))
        .flag(cors)
        .started();

    for (headers, status) in [
        (&["Host: kvorum:2379"][..], 200),
        (
            &["Host: localhost:2379", "Origin: http://localhost:2379"],
            200,
        ),
        (
            &["Host: localhost:2379", "Origin: https://evil.example"],
            403,
        ),
        (
            &[
                "Host: evil.example:2379",
                "Origin: http://evil.example:2379",
            ],
            421,
        ),
        (&["Host: evil.example:2379", "User-Agent: Mozilla/5.0"], 421),
    ] {
        let socket = std::net::TcpStream::connect(member.address()).expect("it listens");
        let response =
            kvorum_tests::http::request(socket, "POST /v3/kv/put", headers, r#"{"key":"aw=="}"#);
        assert_eq!(response.expect("a response").status, status, "{headers:?}");
    }
}
