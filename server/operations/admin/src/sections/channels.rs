//! Notification channels as sections. Any member may have to send, so the cluster stores them with their credentials, encrypted.

use kvorum_admin_api::Secret;
use kvorum_member::MemberHandle;
use kvorum_member::duty::Failure;
use kvorum_notify::Channels;
use kvorum_pki::seal;
use kvorum_proto::kvorumpb::{DeclaredAccess, Section, SectionKind};

use crate::context::Admin;

const PURPOSE: &[u8] = b"kvorum notification channel";
/// Name under which a member reports the channels in effect that it cannot use.
const SETTING: &str = "notifications";

/// Returns the sections of this member's channels.
pub(super) async fn seal(
    member: &MemberHandle,
    channels: &Channels,
) -> Result<Vec<Section>, Failure> {
    if channels.list().is_empty() {
        return Ok(Vec::new());
    }

    member.wait_for_cluster_key().await;
    let key = member.cluster_key();
    let key =
        key.ok_or_else(|| Failure::transient("this member has not received the cluster key"))?;

    let section = |(name, Secret(json)): (&str, Secret)| {
        let sealed = seal::seal(&key, json.as_bytes(), PURPOSE).map_err(Failure::error)?;
        Ok(Section {
            kind: SectionKind::Channel.into(),
            name: name.to_owned(),
            key: key.digest(json.as_bytes()).into(),
            access: Some(DeclaredAccess::default()),
            sealed: sealed.into(),
        })
    };
    channels.export().map(section).collect()
}

/// Makes the member use the channels in effect, once it can decrypt them.
pub(super) fn publish(admin: &Admin) {
    let member = &admin.member;
    let ca_state = member.ca_state();
    let Some(key) = member.cluster_key().filter(|_| ca_state.has_sections()) else {
        return;
    };

    let mut channels = Channels::default();
    let mut problems = Vec::new();
    for section in ca_state.sections_of(SectionKind::Channel) {
        let imported = match seal::open(&key, &section.sealed, PURPOSE) {
            Some(json) => channels.import(&json).map_err(|error| error.to_string()),
            None => Err("failed to decrypt it".to_owned()),
        };
        problems.extend(
            imported
                .err()
                .map(|error| format!("{} is disabled: {error}", section.name)),
        );
    }

    let settings = member.settings();
    settings.report_failure(SETTING, (!problems.is_empty()).then(|| problems.join("; ")));

    let site_channels = &admin.process.site_channels;
    if site_channels.borrow().as_ref() != Some(&channels) {
        site_channels.send_replace(Some(channels));
        settings.notify();
    }
}
