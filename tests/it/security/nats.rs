//! Core NATS on three secure servers, through raw sockets.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};

use crate::support::{Cluster, SHORT, tls_config, wait_until};

pub(super) const PORT: u16 = 4222;

pub(super) struct Client(BufReader<StreamOwned<ClientConnection, TcpStream>>);

/// A socket whose INFO has been read.
fn socket(cluster: &Cluster, server: &str) -> TcpStream {
    let socket = TcpStream::connect(cluster.member(server).address.port(PORT)).unwrap();
    socket.set_read_timeout(Some(SHORT)).unwrap();
    socket.set_nodelay(true).unwrap();
    let info = BufReader::new(&socket).lines().next().unwrap().unwrap();
    assert!(info.contains("\"tls_required\":true"), "{info}");
    socket
}

impl Client {
    pub(super) fn with(cluster: &Cluster, server: &str, options: &Value) -> Self {
        let authorities = std::fs::read_to_string(cluster.login(server).unwrap().0).unwrap();
        let name = cluster.member(server).address.ip().into();
        let tls = ClientConnection::new(Arc::new(tls_config(&authorities, 0)), name).unwrap();
        let mut client = Self(BufReader::new(StreamOwned::new(tls, socket(cluster, server))));
        client.send(&format!("CONNECT {options}"));
        client
    }

    pub(super) fn new(cluster: &Cluster, server: &str, token: &str) -> Self {
        let options = json!({ "auth_token": token, "headers": true, "no_responders": true });
        let mut client = Self::with(cluster, server, &options);
        assert_eq!(client.flush(), "");
        client
    }

    pub(super) fn send(&mut self, text: &str) -> &mut Self {
        self.0.get_mut().write_all(format!("{text}\r\n").as_bytes()).unwrap();
        self.0.get_mut().flush().unwrap();
        self
    }

    /// All lines up to the one that contains `end`.
    #[track_caller]
    pub(super) fn until(&mut self, end: &str) -> String {
        let mut text = String::new();
        while !text.contains(end) {
            let read = self.0.read_line(&mut text);
            assert!(matches!(read, Ok(1..)), "{read:?} instead of {end:?} after {text:?}");
        }
        text
    }

    /// All that arrives until the server closes the connection.
    pub(super) fn rest(&mut self) -> String {
        let mut bytes = Vec::new();
        // A connection that ends without TLS' own notice is an error to the reader.
        let _ = self.0.read_to_end(&mut bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// What the server has queued so far.
    #[track_caller]
    fn flush(&mut self) -> String {
        self.send("PING").until("PONG").replace("PONG\r\n", "").replace("PING\r\n", "")
    }

    /// Repeats a request until this client's server knows a subscriber.
    fn request(&mut self, subject: &str) {
        self.send("SUB _INBOX.a.* 99");
        wait_until("a responder", SHORT, || {
            let said = self.send(&format!("PUB {subject} _INBOX.a.1 3\r\nask")).flush();
            if said.is_empty() { Ok(()) } else { Err(said) }
        });
    }
}

fn token(cluster: &Cluster, name: &str, project: &str, role: &str) -> String {
    let request = json!({ "name": name, "project": project, "role": role });
    let created = cluster.http("s1").json("POST", "/v1/tokens", &request);
    created.value()["secret"].as_str().unwrap().to_owned()
}

#[test]
fn core_messages_reach_only_those_that_may_have_them() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    for name in ["s1", "s2", "s3"] {
        let address = cluster.add_server(name, &[]).port(PORT);
        cluster.arguments(name).push(format!("--nats-addr={address}"));
        cluster.start_member(name);
    }
    cluster.wait_for_voters(3);
    let [shop, billing] = ["shop", "billing"].map(|name| {
        cluster.orch(&["project", "create", name]).ok();
        token(&cluster, name, name, "developer")
    });
    refusals(&cluster, &billing);
    routing(&cluster, &shop, &billing);
    grants(&cluster, &shop, &billing);
    new_streams(&cluster, &shop, &billing);
    missing_project(&cluster);
    slow_consumer(&cluster, &shop);
    job(&mut cluster);

    let mut client = Client::new(&cluster, "s3", &shop);
    cluster.orch(&["token", "revoke", "shop"]).ok();
    client.until("User Authentication Expired");
    assert_eq!(client.0.read(&mut [0]).unwrap(), 0);
    Client::with(&cluster, "s3", &json!({ "auth_token": shop })).until("Authorization Violation");
}

fn refusals(cluster: &Cluster, billing: &str) {
    let mut clear = socket(cluster, "s1");
    clear.write_all(b"CONNECT {}\r\n").unwrap();
    assert!(std::io::read_to_string(clear).unwrap().contains("TLS Required"));
    Client::with(cluster, "s1", &json!({})).until("API token missing");
    Client::with(cluster, "s1", &json!({ "user": "shop", "pass": billing }))
        .until("lacks publish:topic in project shop");
    let mut viewer = Client::new(cluster, "s1", &token(cluster, "viewer", "shop", "viewer"));
    viewer.send("SUB _INBOX.> 1").until("lacks subscribe:topic");
    viewer.send("PUB a 0\r\n").until("lacks publish:topic");
    // A new role counts at once, and its loss ends the connection.
    cluster.orch_at("s2", &["role", "bind", "developer", "token:viewer", "-p", "shop"]).ok();
    assert_eq!(viewer.send("PUB a 0\r\n").flush(), "");
    cluster.orch(&["role", "unbind", "developer", "token:viewer", "-p", "shop"]).ok();
    viewer.until("User Authentication Expired");
    cluster.orch_at("s1", &["audit"]).ok().says(&["NATS CONNECT"]);
}

fn routing(cluster: &Cluster, shop: &str, billing: &str) {
    let mut other = Client::new(cluster, "s1", billing);
    assert_eq!(other.send("SUB > 1").flush(), "");
    other.send("SUB @*.> 2").until("Permissions Violation");
    other.send("PUB @shop.work 0\r\n").until("Permissions Violation");
    let mut publisher = Client::new(cluster, "s1", shop);
    publisher.send("SUB r 1\r\nPUB nobody r 0\r\n").until("NATS/1.0 503\r\n\r\n\r\n");
    let workers = ["s2", "s3"].map(|server| {
        let mut worker = Client::new(cluster, server, shop);
        worker.send(&format!("SUB work q 1\r\nSUB all.* 2\r\nSUB {server} 3"));
        publisher.request(server);
        worker.until(&format!("MSG {server} 3 _INBOX.a.1 3\r\nask"));
        worker.send("HPUB _INBOX.a.1 12 14\r\nNATS/1.0\r\n\r\nok");
        publisher.until("HMSG _INBOX.a.1 99 12 14\r\nNATS/1.0\r\n\r\nok");
        worker
    });
    publisher.send(&format!("{}PUB all.end 0\r\n", "PUB work 0\r\n\r\n".repeat(100)));
    let counts = workers.map(|mut one| one.until("MSG all.end").matches("MSG work").count());
    assert!(counts[0] + counts[1] == 100 && !counts.contains(&0), "{counts:?}");
    assert_eq!(other.flush(), "");

    let options = json!({ "auth_token": shop, "protocol": 1, "echo": false });
    let mut client = Client::with(cluster, "s1", &options);
    assert_eq!(client.send("SUB own 1\r\nPUB own 0\r\n").flush(), "");
    client.until(&cluster.member("s3").address.port(PORT).to_string());
}

fn grants(cluster: &Cluster, shop: &str, billing: &str) {
    cluster.orch(&["topic", "create", "orders", "-p", "shop"]).ok();
    for can in ["publish", "subscribe"] {
        cluster.orch(&["topic", "grant", "shop/orders", "--to", "billing", "--can", can]).ok();
    }
    let mut owner = Client::new(cluster, "s1", shop);
    let mut guest = Client::new(cluster, "s2", billing);
    wait_until("the grant", SHORT, || {
        let said = guest.send("SUB @shop.orders.new.* 1").flush();
        if said.is_empty() { Ok(()) } else { Err(said) }
    });
    guest.send("SUB @shop.> 2").until("has no grant");
    owner.send("SUB orders.ask 1\r\nSUB ready 2");
    Client::new(cluster, "s2", shop).request("ready");
    guest.send("SUB _INBOX.b 3\r\nPUB @shop.orders.ask _INBOX.b 0\r\n");
    owner.until("MSG orders.ask 1 @billing._INBOX.b 0");
    owner.send("PUB @billing._INBOX.c 0\r\n").until("Permissions Violation");
    owner.send("PUB @billing._INBOX.b 3\r\nyes\r\nPUB orders.new.7 0\r\n");
    guest.until("MSG _INBOX.b 3 3\r\nyes");
    guest.until("MSG @shop.orders.new.7 1 0");

    cluster.orch(&["topic", "revoke", "shop/orders", "--from", "billing"]).ok();
    guest.until("Permissions Violation for Subscription to \"@shop.orders.new.*\"");
    assert_eq!(Client::new(cluster, "s2", shop).send("PUB orders.new.8 0\r\n").flush(), "");
    assert!(!guest.flush().contains("orders.new.8"));
}

fn new_streams(cluster: &Cluster, shop: &str, billing: &str) {
    let [mut owner, mut other] = ["s1", "s3"].map(|server| Client::new(cluster, server, shop));
    owner.send("SUB _INBOX.c 1\r\nSUB prices 2");
    other.send("SUB _INBOX.d 1");
    let mut create = |name: &str, no_ack: bool| {
        let body = json!({ "name": name, "no_ack": no_ack }).to_string();
        owner.send(&format!("PUB $JS.API.STREAM.CREATE.{name} _INBOX.c {}\r\n{body}", body.len()));
        owner.until("\"created\"");
    };
    for number in 0..10 {
        create(&format!("new{number}"), false);
        other.send(&format!("PUB new{number} _INBOX.d 0\r\n")).until("\"seq\":1");
    }
    create("prices", true);
    cluster.orch(&["topic", "grant", "shop/prices", "--to", "billing", "--can", "publish"]).ok();
    let mut guest = Client::new(cluster, "s1", billing);
    // Its answer follows the acknowledgements of earlier publishes.
    let info = "PUB $JS.API.STREAM.INFO.prices@shop _INBOX.e 0\r\n";
    guest.send("SUB _INBOX.e 1").send(info).until("\"no_ack\":true");
    let said = guest.send("PUB @shop.prices _INBOX.e 0\r\n").send(info).until("\"messages\":1");
    assert!(!said.contains("\"seq\""), "{said}");
    owner.until("MSG prices 2 @billing._INBOX.e 0");
    owner.send("PUB $JS.API.STREAM.MSG.GET.prices _INBOX.c 9\r\n{\"seq\":1}").until("\"data\"");
    cluster.orch_at("s1", &["audit"]).ok().says(&["NATS STREAM.MSG.GET.prices"]);
}

fn missing_project(cluster: &Cluster) {
    let options = json!({ "user": "brief", "pass": cluster.login("s1").unwrap().1 });
    Client::with(cluster, "s2", &options).until("Authorization Violation");
    cluster.orch(&["project", "create", "brief"]).ok();
    let mut client = Client::with(cluster, "s2", &options);
    assert_eq!(client.flush(), "");
    cluster.orch(&["project", "delete", "brief"]).ok();
    client.until("User Authentication Expired");
}

fn slow_consumer(cluster: &Cluster, shop: &str) {
    let [mut slow, mut fast] = ["s1", "s1"].map(|server| Client::new(cluster, server, shop));
    for sid in 0..32 {
        slow.send(&format!("SUB flood {sid}"));
    }
    assert_eq!(slow.flush(), "");
    fast.send("SUB flood 1");
    for _ in 0..16 {
        fast.send(&format!("PUB flood 65536\r\n{}end", "x".repeat(65533))).until("end");
    }
    wait_until("the slow consumer's end", SHORT, || {
        let log = cluster.log("s1");
        if log.contains("slow consumer") { Ok(()) } else { Err(log) }
    });
    fast.send("UNSUB 1\r\nSUB r 2\r\nPUB flood r 0\r\n").until("NATS/1.0 503");
}

fn job(cluster: &mut Cluster) {
    cluster.agent("n1", &["--runtime", "process"]);
    cluster.orch(&["role", "bind", "developer", "job:app", "-p", "shop"]).ok();
    let file = cluster.path().join("environment");
    cluster.submit(&format!(
        "job: app\nproject: shop\nreplicas: 1\nidentity: true\nstop_grace: 1s\ncommand: [sh, -c, \
         'echo $NATS_URL $ORCH_TOKEN_FILE > {}; exec sleep 1000']\n",
        file.display()
    ));
    let text = wait_until("the job's environment", SHORT, || {
        std::fs::read_to_string(&file).ok().filter(|text| !text.is_empty()).ok_or_else(String::new)
    });
    let (url, token_file) = text.trim().split_once(' ').unwrap();
    let has_url =
        |name: &String| url == format!("tls://{}", cluster.member(name).address.port(PORT));
    let server = cluster.servers().into_iter().find(has_url).expect(url);
    let mut client = Client::new(cluster, &server, &std::fs::read_to_string(token_file).unwrap());
    client.send("SUB own 1\r\nPUB @shop.own 0\r\n").until("MSG own 1 0");
    cluster.orch(&["stop", "shop/app"]).ok();
    client.until("User Authentication Expired");
}
