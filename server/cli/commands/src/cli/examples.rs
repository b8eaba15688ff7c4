//! Examples in the help of the everyday commands.

use clap::Command;

/// Each example is shown by the command that it runs.
const EXAMPLES: &[&str] = &[
    "sudo kvorum init --advertise 10.0.0.1",
    "kvorum demo",
    "kvorum status",
    "kvorum status --json",
    "kvorum status --all-sites",
    "kvorum events --since 7d --failed",
    "kvorum logs --level warn --follow",
    "sudo kvorum doctor",
    "kvorum app list shop --json",
    "kvorum app dismiss shop --address 10.0.0.7",
    "kvorum app update shop --prefix /shop/ --prefix /cart/",
    "kvorum app renew shop",
    "kvorum app remove shop",
    "kvorum admin add ada --out-dir ~/.config/kvorum",
    "kvorum admin keygen carol --access administrator",
    "kvorum admin keygen deploy --prefix /config/",
    "kvorum admin renew ada",
    "kvorum admin login-link",
    "kvorum keys export /shop/ > shop.yaml",
    "kvorum keys export /shop/ --out-dir /etc/shop --follow",
    "kvorum keys import shop.yaml --dry-run",
    "kvorum keys history /shop/price",
    "kvorum keys changes /shop/ --since 1h",
    "kvorum keys rollback /shop/ --prefix --at 10m --prune",
    "kvorum keys copy /shop/ /staging/ --prefix",
    "kvorum keys delete-prefix /staging/",
    "kvorum keys rename /shop/price /shop/cents",
    "kvorum keys rollback /shop/price --at 2026-12-01T14:05Z --overwrite",
    "kvorum keys revision-at 2026-12-01T14:05Z",
    "kvorum backup setup /mnt/backups/kvorum --recovery-key recovery.key",
    "kvorum backup list",
    "kvorum backup now",
    "kvorum backup browse /shop/ --revision 2",
    "kvorum snapshot save snapshot.db",
    "sudo kvorum restore --from /mnt/backups/kvorum --recovery-key FILE --dry-run",
    "kvorum member list",
    "kvorum member remove kv3",
    "kvorum member can-restart kv2",
    "kvorum token create --name kv2 --ttl 1h",
    "kvorum config list",
    "kvorum config check kvorum.toml",
    "kvorum config set quota-backend-bytes=4GiB",
    "kvorum config set cluster-name=production quota-backend-bytes=8GiB",
    "kvorum config unset quota-backend-bytes",
    "kvorum cert list",
    "kvorum cert revoke --user shop",
    "kvorum ca status",
    "kvorum ca export > ca.crt",
    "kvorum notify add ops --webhook https://hooks.example.com/kvorum",
    "kvorum notify test ops",
    "sudo kvorum upgrade",
    "sudo kvorum join TOKEN --name kv2",
];

/// Returns the words of an example from `kvorum` on, without a redirection.
fn words(example: &str) -> impl Iterator<Item = &str> {
    let words = example.split(' ').skip_while(|word| *word != "kvorum");
    words.take_while(|word| *word != ">")
}

/// Appends the examples to the help of `command`, whose names from the root are `path`, and of its subcommands.
pub(super) fn add(command: Command, path: &[&str]) -> Command {
    let is_own = |example: &&&str| {
        let words: Vec<&str> = words(example).collect();
        let rest = words.strip_prefix(path);
        rest.is_some_and(|rest| {
            rest.first()
                .is_none_or(|next| command.find_subcommand(next).is_none())
        })
    };
    let lines: Vec<String> = EXAMPLES
        .iter()
        .filter(is_own)
        .map(|example| format!("\n  {example}"))
        .collect();

    let command = command.mut_subcommands(|child| {
        let name = child.get_name().to_owned();
        add(child, &[path, &[&name]].concat())
    });
    let heading = match lines.len() {
        0 => return command,
        1 => "Example:",
        _ => "Examples:",
    };

    let before = command.get_after_help().map(|help| format!("{help}\n\n"));
    command.after_help(before.unwrap_or_default() + heading + &lines.concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::try_parse;

    #[test]
    fn examples_are_valid_and_in_the_help() {
        for example in EXAMPLES {
            let parsed = try_parse(words(example).map(Into::into));
            assert!(parsed.is_ok(), "{example}: {parsed:?}");

            let help = try_parse(words(example).chain(["--help"]).map(Into::into))
                .expect_err("help")
                .to_string();
            assert!(help.contains(example), "{help}");
        }
    }
}
