# Reads the output of `cargo nextest run --status-level pass`, from one or more runs. `-v show=`
# selects the report:
#
#   second-tries   each test that passed after it had failed, with its first output
#   table          one row for each test, with the lines of its output that begin with "drill: "
#
# The exit status is 1 if a test's last try failed, or if any failed try reports a broken promise.

/^ +Starting [0-9]+ tests? / { is_running = 1 }
# The summary repeats failures. A test that a signal ended does not count as failed.
/^     Summary \[/ || /^  Cancell?ing due to / { is_running = 0; test = "" }
!is_running { next }

# nextest ends a status in column 12, and indents the output of tests.
substr($0, 13, 2) == " [" && substr($0, 1, 12) ~ /^[ A-Z0-9+\/-]+$/ {
    status = substr($0, 1, 12)
    test = ""
    if (status ~ /SLOW|START|RETRY|DELAY|SKIP|TERMINATING|TRMNTG/) next
    test = $(NF - 1) " " $NF
    if (!(test in tries)) order[++count] = test
    tries[test]++
    has_passed[test] = status ~ / (PASS|LEAK)$/ && status !~ /FAIL/
    if (!has_passed[test]) failures[test]++
    seconds[test] = substr($0, 15) + 0
    figures[test] = ""
    next
}

test != "" {
    if (!has_passed[test] && failures[test] == 1) first_output[test] = first_output[test] $0 "\n"
    # Matches the marker of tests/src/checker.rs, a failed seed, or a finding of `ledgermq drill` in
    # its JSON or at the start of its verdict.
    is_finding = /BROKEN PROMISE|seed [0-9]+ broke |"anomalies":[{]"/ || /verdict .*RED: / && !/RED: not? /
    if (!has_passed[test] && is_finding) has_broken_promise[test] = 1
    if (sub(/^ *drill: /, "")) figures[test] = figures[test] sprintf("%27s%s\n", "", $0)
}

END {
    if (show == "table") printf "%-7s %7s %7s  %s\n", "result", "passed", "seconds", "test"
    for (n = 1; n <= count; n++) {
        test = order[n]
        is_red = !has_passed[test] || has_broken_promise[test]
        red += is_red
        is_flaky = has_passed[test] && failures[test]
        flaky += is_flaky
        if (show == "second-tries" && is_flaky) {
            printf "--- needed a second try: %s\n%s", test, first_output[test]
            names = names "  " test (is_red ? " (RED: a second try forgives no broken promise)" : "") "\n"
        }
        if (show == "table") {
            result = is_red ? "FAILED" : is_flaky ? "flaky" : "ok"
            passes = (tries[test] - failures[test]) "/" tries[test]
            printf "%-7s %7s %7.0f  %s\n%s", result, passes, seconds[test], substr(test, index(test, " ") + 1), figures[test]
        }
    }
    if (show == "second-tries") printf "tests that needed a second try: %d\n%s", flaky, names
    if (show == "table") printf "\n%d passed, %d failed\n", count - red, red
    exit red > 0
}
