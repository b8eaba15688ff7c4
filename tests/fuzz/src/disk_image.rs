//! Disk images: valid files on an in-memory disk, which an input corrupts before they are opened.

use kvorum_storage::{Disk as _, MemDisk, OpenMode};

use crate::input::Input;

/// Names and contents.
pub(crate) type Files = Vec<(String, Vec<u8>)>;

/// Maximum file size, so that the memory limit measures the code under test and not the image.
const FILE_BYTES_MAX: usize = 8 << 20;

/// Returns a disk with these files, fully synced.
pub(crate) fn disk_with_files(files: &Files) -> MemDisk {
    let disk = MemDisk::new();
    for (name, bytes) in files {
        let file = disk.open(name, OpenMode::New).expect("unique file names");
        file.write_at(0, bytes).expect("in-memory I/O");
        file.sync().expect("in-memory I/O");
    }
    disk.sync_dir().expect("in-memory I/O");
    disk
}

/// Applies one corruption. The input selects the file, the kind and the position.
pub(crate) fn corrupt(files: &mut Files, input: &mut Input<'_>) {
    if files.is_empty() {
        return;
    }

    let kind = input.u8() % 9;
    let chosen = usize::from(input.u8()) % files.len();
    let offset = usize::from(input.u16()) << 8 | usize::from(input.u8());
    let count = usize::from(input.u16());
    match kind {
        7 => {
            files.swap_remove(chosen);
        }
        8 => {
            // Replace a file's content with that of another.
            let other = count % files.len();
            if chosen != other {
                let bytes = files[chosen].1.clone();
                files[other].1 = bytes;
            }
        }
        _ => change(files, chosen, kind, offset, count, input),
    }
}

fn change(
    files: &mut Files,
    chosen: usize,
    kind: u8,
    offset: usize,
    count: usize,
    input: &mut Input<'_>,
) {
    let from = files.get(count % files.len()).map(|file| file.1.clone());
    let Some((_, bytes)) = files.get_mut(chosen) else {
        return;
    };

    let offset = offset % bytes.len().max(1);
    match kind {
        0 => {
            if let Some(byte) = bytes.get_mut(offset) {
                *byte ^= 1 << (count & 7);
            }
        }
        1 => overwrite(bytes, offset, input.piece()),
        2 => bytes.truncate(offset),
        3 => {
            let zeros = vec![0; count];
            overwrite(bytes, offset, &zeros);
        }
        // A misdirected write: a block of any file overwrites another block.
        4 => {
            let to = offset / BLOCK * BLOCK;
            let block = usize::from(input.u8()) * BLOCK;
            let end = from
                .as_ref()
                .map_or(0, |from| from.len().min(block + BLOCK));
            let piece = from.as_ref().and_then(|from| from.get(block..end));
            overwrite(bytes, to, piece.unwrap_or_default());
        }
        5 => {
            let longer = (bytes.len() + count).min(FILE_BYTES_MAX);
            bytes.resize(longer, input.u8());
        }
        _ => {
            let end = (offset + count).min(bytes.len());
            bytes.drain(offset.min(end)..end);
        }
    }
}

const BLOCK: usize = 4096;

/// Overwrites bytes at `offset` without extending the file.
pub(crate) fn overwrite(bytes: &mut [u8], offset: usize, piece: &[u8]) {
    for (byte, new) in bytes.iter_mut().skip(offset).zip(piece) {
        *byte = *new;
    }
}
