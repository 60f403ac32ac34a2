//! The order of the folders inside the large packages, and their size. It holds for paths; methods
//! are kept to their folder by their visibility.

use std::collections::{BTreeMap, BTreeSet};

use super::{Source, none, sources};

const FOLDER_MODULES_MAX: usize = 25;

struct Package {
    path: &'static str,
    /// Its folders and files, each of which may use only those before it.
    order: &'static str,
    /// Modules in those that join all capabilities, such as the job with a field of each. They may
    /// use, and be used by, every other. So may what `lib.rs` exports, and the files that `order`
    /// leaves out.
    shared: &'static str,
}

const PACKAGES: &[Package] = &[
    Package {
        path: "model",
        order: "values logs access images networks configuration nodes servers proxies \
            projects topics runs deployments volumes jobs backups sources alerts mesos",
        shared: "jobs/job jobs/allocation jobs/container nodes/node",
    },
    Package {
        path: "view",
        order: "encoding access images networks proxies topics configuration alerts projects \
            runs volumes backups mesos sources jobs deployments nodes servers zk \
            monitoring console",
        shared: "jobs/job",
    },
    Package {
        path: "state",
        order: "collections zk networks nodes proxies images topics configuration allocations \
            access projects volumes backups jobs deployments runs alerts sources authors \
            mesos snapshots machine",
        shared: "machine snapshots/restore_pause",
    },
    Package {
        path: "api",
        order: "transport zk sessions networks proxies topics volumes backups access \
            configuration images jobs deployments monitoring projects advice runs alerts \
            nodes servers console",
        shared: "",
    },
    Package {
        path: "query",
        order: "access networks proxies servers volumes admission backups sources allocations \
            images projects runs deployments mesos jobs progress nodes monitoring advice",
        shared: "jobs/job",
    },
    Package {
        path: "agent",
        order: "host tasks logs images secrets volumes converge measurements probe runs \
            networks sandbox process docker facts sessions backups volume_sessions link \
            simulate event_loop",
        shared: "tasks/runtime tasks/launch_spec tasks/view sessions/session \
            volumes/pause_guard/program process/volumes docker/messages docker/credentials",
    },
    Package {
        path: "jobfile",
        order: "syntax values variables tasks topics jobs runs compose alerts policy \
            sources",
        shared: "syntax/reader jobs/job tasks/task",
    },
    Package {
        path: "consensus",
        order: "storage time proposals membership apply health transport recovery",
        shared: "",
    },
    Package {
        path: "network/proxy",
        order: "messages streams counting replicas forwarding routing passthrough tls clients \
            listening",
        shared: "replicas/backend messages/bodies routing/request",
    },
    Package {
        path: "cli",
        order: "common sessions networks topics images access volumes backups zk monitoring \
            runs deployments configuration jobs sources projects alerts nodes host proxies \
            servers migrate status",
        shared: "",
    },
];

/// Folders that `order` leaves out, and so are shared as a whole.
const SHARED_FOLDERS: &str = "model/limits model/name model/reason state/format state/replay \
    jobfile/keys jobfile/writer";

impl Package {
    /// The path of a file's module below this package; none for a file of another, or of tests.
    fn module_of<'s>(&self, file: &'s Source) -> Option<Vec<&'s str>> {
        let below = file.relative.strip_prefix(self.path)?.strip_prefix('/')?;
        let parts = below.trim_end_matches(".rs").split('/');
        let module = parts.filter(|part| !["mod", "lib"].contains(part)).collect();
        (!file.is_test).then_some(module)
    }

    /// The position and the name of a module's folder; none if the module is shared.
    fn rank(&self, module: &[&str]) -> Option<(usize, &'static str)> {
        let mut shared = self.shared.split_whitespace();
        if shared.any(|one| module.starts_with(&Vec::from_iter(one.split('/')))) {
            return None;
        }
        self.order.split_whitespace().enumerate().find(|(_, name)| module.first() == Some(name))
    }

    /// A path in the code of `module` as one below this package; none if it leads elsewhere.
    fn resolve<'p>(&self, module: &[&'p str], path: &[&'p str]) -> Option<Vec<&'p str>> {
        let own = Vec::from_iter(self.path.split('/'));
        let mut whole = [&own[1..], module].concat();
        match path {
            // A package names itself as it names others.
            ["crate", name, rest @ ..] if *name == own[0] => whole = rest.to_vec(),
            ["crate", rest @ ..] => whole = rest.to_vec(),
            _ => {
                let up = path.iter().take_while(|part| **part == "super").count();
                whole.truncate(whole.len().checked_sub(up)?);
                whole.extend(&path[up..]);
            }
        }
        Some(whole.strip_prefix(&own[1..])?.to_vec())
    }

    /// The imports of a file that are against the order, or that the `head` of its folder does not
    /// name.
    fn faults(&self, module: &[&str], code: &str, head: Option<&BTreeSet<&str>>) -> Vec<String> {
        let Some((own_rank, own)) = self.rank(module) else { return Vec::new() };
        let used = paths(code).into_iter().filter_map(|path| self.resolve(module, &path));
        let used: BTreeSet<_> = used.filter_map(|path| self.rank(&path)).collect();
        let mut faults = Vec::new();
        for (rank, name) in used {
            if rank > own_rank {
                faults.push(format!("uses {name}, which is above {own}; move what it needs down"));
            } else if rank < own_rank && head.is_some_and(|head| !head.contains(name)) {
                faults.push(format!("uses {name}; add it to \"May use\" in the head of {own}"));
            }
        }
        faults
    }
}

/// The paths in code that begin with `crate` or `super`, with their lists expanded.
fn paths(code: &str) -> Vec<Vec<&str>> {
    let mut found = Vec::new();
    for (at, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        if !code[..at].ends_with(|c: char| c.is_alphanumeric() || "_:".contains(c)) {
            expand(&code[at..], Vec::new(), &mut found);
        }
    }
    found
}

/// Adds the paths of the tree at the beginning of `code`, and returns what follows it.
fn expand<'c>(code: &'c str, mut path: Vec<&'c str>, found: &mut Vec<Vec<&'c str>>) -> &'c str {
    let code = code.trim_start();
    if let Some(mut rest) = code.strip_prefix('{') {
        loop {
            rest = expand(rest, path.clone(), found).trim_start_matches(|c| c != ',' && c != '}');
            match rest.split_at(1) {
                ("}", after) => return after,
                (_, after) => rest = after,
            }
        }
    }
    let rest = code.trim_start_matches(|c: char| c.is_alphanumeric() || c == '_');
    path.push(&code[..code.len() - rest.len()]);
    match rest.strip_prefix("::") {
        Some(rest) => expand(rest, path, found),
        None => {
            found.push(path);
            rest
        }
    }
}

/// The names in the sentence of a file's head that begins with "May use".
fn may_use(file: &Source) -> Option<BTreeSet<&str>> {
    let head = file.text.split("\n\n").next()?;
    let (_, rest) = head.split_once("May use")?;
    Some(rest.split('.').next()?.split('`').skip(1).step_by(2).collect())
}

#[test]
fn imports_follow_the_order_of_a_package_and_the_heads_of_its_folders() {
    let all = sources();
    let mut faults = Vec::new();
    for package in PACKAGES {
        let files: BTreeMap<_, _> =
            all.iter().filter_map(|file| Some((package.module_of(file)?, file))).collect();
        for name in package.order.split_whitespace() {
            assert!(files.contains_key([name].as_slice()), "{}/{name} is gone", package.path);
        }
        for (module, file) in files.iter().filter(|(module, _)| !module.is_empty()) {
            let head = may_use(files[&module[..1]]);
            let folder = format!("{}/{}", package.path, module[0]);
            let is_ordered = package.order.split_whitespace().any(|name| name == module[0]);
            let is_shared = SHARED_FOLDERS.split_whitespace().any(|name| name == folder);
            if module.len() > 1 && !is_shared && (!is_ordered || head.is_none()) {
                faults.push(format!(
                    "{folder}: needs a place in PACKAGES, and \"May use\" in its head"
                ));
            }
            let found = package.faults(module, &file.code, head.as_ref());
            faults.extend(found.iter().map(|fault| format!("{}: {fault}", file.relative)));
        }
    }
    faults.dedup();
    none(&faults);
}

#[test]
fn an_import_against_the_order_is_found() {
    let state = Package { path: "state", order: "nodes jobs runs machine", shared: "machine" };
    let faults = |code| state.faults(&["jobs", "stops"], code, Some(&BTreeSet::new()));
    for code in [
        "use crate::runs::Run;",
        "use crate::state::runs::Run;",
        "use crate::{Job, model::{name, time as t}, runs::{self, Run}};",
        "fn f() { super::super::runs::start(); }",
    ] {
        assert_eq!(faults(code), ["uses runs, which is above jobs; move what it needs down"]);
    }
    assert!(faults("use crate::nodes::pools;")[0].contains("May use"));
    for code in ["use super::runs;", "use crate::model::runs;", "use crate::machine::apply;"] {
        assert_eq!(faults(code), [""; 0], "{code}");
    }
    let proxy = Package { path: "network/proxy", order: "replicas routing", shared: "" };
    assert_eq!(proxy.faults(&["replicas"], "use crate::proxy::routing::table;", None).len(), 1);
}

#[test]
fn a_folder_has_few_modules() {
    let all = sources();
    let mut folders: BTreeMap<String, usize> = BTreeMap::new();
    for package in PACKAGES {
        for module in all.iter().filter_map(|file| package.module_of(file)) {
            let Some((_, folder)) = module.split_last() else { continue };
            *folders.entry(format!("{}/{}", package.path, folder.join("/"))).or_default() += 1;
        }
    }
    assert!(folders["state/volumes"] > 10, "{folders:?}");
    folders.retain(|_, count| *count > FOLDER_MODULES_MAX);
    assert!(folders.is_empty(), "more than {FOLDER_MODULES_MAX} modules; group them: {folders:?}");
}
