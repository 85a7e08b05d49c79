//! "Did you mean" suggestions: finds the known name that is closest to a mistyped one.

/// Minimum similarity for a suggestion, 0 to 1. A less similar name would mislead.
const SIMILARITY_MIN: f64 = 0.8;

/// Returns a key in lower case, without the marks between its words.
pub(crate) fn letters(key: &str) -> String {
    key.replace(['_', '-'], "").to_lowercase()
}

/// Returns the known name that is most similar to `wrong`, if any is similar enough.
pub fn nearest<'a>(wrong: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let wrong = wrong.to_lowercase();
    let rated = known.into_iter().map(|name| (strsim::jaro(&wrong, &name.to_lowercase()), name));
    let best = rated.max_by(|a, b| a.0.total_cmp(&b.0));
    best.filter(|(similarity, _)| *similarity >= SIMILARITY_MIN).map(|(_, name)| name)
}

/// Appends a suggestion to an error text if it is about an unknown key or value in a file.
pub fn with_suggestion(error: String) -> String {
    match suggestion(&error) {
        Some(name) => format!("{}\ndid you mean `{name}`?", error.trim_end()),
        None => error,
    }
}

/// Finds a suggestion by parsing serde's error text, the only source of the known keys: "unknown
/// field `a`, expected one of `b`, `c`".
fn suggestion(error: &str) -> Option<&str> {
    let (_, rest) = error.rsplit_once("unknown field `").or_else(|| error.rsplit_once("unknown variant `"))?;
    let mut quoted = rest.lines().next()?.split('`').step_by(2);
    nearest(quoted.next()?, quoted)
}

#[cfg(test)]
mod tests {
    use ledgermq_bootstrap::config::BrokerConfig;

    use super::*;

    /// A mistyped config key must get a suggestion. The test uses serde's real error texts, because
    /// their wording may change.
    #[test]
    fn a_wrong_key_of_a_file_gets_the_nearest_one() {
        for (text, meant) in [
            ("retension_ms = 1", Some("retention_ms")),
            ("retentionBytes = 1", Some("retention_bytes")),
            ("[limits]\nidel_ms = 1", Some("idle_ms")),
            ("flush = 'asinc'", Some("async")),
            ("foo = 1", None),
            ("node_id = 'x'", None),
        ] {
            let error = toml::from_str::<BrokerConfig>(text).unwrap_err().to_string();
            assert_eq!(suggestion(&error), meant, "{error}");
        }
    }
}
