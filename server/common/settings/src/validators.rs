//! Checks of values beyond their syntax.

pub(crate) fn cluster_name(text: &str) -> Result<(), &'static str> {
    if text.chars().count() > 64 {
        return Err("must be at most 64 characters long");
    }
    Ok(())
}

/// Returns `true` if `text` cannot change the host of a URL that it is inserted into.
fn is_host_safe(text: &str, punctuation: &[u8]) -> bool {
    text.len() <= 255
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || punctuation.contains(&b))
}

pub(crate) fn s3_region(text: &str) -> Result<(), &'static str> {
    // "xn--" would start an internationalized label of the host name, which may be invalid.
    if text.len() > 63 || text.contains("--") || !is_host_safe(text, b"-_") {
        return Err("expected a region such as eu-central-1");
    }
    Ok(())
}

pub(crate) fn s3_access_key(text: &str) -> Result<(), &'static str> {
    if text.len() > 255 || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("must be at most 255 ASCII characters, without spaces");
    }
    Ok(())
}

pub(crate) fn backup_target(text: &str) -> Result<(), &'static str> {
    let bucket = text
        .strip_prefix("s3://")
        .and_then(|rest| rest.split('/').next());
    let error = match bucket {
        Some("") => "missing bucket; expected s3://BUCKET/PREFIX",
        Some(bucket) if bucket.contains('@') => {
            "must not contain credentials; expected s3://BUCKET/PREFIX"
        }
        Some(bucket) if bucket.starts_with('.') || !is_host_safe(bucket, b"-._") => {
            "invalid bucket name; expected letters, digits, dots and hyphens"
        }
        _ if text.len() > 1024 => "must be at most 1024 bytes long",
        _ if text.split('/').any(|part| part == "..") => "must not contain \"..\"",
        None if !text.starts_with('/') => "expected an absolute path or s3://BUCKET/PREFIX",
        _ => return Ok(()),
    };
    Err(error)
}
