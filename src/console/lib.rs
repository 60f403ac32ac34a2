//! The console: web pages that every server has in its binary.
//!
//! `app/` is their source, in Svelte and TypeScript. `dist/` is what `scripts/console build` makes of it, and is
//! committed, so that `cargo build` needs no Node.js.
//!
//! CI builds `dist/` again and compares. The map draws on a canvas: with 10,000 elements in a page,
//! or a graph library, it takes seconds without a graphics card.

use std::io::Read as _;

use flate2::read::GzDecoder;

/// A file of the built pages.
#[derive(Debug)]
pub struct StaticFile {
    /// Its path below `dist/`.
    pub name: &'static str,
    /// Changes with its contents; for the header `ETag`.
    pub etag: &'static str,
    /// Its contents, compressed as gzip.
    pub gzipped: &'static [u8],
}

const FILES: &[StaticFile] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// The entry page of the single-page app.
pub const INDEX: &str = "index.html";
/// The directory of files whose names change with their contents.
pub const ASSETS: &str = "assets/";

/// The file with this name.
pub fn file(name: &str) -> Option<&'static StaticFile> {
    FILES.iter().find(|file| file.name == name)
}

impl StaticFile {
    pub fn media_type(&self) -> &'static str {
        match self.name.rsplit('.').next().unwrap_or_default() {
            "html" => "text/html; charset=utf-8",
            "js" => "text/javascript; charset=utf-8",
            "css" => "text/css; charset=utf-8",
            "svg" => "image/svg+xml",
            _ => "application/octet-stream",
        }
    }

    /// Its contents, for clients that don't accept gzip.
    pub fn decompressed(&self) -> Vec<u8> {
        let mut plain = Vec::new();
        // Packed by this package's build.
        let _ = GzDecoder::new(self.gzipped).read_to_end(&mut plain);
        plain
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_are_there_and_name_files_that_are_there() {
        let page = String::from_utf8(file(INDEX).unwrap().decompressed()).unwrap();
        let named = page.split('"').filter_map(|text| text.strip_prefix("/ui/"));
        let named: Vec<&str> = named.collect();
        assert!(named.iter().any(|name| name.ends_with(".js")), "{page}");
        for name in named {
            assert!(file(name).is_some(), "{name}");
        }
        assert!(file("no.html").is_none());
    }

    #[test]
    fn the_first_page_is_small() {
        let page = String::from_utf8(file(INDEX).unwrap().decompressed()).unwrap();
        let named = page.split('"').filter_map(|text| file(text.strip_prefix("/ui/")?));
        let bytes: usize = named.map(|file| file.gzipped.len()).sum();
        assert!((1..150 << 10).contains(&bytes), "{bytes} bytes before the first paint");
    }
}
