//! The operations that have a plan: their texts, and their requests.

use std::sync::Arc;

use kvorum_admin_api::changes::{ChangeEntry, RevisionRange};
use kvorum_admin_api::plan::{
    ApplyPlanRequest, KeyPlan, KeySource, NamespaceSource, PlanAction, PlanRequest,
};
use kvorum_admin_api::queries::ImportQuery;
use kvorum_admin_api::{BulkChange, ByteString, KUBERNETES_PREFIX, base64, endpoints, format};
use kvorum_key_files::Import;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::pages::keys::changes::parent;
use kvorum_ui_logic::text::bytes;
use web_sys::File;

use crate::pages::keys::file_selection::Selection;
use crate::pages::keys::past::Past;
use crate::{api, time_zone};

/// Makes a key or a prefix what it was earlier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rollback {
    pub(crate) key: Vec<u8>,
    pub(crate) is_prefix: bool,
    pub(crate) past: Past,
    /// The entry that the user wants to undo. Only its keys are written.
    pub(crate) entry: Option<ChangeEntry>,
    /// The revisions that select that entry.
    pub(crate) only: Vec<RevisionRange>,
}

impl Rollback {
    pub(crate) const fn of_folder(prefix: Vec<u8>, past: Past) -> Self {
        Self {
            key: prefix,
            is_prefix: true,
            past,
            entry: None,
            only: Vec::new(),
        }
    }

    fn describe_point(&self) -> String {
        if let Some(unix_ms) = self.entry.as_ref().and_then(|entry| entry.first_unix_ms) {
            return format!("before {}", time_zone::short(unix_ms));
        }

        match &self.past {
            Past::History(revision) => format!("revision {}", format::signed(*revision)),
            Past::Backup(point) => match (point.revision, point.unix_ms) {
                (Some(revision), _) => {
                    format!("revision {} of the backups", format::signed(revision))
                }
                (_, Some(unix_ms)) => format!("the backups of {}", time_zone::moment(unix_ms)),
                (None, None) => "the latest backup".to_owned(),
            },
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Job {
    RollBack(Box<Rollback>),
    Namespace(NamespaceSource),
    Copy {
        from: Vec<u8>,
        to: Vec<u8>,
        is_prefix: bool,
        is_rename: bool,
    },
    /// The dialog has the [`ImportSource`].
    Import {
        prefix: Vec<u8>,
        name: String,
    },
}

/// What an import reads.
#[derive(Clone)]
pub(super) enum ImportSource {
    /// A file that lists keys and values.
    KeyFile(File),
    /// Files that are values themselves.
    Files(Selection),
}

impl ImportSource {
    /// Returns the upload of the keys under `prefix`, and the warnings about them.
    async fn read(&self, prefix: &[u8]) -> Result<(Vec<u8>, Vec<String>), ApiError> {
        let mut upload = Vec::new();
        let mut import = Import::new(&mut upload);

        let omission = match self {
            Self::KeyFile(file) => {
                let file = api::read_file(file).await?;
                let read = kvorum_key_files::read(&mut &file[..], &mut import);
                read.map_err(|error| ApiError::unprocessable(error.to_string()))?;
                None
            }
            Self::Files(selection) => {
                selection.read(prefix, &mut import).await?;
                selection.describe_hidden()
            }
        };

        let warnings = omission.into_iter().chain(import.into_warnings()).collect();
        Ok((upload, warnings))
    }
}

/// How to apply a plan.
#[derive(Clone, Debug)]
pub(super) enum Prepared {
    Keys(PlanRequest),
    /// With the upload that was previewed, which the files may no longer match, and the warnings about it.
    File(ImportQuery, Arc<[u8]>, Vec<String>),
}

impl Job {
    pub(super) fn title(&self) -> String {
        let name = |key: &[u8]| match key {
            [] => "all keys".to_owned(),
            key => bytes::escaped(key),
        };
        match self {
            Self::RollBack(rollback) if rollback.entry.is_some() => {
                format!("Roll back these keys to {}", rollback.describe_point())
            }
            Self::RollBack(rollback) => format!(
                "Roll back {} to {}",
                name(&rollback.key),
                rollback.describe_point()
            ),
            Self::Namespace(source) => {
                format!("Bring back the namespace {}", name(source.name.as_bytes()))
            }
            Self::Copy { from, to, .. } => {
                format!("{} {} to {}", self.verb(), name(from), name(to))
            }
            Self::Import { name: file, prefix } if prefix.is_empty() => format!("Import {file}"),
            Self::Import { name: file, prefix } => format!("Import {file} into {}", name(prefix)),
        }
    }

    pub(super) const fn verb(&self) -> &'static str {
        match self {
            Self::RollBack(_) => "Roll back",
            Self::Namespace(_) => "Recreate",
            Self::Copy {
                is_rename: true, ..
            } => "Rename",
            Self::Copy { .. } => "Copy",
            Self::Import { .. } => "Import",
        }
    }

    /// Returns what the keys "differ from".
    pub(super) const fn source_name(&self) -> &'static str {
        match self {
            Self::RollBack(_) | Self::Namespace(_) => "that time",
            Self::Copy { .. } => "the source",
            Self::Import { .. } => "the upload",
        }
    }

    pub(super) const fn action_name(&self, action: PlanAction) -> &'static str {
        match (action, self) {
            (PlanAction::Create, Self::RollBack(_) | Self::Namespace(_)) => "Recreate",
            (PlanAction::Create, _) => "Create",
            (PlanAction::Overwrite, _) => "Overwrite",
            (PlanAction::Delete, _) => "Delete",
            (PlanAction::Keep, _) => "Keep",
        }
    }

    /// Returns the folder whose name the keys are shown without.
    pub(super) fn parent(&self) -> &[u8] {
        match self {
            Self::RollBack(rollback) => parent(&rollback.key),
            Self::Namespace(_) => KUBERNETES_PREFIX,
            Self::Copy { to: key, .. } | Self::Import { prefix: key, .. } => parent(key),
        }
    }

    /// Returns the label of the job's one option, if it is of use for this plan.
    pub(super) fn option(&self, plan: &KeyPlan, is_set: bool) -> Option<&'static str> {
        let (label, is_useful) = match self {
            // With few keys, their checkboxes do the same.
            Self::RollBack(rollback) => (
                "Only recreate deleted keys",
                rollback.entry.is_none() && plan.create > 0 && plan.overwrite + plan.delete > 10,
            ),
            Self::Namespace(_) => return None,
            Self::Copy { .. } => ("Overwrite existing keys", plan.keep > 0),
            Self::Import { prefix, .. } => (
                "Delete the keys in this folder that the upload lacks",
                !prefix.is_empty(),
            ),
        };
        (is_useful || is_set).then_some(label)
    }

    /// Returns what the user has to know before applying a plan.
    pub(super) fn warnings(&self, plan: &KeyPlan) -> impl Iterator<Item = &'static str> + use<> {
        let warnings = [
            (
                plan.has_kubernetes && !matches!(self, Self::Namespace(_)),
                "Some of these keys are managed by Kubernetes. A write here skips validation and admission control, \
                 and can break the API server.",
            ),
            (
                matches!(self, Self::RollBack(rollback) if rollback.key.is_empty() && rollback.entry.is_none()),
                "Keys that were added since then are kept. To delete them too, roll back a folder.",
            ),
            (
                matches!(self, Self::Copy { .. }) && plan.keys.iter().any(|key| key.diff.is_masked),
                "A copy is masked only if its new key is under a masked prefix. Copying a masked value is therefore \
                 recorded in the audit log as revealing it.",
            ),
        ];
        warnings
            .into_iter()
            .filter_map(|(applies, text)| applies.then_some(text))
    }

    /// Requests the plan.
    pub(super) async fn preview(
        &self,
        option: bool,
        source: Option<ImportSource>,
    ) -> Result<(KeyPlan, Prepared), ApiError> {
        let request = match self {
            Self::RollBack(rollback) => PlanRequest {
                key: ByteString::new(&rollback.key),
                is_prefix: rollback.is_prefix,
                source: match &rollback.past {
                    Past::History(revision) => KeySource::Revision(*revision),
                    Past::Backup(point) => KeySource::Backup(api::backups::open(point).await?.view),
                },
                overwrite: !option,
                prune: !option && !rollback.key.is_empty() && rollback.entry.is_none(),
                except: Vec::new(),
                undo_until: rollback.entry.as_ref().map(|entry| entry.last_revision),
                undo_only: rollback.only.clone(),
            },
            Self::Namespace(source) => PlanRequest {
                key: ByteString::new(KUBERNETES_PREFIX),
                is_prefix: true,
                source: KeySource::Namespace(source.clone()),
                overwrite: false,
                prune: false,
                except: Vec::new(),
                undo_until: None,
                undo_only: Vec::new(),
            },
            Self::Copy {
                from,
                to,
                is_prefix,
                is_rename,
            } => {
                let source = if *is_rename {
                    KeySource::Rename
                } else {
                    KeySource::Copy
                };
                PlanRequest {
                    key: ByteString::new(to),
                    is_prefix: *is_prefix,
                    source: source(ByteString::new(from)),
                    overwrite: option,
                    prune: false,
                    except: Vec::new(),
                    undo_until: None,
                    undo_only: Vec::new(),
                }
            }
            Self::Import { prefix, .. } => {
                let source =
                    source.ok_or_else(|| ApiError::unprocessable("select the file again"))?;
                let query = ImportQuery {
                    prefix64: Some(base64::encode_url(prefix)),
                    prune: option,
                    keep_hidden: option && matches!(source, ImportSource::Files(_)),
                    ..ImportQuery::default()
                };
                let (file, warnings) = source.read(prefix).await?;
                let compared = upload(&query, &file).await?;
                let plan = match compared.plan {
                    Some(plan) => plan,
                    None if compared.error.is_empty() => {
                        return Err(ApiError::unprocessable("the preview was stopped"));
                    }
                    None => return Err(ApiError::unprocessable(compared.error)),
                };
                return Ok((plan, Prepared::File(query, file.into(), warnings)));
            }
        };
        Ok((
            api::call(endpoints::PlanKeys, &request).await?,
            Prepared::Keys(request),
        ))
    }
}

impl Prepared {
    /// Starts applying the plan. An import returns only once it has ended.
    pub(super) async fn apply(
        self,
        expected_revision: i64,
        exclude: Vec<ByteString>,
    ) -> Result<BulkChange, ApiError> {
        match self {
            Self::File(query, file, _) => {
                upload(&query.applying(expected_revision, &exclude), &file).await
            }
            Self::Keys(plan) => {
                let request = ApplyPlanRequest {
                    plan,
                    expected_revision,
                    exclude,
                };
                api::call(endpoints::ApplyPlan, &request)
                    .await?
                    .ok_or_else(lost)
            }
        }
    }
}

async fn upload(query: &ImportQuery, file: &[u8]) -> Result<BulkChange, ApiError> {
    api::upload(endpoints::ImportKeys, query, js_sys::Uint8Array::from(file))
        .await?
        .ok_or_else(lost)
}

/// Returns the error for an operation that the member no longer reports.
pub(super) fn lost() -> ApiError {
    ApiError::unprocessable(
        "the member no longer reports this operation; preview it again to see what remains",
    )
}
