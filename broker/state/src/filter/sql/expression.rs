//! The tree of an expression, and its canonical text.

use std::fmt::{self, Display};

/// A node of the expression tree. The parser has checked its operand types. Its value depends only
/// on the message's properties.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Expr {
    /// A literal value in an SQL92 expression.
    Constant(Constant),
    /// A message property, by its index in the expression's list of property names. Evaluates to a
    /// string, or to NULL if the message lacks it.
    Property(u8),
    /// A property used as a condition. Evaluates to FALSE, because a string is not a boolean, or to
    /// NULL if it is absent.
    Truth(u8),
    /// Unary `-`.
    Negate(Box<Expr>),
    /// `NOT` of a boolean.
    Not(Box<Expr>),
    /// `AND` of two or more booleans.
    And(Box<[Expr]>),
    /// `OR` of two or more booleans.
    Or(Box<[Expr]>),
    /// A comparison of a left and a right operand.
    Compare(Comparison, Box<(Expr, Expr)>),
    /// `BETWEEN` with value, low and high, both ends included. The flag means NOT BETWEEN.
    Between(Box<(Expr, Expr, Expr)>, bool),
    /// The SQL92 test `IS NULL` on an operand.
    IsNull(Box<Expr>),
    /// `IN` with a property index and a sorted list of distinct strings. The flag means NOT IN.
    In(u8, Box<[Box<str>]>, bool),
    /// `CONTAINS`, `STARTSWITH` or `ENDSWITH`, with the value and the string to find. The flag
    /// means NOT.
    Search(Search, Box<(Expr, Box<str>)>, bool),
}

/// A literal. 32-bit and 64-bit integers are separate, because a string compared with one must
/// parse as an integer of that size.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Constant {
    Null,
    Bool(bool),
    Int(i32),
    Long(i64),
    Double(f64),
    Text(Box<str>),
}

/// How two values are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    Greater,
    GreaterOrEqual,
    Less,
    LessOrEqual,
}

/// Which part of a value must match the search string.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Search {
    Contains,
    StartsWith,
    EndsWith,
}

impl Expr {
    /// Whether the grammar treats this node as a boolean, regardless of its value at run time.
    pub(super) fn is_boolean(&self) -> bool {
        !matches!(
            self,
            Expr::Property(_)
                | Expr::Negate(_)
                | Expr::Constant(Constant::Int(_) | Constant::Long(_) | Constant::Double(_) | Constant::Text(_))
        )
    }
}

/// An expression with the names of its properties, for printing.
pub(super) struct ExprDisplay<'a> {
    pub(super) expr: &'a Expr,
    pub(super) names: &'a [Box<str>],
}

impl ExprDisplay<'_> {
    fn of<'a>(&'a self, expr: &'a Expr) -> ExprDisplay<'a> {
        ExprDisplay { expr, names: self.names }
    }

    fn name(&self, index: u8) -> &str {
        &self.names[usize::from(index)]
    }

    fn chain(&self, f: &mut fmt::Formatter<'_>, operator: &str, operands: &[Expr]) -> fmt::Result {
        for (n, operand) in operands.iter().enumerate() {
            f.write_str(if n == 0 { "(" } else { operator })?;
            self.of(operand).fmt(f)?;
        }
        f.write_str(")")
    }
}

impl fmt::Display for ExprDisplay<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let not = |not: bool| if not { "NOT " } else { "" };
        match self.expr {
            Expr::Constant(constant) => constant.fmt(f),
            Expr::Property(index) | Expr::Truth(index) => f.write_str(self.name(*index)),
            Expr::Negate(of) => write!(f, "(- {})", self.of(of)),
            Expr::Not(of) => write!(f, "(NOT {})", self.of(of)),
            Expr::And(operands) => self.chain(f, " AND ", operands),
            Expr::Or(operands) => self.chain(f, " OR ", operands),
            Expr::Compare(comparison, sides) => {
                write!(f, "({} {} {})", self.of(&sides.0), comparison.symbol(), self.of(&sides.1))
            }
            Expr::Between(parts, negated) => {
                let (value, low, high) = (self.of(&parts.0), self.of(&parts.1), self.of(&parts.2));
                write!(f, "({value} {}BETWEEN {low} AND {high})", not(*negated))
            }
            Expr::IsNull(of) => write!(f, "({} IS NULL)", self.of(of)),
            Expr::In(index, items, negated) => {
                write!(f, "({} {}IN (", self.name(*index), not(*negated))?;
                for (n, item) in items.iter().enumerate() {
                    f.write_str(if n == 0 { "" } else { ", " })?;
                    quoted(f, item)?;
                }
                f.write_str("))")
            }
            Expr::Search(search, parts, negated) => {
                write!(f, "({} {}{} ", self.of(&parts.0), not(*negated), search.word())?;
                quoted(f, &parts.1)?;
                f.write_str(")")
            }
        }
    }
}

impl fmt::Display for Constant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Constant::Null => f.write_str("NULL"),
            Constant::Bool(true) => f.write_str("TRUE"),
            Constant::Bool(false) => f.write_str("FALSE"),
            Constant::Int(number) => number.fmt(f),
            Constant::Long(number) => number.fmt(f),
            // Print with an exponent, so that the text parses as a decimal again.
            Constant::Double(number) => write!(f, "{number:e}"),
            Constant::Text(text) => quoted(f, text),
        }
    }
}

fn quoted(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    write!(f, "'{}'", text.replace('\'', "''"))
}

impl Comparison {
    fn symbol(self) -> &'static str {
        match self {
            Comparison::Equal => "=",
            Comparison::Greater => ">",
            Comparison::GreaterOrEqual => ">=",
            Comparison::Less => "<",
            Comparison::LessOrEqual => "<=",
        }
    }
}

impl Search {
    fn word(self) -> &'static str {
        match self {
            Search::Contains => "CONTAINS",
            Search::StartsWith => "STARTSWITH",
            Search::EndsWith => "ENDSWITH",
        }
    }
}
