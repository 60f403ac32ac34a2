//! Passes Cargo's profile to the program, since a figure means nothing without it.

use std::env;
use std::path::PathBuf;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    // TARGET/PROFILE/build/orch-bench/HASH/out; the directory of the profile `dev` is called debug.
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    let profile = out.ancestors().nth(4).and_then(|directory| directory.file_name());
    let profile = profile.unwrap_or_default().to_string_lossy().into_owned();
    println!("cargo:rustc-env=ORCH_PROFILE={profile}");
}
