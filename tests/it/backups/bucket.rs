//! A stand-in for S3 on loopback. Its objects are files, which restic can read, and it checks no
//! signature.

use std::collections::VecDeque;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// How a read of a pack fails.
#[derive(Clone, Copy)]
pub(super) enum BucketFault {
    Status(u16),
    NoAnswer,
    /// Half of the body, without a `Content-Length`.
    HalfBody,
}

/// The bucket `bucket`.
#[derive(Clone)]
pub(super) struct TestBucket {
    pub(super) address: SocketAddr,
    directory: PathBuf,
    faults: Arc<Mutex<VecDeque<BucketFault>>>,
}

fn list(directory: &Path) -> String {
    let mut objects = String::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(found) = entry.metadata() else { continue };
        objects += &if found.is_dir() {
            list(&entry.path())
        } else {
            format!(
                "<Contents><Key>{}</Key><Size>{}</Size><ETag>0</ETag>\
                 <LastModified>2020-01-01T00:00:00Z</LastModified></Contents>",
                entry.file_name().display(),
                found.len()
            )
        };
    }
    objects
}

impl TestBucket {
    pub(super) fn start(directory: PathBuf) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let bucket = Self { address, directory, faults: Arc::default() };
        let own = bucket.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // A worker may be killed during its request.
                let _ = own.answer(&stream);
            }
        });
        bucket
    }

    /// Sets the faults of the next reads of packs.
    pub(super) fn fail(&self, faults: &[BucketFault]) {
        *self.faults.lock().unwrap() = faults.iter().copied().collect();
    }

    fn answer(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        let mut head = String::new();
        while reader.read_line(&mut head)? > 2 {}
        let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
        let mut body = vec![0; header("content-length: ").map_or(0, |it| it.parse().unwrap())];
        reader.read_exact(&mut body)?;
        let Some((method, rest)) = head.split_once(" /bucket/") else { return Ok(()) };
        let (key, query) = rest.split_once(' ').unwrap().0.split_once('?').unwrap();
        let path = self.directory.join(key);
        let mut send = |status: u16, headers: &str, body: &[u8]| {
            write!(stream, "HTTP/1.1 {status} X\r\nconnection: close\r\n{headers}\r\n")?;
            stream.write_all(body)
        };
        if let Some(prefix) = query.split('&').find_map(|it| it.strip_prefix("prefix=")) {
            let objects = list(&self.directory.join(prefix.replace("%2F", "/")));
            let page =
                format!("<ListBucketResult xmlns=\"{NAMESPACE}\">{objects}</ListBucketResult>");
            return send(200, "", page.as_bytes());
        }
        if method == "PUT" {
            fs::create_dir_all(path.parent().unwrap())?;
            return fs::write(path, body).and_then(|()| send(200, "", b""));
        }
        let Ok(object) = fs::read(&path) else { return send(404, "", b"<Code>NoSuchKey</Code>") };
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
