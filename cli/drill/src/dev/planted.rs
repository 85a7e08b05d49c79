//! The option that chooses a planted bug.

/// Looks up a planted bug by its command-line name. Planted bugs are deliberate defects that can be
/// enabled to check that the tests detect them.
pub fn parse_bug(name: &str) -> Result<&'static str, String> {
    let names = ledgermq_state::plant::names();
    let known = names.iter().copied().find(|known| *known == name);
    known.ok_or_else(|| format!("no such planted bug; there are {}", names.join(", ")))
}
