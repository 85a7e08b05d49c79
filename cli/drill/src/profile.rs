//! How this program was compiled. The speed of an unoptimised build says nothing about the product.

/// Whether the compiler has optimised this program, as `cargo build --release` does.
pub(crate) fn is_optimised() -> bool {
    !matches!(env!("OPT_LEVEL"), "0" | "1")
}
