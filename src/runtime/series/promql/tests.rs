//! Queries with known results; `tests/it/history` compares many more with Prometheus.

use super::*;
use crate::GRID_MS;
use crate::budget::{BudgetError, QueryBudget};
use crate::labels::Labels;
use crate::limits::{QUERY_BYTES_MAX, QUERY_DEPTH_MAX, QUERY_FOLDED_CLASSES_MAX};
use crate::points::{Points, Rollup};
use crate::series_set::SeriesSet;

const END: i64 = 1_766_361_600_000;

/// Two counters, of which one begins anew, and a gauge, once a grid for ten minutes.
fn data(query: &Query, steps: QuerySteps) -> QueryData {
    let mut data = QueryData::default();
    for (text, selection) in query.selections(steps).unwrap() {
        let mut found = SeriesSet::default();
        for (name, labels, value) in [
            ("a_total", [("n", "1"), ("x", "y")], (|i| (i * 30) as f64) as fn(i64) -> f64),
            ("a_total", [("n", "2"), ("x", "y")], |i| (i % 20 * 15) as f64),
            ("g", [("n", "1"), ("x", "z")], |i| (i % 4) as f64),
        ] {
            let labels = Labels::new(name, labels);
            if !selection.matches(&labels, &QueryBudget::default()).unwrap() {
                continue;
            }
            let points = found.series.entry(labels).or_default();
            for i in 0..=40 {
                let at = END - (40 - i) * GRID_MS;
                if at > selection.from && at <= selection.to {
                    points.push(at, value(i));
                }
            }
        }
        data.put(text, found);
    }
    data
}

fn ask(text: &str) -> String {
    let at = END + 5000;
    let answer = Query::parse(text)
        .and_then(|query| query.evaluate_instant(at, &data(&query, QuerySteps::once(at))));
    match answer {
        Ok(QueryResult::Vector(lines)) => {
            let line = |(labels, _, value): (Labels, i64, f64)| {
                format!("{labels} {}", format_number(value))
            };
            lines.into_iter().map(line).collect::<Vec<_>>().join("; ")
        }
        Ok(QueryResult::Scalar(values)) => format_number(values[0].1),
        Ok(other) => format!("{other:?}"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn questions_are_answered() {
    for (text, answer) in [
        ("1 + 2 * 3", "7"),
        ("g", "g{n=\"1\", x=\"z\"} 0"),
        ("sum(a_total)", "{} 1200"),
        ("rate(a_total{n='1'}[1m])", "{n=\"1\", x=\"y\"} 2"),
        ("sum by (x) (rate(a_total[1m]))", "{x=\"y\"} 2.66"),
        ("a_total * on (n) group_left g", "{n=\"1\", x=\"y\"} 0"),
        ("a_total > 100", "a_total{n=\"1\", x=\"y\"} 1200"),
        ("topk(1, a_total)", "a_total{n=\"1\", x=\"y\"} 1200"),
        ("absent(nothing{n=\"3\"})", "{n=\"3\"} 1"),
        ("max_over_time(g[1m])", "{n=\"1\", x=\"z\"} 3"),
        ("count_over_time(g[5m:1m])", "{n=\"1\", x=\"z\"} 5"),
        ("label_replace(g, \"m\", \"v$1\", \"n\", \"(.*)\")", "g{m=\"v1\", n=\"1\", x=\"z\"} 0"),
        ("g offset 15s", "g{n=\"1\", x=\"z\"} 3"),
        ("a_total{n=\"1\"} unless a_total", ""),
        ("a_total + on () g", "multiple matches"),
        ("rate(g)", "expected type matrix"),
        ("holt_winters(g[1m], 0.5, 0.5)", "unknown function"),
        ("limitk(1, g)", "limitk() is not supported"),
        ("sum(", "invalid PromQL"),
        ("g[1e300]", "not a valid duration"),
        ("g[1m:1e300]", "not a valid duration"),
        ("g offset -Inf", "not a valid duration"),
        ("g offset 15 - 1e300 < 0", "-1000000"),
    ] {
        let got = ask(text);
        let fine = if answer.is_empty() { got.is_empty() } else { got.contains(answer) };
        assert!(fine, "{text}: {got:?} instead of {answer:?}");
    }
}

#[test]
fn questions_have_bounds() {
    for text in [
        format!("{}1{}", "(".repeat(QUERY_DEPTH_MAX + 1), ")".repeat(QUERY_DEPTH_MAX + 1)),
        format!("1{}", "+1".repeat(QUERY_DEPTH_MAX + 1)),
        "1".repeat(QUERY_BYTES_MAX + 1),
    ] {
        assert!(ask(&text).contains("more than"), "{}", &text[..20]);
    }
    // The deepest that is allowed.
    assert_eq!(ask(&format!("1{}", "+1".repeat(QUERY_DEPTH_MAX - 1))), QUERY_DEPTH_MAX.to_string());
    let nested = format!("{}1{}", "(".repeat(QUERY_DEPTH_MAX - 1), ")".repeat(QUERY_DEPTH_MAX - 1));
    assert_eq!(ask(&nested), "1");
    assert!(QuerySteps::new(0, 11_000, 1).is_err() && QuerySteps::new(5, 0, 1).is_err());
    assert!(QuerySteps::new(0, 1, 0).is_err() && QuerySteps::new(0, 10_999, 1).is_ok());
}

#[test]
fn nothing_hides_operators_from_the_guard() {
    let chains = ["+1", "^1", "or(g)", "and\tg", "[1m:]", "atan2(1)", "unless#\ng", "<=bool 1"];
    let heads = [
        "# what's up\n1",
        "# \"\r1",
        "#`\n1",
        "g{a=\"#\"}",
        "g{a='\\''}",
        "g{a=\"\\\\\"}",
        "g{a=`\\`}",
        "g{ # it's\n}",
    ];
    for (head, chain) in heads.iter().flat_map(|head| chains.map(|chain| (head, chain))) {
        let refusal = ask(&format!("{head} {}", format!("{chain} ").repeat(QUERY_DEPTH_MAX + 1)));
        assert!(refusal.contains("more than 200 operators"), "{head} {chain}: {refusal}");
    }
    for text in [format!("#'\n1{}", "+1".repeat(30_000)), format!("#'\n{}g", "-".repeat(60_000))] {
        assert!(ask(&text).contains("more than 200 operators"));
    }
    // Nor are there operators in comments, strings and numbers.
    let many = "+ or (".repeat(QUERY_DEPTH_MAX);
    assert_eq!(ask(&format!("# {many}\nabsent(g{{a='{many}'}}) > 1")), "");
    assert_eq!(ask(&format!("0{}", "+1e+0".repeat(QUERY_DEPTH_MAX))), QUERY_DEPTH_MAX.to_string());
}

#[test]
fn the_deepest_queries_fit_the_stack_of_a_thread() {
    let nested = |open: &str, close: &str, operators: usize| {
        let levels = QUERY_DEPTH_MAX / operators;
        format!("{}g{}", open.repeat(levels), close.repeat(levels))
    };
    let texts = [
        nested("-", "", 1),
        nested("abs(", ")", 1),
        nested("sum(", ")", 1),
        nested("clamp_min(", ",0)", 1),
        nested("label_join(", ",'a','')", 1),
        nested("g^", "", 1),
        nested("", " or g", 1),
        nested("last_over_time(", "[1m:1m])", 2),
    ];
    let thread = std::thread::Builder::new().stack_size(2 << 20);
    let answers = thread.spawn(move || texts.map(|text| ask(&text))).unwrap().join().unwrap();
    assert!(answers.iter().all(|answer| answer.contains("} ")), "{answers:?}");
}

/// The error of a query within a budget.
fn failure(text: &str, budget: &QueryBudget) -> Option<QueryError> {
    let answer = Query::parse_within(text, budget).and_then(|query| {
        query.evaluate_instant(
            END,
            &QueryData { budget: budget.clone(), ..data(&query, QuerySteps::once(END)) },
        )
    });
    answer.err()
}

#[test]
fn all_parts_of_a_query_share_one_budget() {
    let failure = |text: &str| failure(text, &QueryBudget::fixed(1 << 20, usize::MAX));
    let over = |inner: &str| format!("count_over_time(({inner})[4h:1s])");
    // Results that were used are freed.
    assert_eq!(failure(&over(&["vector(1)"; 7].join("+"))), None);
    assert_eq!(failure("g{n=~'1'}"), None);
    // As [1y:1s] fits into the budget of a server, and a copy of its numbers does not.
    assert_eq!(failure("count_over_time(vector(1)[41000s:1s])"), None);
    let long = format!("label_replace(a_total, 'l', '{}', '', '')", "x".repeat(1000));
    for text in [
        over(&format!("{}vector(1){}", "vector(1)+(".repeat(6), ")".repeat(6))),
        over(&format!("vector({}1{})", "1+(".repeat(12), ")".repeat(12))),
        "count_over_time(vector(1)[1d:1s])".to_owned(),
        "quantile_over_time(0.5, vector(1)[41000s:1s])".to_owned(),
        "count_over_time(count_values('v', vector(time()))[10m:1s])".to_owned(),
        "count_over_time(a_total[1d:1s])".to_owned(),
        format!("label_join({long}, 'm', ''{})", ",'l'".repeat(200)),
        format!("g{{{}}}", "n=~'1',".repeat(10)),
        r"g{n=~'\\pL{10}'}".to_owned(),
        format!("label_replace(g, 'a', '', 'n', '{}')", "(.)".repeat(100)),
    ] {
        assert_eq!(failure(&text), Some(BudgetError::Memory.into()), "{text}");
    }
}

#[test]
fn grids_beyond_the_budget_are_refused_before_they_are_allocated() {
    for inner in ["vector(1)", "vector(time())", "hour()", "absent(g)", "g", "vector(scalar(g))"] {
        for grid in ["50000000s:1s", "1y:1ms", "100000y:1ms"] {
            let text = format!("count_over_time({inner}[{grid}])");
            let error = failure(&text, &QueryBudget::fixed(100 << 20, 1000));
            assert_eq!(error, Some(BudgetError::Memory.into()), "{text}");
        }
    }
}

#[test]
fn labels_do_not_grow_without_bound() {
    for (open, close) in [
        ("label_replace(", ", 'x', '$1$1$1$1$1$1$1$1$1$1', 'x', '(.*)')"),
        ("label_join(", ", 'x', '', 'x','x','x','x','x','x','x','x','x','x')"),
    ] {
        let refusal = ask(&format!("{}g{}", open.repeat(12), close.repeat(12)));
        assert!(refusal.contains("labels of a series would have more than"), "{refusal}");
    }
    let long = format!("label_replace(g, 'x', '{}', '', '')", "x".repeat(50_000));
    let slow = format!("label_replace({long}, 'y', '', 'x', '(.*){{1000}}')");
    assert_eq!(failure(&slow, &QueryBudget::default()), Some(BudgetError::Pattern.into()));
}

#[test]
fn patterns_have_go_s_syntax() {
    for (text, count) in [
        (r#"a_total{x!="ä`",n=~"1|/api/{id}",x=~'[\\w-.]+'}"#, 1),
        (r"a_total{n!~`\Q.\E|'`,n=~`\d`}", 2),
        ("a_total # it's `\n{n=~`\\d`}", 2),
        (r"label_replace(g, 'x', 'y', 'n', `{id}|[\d-.]`) and a_total", 1),
    ] {
        assert_eq!(ask(&format!("count({text})")), format!("{{}} {count}"), "{text}");
    }
}

#[test]
fn patterns_that_take_long_to_compile_are_refused() {
    let selector = |pattern: &str| format!("g{{n=~'{}'}}", pattern.replace('\\', "\\\\"));
    let many = |class: &str| class.repeat(QUERY_FOLDED_CLASSES_MAX + 1);
    for text in [
        selector(&format!("(?i){}", many(r"\p{Any}"))),
        selector(&format!("(?i:{})", many(r"[\x00-\x{10ffff}]"))),
        selector(&format!("(?i){}", many(r"[a\S]"))),
        many(&format!("{} or ", selector("(?i)[ä-ü]"))) + "g",
        format!("label_replace(g, 'a', '', 'n', '(?i){}')", many("[[:^alpha:]b]")),
    ] {
        assert!(ask(&text).contains("classes beyond ASCII"), "{text}");
    }
    assert_eq!(ask(&selector(&format!("(?i){}", many("[a-z]")))), "");
    assert_eq!(ask(&selector(&many("[ä-ü]"))), "");
}

#[test]
fn a_cancelled_query_ends_within_a_series() {
    // One series: 600 checks for the number, 1,200 for the selector, and 600 for the quantiles.
    let text = "max_over_time(quantile_over_time(0.9, g[10m:1s])[10m:1s])";
    assert_eq!(failure(text, &QueryBudget::fixed(usize::MAX, 2500)), None);
    assert_eq!(
        failure(text, &QueryBudget::fixed(usize::MAX, 2100)),
        Some(BudgetError::Cancelled.into())
    );
    // The selector takes 600 checks, and a number as many.
    for (inner, checks) in
        [("sum(g)", 900), ("topk(1, g)", 1500), ("count_values('v', g*0)", 2100), ("g + g", 1500)]
    {
        let error = failure(&format!("({inner})[10m:1s]"), &QueryBudget::fixed(usize::MAX, checks));
        assert_eq!(error, Some(BudgetError::Cancelled.into()), "{inner}");
    }
}

#[test]
fn rates_of_rows_need_no_longer_range() {
    let mut points = Points::default();
    for i in 1..=12 {
        points.push_rollup(END - (12 - i) * 300_000, (i * 600) as f64, 300_000, Rollup::one(0.0));
    }
    let query = Query::parse("rate(a_total[1m]) + increase(a_total[1m])").unwrap();
    let steps = QuerySteps::new(END - 1_200_000, END, 60_000).unwrap();
    let (text, _) = query.selections(steps).unwrap().pop_first().unwrap();
    let mut found = SeriesSet::default();
    found.series.insert(Labels::new("a_total", []), points);
    let mut data = QueryData::default();
    data.put(text, found);
    let QueryResult::Matrix(lines) = query.evaluate_range(steps, &data).unwrap() else {
        panic!("no matrix")
    };
    // Two a second, 120 a minute.
    assert_eq!(lines[0].1.len(), 21);
    assert!(lines[0].1.iter().all(|(_, value)| (value - 122.0).abs() < 13.0), "{lines:?}");
}

#[test]
fn a_selection_with_an_alternative_is_not_required() {
    let query = Query::parse("(sum(rate(errors[1m])) or vector(0)) / sum(requests) < 1").unwrap();
    let required = query.required_selections(QuerySteps::once(END)).unwrap();
    let names: Vec<_> = required.values().map(|selection| selection.name()).collect();
    assert_eq!(names, [Some("requests")]);
}
