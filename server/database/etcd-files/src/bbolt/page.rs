//! Page format of a bbolt file. All numbers are little-endian.
//!
//! | bytes | page header |
//! |---|---|
//! | 8 | ID |
//! | 2 | flags |
//! | 2 | number of elements |
//! | 4 | number of overflow pages |

/// Page size of written files. The reader accepts any power of two from 512 to 65,536, as etcd uses the page size of
/// its host.
pub(super) const PAGE_BYTES: usize = 4096;
pub(super) const PAGE_BYTES_MIN: u64 = 512;
pub(super) const PAGE_BYTES_MAX: u64 = 65_536;

pub(super) const HEADER_BYTES: usize = 16;
pub(super) const ELEMENT_BYTES: usize = 16;
/// Size of a bucket header in the leaf of its parent: root page and sequence.
pub(super) const BUCKET_BYTES: usize = 16;

pub(super) const BRANCH: u16 = 0x01;
pub(super) const LEAF: u16 = 0x02;
pub(super) const META: u16 = 0x04;

/// Flag of a leaf element whose value is a bucket.
pub(super) const IS_BUCKET: u32 = 1;

/// Maximum key length of bbolt.
pub(super) const KEY_BYTES_MAX: usize = 32_768;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// Marks a file without a free list. bbolt then determines the free pages by a scan.
const NO_FREELIST: u64 = u64::MAX;
const META_BYTES: usize = 64;
const CHECKED_BYTES: usize = META_BYTES - 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) id: u64,
    pub(super) flags: u16,
    pub(super) count: u16,
    pub(super) overflow: u32,
}

impl Header {
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.id.to_le_bytes());
        out.extend_from_slice(&self.flags.to_le_bytes());
        out.extend_from_slice(&self.count.to_le_bytes());
        out.extend_from_slice(&self.overflow.to_le_bytes());
    }

    pub(super) fn read(page: &[u8]) -> Option<Self> {
        Some(Self {
            id: u64_at(page, 0)?,
            flags: u16_at(page, 8)?,
            count: u16_at(page, 10)?,
            overflow: u32_at(page, 12)?,
        })
    }
}

/// Content of a meta page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Meta {
    pub(super) page_bytes: u64,
    /// Root page of the tree that lists the buckets.
    pub(super) root: u64,
    /// Number of pages.
    pub(super) pages: u64,
    pub(super) txid: u64,
}

impl Meta {
    /// Encodes the page, without the padding.
    pub(super) fn write(&self, id: u64) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER_BYTES + META_BYTES);
        let header = Header {
            id,
            flags: META,
            count: 0,
            overflow: 0,
        };
        header.write(&mut out);
        out.extend_from_slice(&MAGIC.to_le_bytes());
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.extend_from_slice(&u32::try_from(self.page_bytes).unwrap_or(0).to_le_bytes());
        out.extend_from_slice(&0u32.to_le_bytes());
        for number in [self.root, 0, NO_FREELIST, self.pages, self.txid] {
            out.extend_from_slice(&number.to_le_bytes());
        }

        let sum = fnv1a(out.get(HEADER_BYTES..).unwrap_or_default());
        out.extend_from_slice(&sum.to_le_bytes());
        out
    }

    /// Decodes a meta page from its first bytes.
    pub(super) fn read(page: &[u8]) -> Result<Self, &'static str> {
        Self::parse(page).unwrap_or(Err("truncated"))
    }

    fn parse(page: &[u8]) -> Option<Result<Self, &'static str>> {
        let body = page.get(HEADER_BYTES..HEADER_BYTES + META_BYTES)?;
        let flags = Header::read(page)?.flags;
        let defect = if u32_at(body, 0)? != MAGIC {
            Some("bad magic")
        } else if u32_at(body, 4)? != VERSION {
            Some("unsupported format version")
        } else if u64_at(body, CHECKED_BYTES)? != fnv1a(body.get(..CHECKED_BYTES)?) {
            Some("checksum mismatch")
        } else if flags & META == 0 {
            Some("not a meta page")
        } else {
            None
        };
        Some(defect.map_or(
            Ok(Self {
                page_bytes: u64::from(u32_at(body, 8)?),
                root: u64_at(body, 16)?,
                pages: u64_at(body, 40)?,
                txid: u64_at(body, 48)?,
            }),
            Err,
        ))
    }
}

/// 64-bit FNV-1a hash.
fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}

fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at.checked_add(N)?)?.try_into().ok()
}

pub(super) fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    bytes_at(bytes, at).map(u16::from_le_bytes)
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes_at(bytes, at).map(u32::from_le_bytes)
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes_at(bytes, at).map(u64::from_le_bytes)
}
