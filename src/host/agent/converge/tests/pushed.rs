//! A task shows what the download of its pushed image waits for.

use super::*;

#[test]
fn a_wait_for_servers_is_shown_until_the_download_proceeds() {
    let mut bench = synced();
    bench.order(vec![service(1, 1)], Vec::new());
    for (text, shown) in [("waiting for image a", "waiting for image a"), ("", "pulling its image")]
    {
        bench.handle_event(Event::Pulling { key: key(1, "web") });
        bench.handle_event(Event::Fetching { key: key(1, "web"), text: text.to_owned() });
        assert_eq!(bench.report(1).message, shown);
    }
}
