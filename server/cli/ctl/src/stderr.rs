//! Standard error of all commands. It often ends up in a pipeline's log, so it shows no secrets.

use std::io::Write as _;

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use kvorum_pki::redact;

/// Replaces the standard macro, which would print secrets, and would panic if standard error is a closed pipe or a
/// file on a full disk.
#[macro_export]
macro_rules! eprintln {
    ($($argument:tt)*) => {
        $crate::print_to_stderr(&format!($($argument)*))
    };
}

/// Prints a line for [`eprintln`](crate::eprintln).
pub fn print_to_stderr(line: &str) {
    // There is no other place to report this error.
    let _ = writeln!(anstream::stderr(), "{}", redact::message(line));
}

/// Removes the arguments that may be secrets from a usage error.
#[must_use]
pub fn without_secrets(mut error: Error) -> Error {
    let context = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        _ => ContextKind::InvalidValue,
    };
    let Some(ContextValue::String(argument)) = error.get(context) else {
        return error;
    };

    // A password has no recognizable form. It is left over in `--user ada PASSWORD`, or after a flag that takes no value.
    let is_left_over = match error.kind() {
        ErrorKind::UnknownArgument => !argument.starts_with('-'),
        kind => kind == ErrorKind::TooManyValues,
    };
    let shown = if is_left_over {
        redact::HIDDEN.to_owned()
    } else {
        redact::input(argument)
    };

    if shown == *argument {
        return error;
    }

    // The parser's own tips repeat the argument.
    let mut tips = match error.get(ContextKind::Suggested) {
        Some(ContextValue::StyledStrs(tips)) => tips.clone(),
        _ => Vec::new(),
    };
    tips.retain(|tip| !tip.to_string().contains(&format!("{argument}'")));
    tips.push("the argument is hidden because it may be a secret".into());

    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    error.insert(context, ContextValue::String(shown));
    error
}
