//! The parts of S3's responses that `object_store` does not parse for us.
//!
//! In XML, `<` only ever starts a tag, and S3 gives these elements no attributes, so searching for their tags finds them.

use std::borrow::Cow;

use object_store::path::Path;

/// Returns the text of the first element `name`, if there is one and it is valid.
pub(super) fn text<'a>(xml: &'a str, name: &str) -> Option<Cow<'a, str>> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    let (escaped, _) = rest.split_once('<')?;
    quick_xml::escape::unescape(escaped).ok()
}

/// Returns a listing without the names that `object_store` rejects, such as those with a control character or with two
/// slashes in a row. No backup has such a name, but one of them would fail the whole listing.
pub(super) fn without_invalid_names(listing: &str) -> String {
    let files = retain_valid(listing, "Contents", "Key");
    retain_valid(&files, "CommonPrefixes", "Prefix")
}

fn retain_valid(mut listing: &str, item: &str, field: &str) -> String {
    let (start_tag, end_tag) = (format!("<{item}>"), format!("</{item}>"));
    let mut kept = String::with_capacity(listing.len());

    while let Some((before, rest)) = listing.split_once(&start_tag)
        && let Some((content, after)) = rest.split_once(&end_tag)
    {
        kept += before;
        if text(content, field).is_some_and(|name| Path::parse(name).is_ok()) {
            kept.extend([start_tag.as_str(), content, end_tag.as_str()]);
        }
        listing = after;
    }
    kept + listing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listing_keeps_everything_but_invalid_names() {
        let listing = |keys: &[&str], folders: &[&str]| {
            let mut xml = "<ListBucketResult><Prefix>a/</Prefix>".to_owned();
            for key in keys {
                xml += &format!("<Contents><Key>{key}</Key><Size>1</Size></Contents>");
            }
            for folder in folders {
                xml += &format!("<CommonPrefixes><Prefix>{folder}</Prefix></CommonPrefixes>");
            }
            xml + "<NextContinuationToken>t</NextContinuationToken></ListBucketResult>"
        };

        let keys = ["a/Icon&#13;", "a/1", "a//b", "a/&#0;", "a/&lt;2", "a/.."];
        assert_eq!(
            without_invalid_names(&listing(&keys, &["a//", "a/site-1/"])),
            listing(&["a/1", "a/&lt;2"], &["a/site-1/"])
        );
    }
}
