//! Tests of the meaning of expressions, their errors, and properties that hold for all of them.
//! `tests/tests/sql92.rs` compares with RocketMQ's engine.

use proptest::prelude::*;

use super::*;

/// Builds a property string from name-value pairs.
fn properties(pairs: &[(&str, &str)]) -> String {
    pairs.iter().map(|(name, value)| format!("{name}\u{1}{value}\u{2}")).collect()
}

fn matches(expression: &str, pairs: &[(&str, &str)]) -> bool {
    match SqlFilter::parse(expression) {
        Ok(filter) => filter.matches(&properties(pairs)),
        Err(error) => panic!("{expression}: {error}"),
    }
}

/// Returns the value of a boolean expression: TRUE, FALSE, NULL, or "none" if evaluation fails.
fn value(expression: &str, pairs: &[(&str, &str)]) -> &'static str {
    let is = |test: &str| matches(&test.replace('E', expression), pairs);
    match (matches(&format!("({expression})"), pairs), is("NOT (E)"), is("(E) IS NULL")) {
        (true, false, false) => "TRUE",
        (false, true, false) => "FALSE",
        (false, false, true) => "NULL",
        (false, false, false) => "none",
        more => panic!("{expression} has more than one value: {more:?}"),
    }
}

fn error(expression: &str) -> String {
    match SqlFilter::parse(expression) {
        Ok(filter) => panic!("{expression} is read as {filter}"),
        Err(error) => error.to_string(),
    }
}

/// Every operator must behave as documented, so that a consumer migrated from RocketMQ gets the
/// same messages.
#[test]
fn every_operator_means_what_users_of_rocketmq_know() {
    let order = [("price", "42"), ("city", "Rom"), ("TAGS", "paid"), ("note", "it's a 'gift'"), ("weight", "1.50")];
    for (expression, expected) in [
        ("price = 42", "TRUE"),
        ("price <> 42", "FALSE"),
        ("price > 41 AND price < 43", "TRUE"),
        ("price >= 42 AND price <= 42", "TRUE"),
        ("price BETWEEN 40 AND 42", "TRUE"),
        ("price NOT BETWEEN 40 AND 42", "FALSE"),
        ("price not between 1 and 5", "TRUE"),
        ("city = 'Rom'", "TRUE"),
        ("city IN ('Paris', 'Rom')", "TRUE"),
        ("city NOT IN ('Paris', 'Rom')", "FALSE"),
        ("city IS NOT NULL AND land IS NULL", "TRUE"),
        ("land = 'IT'", "NULL"),
        ("land <> 'IT'", "NULL"),
        ("land IN ('IT')", "NULL"),
        ("land NOT IN ('IT')", "NULL"),
        ("city CONTAINS 'o'", "TRUE"),
        ("city NOT CONTAINS 'o'", "FALSE"),
        ("city STARTSWITH 'Ro' AND city ENDSWITH 'om'", "TRUE"),
        ("city NOT STARTSWITH 'x' AND city NOT ENDSWITH 'x'", "TRUE"),
        ("land CONTAINS 'x'", "FALSE"),
        ("land NOT CONTAINS 'x'", "FALSE"),
        ("city CONTAINS ''", "FALSE"),
        ("TAGS = 'paid'", "TRUE"),
        ("tags = 'paid'", "NULL"),
        ("note = 'it''s a ''gift'''", "TRUE"),
        ("weight > 1.4999 AND weight < 15.01E-1", "TRUE"),
        ("weight = 1.5", "TRUE"),
        ("TRUE", "TRUE"),
        ("FALSE OR price = 42", "TRUE"),
        ("price = -42 OR price = + 42", "TRUE"),
        ("-price = -42", "NULL"),
        ("price", "FALSE"),
        ("NOT price", "TRUE"),
        ("land", "NULL"),
        ("(price = 42) = TRUE", "TRUE"),
        ("price = 42 -- the answer\n AND /* a * comment */ city = 'Rom'", "TRUE"),
    ] {
        assert_eq!(value(expression, &order), expected, "{expression}");
    }
    assert!(matches("a = '订单😀'", &[("a", "订单😀")]));
    assert!(matches("a = '2'", &[("a", "1"), ("b", "x"), ("a", "2")]), "the last one counts");
}

/// Three-valued logic: a missing property is neither equal nor unequal to a value, and AND and OR
/// short-circuit.
#[test]
fn null_and_what_has_no_value() {
    let one = [("a", "1"), ("x", "abc")];
    for (expression, expected) in [
        ("b = 1 OR a = 1", "TRUE"),
        ("b = 1 OR a = 2", "NULL"),
        ("b = 1 AND a = 1", "NULL"),
        ("b = 1 AND a = 2", "FALSE"),
        ("NOT (b = 1)", "NULL"),
        ("NOT (NOT (b = 1)) IS NULL", "TRUE"),
        ("b = c", "TRUE"),
        ("a = b", "FALSE"),
        ("b = a", "NULL"),
        ("NULL", "NULL"),
        ("NULL IS NULL", "TRUE"),
        // Comparing a non-numeric string with a number fails the whole expression, unless it
        // short-circuits first.
        ("x > 1", "none"),
        ("x > 1 OR a = 1", "none"),
        ("a = 1 OR x > 1", "TRUE"),
        ("a = 2 AND x > 1", "FALSE"),
        ("(x > 1) IS NULL", "none"),
        ("b > x", "NULL"),
        ("x > b", "NULL"),
        ("x > a", "none"),
        // NOT binds more tightly than `=`, so this means `(NOT a) = 1`.
        ("NOT a = 1", "FALSE"),
        ("NOT (a = 1)", "FALSE"),
        ("NOT (a = 2)", "TRUE"),
        ("a = TRUE", "FALSE"),
        ("a = FALSE", "TRUE"),
        ("TRUE = a", "none"),
        ("1 = TRUE", "FALSE"),
    ] {
        assert_eq!(value(expression, &one), expected, "{expression}");
    }
}

/// The type of the numeric literal decides which strings count as numbers.
#[test]
fn conversions_of_texts_to_numbers() {
    for (expression, a, expected) in [
        ("a > 5", "6", "TRUE"),
        ("a > 5", "+6", "TRUE"),
        ("a > 5", "6.0", "none"),
        ("a > 5", " 6", "none"),
        ("a > 5", "3000000000", "none"),
        ("a > 5.0", "3000000000", "TRUE"),
        ("a > 5L", "3000000000", "none"),
        ("a > 2147483648", "3000000000", "TRUE"),
        ("a >= 9223372036854775807", "9223372036854775807", "TRUE"),
        ("a = -2147483648", "-2147483648", "TRUE"),
        ("a > 5.0", " 6.0f ", "TRUE"),
        ("a > 5.0", "NaN", "TRUE"),
        ("a < 5.0", "-Infinity", "TRUE"),
        ("a = 1.0", "1", "TRUE"),
        ("a = '1.0'", "1", "FALSE"),
        ("5 < a", "6", "TRUE"),
        ("1.5 < a", "x", "none"),
        ("a BETWEEN -5 AND 5", "0", "TRUE"),
        ("a BETWEEN 5 AND -5", "0", "FALSE"),
        ("a NOT BETWEEN 5 AND 1", "3", "TRUE"),
        ("a = --5", "5", "TRUE"),
    ] {
        assert_eq!(value(expression, &[("a", a)]), expected, "{expression} with {a}");
    }
    assert_eq!(value("a > b", &[("a", "10"), ("b", "9.5")]), "TRUE");
    assert_eq!(value("a BETWEEN b AND c", &[("a", "10"), ("b", "9.5"), ("c", "1e1")]), "TRUE");
}

/// An error must give the position and say what to write, because the developer sees nothing else
/// from the broker.
#[test]
fn errors_name_the_place_and_the_mend() {
    for (expression, words) in [
        ("", "at character 1: expected a literal, a property or `(`, found the end"),
        ("a >", "at character 4: expected a literal, a property or `(`, found the end"),
        ("a LIKE 'x%'", "at character 3: expected an operator or the end, found `LIKE`"),
        ("a = 1 b = 2", "at character 7: expected an operator or the end, found `b`"),
        ("(a = 1", "at character 7: expected an operator or `)`, found the end"),
        ("a = 007", "at character 6: expected an operator or the end, found `0`"),
        ("名 = 1", "at character 1: expected a literal, a property or an operator, found `名`"),
        ("a != 1", "at character 3: expected a literal, a property or an operator, found `!`"),
        ("a = 'open", "at character 5: expected a string that ends with a quote, found `'open`"),
        ("a IN (1, 2)", "at character 7: expected a string in single quotes, found `1`"),
        ("a IN ('x'", "at character 10: expected `,` or `)`, found the end"),
        ("a IS 5", "at character 6: expected NULL or NOT NULL, found `5`"),
        ("a NOT LIKE 'x'", "at character 7: expected BETWEEN, IN, CONTAINS, STARTSWITH or ENDSWITH, found `LIKE`"),
        ("a = NULL", "at character 5: nothing can be compared with NULL: write IS NULL or IS NOT NULL"),
        ("a > 'x'", "at character 5: only numbers and properties can be compared with >, >=, <, <= and BETWEEN"),
        ("NOT a > 5", "at character 1: only numbers and properties can be compared with >, >=, <, <= and BETWEEN"),
        ("a BETWEEN 5 AND 1", "at character 11: the first number of BETWEEN must not be greater than the second one"),
        ("TRUE = 5", "at character 8: TRUE and FALSE cannot be compared with a number or a text"),
        ("5 IN ('x')", "at character 1: the left side of IN must be a property"),
        ("a = 1 AND 5", "at character 11: expected a condition, found a value"),
        ("9223372036854775808 = a", "at character 1: an integer must not be greater than 9223372036854775807"),
        ("a > 0.0", "at character 5: a decimal must be from 4.9E-324 to 1.7976931348623157E308; zero is written as 0"),
    ] {
        assert_eq!(error(expression), words, "{expression}");
    }
    let long = error(&format!("a = '{}", "x".repeat(1000)));
    assert!(long.len() < 150, "{long}");
}

/// Each limit on depth, size and work accepts the maximum and refuses one more.
#[test]
fn bounds_are_exact() {
    let nested = |levels: usize| format!("{}a{}", "(".repeat(levels), ")".repeat(levels));
    SqlFilter::parse(&nested(NESTING_MAX)).unwrap();
    assert_eq!(SqlFilter::parse(&nested(NESTING_MAX + 1)), Err(SqlError::TooDeep));
    for deep in ["NOT ", "-", "+", "("] {
        assert_eq!(SqlFilter::parse(&deep.repeat(1000)), Err(SqlError::TooDeep), "{deep}");
    }
    let linked = |links: usize| format!("a{}", " IS NULL".repeat(links));
    SqlFilter::parse(&linked(NESTING_MAX - 1)).unwrap();
    assert_eq!(SqlFilter::parse(&linked(NESTING_MAX)), Err(SqlError::TooDeep));

    // A long chain of ANDs or ORs does not count as deep nesting.
    let chain = |operands: usize| vec!["a = 1"; operands].join(" OR ");
    SqlFilter::parse(&chain((TERMS_MAX - 1) / 3)).unwrap();
    assert_eq!(SqlFilter::parse(&chain(TERMS_MAX / 3 + 1)), Err(SqlError::TooManyTerms));

    let list = |items: usize| format!("a IN ({})", vec!["'x'"; items].join(","));
    SqlFilter::parse(&list(ITEMS_MAX)).unwrap();
    assert_eq!(SqlFilter::parse(&list(ITEMS_MAX + 1)), Err(SqlError::TooManyItems));
    let names = |count: usize| (0..count).map(|n| format!("p{n}")).collect::<Vec<_>>().join(" OR ");
    SqlFilter::parse(&names(PROPERTIES_MAX)).unwrap();
    assert_eq!(SqlFilter::parse(&names(PROPERTIES_MAX + 1)), Err(SqlError::TooManyProperties));
    let text = |len: usize| format!("a = '{}'", "x".repeat(len - 6));
    let longest = SqlFilter::parse(&text(EXPRESSION_LEN_MAX)).unwrap();
    assert!(longest.bytes() >= EXPRESSION_LEN_MAX);
    assert_eq!(SqlFilter::parse(&text(EXPRESSION_LEN_MAX + 1)), Err(SqlError::TooLong(EXPRESSION_LEN_MAX + 1)));
    assert_eq!(longest.work(100), 200);
}

/// Generates expression tokens in random order.
fn jumble() -> impl Strategy<Value = String> {
    let words = prop::sample::select(vec![
        "a",
        "b",
        "TAGS",
        "'x'",
        "'it''s'",
        "''",
        "1",
        "2147483648",
        "1.5",
        ".5e2",
        "TRUE",
        "FALSE",
        "NULL",
        "=",
        "<>",
        ">",
        ">=",
        "<",
        "<=",
        "(",
        ")",
        ",",
        "+",
        "-",
        "NOT",
        "AND",
        "OR",
        "BETWEEN",
        "IN",
        "IS",
        "CONTAINS",
        "STARTSWITH",
        "ENDSWITH",
        "--",
        "/*",
        "*/",
        "\n",
        "'",
        "é",
        "1e",
        "0",
        "L",
    ]);
    prop::collection::vec(words, 0..40).prop_map(|words| words.join(" "))
}

/// Generates expressions, most of which compile.
fn expression() -> impl Strategy<Value = String> {
    let value = || {
        prop_oneof![
            4 => prop::sample::select(vec!["a", "b", "c"]).prop_map(str::to_owned),
            1 => any::<i64>().prop_map(|number| number.saturating_abs().to_string()),
            1 => (-20..20i32).prop_map(|number| number.to_string()),
            1 => (1..1000u32).prop_map(|number| format!("{}.5", number)),
            1 => "'[a-c1-3 ]{0,3}'",
            1 => Just("TRUE".to_owned()),
        ]
    };
    let comparison = prop::sample::select(vec!["=", "<>", ">", ">=", "<", "<="]);
    let leaf = prop_oneof![
        (value(), comparison, value()).prop_map(|(left, comparison, right)| format!("{left} {comparison} {right}")),
        (value(), any::<bool>()).prop_map(|(of, not)| format!("{of} IS {}NULL", if not { "NOT " } else { "" })),
        (value(), value(), value()).prop_map(|(of, low, high)| format!("{of} NOT BETWEEN {low} AND {high}")),
        "[abc] (NOT )?(CONTAINS|STARTSWITH|ENDSWITH) '[a-c1-3]{0,2}'",
        "[abc] (NOT )?IN \\('[a-c1-3]{0,2}'(, '[a-c1-3]{0,2}'){0,6}\\)",
        "[abc]",
    ];
    leaf.prop_recursive(5, 32, 2, |inner| {
        prop_oneof![
            (inner.clone(), inner.clone()).prop_map(|(left, right)| format!("({left}) AND {right}")),
            (inner.clone(), inner.clone()).prop_map(|(left, right)| format!("{left} OR ({right})")),
            (inner.clone(), inner.clone()).prop_map(|(left, right)| format!("({left}) = ({right})")),
            inner.prop_map(|of| format!("NOT ({of})")),
        ]
    })
}

/// Generates well-formed and malformed property strings.
fn any_properties() -> impl Strategy<Value = String> {
    let value = prop_oneof!["[a-c1-3]{0,3}", "-?[0-9]{1,11}", "[0-9]{1,3}\\.[0-9]{1,2}", Just("true".to_owned())];
    let pair = ("[abc]", value).prop_map(|(name, value)| format!("{name}\u{1}{value}\u{2}"));
    prop_oneof![
        4 => prop::collection::vec(pair, 0..5).prop_map(|pairs| pairs.concat()),
        1 => "[abc\u{1}\u{2}1]{0,20}",
    ]
}

proptest! {
    /// No input may cause a panic or an overlong error.
    #[test]
    fn no_text_makes_it_panic(text in prop_oneof![jumble(), ".{0,60}"], properties in any_properties()) {
        match SqlFilter::parse(&text) {
            Ok(filter) => { filter.matches(&properties); }
            Err(error) => prop_assert!(error.to_string().len() < 250),
        }
    }

    /// A printed expression parses to the same tree and matches the same messages.
    #[test]
    fn what_is_printed_is_read_back(text in prop_oneof![expression(), jumble()], properties in any_properties()) {
        if let Ok(filter) = SqlFilter::parse(&text) {
            let printed = filter.to_string();
            let again = SqlFilter::parse(&printed);
            prop_assert_eq!(again.as_ref().map(|again| &again.root), Ok(&filter.root), "{}", printed);
            prop_assert_eq!(again.unwrap().matches(&properties), filter.matches(&properties));
        }
    }

    /// The laws of three-valued logic hold for random expressions and messages.
    #[test]
    fn laws_of_logic(a in expression(), b in expression(), properties in any_properties()) {
        let is = |text: String| SqlFilter::parse(&text).map(|filter| filter.matches(&properties));
        if let (Ok(a_is), Ok(b_is)) = (is(format!("({a})")), is(format!("({b})"))) {
            let not_a = is(format!("NOT ({a})")).unwrap();
            let null_a = is(format!("({a}) IS NULL")).unwrap();
            prop_assert!(u8::from(a_is) + u8::from(not_a) + u8::from(null_a) <= 1);
            prop_assert_eq!(is(format!("NOT (NOT ({a}))")).unwrap(), a_is);
            prop_assert_eq!(is(format!("({a}) AND ({b})")).unwrap(), a_is && b_is);
            // If the left operand of an OR fails to evaluate, the OR fails too, whatever the right
            // operand is.
            let has_value = a_is || not_a || null_a;
            prop_assert_eq!(is(format!("({a}) OR ({b})")).unwrap(), a_is || (has_value && b_is));
        }
    }
}
