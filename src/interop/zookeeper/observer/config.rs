//! Parses the list of an ensemble's servers from `/zookeeper/config`.

/// A server of an ensemble.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnsembleServer {
    /// Its ID.
    pub id: i64,
    /// `host:port` of its quorum port, on which it accepts learners while it is the leader.
    pub quorum: String,
    /// Other addresses of the same port; since 3.6 a server can have several.
    pub other_addresses: Vec<String>,
    /// Whether it votes.
    pub votes: bool,
    /// `host:port` for clients, if it is configured; the host may be a wildcard address.
    pub client: Option<String>,
}

/// Parses the data of `/zookeeper/config`, or of a `zoo.cfg`:
/// `server.ID=HOST:QUORUM:ELECTION[:ROLE][|…][;[CLIENT-HOST:]CLIENT-PORT]`. Other lines are
/// ignored.
pub fn read_config(text: &str) -> Vec<EnsembleServer> {
    text.lines().filter_map(read_line).collect()
}

fn read_line(line: &str) -> Option<EnsembleServer> {
    let (key, value) = line.trim().split_once('=')?;
    let id = key.trim().strip_prefix("server.")?.parse().ok()?;
    let (addresses, client) = match value.trim().split_once(';') {
        Some((addresses, client)) => (addresses, Some(client.trim())),
        None => (value.trim(), None),
    };
    let mut all = addresses.split('|').map(|address| {
        let (host, rest) = split_host(address)?;
        let port: u16 = rest.split(':').next()?.trim().parse().ok()?;
        Some((host, format!("{host}:{port}")))
    });
    let (host, quorum) = all.next()??;
    let more = all.flatten().map(|(_, address)| address).collect();
    let votes = addresses.rsplit(':').next()?.trim() != "observer";
    let client = client.filter(|client| !client.is_empty()).map(|client| {
        if client.contains(':') { client.to_owned() } else { format!("{host}:{client}") }
    });
    Some(EnsembleServer { id, quorum, other_addresses: more, votes, client })
}

/// Splits an address after the host; an IPv6 address is in brackets.
fn split_host(address: &str) -> Option<(&str, &str)> {
    let end = address.rfind(']').map_or(0, |at| at + 1);
    let colon = end + address[end..].find(':')?;
    Some((address[..colon].trim(), &address[colon + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_read_as_ensembles_write_them() {
        let text = "server.1=10.0.0.1:2888:3888:participant;0.0.0.0:2181\n\
                    server.2=zk-2:2889:3888;2182\n\
                    server.3=[::1]:2888:3888:observer\n\
                    server.4=a:2888:3888|b:2889:3889:participant;c:2181\n\
                    # a line of zoo.cfg\ntickTime=2000\nserver.x=a:1:2\nserver.9=nothing\n\
                    version=100000000";
        let server = |id, quorum: &str, votes, client: Option<&str>| {
            let client = client.map(str::to_owned);
            EnsembleServer {
                id,
                quorum: quorum.to_owned(),
                other_addresses: Vec::new(),
                votes,
                client,
            }
        };
        let two = EnsembleServer {
            other_addresses: vec!["b:2889".to_owned()],
            ..server(4, "a:2888", true, Some("c:2181"))
        };
        assert_eq!(
            read_config(text),
            [
                server(1, "10.0.0.1:2888", true, Some("0.0.0.0:2181")),
                server(2, "zk-2:2889", true, Some("zk-2:2182")),
                server(3, "[::1]:2888", false, None),
                two,
            ]
        );
    }
}
