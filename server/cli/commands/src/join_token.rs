//! Single-use tokens on the command line: creating one, and reading one without exposing it.

use std::io::{Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use kvorum_admin_api::{CreateJoinTokenRequest, endpoints};
use kvorum_pki::{JoinToken, text_file};
use kvorum_types::shell_quote;
use zeroize::Zeroizing;

use crate::client::AdminClient;
use crate::output::report::JsonFlag;

/// Token argument that means "read from standard input".
const STDIN: &str = "-";
const TOKEN_BYTES_MAX: u64 = 4096;
/// Long enough to outlast an election or another membership change.
pub(crate) const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates a token, and returns the command that redeems it on the other host.
pub(crate) fn create(
    client: &AdminClient,
    request: &CreateJoinTokenRequest,
    json: JsonFlag,
) -> Result<String> {
    let created = client.call(endpoints::CreateJoinToken, request)?;
    let command = request.role.join_command(&shell_quote(&request.name));
    json.render(&created, |created| {
        format!("{command} {}\n", created.token.0)
    })
}

/// Reads the token from standard input.
///
/// Command lines are visible to all users of a host. If `arg` is the token itself, the process therefore re-executes
/// itself with the token on standard input, and this function returns only on failure.
pub(crate) fn read_token(arg: &str) -> Result<JoinToken> {
    if arg != STDIN {
        let error = exec_without_token(arg).unwrap_or_else(|error| error);
        return Err(anyhow!(
            "failed to hide the token from the process list: {error}; pass - and provide the token on standard input"
        ));
    }

    let text = text_file::read_from(std::io::stdin().take(TOKEN_BYTES_MAX))
        .and_then(text_file::into_string)
        .map(Zeroizing::new)
        .context("failed to read the token from standard input")?;
    Ok(JoinToken::parse(text.trim())?)
}

/// Returns only on failure: `Ok` holds the error of `exec`.
fn exec_without_token(token: &str) -> std::io::Result<std::io::Error> {
    let (reader, mut writer) = std::io::pipe()?;
    writer.write_all(token.as_bytes())?;
    drop(writer);

    let args =
        std::env::args_os()
            .skip(1)
            .map(|arg| match arg.to_string_lossy().strip_suffix(token) {
                Some("") => STDIN.into(),
                Some(flag @ "--token=") => format!("{flag}{STDIN}").into(),
                _ => arg,
            });
    let mut command = std::process::Command::new("/proc/self/exe");
    Ok(command.args(args).stdin(Stdio::from(reader)).exec())
}
