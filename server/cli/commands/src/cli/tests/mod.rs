//! Tests of the command line as a whole.

mod conventions;
mod frozen;
mod reference;

use super::*;

fn parse_args(args: &[&str]) -> Result<CliCommand, clap::Error> {
    try_parse(args.iter().map(OsString::from))
}

fn serve_flags(args: &[&str]) -> kvorum_daemon::config::Flags {
    match parse_args(args) {
        Ok(CliCommand::Serve(serve)) => serve.settings.flags,
        other => panic!("expected serve, got {other:?}"),
    }
}

#[test]
fn command_definition_is_valid() {
    command().debug_assert();
}

#[test]
fn every_etcdctl_command_works_without_prefix() {
    let command = command();
    let ctl = command.find_subcommand("ctl").expect("is defined");
    for name in ctl.get_subcommands().map(clap::Command::get_name) {
        let is_own = command.find_subcommand(name).is_some();
        let is_shortcut = crate::ctl::UNLISTED_SHORTCUTS.contains(&name);
        // kvorum has `completions`.
        let is_renamed = name == "completion";
        assert!(is_own != is_shortcut || is_renamed, "{name}");
    }
}

#[test]
fn serve_is_default_command() {
    for args in [["kvorum", "--name", "a"], ["kvorum", "serve", "--name=a"]] {
        assert_eq!(serve_flags(&args), [("name", "a".to_owned())]);
    }
}

#[test]
fn bool_flag_value_is_optional() {
    for (args, value) in [
        (
            vec!["kvorum", "--peer-allow-plaintext", "--name", "a"],
            "true",
        ),
        (
            vec!["kvorum", "--name", "a", "--peer-allow-plaintext"],
            "true",
        ),
        (
            vec!["kvorum", "--peer-allow-plaintext=false", "--name", "a"],
            "false",
        ),
        (
            vec!["kvorum", "--peer-allow-plaintext", "false", "--name", "a"],
            "false",
        ),
    ] {
        let expected = [
            ("name", "a".to_owned()),
            ("peer-allow-plaintext", value.to_owned()),
        ];
        assert_eq!(serve_flags(&args), expected, "{args:?}");
    }
}

#[test]
fn bool_flag_does_not_consume_positional() {
    let parsed = parse_args(&["kvorum", "join", "--auto-promote", "kv1.x"]);
    let Ok(CliCommand::Other(command)) = parsed else {
        panic!("expected a subcommand, got {parsed:?}");
    };
    let crate::Command::Join(join) = *command else {
        panic!("expected join, got {command:?}");
    };

    assert_eq!(join.member.token, "kv1.x");
    assert_eq!(
        join.member.settings.flags,
        [("auto-promote", "true".to_owned())]
    );
}

#[test]
fn unknown_flag_suggests_closest() {
    let error = parse_args(&["kvorum", "--data-dri", "x"]).expect_err("unknown flag");
    assert!(error.to_string().contains("--data-dir"), "{error}");
}
