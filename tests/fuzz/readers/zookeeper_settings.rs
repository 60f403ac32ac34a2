//! `zoo.cfg`, and the output of four-letter words.

use orch::migrate::zookeeper::survey::{connections_in, list_watchers_in};
use orch::zookeeper::zoo_cfg::{key, parse};

/// A text as each of them.
pub fn feed(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let lines = text.lines().count();
    assert!(connections_in(&text).len() <= lines && list_watchers_in(&text) <= lines as u64);
    let Ok(settings) = parse(&text) else { return };
    let number = settings.get(key::CONNECTION_LIMIT);
    assert!(number.is_none_or(|number| number.parse::<i32>().is_ok()));
    let digest = settings.get(key::SUPER_DIGEST);
    assert!(digest.is_none_or(|digest| digest.parse::<bool>().is_ok()), "a hash is kept");
}
