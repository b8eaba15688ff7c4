//! Writes a bbolt file sequentially, from the leaves up.
//!
//! The pairs of a bucket are added in key order. Full pages are written immediately, so that memory holds only
//! one page per tree level. The two meta pages at the front contain the root and the file length and are written last;
//! without them, the file is not a valid bbolt file.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use kvorum_storage::DiskFile;
use kvorum_storage::StorageError;

use super::page::{
    BRANCH, ELEMENT_BYTES, HEADER_BYTES, Header, IS_BUCKET, KEY_BYTES_MAX, LEAF, Meta, PAGE_BYTES,
};

/// Size of the write buffer in bytes.
const BUFFER_BYTES: usize = 1 << 20;
/// First data page. Pages 0 and 1 are the meta pages.
const FIRST_PAGE: u64 = 2;
/// Transaction ID of the first meta page. The second uses the previous ID, so any number above 1 works.
const TXID: u64 = 2;

/// Writer of a bbolt file.
#[derive(Debug)]
pub struct BoltWriter {
    out: PageWriter,
    /// Names and root pages of the completed buckets.
    roots: Vec<(Vec<u8>, u64)>,
}

/// Writer of one bucket.
#[derive(Debug)]
pub struct BucketWriter<'a> {
    file: &'a mut BoltWriter,
    name: Vec<u8>,
    tree: BucketTree,
}

impl BoltWriter {
    /// Creates a writer for an empty file. `path` is used in error messages only.
    #[must_use]
    pub fn new(file: Arc<dyn DiskFile>, path: PathBuf) -> Self {
        Self {
            out: PageWriter {
                file,
                path,
                buffer: Vec::with_capacity(BUFFER_BYTES + PAGE_BYTES),
                next: FIRST_PAGE,
            },
            roots: Vec::new(),
        }
    }

    /// Starts a bucket. Its pairs must be added in ascending key order.
    pub fn bucket(&mut self, name: &[u8]) -> BucketWriter<'_> {
        BucketWriter {
            file: self,
            name: name.to_vec(),
            tree: BucketTree::default(),
        }
    }

    /// Appends a pair to a bucket. The pages of several buckets may alternate.
    pub(super) fn put(
        &mut self,
        tree: &mut BucketTree,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), StorageError> {
        tree.put(&mut self.out, key, value, 0)
    }

    pub(super) fn finish_bucket(
        &mut self,
        name: &[u8],
        tree: BucketTree,
    ) -> Result<(), StorageError> {
        let root = tree.finish(&mut self.out)?;
        self.roots.push((name.to_vec(), root));
        Ok(())
    }

    /// Returns the total size of the pages so far in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.out.bytes()
    }

    /// Writes the list of buckets and the meta pages. Returns the length of the file in bytes.
    ///
    /// # Errors
    /// Returns an error if a write fails or two buckets have the same name.
    pub fn finish(mut self) -> Result<u64, StorageError> {
        self.roots.sort_unstable();
        let mut tree = BucketTree::default();
        for (name, root) in &self.roots {
            let mut value = root.to_le_bytes().to_vec();
            value.extend_from_slice(&0u64.to_le_bytes());
            tree.put(&mut self.out, name, &value, IS_BUCKET)?;
        }

        let root = tree.finish(&mut self.out)?;
        self.out.flush()?;
        let pages = self.out.next;
        for (id, txid) in [(0, TXID), (1, TXID - 1)] {
            let meta = Meta {
                page_bytes: PAGE_BYTES as u64,
                root,
                pages,
                txid,
            };
            let mut page = meta.write(id);
            page.resize(PAGE_BYTES, 0);
            self.out.write_at(id * PAGE_BYTES as u64, &page)?;
        }

        Ok(self.out.bytes())
    }
}

impl BucketWriter<'_> {
    /// Appends a pair.
    ///
    /// # Errors
    /// Returns an error if the write fails, or the key is empty, longer than 32 KiB or not above the previous one.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        self.file.put(&mut self.tree, key, value)
    }

    /// Completes the bucket.
    pub fn finish(self) -> Result<(), StorageError> {
        self.file.finish_bucket(&self.name, self.tree)
    }
}

/// Appends pages with ascending IDs.
#[derive(Debug)]
struct PageWriter {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    buffer: Vec<u8>,
    /// ID of the next page.
    next: u64,
}

impl PageWriter {
    fn bytes(&self) -> u64 {
        self.next * PAGE_BYTES as u64
    }

    /// Appends a page with this content after its header. Returns the page ID.
    fn page(&mut self, flags: u16, count: usize, parts: &[&[u8]]) -> Result<u64, StorageError> {
        let length = HEADER_BYTES + parts.iter().map(|part| part.len()).sum::<usize>();
        let pages = length.div_ceil(PAGE_BYTES);
        let numbers = u16::try_from(count).ok().zip(u32::try_from(pages - 1).ok());
        let Some((count, overflow)) = numbers else {
            return Err(StorageError::OutOfOrder(
                "snapshot page is too large".into(),
            ));
        };

        let id = self.next;
        let header = Header {
            id,
            flags,
            count,
            overflow,
        };
        header.write(&mut self.buffer);
        parts
            .iter()
            .for_each(|part| self.buffer.extend_from_slice(part));

        let filled = self.buffer.len() + pages * PAGE_BYTES - length;
        self.buffer.resize(filled, 0);
        self.next += pages as u64;
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush()?;
        }

        Ok(id)
    }

    fn flush(&mut self) -> Result<(), StorageError> {
        let offset = self.bytes() - self.buffer.len() as u64;
        self.write_at(offset, &self.buffer)?;
        self.buffer.clear();
        // Free the memory of an exceptionally large value.
        self.buffer.shrink_to(BUFFER_BYTES + PAGE_BYTES);
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        let written = self.file.write_at(offset, bytes);
        written.map_err(|e: io::Error| StorageError::io(&self.path, "write", e))
    }
}

/// First key and ID of a page, as stored in its parent.
type Child = (Vec<u8>, u64);

/// Tree of one bucket, under construction.
#[derive(Debug, Default)]
pub(super) struct BucketTree {
    leaf: Leaf,
    levels: Vec<Branch>,
    last: Vec<u8>,
}

impl BucketTree {
    fn put(
        &mut self,
        out: &mut PageWriter,
        key: &[u8],
        value: &[u8],
        flags: u32,
    ) -> Result<(), StorageError> {
        if key.is_empty() || key.len() > KEY_BYTES_MAX || key <= self.last.as_slice() {
            let reason = format!(
                "snapshot key of {} bytes is invalid or out of order",
                key.len()
            );
            return Err(StorageError::OutOfOrder(reason));
        }

        if !self.leaf.has_space(key, value) {
            let child = self.leaf.write(out)?;
            self.add_child(out, 0, child)?;
        }

        self.leaf.add(key, value, flags)?;
        self.last.clear();
        self.last.extend_from_slice(key);
        Ok(())
    }

    /// Adds a page to the branch one level up, which may in turn complete a page of that level.
    fn add_child(
        &mut self,
        out: &mut PageWriter,
        level: usize,
        child: Child,
    ) -> Result<(), StorageError> {
        if self.levels.len() == level {
            self.levels.push(Branch::default());
        }

        let full = match self.levels.get_mut(level) {
            Some(branch) => branch.add(out, child)?,
            None => None,
        };
        match full {
            Some(page) => self.add_child(out, level + 1, page),
            None => Ok(()),
        }
    }

    /// Writes the remaining pages and returns the root page.
    fn finish(mut self, out: &mut PageWriter) -> Result<u64, StorageError> {
        let (key, id) = self.leaf.write(out)?;
        if self.levels.is_empty() {
            return Ok(id);
        }

        self.add_child(out, 0, (key, id))?;
        let mut level = 0;
        loop {
            let branch = self.levels.get_mut(level).map(std::mem::take);
            let pages = branch.unwrap_or_default().finish(out)?;
            let is_top = level + 1 == self.levels.len();
            match pages.as_slice() {
                [(_, root)] if is_top => return Ok(*root),
                _ => {}
            }

            for page in pages {
                self.add_child(out, level + 1, page)?;
            }
            level += 1;
        }
    }
}

/// Leaf page under construction.
#[derive(Debug, Default)]
struct Leaf {
    elements: Vec<(u32, u32, u32)>,
    content: Vec<u8>,
    first: Vec<u8>,
}

impl Leaf {
    /// Returns `true` if the pair belongs in this page: it fits, or it is the first one, which gets as many overflow
    /// pages as it needs.
    fn has_space(&self, key: &[u8], value: &[u8]) -> bool {
        let elements = (self.elements.len() + 1) * ELEMENT_BYTES;
        let length = HEADER_BYTES + elements + self.content.len() + key.len() + value.len();
        self.elements.is_empty() || length <= PAGE_BYTES
    }

    fn add(&mut self, key: &[u8], value: &[u8], flags: u32) -> Result<(), StorageError> {
        let lengths = u32::try_from(key.len())
            .ok()
            .zip(u32::try_from(value.len()).ok());
        let Some((key_bytes, value_bytes)) = lengths else {
            return Err(StorageError::OutOfOrder(
                "a value is too large for a snapshot".into(),
            ));
        };

        if self.elements.is_empty() {
            self.first = key.to_vec();
        }
        self.elements.push((flags, key_bytes, value_bytes));
        self.content.extend_from_slice(key);
        self.content.extend_from_slice(value);
        Ok(())
    }

    fn write(&mut self, out: &mut PageWriter) -> Result<Child, StorageError> {
        let mut table = Vec::with_capacity(self.elements.len() * ELEMENT_BYTES);
        // Offsets are relative to each element: one element less to skip, plus the content of the previous ones.
        let mut offset = (self.elements.len() * ELEMENT_BYTES) as u32;
        for (flags, key_bytes, value_bytes) in &self.elements {
            for number in [*flags, offset, *key_bytes, *value_bytes] {
                table.extend_from_slice(&number.to_le_bytes());
            }
            offset = offset.wrapping_add(key_bytes + value_bytes) - ELEMENT_BYTES as u32;
        }

        let id = out.page(LEAF, self.elements.len(), &[&table, &self.content])?;
        self.elements.clear();
        self.content.clear();
        self.content.shrink_to(PAGE_BYTES);
        Ok((std::mem::take(&mut self.first), id))
    }
}

/// Branch page under construction. bbolt panics when it merges away the only child of a branch, so the last two
/// children are held back until it is known that more follow.
#[derive(Debug, Default)]
struct Branch {
    children: Vec<Child>,
}

/// Minimum number of children of a branch page.
const CHILDREN_MIN: usize = 2;

impl Branch {
    fn add(&mut self, out: &mut PageWriter, child: Child) -> Result<Option<Child>, StorageError> {
        self.children.push(child);
        let fitting = self.count_fitting();
        if self.children.len() >= fitting + CHILDREN_MIN {
            return self.write(out, fitting).map(Some);
        }
        Ok(None)
    }

    /// Returns the number of leading children that form one page, at least `CHILDREN_MIN`.
    fn count_fitting(&self) -> usize {
        let mut length = HEADER_BYTES;
        let within = self.children.iter().take_while(|(key, _)| {
            length += ELEMENT_BYTES + key.len();
            length <= PAGE_BYTES
        });
        within.count().max(CHILDREN_MIN)
    }

    fn finish(mut self, out: &mut PageWriter) -> Result<Vec<Child>, StorageError> {
        let mut pages = Vec::new();
        let count = self.children.len();
        if self.count_fitting() < count && count >= 2 * CHILDREN_MIN {
            pages.push(self.write(out, count - CHILDREN_MIN)?);
        }
        let rest = self.children.len();
        pages.push(self.write(out, rest)?);
        Ok(pages)
    }

    fn write(&mut self, out: &mut PageWriter, count: usize) -> Result<Child, StorageError> {
        let children: Vec<Child> = self.children.drain(..count).collect();
        let mut table = Vec::with_capacity(count * ELEMENT_BYTES);
        let mut content = Vec::new();
        for (number, (key, id)) in children.iter().enumerate() {
            let offset = (count - number) * ELEMENT_BYTES + content.len();
            table.extend_from_slice(&(offset as u32).to_le_bytes());
            table.extend_from_slice(&(key.len() as u32).to_le_bytes());
            table.extend_from_slice(&id.to_le_bytes());
            content.extend_from_slice(key);
        }

        let id = out.page(BRANCH, count, &[&table, &content])?;
        let first = children.into_iter().next().unwrap_or_default();
        Ok((first.0, id))
    }
}
