//! Deliveries to scripted servers on loopback.

use std::time::Duration;

use kvorum_admin_api::Secret;
use kvorum_admin_api::notifications::{
    ChannelKind, EmailSettings, Notification, SaveChannelRequest, SmtpSecurity,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::{DeliveryError, Origin, deliver};
use crate::{Channels, Outcome};

/// Sends a test to a server that writes each reply once it has read the text before it. Returns the error, if any, and
/// everything that the server read.
async fn converse(
    request: impl FnOnce(u16) -> SaveChannelRequest,
    script: &[(&str, &str)],
) -> (Option<String>, String) {
    let (error, read) = exchange(request, script).await;
    (error.map(|error| error.to_string()), read)
}

async fn exchange(
    request: impl FnOnce(u16) -> SaveChannelRequest,
    script: &[(&str, &str)],
) -> (Option<DeliveryError>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let mut channels = Channels::default();
    channels
        .save(request(listener.local_addr().expect("bound").port()), true)
        .expect("the channel is valid");
    let target = channels.target("ops").expect("the channel exists");

    let server = async {
        let (mut socket, _) = listener.accept().await.expect("the client connects");
        let mut read = Vec::new();
        for (awaited, reply) in script {
            while !String::from_utf8_lossy(&read).contains(awaited) {
                assert_ne!(
                    socket
                        .read_buf(&mut read)
                        .await
                        .expect("the connection is open"),
                    0,
                    "no {awaited:?}"
                );
            }
            socket
                .write_all(reply.as_bytes())
                .await
                .expect("the connection is open");
        }
        if script.is_empty() {
            tokio::time::pause();
        }

        let _reset = socket.read_to_end(&mut read).await;
        String::from_utf8(read).expect("the request is text")
    };

    let origin = Origin {
        cluster_name: "<Köln>".into(),
        ..Origin::default()
    };
    let notification = Notification {
        id: "1".into(),
        unix_ms: 0,
        member: "a".into(),
        changes: Vec::new(),
        deliveries: Vec::new(),
    };
    let (result, read) = tokio::join!(deliver(&target, &origin, &notification, &[]), server);
    (result.err(), read)
}

fn http(kind: ChannelKind) -> impl FnOnce(u16) -> SaveChannelRequest {
    move |port| SaveChannelRequest {
        name: "ops".into(),
        kind,
        url: Some(Secret(format!("http://127.0.0.1:{port}/s3cret?a=b"))),
        secret: Some(Secret("t0ken".into())),
        ..SaveChannelRequest::default()
    }
}

fn smtp(security: SmtpSecurity) -> impl FnOnce(u16) -> SaveChannelRequest {
    move |port| SaveChannelRequest {
        name: "ops".into(),
        kind: ChannelKind::Email,
        secret: Some(Secret("s3cret".into())),
        email: Some(EmailSettings {
            host: "127.0.0.1".into(),
            port,
            security,
            user: "user".into(),
            from: "kvorum@a.example".into(),
            to: vec!["ops@a.example".into()],
        }),
        ..SaveChannelRequest::default()
    }
}

#[tokio::test]
async fn posts_each_format_without_waiting_for_the_body() {
    let endless = "HTTP/1.1 200 OK\r\nContent-Length: 999999999\r\n\r\n";
    for (kind, expected) in [
        (ChannelKind::Webhook, r#""status":"test""#),
        (
            ChannelKind::Slack,
            r#"{"text":"`&lt;Köln&gt;` *Test notification*\n"#,
        ),
        (ChannelKind::Ntfy, "title: =?UTF-8?B?"),
    ] {
        let (error, read) = converse(http(kind), &[("Reported by", endless)]).await;
        assert_eq!(error, None);
        assert!(read.starts_with("POST /s3cret?a=b HTTP/1.1\r\n"), "{read}");
        assert!(read.contains("authorization: Bearer t0ken\r\n"), "{read}");
        assert!(read.contains(expected), "{read}");
    }
}

#[tokio::test]
async fn http_failures_reveal_no_credentials() {
    for (response, expected) in [
        (
            "HTTP/1.1 307 s3cret\r\nLocation: /s3cret\r\n\r\n",
            "redirects are not followed",
        ),
        (
            "HTTP/1.1 404 s3cret\r\nContent-Length: 6\r\n\r\ns3cret",
            "404 Not Found",
        ),
        (
            "HTTP/1.1 400 Bad\r\nContent-Length: 41\r\n\r\nempty\nmessage for %2Fs3cret, Bearer t0ken",
            "400 Bad Request: empty message for %***, *** ***",
        ),
        ("s3cret\r\n\r\n", "HTTP request failed"),
    ] {
        let (error, _) = converse(http(ChannelKind::Slack), &[("Reported by", response)]).await;
        let error = error.expect("the delivery fails");
        assert!(
            error.contains(expected) && !error.contains("s3cret"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn hanging_server_times_out() {
    let (error, _) = converse(http(ChannelKind::Webhook), &[]).await;
    assert_eq!(
        error.expect("the delivery fails"),
        "no response within 15 s"
    );
}

#[tokio::test]
async fn sends_email_and_protects_the_password() {
    let greeting = [("", "220 hi\r\n"), ("EHLO", "250-hi\r\n250 AUTH PLAIN\r\n")];
    let script = |rest: &[(&'static str, &'static str)]| [&greeting, rest].concat();

    let accepted = script(&[
        ("AUTH PLAIN AHVzZXIAczNjcmV0\r\n", "235 ok\r\n"),
        ("MAIL FROM:<kvorum@a.example>", "250 ok\r\n"),
        ("RCPT TO:<ops@a.example>", "250 ok\r\n"),
        ("DATA\r\n", "354 go\r\n"),
        ("\r\n.\r\n", "250 ok\r\n"),
        ("QUIT", "221 bye\r\n"),
    ]);
    let (error, read) = converse(smtp(SmtpSecurity::None), &accepted).await;
    assert_eq!(error, None);
    assert!(read.contains("Message-ID: <1@a.example>"), "{read}");

    let rejected = script(&[("AUTH", "535 s3cret is wrong\r\n")]);
    let error = converse(smtp(SmtpSecurity::None), &rejected)
        .await
        .0
        .expect("the delivery fails");
    assert!(
        error.contains("code 535") && !error.contains("s3cret"),
        "{error}"
    );

    let (error, read) = converse(smtp(SmtpSecurity::Starttls), &greeting).await;
    assert!(
        error
            .expect("the delivery fails")
            .contains("STARTTLS is not offered")
    );
    assert!(!read.contains("AUTH"), "{read}");
}

#[tokio::test]
async fn throttling_receiver_sets_the_pause() {
    let response = "HTTP/1.1 429 Slow\r\nRetry-After: 90\r\nContent-Length: 0\r\n\r\n";
    let (error, _) = exchange(http(ChannelKind::Slack), &[("Reported by", response)]).await;

    let outcome = Outcome::from(error.expect("the delivery fails"));
    assert!(matches!(outcome, Outcome::Throttled(_, pause) if pause == Duration::from_secs(90)));
}

/// Sends an email to two recipients. `replies` are those to each of them and to the message, if it is expected.
async fn outcome_of_replies(replies: &[&str]) -> Outcome {
    let request = |port| {
        let mut request = smtp(SmtpSecurity::None)(port);
        let email = request.email.as_mut().expect("an email channel");
        email.to = vec!["one@a.example".into(), "two@a.example".into()];
        request
    };
    let replies = Vec::from_iter(replies.iter().map(|code| format!("{code} text\r\n")));

    let mut script = vec![
        ("", "220 hi\r\n"),
        ("EHLO", "250-hi\r\n250 AUTH PLAIN\r\n"),
        ("AUTH", "235 ok\r\n"),
        ("MAIL FROM", "250 ok\r\n"),
        ("RCPT TO:<one@", &replies[0]),
        ("RCPT TO:<two@", &replies[1]),
    ];
    if let Some(reply) = replies.get(2) {
        script.extend([("DATA\r\n", "354 go\r\n"), ("\r\n.\r\n", reply)]);
    }
    script.push(("QUIT", "221 bye\r\n"));

    let (error, _) = exchange(request, &script).await;
    error.map_or(Outcome::Delivered, Outcome::from)
}

#[tokio::test]
async fn replies_mean_what_smtp_defines() {
    for (replies, expected) in [
        (&["550", "250", "250"][..], "partial []"),
        (&["250", "452", "250"], r#"partial ["two@a.example"]"#),
        (&["552", "250", "250"], r#"partial ["one@a.example"]"#),
        (&["550", "550"], "rejected"),
        (&["550", "450"], "retried"),
        (&["250", "530"], "retried"),
        (&["250", "250", "554"], "rejected"),
        (&["250", "250", "451"], "retried"),
    ] {
        let found = match outcome_of_replies(replies).await {
            Outcome::Partial { deferred, .. } => format!("partial {deferred:?}"),
            Outcome::Rejected(_) => "rejected".to_owned(),
            Outcome::Unavailable(_) => "retried".to_owned(),
            other => format!("{other:?}"),
        };
        assert_eq!(found, expected, "{replies:?}");
    }
}
