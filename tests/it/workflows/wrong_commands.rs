//! The error for a likely mistake leads to the right command line.

use kvorum_tests::cli::{output, text};
use kvorum_tests::process::kvorum_bin;

#[test]
fn errors_name_the_right_command() {
    for (line, expected) in [
        ("get a --json", "use -w json"),
        ("status -o json", "use --json"),
        ("get /shop/ -r", "use --prefix"),
        ("set a b", "kvorum put KEY VALUE"),
        ("put a b --ttl 10", "kvorum lease grant"),
        ("put a -5", "'-- -5'"),
        ("del a --force", "unknown flag"),
        ("keys revert /shop/", "kvorum keys changes"),
        ("restore /shop/ --at 10m", "kvorum keys rollback"),
        ("app create web", "named 'add'"),
        ("user rm ada", "named 'delete'"),
        ("--data-dir d status", "options after the command"),
        ("--endpoints e get a", "options after the command"),
        ("keys rollback a --rev 2", "--revision"),
        ("snapshot save -", "standard output is not supported"),
        ("ctl snapshot save -", "standard output is not supported"),
        ("snapshot save /dev/null", "specify a regular file"),
        ("ctl snapshot save /dev/stdout", "specify a regular file"),
        ("ca crl --out /dev/stdout", "specify a regular file"),
        ("backup download name -", "standard output is not supported"),
        ("doctor --bundle -", "standard output is not supported"),
    ] {
        let result = output(std::process::Command::new(kvorum_bin()).args(line.split(' ')));
        let text = text(&result);
        assert!(
            !result.status.success() && text.contains(expected),
            "{line}: {text}"
        );
        assert!(!text.contains("'-- --"), "{line}: {text}");
    }
}
