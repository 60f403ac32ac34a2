//! Looks up users and groups of the host.

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Gid, getegid, geteuid, getgroups};

/// Timeout for looking up a user.
const USER_LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the IDs of a task's user and groups are not known.
#[derive(Debug, thiserror::Error)]
pub(super) enum UserLookupError {
    #[error("user {name:?} is not known on this host")]
    UnknownUser { name: String },
    #[error("group {name:?} is not known on this host")]
    UnknownGroup { name: String },
    #[error("the agent's own groups: {0}")]
    OwnGroups(rustix::io::Errno),
    #[error(
        "the lookup of user {name:?} timed out after {}s; check /etc/nsswitch.conf",
        USER_LOOKUP_TIMEOUT.as_secs()
    )]
    Timeout { name: String },
    #[error(transparent)]
    Interrupted(tokio::task::JoinError),
}

/// The user and groups of a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct UserIds {
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// The user's supplementary groups; none if a group is specified.
    pub(super) groups: Vec<u32>,
}

/// Looks up the IDs of a task's `user` and `group_add`, possibly at a directory service; none if it
/// has neither.
pub(super) async fn ids_of(
    name: Option<&str>,
    groups: &[String],
) -> Result<Option<UserIds>, UserLookupError> {
    let user = name.map(str::to_owned);
    let groups = groups.to_vec();
    let found = tokio::task::spawn_blocking(move || ids(user.as_deref(), &groups));
    match tokio::time::timeout(USER_LOOKUP_TIMEOUT, found).await {
        Ok(found) => found.map_err(UserLookupError::Interrupted)?,
        Err(_) => Err(UserLookupError::Timeout { name: name.unwrap_or_default().to_owned() }),
    }
}

/// Looks up `name`, `uid`, `uid:gid` or `name:group`, and adds further groups. Without a user, those
/// are added to the groups of this process; none without both.
///
/// # Errors
/// If the user or a group does not exist.
fn ids(user: Option<&str>, groups: &[String]) -> Result<Option<UserIds>, UserLookupError> {
    let mut ids = match user {
        Some(user) => find(user, &HostUsers)?,
        None if groups.is_empty() => return Ok(None),
        None => own()?,
    };
    for name in groups {
        let gid = group(name, &HostUsers)?;
        if !ids.groups.contains(&gid) {
            ids.groups.push(gid);
        }
    }
    Ok(Some(ids))
}

/// The user and groups of this process.
fn own() -> Result<UserIds, UserLookupError> {
    let groups = getgroups().map_err(UserLookupError::OwnGroups)?;
    let uid = geteuid().as_raw();
    let gid = getegid().as_raw();
    Ok(UserIds { uid, gid, groups: groups.into_iter().map(Gid::as_raw).collect() })
}

/// The sources of users and groups.
trait UserDatabase {
    /// The lines of `/etc/passwd` or `/etc/group`.
    fn file(&self, database: &str) -> String;
    /// The entry in other sources, such as LDAP or SSSD; empty if there is none.
    fn nss_entry(&self, database: &str, key: &str) -> String;
    /// The numbers of all groups of a user; empty if unknown.
    fn groups(&self, user: &str) -> String;
}

struct HostUsers;

/// The output of a program; empty if it fails. A static binary can't load the host's NSS libraries,
/// which know the other sources.
fn command_output(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.ok().filter(|output| output.status.success());
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

impl UserDatabase for HostUsers {
    fn file(&self, database: &str) -> String {
        fs::read_to_string(format!("/etc/{database}")).unwrap_or_default()
    }

    fn nss_entry(&self, database: &str, key: &str) -> String {
        command_output("getent", &[database, key])
    }

    fn groups(&self, user: &str) -> String {
        command_output("id", &["-G", "--", user])
    }
}

/// The `/etc/passwd` and `/etc/group` of a container.
pub(crate) struct ContainerUsers {
    pub(crate) passwd: String,
    pub(crate) group: String,
}

impl ContainerUsers {
    /// The UID and GID of `name`, `uid`, `uid:gid` or `name:group`.
    pub(crate) fn ids(&self, user: &str) -> Option<(u32, u32)> {
        find(user, self).ok().map(|ids| (ids.uid, ids.gid))
    }
}

impl UserDatabase for ContainerUsers {
    fn file(&self, database: &str) -> String {
        if database == "passwd" { self.passwd.clone() } else { self.group.clone() }
    }

    fn nss_entry(&self, _: &str, _: &str) -> String {
        String::new()
    }

    fn groups(&self, _: &str) -> String {
        String::new()
    }
}

/// The fields of the entry with that name or number.
fn entry(users: &dyn UserDatabase, database: &str, key: &str) -> Option<Vec<String>> {
    let of = |text: String| {
        let mut lines = text.lines().map(|line| line.split(':').map(str::to_owned).collect());
        lines.find(|fields: &Vec<String>| {
            [0, 2].iter().any(|at| fields.get(*at).is_some_and(|f| f == key))
        })
    };
    // A leading `-` would be parsed as an option.
    let is_name = !key.is_empty() && !key.starts_with('-');
    of(users.file(database)).or_else(|| is_name.then(|| of(users.nss_entry(database, key)))?)
}

/// The number of a group with that name or number.
fn group(name: &str, users: &dyn UserDatabase) -> Result<u32, UserLookupError> {
    let known = || entry(users, "group", name)?.get(2)?.parse().ok();
    let gid = name.parse().ok().or_else(known);
    gid.ok_or_else(|| UserLookupError::UnknownGroup { name: name.to_owned() })
}

fn find(text: &str, users: &dyn UserDatabase) -> Result<UserIds, UserLookupError> {
    let (user, wanted_group) = match text.split_once(':') {
        Some((user, group)) => (user, Some(group)),
        None => (text, None),
    };
    let number = |fields: &Vec<String>, at: usize| fields.get(at)?.parse::<u32>().ok();
    let known = entry(users, "passwd", user);
    let uid = user.parse().ok().or_else(|| known.as_ref().and_then(|fields| number(fields, 2)));
    let uid = uid.ok_or_else(|| UserLookupError::UnknownUser { name: user.to_owned() })?;
    if let Some(name) = wanted_group {
        return Ok(UserIds { uid, gid: group(name, users)?, groups: Vec::new() });
    }
    // For a UID without an entry, the GID is the same number.
    let gid = known.as_ref().and_then(|fields| number(fields, 3)).unwrap_or(uid);
    let name = known.as_ref().and_then(|fields| fields.first()).cloned().unwrap_or_default();
    let mut groups: Vec<u32> = if name.is_empty() || name.starts_with('-') {
        Vec::new()
    } else {
        users.groups(&name).split_whitespace().filter_map(|id| id.parse().ok()).collect()
    };
    if groups.is_empty() && !name.is_empty() {
        // The host has no `id` command.
        let file = users.file("group");
        let lines = file.lines().map(|line| line.split(':').map(str::to_owned).collect::<Vec<_>>());
        let has = |fields: &Vec<String>| {
            fields.get(3).is_some_and(|members| members.split(',').any(|member| member == name))
        };
        groups = lines.filter(has).filter_map(|fields| number(&fields, 2)).collect();
    }
    groups.retain(|group| *group != gid);
    Ok(UserIds { uid, gid, groups })
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Played {
        /// Whether `getent` and `id` are there.
        has_tools: bool,
    }

    impl UserDatabase for Played {
        fn file(&self, database: &str) -> String {
            match database {
                "passwd" => "root:x:0:0:root:/root:/bin/sh\nwww:x:33:34::/var/www:/bin/false\n",
                _ => "root:x:0:\nadm:x:4:www\ncert:x:110:other,www\nnot:x:111:wwww\n",
            }
            .to_owned()
        }

        fn nss_entry(&self, database: &str, key: &str) -> String {
            match (database, key) {
                ("passwd", "ann" | "5001") if self.has_tools => {
                    "ann:*:5001:5000:Ann:/home/ann:/bin/sh\n"
                }
                ("group", "staff") if self.has_tools => "staff:*:5002:ann\n",
                _ => "",
            }
            .to_owned()
        }

        fn groups(&self, user: &str) -> String {
            match user {
                "ann" if self.has_tools => "5000 5002 27\n".to_owned(),
                "www" if self.has_tools => "34 4 110\n".to_owned(),
                _ => String::new(),
            }
        }
    }

    #[test]
    fn users_are_found_by_name_and_number_with_their_groups() {
        for has_tools in [true, false] {
            let users = Played { has_tools };
            for (text, uid, gid, groups) in [
                ("www", 33, 34, &[4, 110][..]),
                ("33", 33, 34, &[4, 110]),
                ("7", 7, 7, &[]),
                ("7:8", 7, 8, &[]),
                ("www:adm", 33, 4, &[]),
            ] {
                let ids = UserIds { uid, gid, groups: groups.to_vec() };
                assert_eq!(find(text, &users).unwrap(), ids, "{text}");
            }
            assert!(find("nobody-here", &users).unwrap_err().to_string().contains("nobody-here"));
            assert!(find("-x", &users).unwrap_err().to_string().contains("-x"));
            assert!(find("www:none", &users).unwrap_err().to_string().contains("none"));
        }
    }

    #[test]
    fn users_of_a_directory_service_are_known_too() {
        let users = Played { has_tools: true };
        let ids = |text| find(text, &users).unwrap();
        assert_eq!(ids("ann"), UserIds { uid: 5001, gid: 5000, groups: vec![5002, 27] });
        assert_eq!(ids("5001"), ids("ann"));
        assert_eq!(ids("ann:staff").gid, 5002);
    }
}
