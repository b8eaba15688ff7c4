//! Reader for untrusted bbolt files.
//!
//! Each page is read once, in key order. Lengths are checked against the file size before memory is allocated, pages
//! that are referenced twice are rejected (they could form a cycle), and errors name the page and its offset. No input
//! causes a panic.

use bytes::Bytes;
use kvorum_storage::StorageError;

use super::checksum::{ChecksumPolicy, checked_len};
use super::page::{
    BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, Header, IS_BUCKET, KEY_BYTES_MAX, LEAF,
    Meta, PAGE_BYTES_MAX, PAGE_BYTES_MIN, u32_at, u64_at,
};
use super::read_at::{ADVICE, ReadAhead, ReadAt, corrupt, read_at};

/// Maximum size of a leaf with its overflow pages in bytes: far above the largest request size that etcd can be
/// configured for.
const SPAN_BYTES_MAX: u64 = 1 << 30;
/// Maximum size of a branch with its overflow pages in bytes. Branches contain keys of at most 32 KiB and no values.
const BRANCH_BYTES_MAX: u64 = 1 << 20;
/// Maximum depth of a tree. With two children per branch, this many levels exceed any disk.
const DEPTH_MAX: usize = 64;
/// Maximum number of top-level buckets. etcd has ten.
const BUCKETS_MAX: usize = 1024;

/// bbolt file with valid meta pages.
#[derive(Debug)]
pub struct BoltFile<S> {
    source: S,
    name: String,
    meta: Meta,
    pages: ReadAhead,
    /// Bitmap of the pages that were already read.
    pages_read: Vec<u64>,
    buckets: Vec<Bucket>,
}

/// A top-level bucket.
#[derive(Clone, Debug)]
pub struct Bucket {
    pub name: Vec<u8>,
    location: BucketLocation,
}

#[derive(Clone, Debug)]
enum BucketLocation {
    Paged(u64),
    /// Page image of a small bucket, stored inside the leaf of its parent.
    Inline(Vec<u8>),
}

/// Page in memory, overflow pages included.
#[derive(Debug)]
struct Page {
    id: u64,
    header: Header,
    bytes: Bytes,
}

/// Key-value pair or nested bucket in a leaf.
#[derive(Clone, Copy, Debug)]
pub(super) struct Element<'a> {
    is_bucket: bool,
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    /// Buffer that contains both.
    pub(super) page: &'a Bytes,
}

impl<S: ReadAt> BoltFile<S> {
    /// Verifies the trailer according to `trailer`, selects the valid meta page and lists the buckets. `name` is used
    /// in error messages only.
    pub fn open(source: S, name: &str, trailer: ChecksumPolicy) -> Result<Self, StorageError> {
        let bytes = checked_len(&source, name, trailer)?;
        let meta = find_meta(&source, name, bytes)?;
        let words = usize::try_from(meta.pages.div_ceil(64)).unwrap_or(usize::MAX);
        let mut file = Self {
            source,
            name: name.to_owned(),
            pages: ReadAhead::new(meta.pages * meta.page_bytes),
            meta,
            // Bounded by the file length, as each page must exist.
            pages_read: vec![0; words],
            buckets: Vec::new(),
        };
        file.buckets = file.list_buckets()?;
        Ok(file)
    }

    /// Returns the buckets, ordered by name.
    #[must_use]
    pub fn buckets(&self) -> &[Bucket] {
        &self.buckets
    }

    /// Returns the total size of the pages in bytes, without the trailer.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.meta.pages * self.meta.page_bytes
    }

    /// Returns the name given to [`BoltFile::open`].
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Passes each pair of a bucket to `visit`, in key order. Each bucket can be read only once.
    ///
    /// # Errors
    /// Returns an error if the file is corrupt or cannot be read, or the error of `visit`.
    pub fn for_each(
        &mut self,
        bucket: &Bucket,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.for_each_element(bucket, |element| visit(element.key, element.value))
    }

    pub(super) fn for_each_element(
        &mut self,
        bucket: &Bucket,
        mut visit: impl FnMut(Element<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let name = String::from_utf8_lossy(&bucket.name).into_owned();
        let mut order = KeyOrderCheck::default();
        let mut visit_element = |file: &Self, element: Element<'_>| {
            if element.is_bucket {
                let reason = format!("unexpected nested bucket in {name:?}");
                return Err(corrupt(&file.name, reason));
            }
            visit(element)
        };
        match &bucket.location {
            BucketLocation::Paged(root) => self.descend(*root, &mut order, &mut visit_element),
            BucketLocation::Inline(image) => {
                let page = self.inline_page(image, &name)?;
                self.leaf(&page, &mut order, &mut visit_element)
            }
        }
    }

    fn list_buckets(&mut self) -> Result<Vec<Bucket>, StorageError> {
        let mut buckets = Vec::new();
        let root = self.meta.root;
        self.descend(root, &mut KeyOrderCheck::default(), &mut |file, element| {
            let name = element.key.to_vec();
            let display_name = String::from_utf8_lossy(&name).into_owned();
            if !element.is_bucket {
                let reason = format!("unexpected top-level key {display_name:?}");
                return Err(corrupt(&file.name, reason));
            }
            if buckets.len() == BUCKETS_MAX {
                return Err(corrupt(&file.name, "too many buckets for an etcd database"));
            }
            let Some(root) =
                u64_at(element.value, 0).filter(|_| element.value.len() >= BUCKET_BYTES)
            else {
                let reason = format!("truncated header of bucket {display_name:?}");
                return Err(corrupt(&file.name, reason));
            };

            let location = match root {
                0 => BucketLocation::Inline(
                    element
                        .value
                        .get(BUCKET_BYTES..)
                        .unwrap_or_default()
                        .to_vec(),
                ),
                root => BucketLocation::Paged(root),
            };
            buckets.push(Bucket { name, location });
            Ok(())
        })?;
        Ok(buckets)
    }

    /// Traverses the tree below `root`. Uses an explicit stack, so that a deep tree in the file cannot overflow the
    /// call stack.
    fn descend(
        &mut self,
        root: u64,
        order: &mut KeyOrderCheck,
        visit_element: &mut impl FnMut(&Self, Element<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut stack: Vec<(Page, usize)> = Vec::new();
        let mut next = Some(root);
        loop {
            if let Some(id) = next.take() {
                let page = self.load(id)?;
                if page.header.flags & BRANCH != 0 {
                    if page.header.count == 0 {
                        return Err(self.corrupt_page(page.id, "is a branch without children"));
                    }
                    if stack.len() == DEPTH_MAX {
                        return Err(self.corrupt_page(page.id, "exceeds the maximum tree depth"));
                    }
                    stack.push((page, 0));
                } else {
                    if page.header.count == 0 && !stack.is_empty() {
                        return Err(self.corrupt_page(page.id, "is an empty leaf below a branch"));
                    }
                    self.leaf(&page, order, visit_element)?;
                }
            }

            let Some((branch, index)) = stack.last_mut() else {
                return Ok(());
            };
            if *index == usize::from(branch.header.count) {
                stack.pop();
                continue;
            }

            let (key, child) = self.child(branch, *index)?;
            order
                .branch(key, *index == 0)
                .map_err(|reason| self.corrupt_page(branch.id, reason))?;
            *index += 1;
            next = Some(child);
        }
    }

    fn leaf(
        &self,
        page: &Page,
        order: &mut KeyOrderCheck,
        visit_element: &mut impl FnMut(&Self, Element<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        for index in 0..usize::from(page.header.count) {
            let element = element(page, index).ok_or_else(|| self.corrupt_element(page, index))?;
            order
                .leaf(element.key)
                .map_err(|reason| self.corrupt_page(page.id, reason))?;
            visit_element(self, element)?;
        }
        Ok(())
    }

    fn child<'p>(&self, page: &'p Page, index: usize) -> Result<(&'p [u8], u64), StorageError> {
        branch_element(page, index).ok_or_else(|| self.corrupt_element(page, index))
    }

    /// Reads a page with its overflow pages. Fails if it was read before.
    fn load(&mut self, id: u64) -> Result<Page, StorageError> {
        if id < 2 || id >= self.meta.pages {
            return Err(self.corrupt_page(id, "is referenced but out of range"));
        }

        let page_bytes = self.meta.page_bytes;
        // Cannot overflow, because `meta.pages * page_bytes` is at most the file length.
        let offset = id * page_bytes;
        let head = self.read(offset, HEADER_BYTES as u64)?;

        let header = Header::read(&head).ok_or_else(|| self.corrupt_page(id, "has no header"))?;
        if header.id != id {
            let reason = format!("has mismatched ID {}", header.id);
            return Err(self.corrupt_page(id, reason));
        }
        if header.flags != BRANCH && header.flags != LEAF {
            let reason = format!("is neither branch nor leaf (flags {:#x})", header.flags);
            return Err(self.corrupt_page(id, reason));
        }

        let span = u64::from(header.overflow) + 1;
        if span > self.meta.pages - id {
            return Err(self.corrupt_page(id, "extends past the end of the file"));
        }

        let max_bytes = if header.flags == BRANCH {
            BRANCH_BYTES_MAX
        } else {
            SPAN_BYTES_MAX
        };
        if span * page_bytes > max_bytes {
            return Err(self.corrupt_page(id, "exceeds the maximum page size"));
        }

        self.mark_read(id, span)?;
        let bytes = self.read(offset, span * page_bytes)?;
        Ok(Page { id, header, bytes })
    }

    fn read(&mut self, offset: u64, bytes: u64) -> Result<Bytes, StorageError> {
        self.pages
            .read(&self.source, &self.name, offset..offset + bytes)
    }

    /// Marks `span` pages from `id` on as read. Fails if one of them already was.
    fn mark_read(&mut self, id: u64, span: u64) -> Result<(), StorageError> {
        for page in id..id + span {
            let bit = 1u64 << (page % 64);
            let word = usize::try_from(page / 64)
                .ok()
                .and_then(|at| self.pages_read.get_mut(at));
            match word {
                Some(word) if *word & bit == 0 => *word |= bit,
                _ => return Err(self.corrupt_page(page, "is referenced twice")),
            }
        }
        Ok(())
    }

    fn inline_page(&self, image: &[u8], bucket: &str) -> Result<Page, StorageError> {
        let header = Header::read(image).filter(|h| h.flags == LEAF && h.overflow == 0);
        let Some(header) = header else {
            let reason = format!("inline bucket {bucket:?} is not a leaf");
            return Err(corrupt(&self.name, reason));
        };

        Ok(Page {
            id: self.meta.root,
            header,
            bytes: Bytes::copy_from_slice(image),
        })
    }

    fn corrupt_page(&self, id: u64, reason: impl AsRef<str>) -> StorageError {
        StorageError::Corrupt {
            file: (&self.name).into(),
            offset: id.checked_mul(self.meta.page_bytes),
            first_missing: None,
            reason: format!("page {id} {}", reason.as_ref()),
            action: ADVICE.into(),
        }
    }

    fn corrupt_element(&self, page: &Page, index: usize) -> StorageError {
        self.corrupt_page(page.id, format!("has out-of-bounds element {index}"))
    }
}

fn element(page: &Page, index: usize) -> Option<Element<'_>> {
    let at = HEADER_BYTES + index * ELEMENT_BYTES;
    let flags = u32_at(&page.bytes, at)?;
    let start = at.checked_add(u32_at(&page.bytes, at + 4)? as usize)?;
    let key_end = start.checked_add(u32_at(&page.bytes, at + 8)? as usize)?;
    let end = key_end.checked_add(u32_at(&page.bytes, at + 12)? as usize)?;
    let data_start = HEADER_BYTES + usize::from(page.header.count) * ELEMENT_BYTES;
    (start >= data_start).then_some(Element {
        is_bucket: flags & IS_BUCKET != 0,
        key: page.bytes.get(start..key_end)?,
        value: page.bytes.get(key_end..end)?,
        page: &page.bytes,
    })
}

fn branch_element(page: &Page, index: usize) -> Option<(&[u8], u64)> {
    let at = HEADER_BYTES + index * ELEMENT_BYTES;
    let start = at.checked_add(u32_at(&page.bytes, at)? as usize)?;
    let end = start.checked_add(u32_at(&page.bytes, at + 4)? as usize)?;
    let data_start = HEADER_BYTES + usize::from(page.header.count) * ELEMENT_BYTES;
    let key = page.bytes.get(start..end).filter(|_| start >= data_start)?;
    Some((key, u64_at(&page.bytes, at + 8)?))
}

/// Checks that keys ascend through the whole bucket, and that no child of a branch contains a key below its separator.
#[derive(Debug, Default)]
struct KeyOrderCheck {
    last: Option<Vec<u8>>,
    floor: Vec<u8>,
}

impl KeyOrderCheck {
    fn branch(&mut self, key: &[u8], is_first: bool) -> Result<(), &'static str> {
        let last = self.last.as_deref();
        // The first child's key may be lower than the first key that it contains, as bbolt does not update it after a
        // deletion.
        if !is_first && last.is_some_and(|last| key <= last) {
            return Err("has children that are out of order");
        }

        if key > self.floor.as_slice() {
            self.floor.clear();
            self.floor.extend_from_slice(key);
        }

        Ok(())
    }

    fn leaf(&mut self, key: &[u8]) -> Result<(), &'static str> {
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err("has a key that is empty or longer than 32768 bytes");
        }
        if self.last.as_deref().is_some_and(|last| key <= last) {
            return Err("has keys that are out of order");
        }
        if key < self.floor.as_slice() {
            return Err("has a key below its parent's separator key");
        }

        let last = self.last.get_or_insert_default();
        last.clear();
        last.extend_from_slice(key);
        Ok(())
    }
}

/// Returns the valid meta page with the higher transaction ID.
fn find_meta(source: &impl ReadAt, name: &str, bytes: u64) -> Result<Meta, StorageError> {
    let first = read_meta(source, name, bytes, 0);
    let page_bytes = match &first {
        Ok(meta) => vec![meta.page_bytes],
        Err(_) => page_sizes().collect(),
    };
    let candidates = page_bytes
        .into_iter()
        .map(|at| read_meta(source, name, bytes, at));
    let second = candidates
        .reduce(|a, b| a.or(b))
        .unwrap_or(Err("truncated"));
    match (first, second) {
        (Ok(a), Ok(b)) => Ok(if b.txid > a.txid { b } else { a }),
        (Ok(meta), Err(_)) | (Err(_), Ok(meta)) => Ok(meta),
        (Err(first), Err(second)) => {
            let reason = format!(
                "no valid meta page (first: {first}; second: {second}): the file is corrupt or not an etcd database"
            );
            Err(corrupt(name, reason))
        }
    }
}

fn page_sizes() -> impl Iterator<Item = u64> {
    (0..=7).map(|shift| PAGE_BYTES_MIN << shift)
}

fn read_meta(source: &impl ReadAt, name: &str, bytes: u64, at: u64) -> Result<Meta, &'static str> {
    let mut page = [0; 80];
    if at
        .checked_add(page.len() as u64)
        .is_none_or(|end| end > bytes)
    {
        return Err("truncated");
    }

    read_at(source, name, at, &mut page).map_err(|_| "read failed")?;
    let meta = Meta::read(&page)?;
    if !meta.page_bytes.is_power_of_two()
        || !(PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&meta.page_bytes)
    {
        return Err("invalid page size");
    }

    let end = meta.pages.checked_mul(meta.page_bytes);
    if meta.pages < 3 || end.is_none_or(|end| end > bytes) {
        return Err("page count exceeds the file size");
    }

    Ok(meta)
}
