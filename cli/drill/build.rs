//! Passes the optimisation level to this crate, so that the benchmarks and the drills can mark
//! the figures of an unoptimised build.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=OPT_LEVEL={}", std::env::var("OPT_LEVEL").expect("cargo sets it"));
}
