//! Rejects an unsupported host before its first compile error, which could come minutes later and would not say why.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");

    let host = std::env::var("HOST").expect("cargo sets HOST");
    if !host.contains("-linux-gnu") {
        println!(
            "cargo::error=kvorum can be built only on Linux with glibc, and this toolchain is for {host}. To try it \
             with Docker, see assets/manual/laptop.md. To build packages, use a Linux container or virtual machine, such \
             as Debian. They also run on Linux with musl."
        );
    }
}
