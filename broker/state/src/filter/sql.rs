//! SQL92 expressions over message properties, parsed and evaluated as RocketMQ's engine does.
//!
//! ```text
//! text --> token --> parser (grammar, what may be compared, bounds) --> Expr + names of its properties
//!                                                                          |
//! property string of a record --> one scan: a slot for each name --> evaluate (three-valued) --> TRUE or not
//! ```
//! Operators, from lowest to highest precedence: `OR`; `AND`; `=` `<>` `IS [NOT] NULL`; `>` `>=`
//! `<` `<=` `[NOT] BETWEEN .. AND ..` `[NOT] IN (..)` `[NOT] CONTAINS` `[NOT] STARTSWITH`
//! `[NOT] ENDSWITH`; `NOT` `-` `+`; literals, properties, parentheses. `NOT` binds more tightly
//! than a comparison: `NOT a = 1` means `(NOT a) = 1`. Most users want `NOT (a = 1)`.
//!
//! The same expressions are accepted, and the same messages match, as in RocketMQ 5.4.0
//! (`tests/tests/sql92.rs` compares both), except that:
//! - text after a complete expression is refused; RocketMQ ignores it and reads `a = 1 b = 2` as
//!   `a = 1`;
//! - LedgerMQ limits the size of an expression (see the constants below), and RocketMQ does not;
//! - a property's value counts as a number only if it uses ASCII digits and is not hexadecimal.

mod evaluate;
mod expression;
mod number;
mod parser;
mod token;

use std::fmt;

use ledgermq_protocol::message::properties;
use thiserror::Error;

use evaluate::Value;
use expression::{Expr, ExprDisplay};

/// Longest expression in bytes.
pub const EXPRESSION_LEN_MAX: usize = 8 << 10;

/// Maximum nesting depth, both of parentheses and of the expression tree. A chain of ANDs or of ORs
/// counts as one level.
pub const NESTING_MAX: usize = 64;

/// Maximum number of operands and operators in one expression.
pub const TERMS_MAX: usize = 1_024;

/// Maximum number of items in one IN list.
pub const ITEMS_MAX: usize = 512;

/// Maximum number of distinct properties in one expression. Evaluation keeps a slot for each on the
/// stack.
pub const PROPERTIES_MAX: usize = 32;

/// Why an SQL92 expression is refused. Positions count characters, starting at 1.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SqlError {
    /// The expression is longer than [`EXPRESSION_LEN_MAX`].
    #[error("it has {0} bytes, the limit is {EXPRESSION_LEN_MAX}")]
    TooLong(usize),
    /// The expression is nested deeper than [`NESTING_MAX`].
    #[error("it is nested more than {NESTING_MAX} levels deep")]
    TooDeep,
    /// The expression has more than [`TERMS_MAX`] operands and operators.
    #[error("it has more than {TERMS_MAX} operands and operators")]
    TooManyTerms,
    /// An IN list has more than [`ITEMS_MAX`] items.
    #[error("an IN list has more than {ITEMS_MAX} items")]
    TooManyItems,
    /// The expression names more than [`PROPERTIES_MAX`] distinct properties.
    #[error("it names more than {PROPERTIES_MAX} different properties")]
    TooManyProperties,
    /// The SQL92 expression has a syntax error.
    #[error("at character {at}: expected {expected}, found {found}")]
    Unexpected {
        /// Position of the error in the expression, in characters from 1.
        at: usize,
        /// The text at the position of the error, shortened.
        found: String,
        /// What the parser expected.
        expected: &'static str,
    },
    /// The syntax is valid, but the expression makes no sense.
    #[error("at character {at}: {what}")]
    Meaning {
        /// Position of the error in the expression, in characters from 1.
        at: usize,
        /// Why the expression makes no sense, and what to write instead.
        what: &'static str,
    },
}

/// A compiled SQL92 filter expression.
#[derive(Debug, Clone, PartialEq)]
pub struct SqlFilter {
    root: Expr,
    /// Names of the message properties that the expression uses, in the order of their first use.
    /// [`Expr::Property`] holds an index into this list.
    names: Box<[Box<str>]>,
    /// Number of comparisons that may have to read a whole property value.
    comparisons: usize,
    bytes: usize,
}

impl SqlFilter {
    /// Compiles an expression.
    ///
    /// # Errors
    /// [`SqlError`]: the position of the mistake and what was expected, or the exceeded limit.
    pub fn parse(expression: &str) -> Result<Self, SqlError> {
        if expression.len() > EXPRESSION_LEN_MAX {
            return Err(SqlError::TooLong(expression.len()));
        }
        let parsed = parser::parse(expression)?;
        // All strings in the tree are parts of the expression, so the expression's length bounds
        // their total size.
        let bytes = size_of::<Self>()
            + parsed.terms * size_of::<Expr>()
            + (parsed.items + parsed.names.len()) * size_of::<Box<str>>()
            + expression.len();
        Ok(Self { root: parsed.root, names: parsed.names, comparisons: parsed.comparisons, bytes })
    }

    /// Whether a message with this property string ([`properties`]) matches, that is, whether the
    /// expression is TRUE. FALSE, NULL and a failed comparison (`a > 1` where `a` is `x`) do not
    /// match. Does not allocate.
    pub fn matches(&self, properties: &str) -> bool {
        let mut slots: [Option<&str>; PROPERTIES_MAX] = [None; PROPERTIES_MAX];
        for (name, value) in properties::iter(properties) {
            if let Some(slot) = self.names.iter().position(|known| &**known == name) {
                // If a property occurs twice, the last value wins, as in the clients' property
                // maps.
                slots[slot] = Some(value);
            }
        }
        matches!(evaluate::evaluate(&self.root, &slots), Ok(Value::Bool(true)))
    }

    /// Returns the maximum number of bytes that [`Self::matches`] reads for a property string of
    /// this length. Used to bound the work of a pull.
    pub fn work(&self, properties_len: usize) -> usize {
        properties_len * (1 + self.comparisons)
    }

    /// Returns an upper bound of the filter's memory in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

/// Prints the expression in a canonical, fully parenthesized form. That text compiles to an equal
/// filter, unless the parentheses make it too long or too deep.
impl fmt::Display for SqlFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", ExprDisplay { expr: &self.root, names: &self.names })
    }
}

#[cfg(test)]
mod tests;
