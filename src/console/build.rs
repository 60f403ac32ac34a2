//! Compresses the built pages, once for all servers that send them.

#![expect(clippy::disallowed_methods, reason = "a build script")]

use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use flate2::write::GzEncoder;
use flate2::{Compression, Crc};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=dist");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let mut files = Vec::new();
    collect(Path::new("dist"), &mut files)?;
    files.sort();
    let mut table = "&[\n".to_owned();
    for (number, path) in files.iter().enumerate() {
        let bytes = fs::read(path)?;
        let mut crc = Crc::new();
        crc.update(&bytes);
        let packed = out.join(format!("{number}.gz"));
        let mut encoder = GzEncoder::new(fs::File::create(&packed)?, Compression::best());
        encoder.write_all(&bytes)?;
        encoder.finish()?;
        let name = path.strip_prefix("dist")?.to_str().ok_or("a file name that is not UTF-8")?;
        let tag = format!("\"{:08x}-{:x}\"", crc.sum(), bytes.len());
        writeln!(
            table,
            "StaticFile {{ name: {name:?}, etag: {tag:?}, gzipped: include_bytes!({packed:?}) }},"
        )?;
    }
    table.push(']');
    fs::write(out.join("files.rs"), table)?;
    Ok(())
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() { collect(&path, files)? } else { files.push(path) }
    }
    Ok(())
}
