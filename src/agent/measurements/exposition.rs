//! Reads Prometheus' text format, in which tasks offer their own metrics.

use super::series::Sample;
use crate::limits::SCRAPE_SERIES_MAX;

/// The samples of a page.
///
/// # Errors
/// The first line that is not valid, or that there are too many.
pub fn parse(text: &str) -> Result<Vec<Sample>, String> {
    let mut samples = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let sample = sample(line).ok_or_else(|| {
            let end = line.floor_char_boundary(80);
            format!("line {} is not in Prometheus' format: {:?}", number + 1, &line[..end])
        })?;
        if samples.len() >= SCRAPE_SERIES_MAX {
            return Err(format!("it has more than {SCRAPE_SERIES_MAX} series"));
        }
        samples.push(sample);
    }
    Ok(samples)
}

/// Parses `name{label="value"} 1.5 TIME`. TIME is ignored: all samples get the time of the
/// measurement.
fn sample(line: &str) -> Option<Sample> {
    let end = line.find(|c: char| c == '{' || c.is_whitespace())?;
    let (name, mut rest) = line.split_at(end);
    let is_valid = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
    if name.is_empty()
        || name.starts_with(|c: char| c.is_ascii_digit())
        || !name.chars().all(is_valid)
    {
        return None;
    }
    let mut labels = Vec::new();
    if let Some(inside) = rest.strip_prefix('{') {
        rest = inside.trim_start();
        while !rest.starts_with('}') {
            let (label, after) = rest.split_once('=')?;
            let (value, after) = quoted(after.trim_start())?;
            labels.push((label.trim().to_owned(), value));
            rest = after.trim_start();
            rest = match rest.strip_prefix(',') {
                Some(more) => more.trim_start(),
                None if rest.starts_with('}') => rest,
                None => return None,
            };
        }
        rest = &rest[1..];
    }
    let value = rest.split_whitespace().next()?;
    let value = match value {
        "+Inf" | "Inf" => f64::INFINITY,
        "-Inf" => f64::NEG_INFINITY,
        "NaN" => f64::NAN,
        number => number.parse().ok()?,
    };
    Some(Sample { name: name.to_owned(), labels, value })
}

/// A text in quotes, and what follows it.
fn quoted(text: &str) -> Option<(String, &str)> {
    let text = text.strip_prefix('"')?;
    let mut value = String::new();
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Some((value, &text[at + 1..])),
            '\\' => match chars.next()?.1 {
                'n' => value.push('\n'),
                other => value.push(other),
            },
            other => value.push(other),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_programs_are_read() {
        let page = "# HELP http_requests_total Requests.\n# TYPE http_requests_total counter\n\
            http_requests_total{method=\"post\",code=\"200\"} 1027 1395066363000\n\
            http_requests_total{ method = \"a\\\"b\\\\c\\nd\", } 3\n\n\
            rpc_seconds_bucket{le=\"+Inf\"} 2.5e+3\r\ngo:info 1\nodd NaN\nbig +Inf\nempty{} -Inf\n";
        let samples = parse(page).unwrap();
        let names: Vec<_> = samples.iter().map(|sample| sample.name.as_str()).collect();
        assert_eq!(names[2..], ["rpc_seconds_bucket", "go:info", "odd", "big", "empty"]);
        assert_eq!(samples[0].value, 1027.0);
        assert_eq!(samples[0].labels[1], ("code".to_owned(), "200".to_owned()));
        assert_eq!(samples[1].labels, [("method".to_owned(), "a\"b\\c\nd".to_owned())]);
        assert_eq!(samples[2].value, 2500.0);
    }

    #[test]
    fn what_is_no_page_is_reported() {
        for text in
            ["<html>", "a{b=\"c\" 1", "a{b} 1", "a{b=\"c\"x} 1", "1a 2", "a", "a b", "a{b=\"c"]
        {
            let error = parse(&format!("ok 1\n{text}\n")).unwrap_err();
            assert!(error.starts_with("line 2 is not"), "{text}: {error}");
        }
        let many = "a 1\n".repeat(SCRAPE_SERIES_MAX + 1);
        assert!(parse(&many).unwrap_err().contains("more than"));
    }
}
