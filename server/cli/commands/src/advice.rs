//! Makes the commands that a message names act on the cluster of the command that prints it.
//!
//! **A command in backticks gets those connection flags of this command line that its parser accepts,
//! unless the next word places it elsewhere**,
//! as in "run `kvorum status` on its host". Standard error, the results of commands, and the errors of etcd's commands
//! pass through here, so advice needs no code of its own. Data does not: JSON, keys, values, events and log lines.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use clap::{Arg, ArgMatches, Command, FromArgMatches as _};
use kvorum_ctl::EndpointOptions;
use kvorum_pki::local_socket::ADMIN_SOCKET;
use kvorum_storage::data_dir::IDENTITY;

use crate::client::{ConnectionFlags, EndpointArgs, advice_flags, local_data_dir};
use crate::{cli, ctl};

/// Data directory in the settings that this process has read.
static CONFIGURED_DIR: OnceLock<PathBuf> = OnceLock::new();

/// Notes the data directory of a command that takes a member's settings.
pub(crate) fn note_data_dir(data_dir: &Path) {
    CONFIGURED_DIR.get_or_init(|| data_dir.to_owned());
}

/// Adds this process's connection to the commands in a message.
pub(crate) fn complete(text: &str) -> String {
    complete_with(text, own_flags)
}

/// Like [`complete`], for standard output, which has data instead if the command line requests JSON.
pub(crate) fn complete_output(text: &str) -> String {
    complete_with(text, || {
        let (_, matches) = cli::invocation()?;
        let is_json = matches!(matches.try_get_one::<bool>("json"), Ok(Some(true)));
        own_flags().filter(|_| !is_json)
    })
}

/// Like [`complete`], for the error of one of etcdctl's commands.
pub(crate) fn complete_for_ctl(
    options: &EndpointOptions,
    user: Option<&str>,
    text: &str,
) -> String {
    complete_with(text, || advice_flags(options, user).ok())
}

/// Like [`complete`], for a message from one of several sites.
pub(crate) fn complete_for_site(name: &str, text: &str) -> String {
    complete_with(text, || Some(ConnectionFlags::site(name)))
}

/// Returns the command line `kvorum ARGUMENTS` with this process's connection, to print it on a line of its own.
pub(crate) fn command(arguments: &str) -> String {
    with_flags(&cli::parser(), arguments, &own_flags().unwrap_or_default())
}

fn own_flags() -> Option<ConnectionFlags> {
    let (command, matches) = cli::invocation()?;

    // The cluster of a token is on other hosts, and no flag of this one leads to it.
    if matches!(matches.try_get_one::<String>("token"), Ok(Some(_))) {
        return None;
    }
    if flag_name(command, "login").is_some() {
        return EndpointArgs::from_arg_matches(matches)
            .ok()?
            .advice_flags()
            .ok();
    }

    let data_dir = host_data_dir(matches)?;
    let has_member = [IDENTITY, ADMIN_SOCKET]
        .iter()
        .any(|name| data_dir.join(name).exists());
    let is_default = local_data_dir(&EndpointOptions::default()).as_ref() == Some(&data_dir);
    (has_member && !is_default).then(|| ConnectionFlags::local(&data_dir))
}

/// Returns the data directory of a command that works on a member's files.
fn host_data_dir(matches: &ArgMatches) -> Option<PathBuf> {
    let from_flag = matches.try_get_one::<PathBuf>("data_dir").ok().flatten();
    from_flag.or(CONFIGURED_DIR.get()).cloned()
}

fn complete_with(text: &str, flags: impl FnOnce() -> Option<ConnectionFlags>) -> String {
    const START: &str = "`kvorum ";

    // Most messages name no command, and need neither the parser nor the client's files.
    let Some(flags) = text.contains(START).then(flags).flatten() else {
        return text.to_owned();
    };
    let parser = cli::parser();

    let mut completed = String::new();
    let mut rest = text;
    while let Some((before, quoted)) = rest.split_once(START)
        && let Some((chain, after)) = quoted.split_once('`')
    {
        completed += before;
        completed += &if is_placed_elsewhere(after) {
            format!("{START}{chain}`")
        } else {
            let commands = chain.split(" && kvorum ");
            let commands = commands.map(|arguments| with_flags(&parser, arguments, &flags));
            format!("`{}`", Vec::from_iter(commands).join(" && "))
        };
        rest = after;
    }
    completed + rest
}

/// Returns `true` if the text after a command names another host or directory to run it in.
fn is_placed_elsewhere(after: &str) -> bool {
    let words = after.split_whitespace();
    let words = words.map(|word| word.trim_end_matches(['.', ',', ';']));

    match Vec::from_iter(words.take(2))[..] {
        ["on", "this"] => false,
        ["on" | "in" | "there", ..] => true,
        // Several commands share the place after the last one.
        ["and" | "or", "`kvorum"] => after.splitn(3, '`').nth(2).is_some_and(is_placed_elsewhere),
        _ => false,
    }
}

fn with_flags(parser: &Command, arguments: &str, flags: &ConnectionFlags) -> String {
    let mut command = parser;
    for word in arguments.split(' ') {
        let Some(subcommand) = command.find_subcommand(word) else {
            break;
        };
        command = subcommand;
    }

    let is_complete = |word: &str| {
        let name = word.split('=').next();
        matches!(
            name,
            Some("--data-dir" | "--endpoints" | "--site" | "--help")
        )
    };
    let data_dir_flag = command
        .get_arguments()
        .find(|arg| arg.get_long() == Some("data-dir"));
    let words = if arguments.split(' ').any(is_complete) {
        String::new()
    } else if arguments.split(' ').next().is_some_and(ctl::is_command) {
        flags.words("user")
    } else if let Some(user_flag) = flag_name(command, "login") {
        flags.words(user_flag)
    } else if flags.is_local() && data_dir_flag.is_some() {
        flags.words("user")
    } else if flags.is_empty()
        && data_dir_flag.is_some_and(Arg::is_required_set)
        && let Some(data_dir) = local_data_dir(&EndpointOptions::default())
    {
        ConnectionFlags::local(&data_dir).words("user")
    } else {
        String::new()
    };
    format!("kvorum {arguments}{words}")
}

fn flag_name<'a>(command: &'a Command, id: &str) -> Option<&'a str> {
    let mut arguments = command.get_arguments();
    arguments.find(|arg| arg.get_id() == id)?.get_long()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remote(text: &str) -> String {
        let options = EndpointOptions {
            endpoints: vec!["https://ada:hush@a:2379".into()],
            trusted_ca: Some("/my certs/ca.crt".into()),
            ..EndpointOptions::default()
        };
        let completed = complete_for_ctl(&options, Some("ada"), text);
        completed.replace(
            "--endpoints https://a:2379 --cacert '/my certs/ca.crt'",
            "FLAGS",
        )
    }

    fn local(text: &str) -> String {
        complete_with(text, || Some(ConnectionFlags::local(Path::new("/d"))))
    }

    #[test]
    fn command_gets_the_flags_that_it_accepts_and_no_password() {
        for (command, added) in [
            ("token create --role rejoin", " FLAGS --user=ada"),
            ("upgrade finalize", " FLAGS --user=ada"),
            ("auth enable", " FLAGS --user=ada"),
            ("cert unrevoke --user=app", " FLAGS --login=ada"),
            ("admin login-link", " FLAGS --login=ada"),
            ("recover set-aside", ""),
            ("status --endpoints b", ""),
            ("keys", ""),
        ] {
            let text = format!("run `kvorum {command}`.");
            assert_eq!(remote(&text), format!("run `kvorum {command}{added}`."));
        }

        assert_eq!(
            local("`kvorum recover set-aside && kvorum status`, not `kvorum admin keygen`"),
            "`kvorum recover set-aside --data-dir /d && kvorum status --data-dir /d`, not `kvorum admin keygen`"
        );
    }

    #[test]
    fn command_for_another_place_stays() {
        for text in [
            "Run `kvorum status` there.",
            "Run `kvorum status`\n  on its host.",
            "`kvorum app renew` or `kvorum admin renew` in its directory",
            "an unfinished `kvorum status",
        ] {
            assert_eq!(local(text), text);
        }

        assert_eq!(
            local("`kvorum token create` on this host and `kvorum join` on the others"),
            "`kvorum token create --data-dir /d` on this host and `kvorum join` on the others"
        );
    }
}
