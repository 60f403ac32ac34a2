//! A stand-in for S3 on loopback, which also answers as an HTTP proxy. Its objects are files, which
//! restic can read, and it checks no signature.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::hash::{DefaultHasher, Hasher as _};
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use reqwest::Url;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

const REGION: &str = "eu-west-1";

/// How a read of a pack fails.
#[derive(Clone, Copy)]
pub(super) enum BucketFault {
    Status(u16),
    NoAnswer,
    /// Half of the body, without a `Content-Length`.
    HalfBody,
}

/// How the server differs from Amazon's.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) enum BucketDialect {
    #[default]
    Amazon,
    /// Google's namespace, and one object on each page.
    Google,
    /// No namespace, no `ListObjectsV2`, and one object on each page.
    OnlyVersion1,
    /// Each listing is its first page.
    EndlessListing,
    /// As Alibaba.
    OnlyVirtualHost,
    /// The body of a 400 names the region.
    WrongRegion,
    /// A redirect with this status names the region and this host.
    Moved(u16, &'static str),
    /// All other session tokens have expired.
    OnlyToken(&'static str),
    /// As Backblaze at a cap.
    Capped,
    /// For this method, if the URL has this part.
    ErrorIn200(&'static str, &'static str),
    /// Uploads of packs succeed without an effect.
    DropsPacks,
    /// The packs disappear when a snapshot is written.
    LosesPacks,
    /// Listings lack the snapshot whose ID begins with this number.
    OmitsSnapshot(u32),
    /// Listings lack the index files.
    OmitsIndex,
}

/// The bucket `bucket`.
#[derive(Clone)]
pub(super) struct TestBucket {
    pub(super) address: SocketAddr,
    /// In PEM. It is self-signed with CA:TRUE, for `far.test` at the end of a `CONNECT`.
    pub(super) certificate: String,
    directory: PathBuf,
    faults: Arc<Mutex<VecDeque<BucketFault>>>,
    dialect: Arc<Mutex<BucketDialect>>,
    reads: Arc<AtomicUsize>,
}

/// The status, headers and body of an error.
type ErrorAnswer = (u16, String, String);

fn error(status: u16, code: &str, message: &str, fields: &str) -> ErrorAnswer {
    let body = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <Error><Code>{code}</Code><Message>{message}</Message>{fields}</Error>"
    );
    (status, String::new(), body)
}

fn parameter(url: &Url, name: &str) -> Option<String> {
    url.query_pairs().find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

/// Adds the `Contents` of each object below a directory, by its key.
fn add_objects(directory: &Path, prefix: &str, objects: &mut BTreeMap<String, String>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let key = format!("{prefix}{}", entry.file_name().display());
        let Ok(bytes) = fs::read(entry.path()) else {
            add_objects(&entry.path(), &format!("{key}/"), objects);
            continue;
        };
        let mut hasher = DefaultHasher::new();
        hasher.write(&bytes);
        let contents = format!(
            "<Contents><Key>{key}</Key><Size>{}</Size><ETag>&#34;{:x}&#34;</ETag>\
             <LastModified>2020-01-01T00:00:00Z</LastModified></Contents>",
            bytes.len(),
            hasher.finish()
        );
        objects.insert(key, contents);
    }
}

impl TestBucket {
    pub(super) fn start(directory: PathBuf) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut params = CertificateParams::new(["far.test".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let provider = orch::env::tls::provider();
        let tls = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key.into());
        let tls = Arc::new(tls.unwrap());
        let bucket = Self {
            address: listener.local_addr().unwrap(),
            certificate: certificate.pem(),
            directory,
            faults: Arc::default(),
            dialect: Arc::default(),
            reads: Arc::default(),
        };
        let own = bucket.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // A worker may be killed during its request.
                let _ = own.serve(stream, &tls);
            }
        });
        bucket
    }

    /// Sets the faults of the next reads of packs.
    pub(super) fn fail(&self, faults: &[BucketFault]) {
        *self.faults.lock().unwrap() = faults.iter().copied().collect();
    }

    pub(super) fn set_dialect(&self, dialect: BucketDialect) {
        *self.dialect.lock().unwrap() = dialect;
    }

    /// The number of requests for objects so far.
    pub(super) fn reads(&self) -> usize {
        self.reads.load(Ordering::Relaxed)
    }

    fn refusal(&self, dialect: BucketDialect, method: &str, url: &Url) -> Option<ErrorAnswer> {
        let host = url.host_str().unwrap();
        let has_region = parameter(url, "X-Amz-Credential").is_some_and(|it| it.contains(REGION));
        let token = parameter(url, "X-Amz-Security-Token");
        Some(match dialect {
            BucketDialect::OnlyVersion1 if parameter(url, "list-type").is_some() => {
                error(501, "NotImplemented", "Not implemented.", "")
            }
            BucketDialect::OnlyVirtualHost if !host.starts_with("bucket.") => {
                error(403, "SecondLevelDomainForbidden", "Use virtual hosted style.", "")
            }
            BucketDialect::WrongRegion if !has_region => {
                let region = format!("<Region>{REGION}</Region>");
                error(400, "AuthorizationQueryParametersError", "The region is wrong.", &region)
            }
            BucketDialect::Moved(status, to) if host != to || !has_region => {
                let to = format!("{to}:{}", self.address.port());
                let mut answer = if status == 301 {
                    error(301, "PermanentRedirect", "", &format!("<Endpoint>{to}</Endpoint>"))
                } else {
                    (status, format!("location: http://{to}{}\r\n", url.path()), String::new())
                };
                answer.1 += &format!("x-amz-bucket-region: {REGION}\r\n");
                answer
            }
            BucketDialect::OnlyToken(valid) if token.as_deref() != Some(valid) => {
                error(400, "ExpiredToken", "The provided token has expired.", "")
            }
            BucketDialect::Capped => error(403, "AccessDenied", "Download cap exceeded.", ""),
            BucketDialect::ErrorIn200(verb, part)
                if verb == method && url.as_str().contains(part) =>
            {
                error(200, "QuotaExceeded", "The bucket is full.", "")
            }
            _ => return None,
        })
    }

    fn page(&self, dialect: BucketDialect, url: &Url, prefix: &str) -> String {
        let mut objects = BTreeMap::new();
        add_objects(&self.directory.join(prefix), prefix, &mut objects);
        if let BucketDialect::OmitsSnapshot(id) = dialect {
            objects.retain(|key, _| !key.contains(&format!("/snapshots/{id:08x}")));
        }
        if dialect == BucketDialect::OmitsIndex {
            objects.retain(|key, _| !key.contains("/index/"));
        }
        let after = parameter(url, "continuation-token").or_else(|| parameter(url, "marker"));
        if let Some(after) = after
            && dialect != BucketDialect::EndlessListing
        {
            objects.retain(|key, _| *key > after);
        }
        let (namespace, size) = match dialect {
            BucketDialect::Google => (" xmlns='http://doc.s3.amazonaws.com/2006-03-01'", 1),
            BucketDialect::OnlyVersion1 | BucketDialect::EndlessListing => ("", 1),
            _ => (" xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"", 1000),
        };
        let is_truncated = objects.len() > size;
        let mut fields = format!("<IsTruncated>{is_truncated}</IsTruncated>");
        if is_truncated && dialect != BucketDialect::OnlyVersion1 {
            let last = objects.keys().nth(size - 1).unwrap();
            fields += &format!("<NextContinuationToken>{last}</NextContinuationToken>");
        }
        fields.extend(objects.into_values().take(size));
        format!("<ListBucketResult{namespace}>{fields}</ListBucketResult>")
    }

    fn serve(&self, mut stream: TcpStream, tls: &Arc<ServerConfig>) -> io::Result<()> {
        let mut first = [0];
        // Of the methods in use, only `CONNECT` begins so.
        if stream.peek(&mut first)? == 0 || first != *b"C" {
            return self.answer(&mut stream);
        }
        let mut reader = BufReader::new(&stream);
        while reader.read_line(&mut String::new())? > 2 {}
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        let mut tunnel = StreamOwned::new(ServerConnection::new(tls.clone()).unwrap(), stream);
        self.answer(&mut tunnel)?;
        tunnel.conn.send_close_notify();
        tunnel.flush()
    }

    fn answer(&self, stream: &mut (impl Read + Write)) -> io::Result<()> {
        let mut reader = BufReader::new(&mut *stream);
        let mut head = String::new();
        while reader.read_line(&mut head)? > 2 {}
        let lower = head.to_ascii_lowercase();
        let header = |name: &str| lower.lines().find_map(|line| line.strip_prefix(name));
        let mut body = vec![0; header("content-length: ").map_or(0, |it| it.parse().unwrap())];
        reader.read_exact(&mut body)?;
        let Some(host) = header("host: ") else { return Ok(()) };
        let mut words = head.split(' ');
        let method = words.next().unwrap();
        let url = Url::parse(&format!("http://{host}")).unwrap();
        let url = url.join(words.next().unwrap()).unwrap();
        let top = if host.starts_with("bucket.") { "/" } else { "/bucket/" };
        let Some(key) = url.path().strip_prefix(top) else { return Ok(()) };
        let path = self.directory.join(key);
        let mut send = |status: u16, headers: &str, body: &[u8]| {
            write!(stream, "HTTP/1.1 {status} X\r\nconnection: close\r\n{headers}")?;
            stream.write_all(b"last-modified: Wed, 01 Jan 2020 00:00:00 GMT\r\n\r\n")?;
            if method == "HEAD" { Ok(()) } else { stream.write_all(body) }
        };
        let dialect = *self.dialect.lock().unwrap();
        if let Some((status, headers, body)) = self.refusal(dialect, method, &url) {
            return send(status, &headers, body.as_bytes());
        }
        if let Some(prefix) = parameter(&url, "prefix") {
            return send(200, "", self.page(dialect, &url, &prefix).as_bytes());
        }
        if method == "PUT" {
            if dialect == BucketDialect::DropsPacks && key.contains("/data/") {
                return send(200, "", b"");
            }
            if dialect == BucketDialect::LosesPacks
                && let Some((repository, _)) = key.split_once("/snapshots/")
            {
                fs::remove_dir_all(self.directory.join(repository).join("data"))?;
            }
            fs::create_dir_all(path.parent().unwrap())?;
            return fs::write(path, body).and_then(|()| send(200, "", b""));
        }
        self.reads.fetch_add(usize::from(method == "GET"), Ordering::Relaxed);
        let Ok(object) = fs::read(&path) else {
            return send(404, "", error(404, "NoSuchKey", "", "").2.as_bytes());
        };
        if method == "DELETE" {
            return fs::remove_file(path).and_then(|()| send(204, "", b""));
        }
        let Some((first, last)) = header("range: bytes=").and_then(|it| it.split_once('-')) else {
            return send(200, &format!("content-length: {}\r\n", object.len()), &object);
        };
        let range = format!("content-range: bytes {first}-{last}/{}\r\n", object.len());
        let part = &object[first.parse::<usize>().unwrap()..=last.parse::<usize>().unwrap()];
        let fault = self.faults.lock().unwrap().pop_front();
        match fault {
            None => send(206, &range, part),
            Some(BucketFault::Status(status)) => send(status, "", b""),
            Some(BucketFault::NoAnswer) => Ok(()),
            Some(BucketFault::HalfBody) => send(206, &range, &part[..part.len() / 2]),
        }
    }
}
