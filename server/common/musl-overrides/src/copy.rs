//! Replaces musl's `memcpy` and `memmove` for x86-64. They use a `rep` instruction for every length, which takes longer to
//! start than most of our copies take to finish.
//!
//! This is assembly, because unoptimized Rust calls `memcpy` for its own moves, and because the startup code may call it
//! before relocations are applied. It needs only SSE2, which every x86-64 processor has.

#![expect(unsafe_code, reason = "implements functions of the C library")]

use core::arch::naked_asm;

/// Length from which `rep movsb` is faster than a loop.
const LONG_BYTES: usize = 1024;

/// Both functions must be replaced together: musl's `memmove` would link the object file of its `memcpy`.
///
/// # Safety
/// The same as for [`memmove`].
#[cfg_attr(target_env = "musl", unsafe(no_mangle))]
#[unsafe(naked)]
unsafe extern "C" fn memcpy(target: *mut u8, source: *const u8, length: usize) -> *mut u8 {
    naked_asm!("jmp {}", sym memmove)
}

/// Copies between ranges that may overlap, and returns `target`.
///
/// A length between one and two blocks is covered by its first and its last block. Both are loaded before anything is
/// stored, so an overlap does not matter to them.
///
/// # Safety
/// `source` must be valid for reads of `length` bytes, and `target` for writes.
#[cfg_attr(target_env = "musl", unsafe(no_mangle))]
#[unsafe(naked)]
unsafe extern "C" fn memmove(target: *mut u8, source: *const u8, length: usize) -> *mut u8 {
    naked_asm!(
        "
        # The target is in rdi, the source in rsi, and the length in rdx.
        mov rax, rdi
        cmp rdx, 16
        jb .Lbelow_16
        movups xmm0, [rsi]
        movups xmm1, [rsi + rdx - 16]
        cmp rdx, 32
        jbe .Lstore_ends_of_16
        movups xmm2, [rsi + 16]
        movups xmm3, [rsi + rdx - 32]
        cmp rdx, 64
        jbe .Lstore_ends_of_32

        # If the target begins inside the source, a forward copy would overwrite unread bytes.
        mov rcx, rdi
        sub rcx, rsi
        cmp rcx, rdx
        jb .Lbackward
        cmp rdx, {long_bytes}
        jb .Lforward
        # `rep movsb` copies single bytes if the ranges are less than a cache line apart.
        cmp rcx, -64
        ja .Lforward
        mov rcx, rdx
        rep movsb
        ret

    .Lbackward:
        lea rcx, [rdx - 64]
    .Lprevious_block:
        movups xmm4, [rsi + rcx]
        movups xmm5, [rsi + rcx + 16]
        movups [rdi + rcx], xmm4
        movups [rdi + rcx + 16], xmm5
        sub rcx, 32
        ja .Lprevious_block
        jmp .Lstore_ends_of_32

    .Lforward:
        mov ecx, 64
    .Lnext_block:
        movups xmm4, [rsi + rcx - 32]
        movups xmm5, [rsi + rcx - 16]
        movups [rdi + rcx - 32], xmm4
        movups [rdi + rcx - 16], xmm5
        add rcx, 32
        cmp rcx, rdx
        jb .Lnext_block

    .Lstore_ends_of_32:
        movups [rdi + 16], xmm2
        movups [rdi + rdx - 32], xmm3
    .Lstore_ends_of_16:
        movups [rdi], xmm0
        movups [rdi + rdx - 16], xmm1
        ret

    .Lbelow_16:
        cmp edx, 8
        jb .Lbelow_8
        mov rcx, [rsi]
        mov rsi, [rsi + rdx - 8]
        mov [rdi], rcx
        mov [rdi + rdx - 8], rsi
        ret

    .Lbelow_8:
        cmp edx, 4
        jb .Lbelow_4
        mov ecx, [rsi]
        mov esi, [rsi + rdx - 4]
        mov [rdi], ecx
        mov [rdi + rdx - 4], esi
        ret

    .Lbelow_4:
        cmp edx, 1
        jb .Ldone
        movzx ecx, byte ptr [rsi]
        je .Lstore_first_byte
        movzx esi, word ptr [rsi + rdx - 2]
        mov [rdi + rdx - 2], si
    .Lstore_first_byte:
        mov [rdi], cl
    .Ldone:
        ret
        ",
        long_bytes = const LONG_BYTES,
    )
}

#[cfg(test)]
mod tests {
    use core::{array, ptr};

    use libc::{MAP_ANONYMOUS, MAP_FAILED, MAP_PRIVATE, PROT_NONE, PROT_READ, PROT_WRITE};

    use super::{LONG_BYTES, memcpy, memmove};

    const PAGE_BYTES: usize = 4096;
    /// Reaches each case, with every remainder of a block.
    const LENGTH_MAX: usize = LONG_BYTES + 64;

    #[test]
    fn copies_every_length_alignment_and_overlap() {
        let mut random = fastrand::Rng::with_seed(1);
        let original: [u8; PAGE_BYTES] = array::from_fn(|_| random.u8(..));

        let check = |to: usize, from: usize, length: usize| {
            let mut buffer = original;
            let (before, rest) = original.split_at(to);
            let expected = &original[from..from + length];
            let after = &rest[length..];

            // SAFETY: the slices above show that both ranges are inside the buffer.
            unsafe {
                let start = buffer.as_mut_ptr();
                assert_eq!(
                    memmove(start.add(to), start.add(from), length),
                    start.add(to)
                );
            }

            let parts = [
                &buffer[..to],
                &buffer[to..to + length],
                &buffer[to + length..],
            ];
            assert!(
                parts == [before, expected, after],
                "{length} bytes from {from} to {to}"
            );
        };

        for length in 0..=LENGTH_MAX {
            for distance in 0..=length + 1 {
                check(64, 64 + distance, length);
                check(64 + distance, 64, length);
            }

            for to in 0..32 {
                for from in 0..32 {
                    check(to, from, length);
                    check(to, PAGE_BYTES / 2 + from, length);
                }
            }
        }
    }

    /// A stray read would not change the result, so this lets it crash the test.
    #[test]
    fn touches_nothing_outside_the_ranges() {
        // SAFETY: each copy stays inside the middle page of a new mapping, which nothing else uses.
        unsafe {
            let flags = MAP_PRIVATE | MAP_ANONYMOUS;
            let pages = libc::mmap(ptr::null_mut(), 3 * PAGE_BYTES, PROT_NONE, flags, -1, 0);
            assert_ne!(pages, MAP_FAILED);
            let page = pages.byte_add(PAGE_BYTES);
            assert_eq!(libc::mprotect(page, PAGE_BYTES, PROT_READ | PROT_WRITE), 0);

            for length in 0..=PAGE_BYTES {
                let first = page.cast::<u8>();
                let last = first.add(PAGE_BYTES - length);
                for (target, source) in [(first, last), (last, first), (first, first), (last, last)]
                {
                    assert_eq!(memcpy(target, source, length), target);
                }
            }
        }
    }
}
