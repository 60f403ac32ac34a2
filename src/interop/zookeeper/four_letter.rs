//! The names of ZooKeeper's four-letter commands, which operators send with `nc`.

/// All commands.
pub const COMMANDS: [&str; 18] = [
    "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "isro", "mntr", "ruok", "srst",
    "srvr", "stat", "stmk", "wchc", "wchp", "wchs",
];

/// Whether the command exists.
pub fn is_known(word: &str) -> bool {
    COMMANDS.contains(&word)
}
