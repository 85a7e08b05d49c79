//! Passes the optimisation level to this crate, so that `ledgermq bench` can warn about an
//! unoptimised build.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=OPT_LEVEL={}", std::env::var("OPT_LEVEL").expect("cargo sets it"));
}
