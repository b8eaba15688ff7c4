//! Signs the checksums of a release with an SSH key. OpenSSH is on nearly every server, so users need no other tool to
//! verify them.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::install::Tool;
use crate::workspace::{create_empty_dir, execute, remove_dir, write};

/// The tool that signs and verifies.
pub(crate) const SSH_KEYGEN: Tool = Tool::debian("ssh-keygen", "openssh-client");

const CHECKSUMS: &str = "SHA256SUMS";

/// Keeps a signature that the same key created for another purpose from being valid for a release.
const NAMESPACE: &str = "kvorum-release";

/// Writes `SHA256SUMS.sig` next to the checksums in `dir`.
pub(super) fn sign(key: &Path, dir: &Path) -> Result<()> {
    let mut command = Command::new(SSH_KEYGEN.program);
    command.args(["-q", "-Y", "sign", "-n", NAMESPACE, "-f"]);
    command.arg(key).arg(dir.join(CHECKSUMS));
    execute(&mut command).with_context(|| format!("failed to sign with {}", key.display()))
}

/// Checks that the key can sign, in the temporary directory `dir`.
pub(super) fn check_key(key: &Path, dir: &Path) -> Result<()> {
    create_empty_dir(dir)?;
    write(&dir.join(CHECKSUMS), "")?;

    let result = sign(key, dir);
    remove_dir(dir)?;
    result
}

/// Returns the command with which a maintainer signs the checksums later.
pub(super) fn manual_command() -> String {
    format!("ssh-keygen -Y sign -n {NAMESPACE} -f KEY {CHECKSUMS}")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::dist;

    const INSTALL_PAGE: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../assets/manual/install.md"
    );

    #[test]
    #[ignore = "slow tier"]
    fn commands_of_the_manual_accept_only_a_signed_release() {
        let dir = std::env::temp_dir().join(format!("kvorum-signature-{}", std::process::id()));
        create_empty_dir(&dir).expect("a directory");
        let succeeds = |script: &str| {
            execute(Command::new("sh").args(["-c", script]).current_dir(&dir)).is_ok()
        };
        let page = fs::read_to_string(INSTALL_PAGE).expect("the page exists");
        let mut blocks = page.split("```console\n").skip(1);
        let verify = blocks
            .find_map(|rest| {
                rest.split("```")
                    .next()
                    .filter(|block| block.contains("-Y verify"))
            })
            .expect("the page has the commands");

        assert!(succeeds(
            "for key in kvorum-release other; do ssh-keygen -q -t ed25519 -N '' -f $key; done"
        ));
        let key = dir.join("kvorum-release");
        check_key(&key, &dir.join("probe")).expect("a valid key");
        check_key(&dir.join("missing"), &dir.join("probe")).expect_err("a missing key");

        // A user downloads only some of the files.
        write(&dir.join("kvorum.deb"), "package").expect("a package");
        write(&dir.join("kvorum.rpm"), "package").expect("a package");
        dist::write_checksums(&dir).expect("checksums");
        sign(&key, &dir).expect("a signature");
        fs::remove_file(dir.join("kvorum.rpm")).expect("remove a package");
        assert!(succeeds(verify));

        write(&dir.join("kvorum.deb"), "modified").expect("a package");
        assert!(!succeeds(verify), "modified package");

        dist::write_checksums(&dir).expect("checksums");
        assert!(!succeeds(verify), "modified checksums");

        for (key, is_valid) in [("other", false), ("kvorum-release", true)] {
            fs::remove_file(dir.join("SHA256SUMS.sig")).expect("remove the signature");
            assert!(succeeds(&manual_command().replace("KEY", key)));
            assert_eq!(succeeds(verify), is_valid, "signed with {key}");
        }

        remove_dir(&dir).expect("remove the directory");
    }
}
