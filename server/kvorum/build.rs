//! Packs the relocations of the static binary, which saves 2 MB. A linker before binutils 2.38 ignores the option.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");

    // Only this target is position-independent and has its own startup code. An old glibc cannot read the packed format.
    if std::env::var("TARGET").is_ok_and(|target| target == "x86_64-unknown-linux-musl") {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}
