//! Events of a client: watches that fired, and changes of its session's state.

use tokio::sync::mpsc;

use crate::jute::reply::WatcherEvent;

/// The type of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventKind {
    /// No change of a znode: the event is about the connection.
    None,
    /// The znode was created.
    Created,
    /// The znode was deleted.
    Deleted,
    /// The data of the znode has changed.
    DataChanged,
    /// A child was created or deleted.
    ChildrenChanged,
    /// The watch on the data was removed.
    DataWatchRemoved,
    /// The watch on the children was removed.
    ChildWatchRemoved,
    /// The persistent watch was removed.
    PersistentWatchRemoved,
    /// An unknown type.
    Unknown(i32),
}

impl EventKind {
    /// Decodes the number on the wire.
    pub fn of(number: i32) -> Self {
        match number {
            -1 => Self::None,
            1 => Self::Created,
            2 => Self::Deleted,
            3 => Self::DataChanged,
            4 => Self::ChildrenChanged,
            5 => Self::DataWatchRemoved,
            6 => Self::ChildWatchRemoved,
            7 => Self::PersistentWatchRemoved,
            number => Self::Unknown(number),
        }
    }
}

/// The state of the connection, as an event reports it; `KeeperState` in ZooKeeper.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConnectionState {
    /// Connected.
    Connected,
    /// Connected to a read-only server.
    ConnectedReadOnly,
    /// The session has expired.
    Expired,
    /// The server refused the authentication.
    AuthFailed,
    /// Authenticated with SASL.
    SaslAuthenticated,
    /// An unknown state.
    Unknown(i32),
}

impl ConnectionState {
    /// Decodes the number on the wire.
    pub fn of(number: i32) -> Self {
        match number {
            3 => Self::Connected,
            5 => Self::ConnectedReadOnly,
            -112 => Self::Expired,
            4 => Self::AuthFailed,
            6 => Self::SaslAuthenticated,
            number => Self::Unknown(number),
        }
    }
}

/// A watch fired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchEvent {
    /// Its type.
    pub kind: EventKind,
    /// The state of the connection.
    pub state: ConnectionState,
    /// The path of the znode, without the chroot.
    pub path: String,
    /// The zxid of the change, from servers of 3.9 and later; otherwise -1.
    pub zxid: i64,
    /// Its position among all frames that the client has received, including replies.
    pub position: u64,
}

impl WatchEvent {
    /// Decodes an event from a frame.
    pub(super) fn of(event: &WatcherEvent<'_>, path: &str, zxid: i64, position: u64) -> Self {
        Self {
            kind: EventKind::of(event.kind),
            state: ConnectionState::of(event.state),
            path: path.to_owned(),
            zxid,
            position,
        }
    }
}

/// A connection on which a server has accepted the session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionInfo {
    /// The address of the server.
    pub server: String,
    /// The session ID; it stays the same when the client reconnects.
    pub session_id: i64,
    /// The negotiated session timeout in milliseconds.
    pub timeout_ms: i32,
    /// Whether the server is read-only.
    pub read_only: bool,
}

/// An event of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The session is connected.
    Connected(ConnectionInfo),
    /// The session is disconnected, with the reason.
    Disconnected(String),
    /// The session has expired: the last event.
    Expired,
    /// The server refused the authentication: the last event.
    AuthFailed,
    /// A watch fired.
    Watch(WatchEvent),
}

/// Events in order. A full queue also delays replies, to keep the order; drop this to discard
/// events.
#[derive(Debug)]
pub struct Events(pub(super) mpsc::Receiver<Event>);

impl Events {
    /// The next event; none when the client has ended.
    pub async fn next(&mut self) -> Option<Event> {
        self.0.recv().await
    }

    /// The next event that was already received. All events before a reply are available when the
    /// reply is.
    pub fn try_next(&mut self) -> Option<Event> {
        self.0.try_recv().ok()
    }

    /// The next watch event; none when the client has ended.
    pub async fn next_watch(&mut self) -> Option<WatchEvent> {
        loop {
            if let Event::Watch(event) = self.next().await? {
                return Some(event);
            }
        }
    }
}
