//! The release that a server reports.

use crate::format::{SECOND, release};

#[test]
fn the_format_distinguishes_the_two_releases_that_report_the_same_version() {
    let reports = [("0.1.0", 1), ("0.1.0", SECOND), ("0.3.0", SECOND)];
    let releases = reports.map(|(version, format)| release(version.to_owned(), format));
    assert_eq!(releases, ["0.1.0", "0.2.0", "0.3.0"]);
}
