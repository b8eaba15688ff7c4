//! Reader for untrusted bbolt files.
//!
//! Each page is read once, in key order. Lengths are checked against the file size before memory is allocated, pages
//! that are referenced twice are rejected (they could form a cycle), and errors name the page and its offset. No input
//! causes a panic.

use kvorum_storage::StorageError;

use super::checksum::{ChecksumPolicy, checked_len};
use super::page::{
    BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, Header, IS_BUCKET, KEY_BYTES_MAX, LEAF,
    Meta, PAGE_BYTES_MAX, PAGE_BYTES_MIN, u32_at, u64_at,
};
use super::read_at::{ADVICE, ReadAt, corrupt, read_at};

/// Maximum size of a leaf with its overflow pages, bytes: far above the largest request size that etcd can be
/// configured for.
const SPAN_BYTES_MAX: u64 = 1 << 30;
/// Maximum size of a branch with its overflow pages, bytes. Branches contain keys of at most 32 KiB and no values.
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
    /// Bitmap of the pages that were already read.
    pages_read: Vec<u64>,
    buckets: Vec<Bucket>,
}

/// A top-level bucket.
#[derive(Clone, Debug)]
pub struct Bucket {
    /// Name of the bucket.
    pub name: Vec<u8>,
    place: BucketLocation,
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
    bytes: Vec<u8>,
}

/// Key-value pair or nested bucket in a leaf.
#[derive(Clone, Copy, Debug)]
struct Element<'a> {
    is_bucket: bool,
    key: &'a [u8],
    value: &'a [u8],
}

impl<S: ReadAt> BoltFile<S> {
    /// Verifies the trailer according to `trailer`, selects the valid meta page and lists the buckets. `name` is used
    /// in error messages only.
    ///
    /// # Errors
    /// Returns an error if the file is damaged or cannot be read.
    pub fn open(source: S, name: &str, trailer: ChecksumPolicy) -> Result<Self, StorageError> {
        let bytes = checked_len(&source, name, trailer)?;
        let meta = find_meta(&source, name, bytes)?;
        let words = usize::try_from(meta.pages.div_ceil(64)).unwrap_or(usize::MAX);
        let mut file = Self {
            source,
            name: name.to_owned(),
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
    /// Returns an error if the file is damaged or cannot be read, or the error of `visit`.
    pub fn for_each(
        &mut self,
        bucket: &Bucket,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let name = String::from_utf8_lossy(&bucket.name).into_owned();
        let mut order = KeyOrderCheck::default();
        let mut show = |file: &Self, element: Element<'_>| {
            if element.is_bucket {
                let what = format!("bucket {name:?} holds another bucket, which etcd's never do");
                return Err(corrupt(&file.name, what));
            }
            visit(element.key, element.value)
        };
        match &bucket.place {
            BucketLocation::Paged(root) => self.descend(*root, &mut order, &mut show),
            BucketLocation::Inline(image) => {
                let page = self.inline_page(image, &name)?;
                self.leaf(&page, &mut order, &mut show)
            }
        }
    }

    fn list_buckets(&mut self) -> Result<Vec<Bucket>, StorageError> {
        let mut buckets = Vec::new();
        let root = self.meta.root;
        self.descend(root, &mut KeyOrderCheck::default(), &mut |file, element| {
            let name = element.key.to_vec();
            let shown = String::from_utf8_lossy(&name).into_owned();
            if !element.is_bucket {
                let what = format!("there is a key {shown:?} beside the buckets");
                return Err(corrupt(&file.name, what));
            }
            if buckets.len() == BUCKETS_MAX {
                return Err(corrupt(&file.name, "it has too many buckets to be etcd's"));
            }
            let Some(root) =
                u64_at(element.value, 0).filter(|_| element.value.len() >= BUCKET_BYTES)
            else {
                let what = format!("the entry of bucket {shown:?} is too short");
                return Err(corrupt(&file.name, what));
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
            buckets.push(Bucket {
                name,
                place: location,
            });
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
        show: &mut impl FnMut(&Self, Element<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut above: Vec<(Page, usize)> = Vec::new();
        let mut next = Some(root);
        loop {
            if let Some(id) = next.take() {
                let page = self.load(id)?;
                if page.header.flags & BRANCH != 0 {
                    if page.header.count == 0 {
                        return Err(self.corrupt_page(page.id, "is a branch without children"));
                    }
                    if above.len() == DEPTH_MAX {
                        return Err(self.corrupt_page(page.id, "lies too deep"));
                    }
                    above.push((page, 0));
                } else {
                    if page.header.count == 0 && !above.is_empty() {
                        return Err(self.corrupt_page(page.id, "is an empty leaf below a branch"));
                    }
                    self.leaf(&page, order, show)?;
                }
            }

            let Some((branch, index)) = above.last_mut() else {
                return Ok(());
            };
            if *index == usize::from(branch.header.count) {
                above.pop();
                continue;
            }

            let (key, child) = self.child(branch, *index)?;
            order
                .branch(key, *index == 0)
                .map_err(|what| self.corrupt_page(branch.id, what))?;
            *index += 1;
            next = Some(child);
        }
    }

    fn leaf(
        &self,
        page: &Page,
        order: &mut KeyOrderCheck,
        show: &mut impl FnMut(&Self, Element<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        for index in 0..usize::from(page.header.count) {
            let element = element(page, index);
            let element = element.ok_or_else(|| self.corrupt_element(page, index))?;
            order
                .leaf(element.key)
                .map_err(|what| self.corrupt_page(page.id, what))?;
            show(self, element)?;
        }
        Ok(())
    }

    fn child<'p>(&self, page: &'p Page, index: usize) -> Result<(&'p [u8], u64), StorageError> {
        branch_element(page, index).ok_or_else(|| self.corrupt_element(page, index))
    }

    /// Reads a page with its overflow pages. Fails if it was read before.
    fn load(&mut self, id: u64) -> Result<Page, StorageError> {
        if id < 2 || id >= self.meta.pages {
            return Err(self.corrupt_page(id, "is named, but does not exist"));
        }

        let page_bytes = self.meta.page_bytes;
        // Cannot overflow, because `meta.pages * page_bytes` is at most the file length.
        let offset = id * page_bytes;
        let mut head = [0; HEADER_BYTES];
        read_at(&self.source, &self.name, offset, &mut head)?;

        let header = Header::read(&head).ok_or_else(|| self.corrupt_page(id, "has no header"))?;
        if header.id != id {
            let what = format!("calls itself page {}", header.id);
            return Err(self.corrupt_page(id, what));
        }
        if header.flags != BRANCH && header.flags != LEAF {
            let what = format!("is neither branch nor leaf (flags {:#x})", header.flags);
            return Err(self.corrupt_page(id, what));
        }

        let span = u64::from(header.overflow) + 1;
        if span > self.meta.pages - id {
            return Err(self.corrupt_page(id, "reaches beyond the end of the file"));
        }

        let most = if header.flags == BRANCH {
            BRANCH_BYTES_MAX
        } else {
            SPAN_BYTES_MAX
        };
        if span * page_bytes > most {
            return Err(self.corrupt_page(id, "is larger than any request of etcd"));
        }

        self.mark_read(id, span)?;
        let mut bytes = vec![0; usize::try_from(span * page_bytes).unwrap_or(0)];
        read_at(&self.source, &self.name, offset, &mut bytes)?;
        Ok(Page { id, header, bytes })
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
                _ => return Err(self.corrupt_page(page, "is used twice")),
            }
        }
        Ok(())
    }

    fn inline_page(&self, image: &[u8], bucket: &str) -> Result<Page, StorageError> {
        let header = Header::read(image).filter(|h| h.flags == LEAF && h.overflow == 0);
        let Some(header) = header else {
            let what = format!("bucket {bucket:?} lies in its parent, but not as a leaf");
            return Err(corrupt(&self.name, what));
        };

        Ok(Page {
            id: self.meta.root,
            header,
            bytes: image.to_vec(),
        })
    }

    fn corrupt_page(&self, id: u64, what: impl AsRef<str>) -> StorageError {
        StorageError::Corrupt {
            file: (&self.name).into(),
            offset: id.checked_mul(self.meta.page_bytes),
            first_missing: None,
            what: format!("page {id} {}", what.as_ref()),
            action: ADVICE,
        }
    }

    fn corrupt_element(&self, page: &Page, index: usize) -> StorageError {
        self.corrupt_page(
            page.id,
            format!("has an entry {index} that does not lie in it"),
        )
    }
}

fn element(page: &Page, index: usize) -> Option<Element<'_>> {
    let at = HEADER_BYTES + index * ELEMENT_BYTES;
    let flags = u32_at(&page.bytes, at)?;
    let begin = at.checked_add(u32_at(&page.bytes, at + 4)? as usize)?;
    let middle = begin.checked_add(u32_at(&page.bytes, at + 8)? as usize)?;
    let end = middle.checked_add(u32_at(&page.bytes, at + 12)? as usize)?;
    let after = HEADER_BYTES + usize::from(page.header.count) * ELEMENT_BYTES;
    (begin >= after).then_some(Element {
        is_bucket: flags & IS_BUCKET != 0,
        key: page.bytes.get(begin..middle)?,
        value: page.bytes.get(middle..end)?,
    })
}

fn branch_element(page: &Page, index: usize) -> Option<(&[u8], u64)> {
    let at = HEADER_BYTES + index * ELEMENT_BYTES;
    let begin = at.checked_add(u32_at(&page.bytes, at)? as usize)?;
    let end = begin.checked_add(u32_at(&page.bytes, at + 4)? as usize)?;
    let after = HEADER_BYTES + usize::from(page.header.count) * ELEMENT_BYTES;
    let key = page.bytes.get(begin..end).filter(|_| begin >= after)?;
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
            return Err("has a key below the one that its branch names");
        }

        let last = self.last.get_or_insert_default();
        last.clear();
        last.extend_from_slice(key);
        Ok(())
    }
}

/// Returns the valid meta page with the higher transaction id.
fn find_meta(source: &impl ReadAt, name: &str, bytes: u64) -> Result<Meta, StorageError> {
    let first = read_meta(source, name, bytes, 0);
    let page_bytes = match &first {
        Ok(meta) => vec![meta.page_bytes],
        Err(_) => page_sizes().collect(),
    };
    let seconds = page_bytes
        .into_iter()
        .map(|at| read_meta(source, name, bytes, at));
    let second = seconds
        .reduce(|a, b| a.or(b))
        .unwrap_or(Err("it is too short"));
    match (first, second) {
        (Ok(a), Ok(b)) => Ok(if b.txid > a.txid { b } else { a }),
        (Ok(meta), Err(_)) | (Err(_), Ok(meta)) => Ok(meta),
        (Err(first), Err(second)) => {
            let what = format!(
                "neither of its two meta pages can be used (the first: {first}; the second: {second}): it is no database \
                 of etcd, or damaged"
            );
            Err(corrupt(name, what))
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
        return Err("the file is too short for it");
    }

    read_at(source, name, at, &mut page).map_err(|_| "it cannot be read")?;
    let meta = Meta::read(&page)?;
    if !meta.page_bytes.is_power_of_two()
        || !(PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&meta.page_bytes)
    {
        return Err("its page size is none");
    }

    let end = meta.pages.checked_mul(meta.page_bytes);
    if meta.pages < 3 || end.is_none_or(|end| end > bytes) {
        return Err("the file is shorter than it says");
    }

    Ok(meta)
}
