//! The property that must hold for any bytes given as an SQL92 expression and message properties.
//! Checked by the fuzzer (`fuzz/`) and by `filter_corpus.rs`.

use ledgermq_state::filter::sql::{EXPRESSION_LEN_MAX, SqlError, SqlFilter};

/// Maximum length of an error message, which must fit a response's remark.
const ERROR_LEN_MAX: usize = 400;

/// Maximum memory of one compiled expression. A consumer group's memory limit must allow for it.
const BYTES_MAX: usize = 128 << 10;

/// Compiles the text before the first zero byte, and evaluates it on the rest as a property string.
/// The expression must either fail with a short error, or be small, evaluate without a panic and
/// survive printing and parsing.
///
/// # Panics
/// Panics if the error text is too long, or the compiled expression is too large or changes when
/// printed and parsed again.
pub(crate) fn check(bytes: &[u8]) {
    let zero = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
    let expression = String::from_utf8_lossy(&bytes[..zero]);
    let properties = String::from_utf8_lossy(bytes.get(zero + 1..).unwrap_or_default());
    let filter = match SqlFilter::parse(&expression) {
        Ok(filter) => filter,
        Err(error) => {
            assert!(error.to_string().len() <= ERROR_LEN_MAX, "{error}");
            return;
        }
    };
    assert!(expression.len() <= EXPRESSION_LEN_MAX);
    assert!(filter.bytes() + expression.len() <= BYTES_MAX, "{} bytes", filter.bytes());
    assert!(filter.work(properties.len()) >= properties.len());
    let matches = filter.matches(&properties);
    let printed = filter.to_string();
    match SqlFilter::parse(&printed) {
        Ok(again) => {
            assert_eq!(again.to_string(), printed, "read as another expression");
            assert_eq!(again.matches(&properties), matches, "{printed}");
        }
        // Printing adds parentheses, so the printed expression may exceed the length or nesting
        // limit.
        Err(SqlError::TooLong(_) | SqlError::TooDeep) => {}
        Err(error) => panic!("{printed}: {error}"),
    }
}
