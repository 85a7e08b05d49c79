//! A consumer's compiled subscription filter: tags, or an SQL92 expression over message properties.
//!
//! ```text
//! heartbeat, pull header --> Filter::parse --> kept with the group's subscription
//!                                                |
//! handler/pull:  unit of the ConsumeQueue --> passes_unit (tag hash) --> stored record
//!                --> SqlFilter::matches (its properties)
//! ```
//! This module knows neither consumer groups nor the log. A tag filter needs only the ConsumeQueue
//! entry; SQL92 needs the record.

pub mod sql;

use std::sync::Arc;

use ledgermq_protocol::heartbeat::{TYPE_SQL92, TYPE_TAG};
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::tags::{TagError, TagFilter, tags_code};
use thiserror::Error;

use sql::{SqlError, SqlFilter};

/// Maximum number of characters of an unknown expression type that the error quotes.
const TYPE_SHOWN_MAX: usize = 32;

/// Why a filter expression is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FilterError {
    /// The tag expression is invalid.
    #[error("tag expression: {0}")]
    Tags(#[from] TagError),
    /// The SQL92 expression is invalid.
    #[error("SQL92 expression: {0}")]
    Sql(#[from] SqlError),
    /// The filter expression's type is neither TAG nor SQL92.
    #[error("expression type {0:?} is not known: use {TYPE_TAG} or {TYPE_SQL92}")]
    Type(String),
}

/// Which messages a consumer wants.
#[derive(Debug, Clone, PartialEq)]
pub enum Filter {
    /// Selects messages by tag.
    Tags(TagFilter),
    /// Selects messages by an SQL92 expression over their properties.
    Sql(SqlFilter),
}

impl Filter {
    /// Compiles an expression of the type that the client names. An empty type means tags.
    ///
    /// # Errors
    /// [`FilterError`], with a message for the author of the expression.
    pub fn parse(expression_type: &str, expression: &str) -> Result<Self, FilterError> {
        match expression_type {
            "" | TYPE_TAG => Ok(Filter::Tags(TagFilter::parse(expression)?)),
            TYPE_SQL92 => Ok(Filter::Sql(SqlFilter::parse(expression)?)),
            other => Err(FilterError::Type(other.chars().take(TYPE_SHOWN_MAX).collect())),
        }
    }

    /// Whether a message with this tag hash may match the filter. False means that it certainly
    /// does not.
    pub fn passes_unit(&self, tags_code: i64) -> bool {
        match self {
            Filter::Tags(tags) => tags.matches(tags_code),
            Filter::Sql(_) => true,
        }
    }

    /// Whether the message with these properties matches.
    pub fn matches(&self, properties: &str) -> bool {
        match self {
            Filter::Tags(tags) => tags.matches(tags_code(properties::get(properties, name::TAGS))),
            Filter::Sql(sql) => sql.matches(properties),
        }
    }

    /// Returns only the part of the filter that checks tag hashes ([`Self::passes_unit`]). Waiting
    /// long polls keep just this part, because a compiled SQL92 expression can be many times larger
    /// than its text.
    pub fn for_units(self: &Arc<Self>) -> Arc<Self> {
        match **self {
            Filter::Tags(_) => Arc::clone(self),
            Filter::Sql(_) => Arc::new(Filter::Tags(TagFilter::All)),
        }
    }

    /// Whether every message matches.
    pub fn passes_all(&self) -> bool {
        matches!(self, Filter::Tags(TagFilter::All))
    }

    /// Returns the SQL92 filter, which needs the message's properties; `None` for a tag filter.
    pub fn sql(&self) -> Option<&SqlFilter> {
        match self {
            Filter::Tags(_) => None,
            Filter::Sql(sql) => Some(sql),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expression type decides how the text is parsed. An unknown type is refused, never
    /// guessed.
    #[test]
    fn types_are_told_apart() {
        let tags = Filter::parse("TAG", "a || b").unwrap();
        assert_eq!(Filter::parse("", "a || b").unwrap(), tags);
        assert!(tags.sql().is_none() && !tags.passes_all() && !tags.passes_unit(0));
        assert!(Filter::parse("TAG", "*").unwrap().passes_all());
        let sql = Filter::parse("SQL92", "a > 1").unwrap();
        assert!(sql.sql().is_some() && !sql.passes_all() && sql.passes_unit(0));
        assert!(Arc::new(sql).for_units().passes_unit(0) && !Arc::new(tags).for_units().passes_unit(0));
        for (kind, expression, words) in [
            ("TAG", "||", "tag expression: "),
            ("SQL92", "a >", "SQL92 expression: "),
            ("SQL92", "", "SQL92 expression: "),
            ("SQL", "a > 1", "expression type \"SQL\" is not known"),
        ] {
            let error = Filter::parse(kind, expression).unwrap_err().to_string();
            assert!(error.starts_with(words), "{error}");
        }
        let long = Filter::parse(&"x".repeat(1000), "").unwrap_err().to_string();
        assert!(long.len() < 100, "{long}");
    }
}
