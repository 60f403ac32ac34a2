//! The same questions to Debian's Prometheus and to orch's own PromQL, about the same samples.
//!
//! Questions are asked between two points of the grid: there, ranges that are closed on the left, as
//! in Prometheus 2, and open ones, as since Prometheus 3, have the same samples.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use orch_series::promql::{Query, QueryData, QueryResult, QuerySteps, format_number};
use orch_series::{GRID_MS, SampleBatch, SampleGroup, SeriesStore};
use serde_json::Value;

/// A Monday, 00:00.
const BEGIN: i64 = 1_766_361_600_000;
const POINTS: i64 = 200;
/// Away from the grid.
const OFF: i64 = 7_000;

type Lines = BTreeMap<String, Vec<(i64, f64)>>;

struct Series {
    name: &'static str,
    labels: Vec<(&'static str, String)>,
    value: Box<dyn Fn(i64) -> Option<f64>>,
}

/// Counters that begin anew, gauges with gaps, histograms, numbers that are none.
fn series() -> Vec<Series> {
    let mut all = Vec::new();
    let mut add = |name,
                   labels: &[(&'static str, &str)],
                   value: Box<dyn Fn(i64) -> Option<f64>>| {
        let labels = labels.iter().map(|(label, value)| (*label, (*value).to_owned())).collect();
        all.push(Series { name, labels, value });
    };
    for (job, instance, speed, restart) in [
        ("web", "n1", 3.5, 70),
        ("web", "n2", 11.25, 1000),
        ("db", "n1", 0.0, 1000),
        ("db", "n3", 120.0, 33),
    ] {
        let labels = [("job", job), ("instance", instance)];
        add("requests_total", &labels, Box::new(move |i| Some((i % restart) as f64 * speed)));
        let wave = move |i: i64| (i as f64 / 9.0 + speed).sin() * 50.0 + speed;
        add("load", &labels, Box::new(move |i| (i % 50 > restart % 13).then(|| wave(i))));
        for (le, share) in [("0.1", 0.25), ("0.5", 0.5), ("1", 0.9), ("+Inf", 1.0)] {
            let labels = [("job", job), ("instance", instance), ("le", le)];
            let count = move |i: i64| Some((i as f64 * (speed + 1.0) * share).floor());
            add("seconds_bucket", &labels, Box::new(count));
        }
    }
    add("odd", &[("kind", "nan")], Box::new(|_| Some(f64::NAN)));
    add(
        "odd",
        &[("kind", "inf")],
        Box::new(|i| Some(if i % 2 == 0 { f64::INFINITY } else { 1.0 })),
    );
    add("odd", &[("kind", "ended")], Box::new(|i| (i < 100).then_some(-4.5)));
    add("limit", &[("job", "web")], Box::new(|_| Some(20.0)));
    add("limit", &[("job", "db")], Box::new(|_| Some(0.0)));
    all
}

/// Asks questions about selectors, ranges, functions and operators, and combinations of them.
fn questions() -> Vec<String> {
    let mut all: Vec<String> = [
        "load",
        "load{job=\"web\"}",
        "load{job!=\"web\"}",
        "load{instance=~\"n[12]\"}",
        "load{instance!~\"n1|n2\"}",
        "{__name__=~\"lo.*\"}",
        r"load{instance=~`/{id}|[\w-.]1|\Qn.\E|\1562`}",
        "{job=\"db\",__name__=\"load\"}",
        "load{nothing=\"\"}",
        "load{job=~\".+\",instance=\"n3\"}",
        "nothing",
        "odd",
        "odd offset 5m",
        "load offset 1m",
        "load offset -1m",
        "load @ 1766362000",
        "load @ end()",
        "load @ start() offset 2m",
        "1",
        "1 + 2 * 3 ^ 2 % 5 - -4",
        "2 ^ 3 ^ 2",
        "7 / 0",
        "-7 / 0",
        "0 / 0",
        "1 > bool 2",
        // Between series, Prometheus 2.42 keeps the metric's name.
        "5 atan2 3",
        "-load",
        "+load",
        "load + 1",
        "1 - load",
        "load * load",
        "load / requests_total",
        "load % 7",
        "load ^ 2",
        "load > 10",
        "10 < load",
        "load >= bool 10",
        "load == load",
        "load != bool 3",
        "load <= requests_total",
        "load < bool requests_total",
        "odd == odd",
        "odd != odd",
        "odd > 0",
        "requests_total > 100 < 500",
        "load and requests_total",
        "load and on (job) limit",
        "load or requests_total",
        "load or ignoring (instance) limit",
        "load unless on (job) limit{job=\"web\"}",
        "load unless load{job=\"db\"}",
        "load * on (job) group_left limit",
        "limit * on (job) group_right load",
        "load * ignoring (instance) group_left limit",
        "load > on (job) group_left limit",
        "limit < bool on (job) group_right load",
        "limit + on (job) sum by (job) (load)",
        "requests_total * on (job, instance) load",
        "requests_total / ignoring (le) group_left load",
        "sum(load)",
        "sum by (job) (load)",
        "sum without (job) (load)",
        "avg by (job) (load)",
        "min(load)",
        "max by (instance) (load)",
        "count(load)",
        "count by (job) (load > 0)",
        "group by (job) (load)",
        "stddev(load)",
        "stdvar by (job) (load)",
        "topk(2, load)",
        "topk by (job) (1, load)",
        "bottomk(3, load)",
        "bottomk(0, load)",
        "quantile(0.5, load)",
        "quantile by (job) (0.9, load)",
        "quantile(2, load)",
        "quantile(-1, load)",
        "count_values(\"v\", limit)",
        "count_values by (job) (\"v\", round(load / 50))",
        "sum(odd)",
        "max(odd)",
        "min(odd)",
        "avg(odd)",
        "sum(nothing)",
        "count(nothing)",
        "sum by (nothing) (load)",
        "histogram_quantile(0.5, seconds_bucket)",
        "histogram_quantile(0.99, rate(seconds_bucket[2m]))",
        "histogram_quantile(0.9, sum by (job, le) (rate(seconds_bucket[5m])))",
        "histogram_quantile(0, seconds_bucket)",
        "histogram_quantile(1, seconds_bucket)",
        "histogram_quantile(1.5, seconds_bucket)",
        "histogram_quantile(0.2, load)",
        "absent(load)",
        "absent(nothing)",
        "absent(nothing{job=\"a\",x=~\"b\"})",
        "absent(nothing{job=\"a\",job=\"b\"})",
        "absent(sum(nothing{job=\"a\"}))",
        "absent_over_time(load[5m])",
        "absent_over_time(nothing{job=\"a\"}[5m])",
        "clamp(load, -5, 20)",
        "clamp(load, 20, -5)",
        "clamp_min(load, 0)",
        "clamp_max(load, 0)",
        "round(load)",
        "round(load, 0.25)",
        "round(load, 10)",
        "scalar(load)",
        "scalar(load{job=\"web\",instance=\"n1\"})",
        "scalar(limit{job=\"web\"}) * load",
        "vector(3)",
        "vector(time())",
        "time()",
        "pi()",
        "timestamp(load)",
        "timestamp(load + 1)",
        "load - scalar(avg(load))",
        "sort(load)",
        "sort_desc(load)",
        "label_replace(load, \"host\", \"$1.example\", \"instance\", \"(n.)\")",
        "label_replace(load, \"job\", \"\", \"job\", \"web\")",
        "label_replace(load, \"x\", \"y\", \"nothing\", \"\")",
        "label_replace(load, \"x\", \"y\", \"job\", \"no\")",
        "label_join(load, \"both\", \"-\", \"job\", \"instance\")",
        "label_join(load, \"none\", \"-\")",
        "minute()",
        "hour()",
        "hour(vector(1766362000))",
        "day_of_week()",
        "day_of_month()",
        "day_of_year()",
        "days_in_month()",
        "month()",
        "year()",
        "year(vector(0))",
        "minute(load * 100)",
        "predict_linear(load[5m], 600)",
        "predict_linear(requests_total[10m], 3600)",
        "quantile_over_time(0.9, load[5m])",
        "quantile_over_time(0.5, odd[5m])",
        "max_over_time(load[10m:1m])",
        "avg_over_time(sum(requests_total)[5m:30s])",
        "max_over_time(requests_total[5m:15s] offset 1m)",
        "sum_over_time(vector(1)[5m:1m])",
        "min_over_time((load > 0)[10m:])",
        "rate(requests_total[1m] offset 2m)",
        "rate(requests_total[1m] @ 1766362207)",
        "sum(rate(requests_total[1m])) by (job) / on (job) limit",
        "sum by (job) (increase(requests_total[5m])) > 100",
        "(load > 0) or (load * -1)",
        "avg(load) + on () group_left count(load)",
        "load{job=\"web\"} - on (instance) load{job=\"db\"}",
        // Without an answer, for both.
        "load + on (job) limit",
        "sum by (job) (load) + load",
        "{__name__=~\"load|limit\"} + 1",
        "limit * on (job) group_left load",
        "rate(load)",
        "load[5m]",
        "sum(load[5m])",
        "load +",
        "foo(load)",
        "label_replace(load, \"instance\", \"\", \"instance\", \".*\")",
    ]
    .map(str::to_owned)
    .into();
    for function in [
        "rate",
        "increase",
        "delta",
        "irate",
        "idelta",
        "deriv",
        "changes",
        "resets",
        "avg_over_time",
        "min_over_time",
        "max_over_time",
        "sum_over_time",
        "count_over_time",
        "last_over_time",
        "present_over_time",
        "stddev_over_time",
        "stdvar_over_time",
    ] {
        for range in ["requests_total[1m]", "load[5m]", "requests_total[15s]", "odd[2m]"] {
            all.push(format!("{function}({range})"));
        }
    }
    for function in [
        "abs", "ceil", "floor", "exp", "ln", "log2", "log10", "sqrt", "sgn", "sin", "cos", "tan",
        "atan", "sinh", "cosh", "tanh", "asinh", "acosh", "atanh", "asin", "acos", "deg", "rad",
    ] {
        all.push(format!("{function}(load / 50)"));
    }
    all
}

struct Prometheus {
    child: Child,
    address: SocketAddr,
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Prometheus {
    fn start(directory: &Path, samples: &str) -> Self {
        let file = directory.join("samples");
        let data = directory.join("data");
        std::fs::write(&file, samples).unwrap();
        let made = Command::new("promtool")
            .args(["tsdb", "create-blocks-from", "openmetrics"])
            .args([&file, &data])
            .output()
            .expect("promtool, of Debian's package prometheus");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        std::fs::write(directory.join("config"), "").unwrap();
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let child = Command::new("prometheus")
            .arg(format!("--config.file={}", directory.join("config").display()))
            .arg(format!("--storage.tsdb.path={}", data.display()))
            .arg("--storage.tsdb.retention.time=100y")
            .arg("--query.lookback-delta=1m")
            .arg(format!("--web.listen-address={address}"))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let this = Self { child, address };
        let began = Instant::now();
        while this.get("/-/ready").is_none_or(|answer| !answer.contains("Ready")) {
            assert!(began.elapsed() < Duration::from_secs(60), "Prometheus does not start");
            std::thread::sleep(Duration::from_millis(50));
        }
        this
    }

    fn get(&self, path: &str) -> Option<String> {
        let mut stream = TcpStream::connect(self.address).ok()?;
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        Some(answer.split_once("\r\n\r\n")?.1.to_owned())
    }

    /// None if it refuses.
    fn ask(&self, kind: &str, text: &str, times: &str) -> Option<Lines> {
        let mut query = String::new();
        for byte in text.bytes() {
            let _ = write!(query, "%{byte:02x}");
        }
        let answer = self.get(&format!("/api/v1/{kind}?query={query}&{times}")).unwrap();
        let answer: Value = serde_json::from_str(&answer).unwrap();
        if answer["status"] != "success" {
            return None;
        }
        let value = |pair: &Value| {
            let at = (pair[0].as_f64().unwrap() * 1000.0).round() as i64;
            (at, pair[1].as_str().unwrap().parse::<f64>().unwrap())
        };
        let result = &answer["data"]["result"];
        let rows = match answer["data"]["resultType"].as_str().unwrap() {
            "scalar" => return Some([(String::new(), vec![value(result)])].into()),
            _ => result.as_array().unwrap(),
        };
        let line = |row: &Value| {
            let labels: BTreeMap<_, _> = row["metric"].as_object().unwrap().iter().collect();
            let labels: String =
                labels.iter().map(|(name, value)| format!("{name}={value} ")).collect();
            let values = match row.get("values") {
                Some(values) => values.as_array().unwrap().iter().map(value).collect(),
                None => vec![value(&row["value"])],
            };
            (labels, values)
        };
        Some(rows.iter().map(line).collect())
    }
}

fn lines(answer: QueryResult) -> Lines {
    let text = |labels: &orch_series::Labels| {
        let labels: BTreeMap<_, _> = labels.with_name().collect();
        labels.iter().map(|(name, value)| format!("{name}={value:?} ")).collect::<String>()
    };
    match answer {
        QueryResult::Scalar(values) => [(String::new(), values)].into(),
        QueryResult::Text(text) => panic!("a text: {text}"),
        QueryResult::Vector(rows) => {
            rows.iter().map(|(labels, at, value)| (text(labels), vec![(*at, *value)])).collect()
        }
        QueryResult::Matrix(rows) => {
            rows.into_iter().map(|(labels, values)| (text(&labels), values)).collect()
        }
    }
}

/// The same, apart from the last digits, which depend on the order of additions.
fn agree(left: &Lines, right: &Lines) -> bool {
    let close = |left: f64, right: f64| {
        let max = left.abs().max(right.abs()).max(1e-6);
        left == right || (left.is_nan() && right.is_nan()) || (left - right).abs() / max < 1e-9
    };
    left.len() == right.len()
        && left.iter().zip(right).all(|((one, ones), (other, others))| {
            let same = |((at, one), (other_at, other)): (&(i64, f64), &(i64, f64))| {
                at == other_at && close(*one, *other)
            };
            one == other && ones.len() == others.len() && ones.iter().zip(others).all(same)
        })
}

#[test]
fn questions_have_the_answers_of_prometheus() {
    let directory = tempfile::tempdir().unwrap();
    let end = BEGIN + POINTS * GRID_MS;
    let store = SeriesStore::open(&directory.path().join("series"), 1 << 30, end).unwrap();
    let all = series();
    let mut samples = String::new();
    for place in 0..POINTS {
        let at = BEGIN + place * GRID_MS;
        let mut group = SampleGroup::default();
        for Series { name, labels, value } in &all {
            if let Some(value) = value(place) {
                let labels = labels.iter().map(|(label, value)| (*label, value.as_str()));
                group.add_with(name, labels, value);
            }
        }
        let batch = SampleBatch { at, groups: vec![group], ..SampleBatch::default() };
        store.append(&batch, &batch.pack().unwrap(), at).unwrap();
    }
    // A series after the other, as the format wants it.
    let mut named = "";
    for Series { name, labels, value } in &all {
        if *name != named {
            let _ = writeln!(samples, "# TYPE {name} unknown");
            named = name;
        }
        let labels: Vec<_> =
            labels.iter().map(|(label, value)| format!("{label}={value:?}")).collect();
        for place in 0..POINTS {
            if let Some(value) = value(place) {
                let at = (BEGIN + place * GRID_MS) / 1000;
                let _ = writeln!(
                    samples,
                    "{name}{{{}}} {} {at}",
                    labels.join(","),
                    format_number(value)
                );
            }
        }
    }
    samples.push_str("# EOF\n");
    let prometheus = Prometheus::start(directory.path(), &samples);

    let answer = |text: &str, steps: QuerySteps, once: Option<i64>| {
        let query = Query::parse(text)?;
        let mut data = QueryData::default();
        for (key, selection) in query.selections(steps)? {
            data.put(key, store.select(&selection).unwrap());
        }
        match once {
            Some(at) => query.evaluate_instant(at, &data),
            None => query.evaluate_range(steps, &data),
        }
    };
    let mut asked = 0;
    let mut answered = 0;
    let mut wrong = Vec::new();
    for text in questions() {
        let mut check = |ours: Result<QueryResult, _>, theirs: Option<Lines>| {
            asked += 1;
            match (ours.map(lines), theirs) {
                (Ok(ours), Some(theirs)) if agree(&ours, &theirs) => answered += 1,
                (Err(_), None) => {}
                (ours, theirs) => {
                    wrong.push(format!("{text}\n  here: {ours:?}\n  there: {theirs:?}"));
                }
            }
        };
        for at in [end - 60 * GRID_MS + OFF, end - GRID_MS + OFF] {
            let times = format!("time={}", at / 1000);
            check(
                answer(&text, QuerySteps::once(at), Some(at)),
                prometheus.ask("query", &text, &times),
            );
        }
        let from = BEGIN + 40 * GRID_MS + OFF;
        let to = end - GRID_MS + OFF;
        let every = 90_000;
        let times = format!("start={}&end={}&step={}", from / 1000, to / 1000, every / 1000);
        let steps = QuerySteps::new(from, to, every).unwrap();
        check(answer(&text, steps, None), prometheus.ask("query_range", &text, &times));
    }
    println!("{asked} questions, {answered} answered by both");
    assert!(wrong.is_empty(), "{} of {asked} differ:\n{}", wrong.len(), wrong.join("\n"));
    assert!(answered > 500, "only {answered} of {asked} had an answer");
}
