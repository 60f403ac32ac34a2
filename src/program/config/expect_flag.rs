//! Checks `--expect` against the other settings of a server.

use super::error::SettingsError;
use crate::auth::config::Config;
use crate::limits::SERVERS_MAX;

/// The number of servers of a declared cluster.
pub(super) fn checked(
    expect: Option<usize>,
    security: Option<&Config>,
) -> Result<Option<usize>, SettingsError> {
    let Some(count) = expect else { return Ok(None) };
    let needs = |needed| Err(SettingsError::Needs { flag: "expect", needed });
    match security {
        _ if !(1..=SERVERS_MAX).contains(&count) => Err(SettingsError::Expect(SERVERS_MAX)),
        None => Err(SettingsError::InsecureExpect),
        Some(config) if config.bootstrap_secret.is_none() => needs("bootstrap-secret-file"),
        Some(config) if config.servers.is_empty() && count > 1 => needs("join"),
        Some(_) => Ok(expect),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::shared_secret::SecretFile;

    #[test]
    fn expect_is_refused_where_it_could_not_work() {
        let bare = Config::default();
        let bootstrap_secret = Some(SecretFile::new("secret"));
        let alone = Config { bootstrap_secret, ..Config::default() };
        assert_eq!(checked(Some(1), Some(&alone)), Ok(Some(1)));
        for (count, security, text) in [
            (0, Some(&alone), "must be 1 to"),
            (3, Some(&alone), "requires --join"),
            (3, Some(&bare), "requires --bootstrap-secret-file"),
            (3, None, "--insecure"),
        ] {
            assert!(checked(Some(count), security).unwrap_err().to_string().contains(text));
        }
    }
}
