//! Files for tasks to fetch, and a web server for them.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use super::{LONG, LoopbackAddress, wait_until};

/// The header that paths below `/private/` need: that of `me:hush-1`.
const AUTHORIZATION: &str = "authorization: Basic bWU6aHVzaC0x";

/// Makes archives with the usual programs. Each has `bin/run`, which prints `ran`, and the symbolic
/// link `link` to it; those of tar have the hard link `hard` too. The last is only that script.
pub fn make_archives(dir: &Path) -> [&'static str; 6] {
    let script =
        "mkdir -p app/bin; cd app; printf '#!/bin/sh\\necho ran\\n' >bin/run; chmod 755 bin/run
        ln -s bin/run link; zip -qry ../app.zip .; ln bin/run hard; gzip <bin/run >../run.gz
        for end in tar tar.gz tar.bz2 tar.xz; do tar -b 1 -caf ../app.$end .; done";
    std::fs::create_dir_all(dir).unwrap();
    let made = Command::new("sh").args(["-ec", script]).current_dir(dir).status().unwrap();
    assert!(made.success(), "scripts/test installs tar, zip, bzip2 and xz");
    ["app.tar", "app.tar.gz", "app.tar.bz2", "app.tar.xz", "app.zip", "run.gz"]
}

/// Serves a directory. `/private/NAME` needs a login, `/moved/NAME` redirects, and `/slow/NAME`
/// answers once the file exists.
pub struct FileServer {
    pub dir: PathBuf,
    pub url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl FileServer {
    /// With the files of [`make_archives`].
    pub fn start(dir: PathBuf) -> Self {
        make_archives(&dir);
        let listener = TcpListener::bind(LoopbackAddress::next().port(0)).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let root = dir.clone();
        let log = requests.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let root = root.clone();
                let log = log.clone();
                std::thread::spawn(move || serve(stream, &root, &log));
            }
        });
        Self { dir, url, requests }
    }

    /// How often a path was requested.
    pub fn count(&self, path: &str) -> usize {
        self.requests.lock().unwrap().iter().filter(|one| *one == path).count()
    }

    /// Adds a copy of a file, all at once.
    pub fn copy(&self, from: &str, to: &str) {
        std::fs::hard_link(self.dir.join(from), self.dir.join(to)).unwrap();
    }

    pub fn sha256(&self, name: &str) -> String {
        let sum = Command::new("sha256sum").arg(self.dir.join(name)).output().unwrap().stdout;
        String::from_utf8_lossy(&sum[..64]).into_owned()
    }
}

fn serve(mut stream: TcpStream, dir: &Path, log: &Mutex<Vec<String>>) {
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let Some(path) = head.first().and_then(|line| line.split([' ', '?']).nth(1)) else { return };
    log.lock().unwrap().push(path.to_owned());
    let (kind, name) = path.rsplit_once('/').unwrap();
    let read = || std::fs::read(dir.join(name)).map_err(|error| error.to_string());
    let (status, body) = match kind {
        "/moved" => (format!("302 Found\r\nlocation: /{name}"), Vec::new()),
        "/private" if !head.iter().any(|line| line == AUTHORIZATION) => {
            ("401 No".into(), Vec::new())
        }
        "/slow" => ("200 OK".into(), wait_until(path, LONG, read)),
        _ => read().map_or(("404 No".into(), Vec::new()), |body| ("200 OK".into(), body)),
    };
    let length = body.len();
    let head =
        format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
    let _ = stream.write_all(&[head.into_bytes(), body].concat());
}
