//! Builds excerpts of the backups, and keeps the last ones for the requests that follow: the next page, the detail of a row,
//! or the rollback after its preview. A request that finds none builds its own, so none can fail for lack of one.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use kvorum_admin_api::backups::OpenBackupRequest;
use kvorum_backup::{BaseState, Excerpt, ExcerptPlan, KeySelection, Selection, Window};
use kvorum_member::{Actor, AdminError, request_memory};
use parking_lot::Mutex;

use super::{BackupPoint, Backups};
use crate::inspect::records::HeldExcerpt;
use crate::store::KeyStore;
use crate::text::quote;

/// Maximum number of excerpts that are kept.
const KEPT_MAX: usize = 4;
/// Time without a request after which an excerpt is freed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which one audit event covers a user's reads of the backups.
const SESSION_TIME: Duration = Duration::from_secs(600);
/// Number of change logs that a window needs for a heartbeat to be recognized. It reaches before a snapshot for them.
const CONTEXT_FILES: usize = 60;
/// Time after which a window of files is no longer extended.
const PLANNING_TIME: Duration = Duration::from_secs(1);

/// What a request needs of the backups.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) selection: Selection,
    pub(super) last: i64,
    /// By default, the one that leads to the present.
    pub(super) timeline: Option<String>,
}

impl Request {
    pub(super) const fn new(selection: Selection, last: i64) -> Self {
        Self {
            selection,
            last,
            timeline: None,
        }
    }

    /// Requests the keys at a revision.
    pub(super) const fn state(keys: KeySelection, revision: i64) -> Self {
        let selection = Selection {
            keys,
            window: Window::After(revision),
            base: BaseState::All,
        };
        Self::new(selection, revision)
    }

    fn is_served_by(&self, excerpt: &Excerpt) -> bool {
        let Selection { keys, window, base } = &self.selection;
        let is_alike = excerpt.selection.base == *base && self.last <= excerpt.last;

        match (base, window) {
            (BaseState::All, _) => excerpt.has_state(keys, self.last),
            (_, Window::After(floor)) => {
                is_alike && excerpt.selection.keys.covers(keys) && excerpt.base <= *floor
            }
            // The older half is there to tell which keys change constantly.
            (_, Window::Files(_)) => {
                let middle = excerpt.base.midpoint(excerpt.last);
                is_alike && excerpt.selection.keys == *keys && self.last > middle
            }
        }
    }
}

struct Kept {
    excerpt: Arc<HeldExcerpt>,
    /// The timeline that its request has named.
    timeline: Option<String>,
    last_used: Instant,
}

/// The excerpts of a member.
#[derive(Default)]
pub(in crate::store) struct Excerpts {
    kept: Mutex<Vec<Kept>>,
    /// Held while one is built, which bounds the memory and the disk space, and lets equal requests share the result.
    turn: tokio::sync::Mutex<()>,
    /// Time of each user's last audit event.
    sessions: Mutex<HashMap<String, Instant>>,
}

impl Excerpts {
    /// Returns `true` if a read by this user needs an audit event.
    pub(super) fn begin_session(&self, reader: &Actor) -> bool {
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, start| start.elapsed() < SESSION_TIME);

        let is_new = !sessions.contains_key(&reader.name);
        if is_new {
            sessions.insert(reader.name.clone(), Instant::now());
        }
        is_new
    }

    pub(super) fn remove(&self, point: &BackupPoint) {
        self.kept.lock().retain(|kept| {
            kept.timeline.as_ref() != Some(&point.timeline) || kept.excerpt.last != point.revision
        });
    }

    fn find(&self, request: &Request) -> Option<Arc<HeldExcerpt>> {
        let mut kept = self.kept.lock();
        let found = kept.iter_mut().find(|kept| {
            kept.timeline == request.timeline && request.is_served_by(&kept.excerpt)
        })?;
        found.last_used = Instant::now();
        Some(Arc::clone(&found.excerpt))
    }

    /// Frees the least recently used excerpts, until the next one has most of what a request can get.
    fn make_space(&self) {
        let mut kept = self.kept.lock();
        kept.sort_by_key(|kept| std::cmp::Reverse(kept.last_used));
        kept.truncate(KEPT_MAX - 1);

        let mut free_bytes = request_memory::ceiling_bytes() / 8;
        kept.retain(|kept| {
            let rest = free_bytes.checked_sub(kept.excerpt.memory_bytes());
            free_bytes = rest.unwrap_or(free_bytes);
            rest.is_some()
        });
    }

    fn keep(self: &Arc<Self>, request: &Request, excerpt: &Arc<HeldExcerpt>) {
        self.kept.lock().push(Kept {
            excerpt: Arc::clone(excerpt),
            timeline: request.timeline.clone(),
            last_used: Instant::now(),
        });
        tokio::spawn(free_when_idle(
            Arc::downgrade(self),
            Arc::downgrade(excerpt),
        ));
    }
}

async fn free_when_idle(excerpts: Weak<Excerpts>, excerpt: Weak<HeldExcerpt>) {
    while excerpt.strong_count() > 0 {
        tokio::time::sleep(IDLE_TIMEOUT / 4).await;
        let Some(excerpts) = excerpts.upgrade() else {
            return;
        };

        // Closing a large file can block.
        let is_idle = |kept: &mut Kept| kept.last_used.elapsed() >= IDLE_TIMEOUT;
        let idle: Vec<Kept> = excerpts.kept.lock().extract_if(.., is_idle).collect();
        tokio::task::spawn_blocking(move || drop(idle));
    }
}

impl Backups {
    /// Selects the files of a request, from as many snapshots back as its window needs.
    async fn plan(&self, request: &Request) -> Result<ExcerptPlan, AdminError> {
        let range = self.lineage.range_with(request.last);
        let (timeline, oldest) = match (&request.timeline, range) {
            (None, Some(range)) => (Some(range.timeline.clone()), range.from_revision),
            (named, _) => (named.clone(), i64::MAX),
        };
        let point = |revision| OpenBackupRequest {
            unix_ms: None,
            revision: Some(revision),
            timeline: timeline.clone(),
        };

        let (started, selection) = (Instant::now(), &request.selection);
        let first = self
            .member
            .plan(point(request.last), Some(selection.clone()));
        let mut plan = first.await?;

        loop {
            let start = plan.snapshot_revision();
            let window = match selection.window {
                Window::After(floor) if floor >= start => return Ok(plan),
                Window::After(_) if start <= oldest => {
                    let message =
                        format!("the backups have no unbroken period before revision {start}");
                    return Err(AdminError::unprocessable(message));
                }
                Window::After(floor) => Window::After(floor),
                Window::Files(_)
                    if start <= oldest
                        || selection.base == BaseState::None
                        || plan.window_files >= CONTEXT_FILES
                        || started.elapsed() >= PLANNING_TIME =>
                {
                    return Ok(plan);
                }
                // Both plans can have the file at the snapshot.
                Window::Files(count) => Window::Files(count.saturating_sub(plan.window_files) + 1),
            };

            // The member does not know which keys change after the snapshot.
            let earlier = Selection {
                keys: selection.keys.clone(),
                window,
                base: BaseState::All,
            };
            let earlier = self.member.plan(point(start), Some(earlier)).await?;
            if earlier.snapshot_revision() >= start {
                let message = "the oldest backups have just expired; try again";
                return Err(AdminError::unavailable(message));
            }
            plan.extend_back(earlier);
        }
    }
}

impl KeyStore {
    /// Returns an excerpt that serves a request, and keeps it.
    pub(super) async fn excerpt(&self, request: &Request) -> Result<Arc<HeldExcerpt>, AdminError> {
        if let Some(excerpt) = self.excerpts.find(request) {
            self.confirm_access().await?;
            self.record_read(request).await?;
            return Ok(excerpt);
        }

        let awaited = request.timeline.as_ref().map_or(request.last, |_| 0);
        self.excerpt_of(&self.find_backups(awaited).await?, request)
            .await
    }

    /// Like [`Self::excerpt`], given the backups.
    pub(super) async fn excerpt_of(
        &self,
        backups: &Backups,
        request: &Request,
    ) -> Result<Arc<HeldExcerpt>, AdminError> {
        self.record_read(request).await?;
        let _turn = self.excerpts.turn.lock().await;
        if let Some(excerpt) = self.excerpts.find(request) {
            return Ok(excerpt);
        }

        // The history of a key takes all it needs at once.
        let is_kept = request.selection.base != BaseState::None;
        if is_kept {
            self.excerpts.make_space();
        }

        let plan = backups.plan(request).await?;
        let dir = self.member.options().data_dir.clone();
        let Request {
            selection, last, ..
        } = request.clone();
        let built = backups.read(plan.files(selection.base), move |source| {
            Excerpt::build(&dir, &plan, selection, last, source)
        });

        let excerpt = Arc::new(HeldExcerpt::new(built.await?));
        if is_kept {
            self.excerpts.keep(request, &excerpt);
        }
        if let Some(memory) = request_memory::current() {
            memory.trim(0);
        }
        Ok(excerpt)
    }

    async fn record_read(&self, request: &Request) -> Result<(), AdminError> {
        if !self.excerpts.begin_session(self.access()?.reader()) {
            return Ok(());
        }

        let KeySelection { key, is_prefix } = &request.selection.keys;
        let kind = if *is_prefix { "prefix" } else { "key" };
        self.record_opening(format!(
            "{kind} {} up to revision {}",
            quote(key),
            request.last
        ))
        .await
    }
}
