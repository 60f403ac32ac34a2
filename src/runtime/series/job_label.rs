//! The label `job`, which tells the targets of a node apart.
//!
//! It follows from a series' name and other labels, and is added by the server that answers a
//! query. So what earlier releases have stored continues as the same series.

use super::SampleGroup;
use super::labels::Labels;
use super::names::{
    ALLOCATION, CONNECTIONS, IMAGE, INSTANCE, JOB, NAME, NODE_PREFIX, PORT, PROJECT, PROXY_PREFIX,
    REPLICA, RESTARTS, TASK,
};
use super::recorded::MARK;

/// The name of the label.
pub const LABEL: &str = "job";
/// Its value for hosts.
pub const HOST: &str = "node";
/// Its value for a server's own metrics.
pub const SERVER: &str = "orch-server";
/// Its value for what an agent measures of a task.
pub const CONTAINERS: &str = "cadvisor";
/// Its value for the counters of a proxy.
pub const PROXY: &str = "orch-proxy";
/// The stored label with the value of `metrics.job`. Queries never see it.
const CHOSEN: &str = "__job__";
const STATE: &str = "orch";

/// Its value for a task's own metrics, for example `shop/web.0/nginx`.
pub fn of_task(replica: &str, task: &str) -> String {
    format!("{replica}/{task}")
}

/// An empty group with the labels of a task.
pub fn task_group([project, job, task]: [&str; 3], index: u32, image: &str) -> SampleGroup {
    SampleGroup::new([
        (NAME, format!("{project}/{job}.{index}")),
        (IMAGE, image.to_owned()),
        (PROJECT, project.to_owned()),
        (JOB, job.to_owned()),
        (REPLICA, index.to_string()),
        (TASK, task.to_owned()),
    ])
}

/// Makes that the group of the task's own metrics. `chosen` is its `metrics.job`.
pub fn own_metrics(mut group: SampleGroup, chosen: Option<&str>) -> SampleGroup {
    let get = |label: &str| group.labels.iter().find(|one| one.0 == label).map_or("", |one| &one.1);
    let job = of_task(get(NAME), get(TASK));
    group.labels.push((LABEL.to_owned(), job));
    group.labels.extend(chosen.map(|job| (CHOSEN.to_owned(), job.to_owned())));
    group
}

/// The node or proxy in a value of `instance`.
pub fn host_of(instance: &str) -> &str {
    instance.split_once(':').map_or(instance, |(host, _)| host)
}

/// The number of the replica that a task's series belongs to.
pub fn replica_of(labels: &Labels) -> Option<u32> {
    let number = match labels.get(INSTANCE).split_once(':') {
        _ if labels.get(TASK).is_empty() => return None,
        Some((_, replica)) => replica.rsplit_once('.')?.1,
        None => labels.get(REPLICA),
    };
    number.parse().ok()
}

/// Whether [`added`] may change this label of a series.
pub(crate) fn affects(label: &str, stored: &Labels) -> bool {
    label == "cpu"
        || label.trim_start_matches("exported_") == LABEL
        || ([INSTANCE, NAME, REPLICA, IMAGE].contains(&label) && !stored.get(CHOSEN).is_empty())
}

/// The labels of a stored series as queries see them; none if they are the same.
pub(crate) fn added(stored: &Labels) -> Option<Labels> {
    if !stored.get(MARK).is_empty() {
        return Some(stored.with(MARK, ""));
    }
    let name = stored.name();
    let job = stored.get(LABEL);
    let task = stored.get(TASK);
    let begins = |prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
    if !task.is_empty() {
        // As in Prometheus, `instance` alone tells replicas apart.
        if !stored.get(CHOSEN).is_empty() {
            let [node, job, index] = [INSTANCE, JOB, REPLICA].map(|label| stored.get(label));
            let instance = format!("{node}:{job}.{index}");
            let own = [(LABEL, stored.get(CHOSEN)), (INSTANCE, instance.as_str())];
            let others =
                stored.iter().filter(|one| ![CHOSEN, NAME, REPLICA, IMAGE].contains(&one.0));
            return Some(Labels::new(name, own.into_iter().chain(others)));
        }
        if job.is_empty() && begins(&["container_", CONNECTIONS, RESTARTS]) {
            return Some(stored.with(LABEL, CONTAINERS));
        }
        let own = of_task(stored.get(NAME), task);
        if job == own {
            return None;
        }
        // Series that release 0.2 has stored can have a task's own label of this name.
        let mut exported = format!("exported_{LABEL}");
        while !stored.get(&exported).is_empty() {
            exported.insert_str(0, "exported_");
        }
        return Some(stored.with(&exported, job).with(LABEL, &own));
    }
    if !job.is_empty() || stored.get(INSTANCE).is_empty() {
        return None;
    }
    Some(match name {
        // Release 0.2 has stored the average of all CPUs as CPU 0. If the real one continued that
        // counter, `rate` would see a jump.
        "node_cpu_seconds_total" => stored.with("cpu", "average").with(LABEL, HOST),
        ALLOCATION => stored.with(LABEL, STATE),
        _ if begins(&["node_", "machine_", NODE_PREFIX]) => stored.with(LABEL, HOST),
        _ if begins(&[PROXY_PREFIX]) => stored.with(LABEL, PROXY),
        _ => return None,
    })
}

/// Drops the label where the others identify the host or task, so that it does not keep apart the
/// two sides of an operator. Labels that were equal stay equal.
pub(crate) fn without_implied(labels: Labels) -> Labels {
    let has = |label: &str| !labels.get(label).is_empty();
    let is_implied = match labels.get(LABEL) {
        "" => false,
        HOST => has(INSTANCE),
        CONTAINERS => has(TASK),
        PROXY => has(PORT),
        STATE => has(NAME),
        job => job.rsplit_once('/') == Some((labels.get(NAME), labels.get(TASK))),
    };
    if is_implied { labels.with(LABEL, "") } else { labels }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::{NODE, PROXY_CLIENTS, RESERVED_CPU};
    use crate::promql::{Query, QueryData, QueryResult, QuerySteps};
    use crate::{GRID_MS, SampleBatch, SampleGroup, SeriesStore};

    const BEGIN: i64 = 1_766_361_600_000;
    const END: i64 = BEGIN + 9 * GRID_MS;

    /// A node with two replicas, whose agent is upgraded for the last two measurements.
    fn batch(step: i64) -> SampleBatch {
        let is_new = step >= 8;
        let seconds = (1000 + step * 15) as f64;
        let mut host = SampleGroup::default();
        host.add("machine_cpu_cores", 4.0);
        let (job, ahead) = if is_new { (HOST, 5000.0) } else { ("", 0.0) };
        host.add_with("node_cpu_seconds_total", [("cpu", "0"), (LABEL, job)], seconds + ahead);
        let mut groups = vec![host];
        for replica in ["shop/web.0", "shop/web.1"] {
            let mut group =
                SampleGroup::new([(NAME, replica.to_owned()), (TASK, "web".to_owned())]);
            group.add("container_threads", 2.0);
            let job = if is_new { of_task(replica, "web") } else { String::new() };
            group.add_with("workers", [(LABEL, job.as_str())], 6.0);
            let own = if is_new { "exported_job" } else { LABEL };
            group.add_with("done_total", [(LABEL, job.as_str()), (own, "mail")], seconds);
            groups.push(group);
        }
        SampleBatch { at: BEGIN + step * GRID_MS, instance: "n1".to_owned(), groups }
    }

    fn ask(store: &SeriesStore, text: &str) -> Vec<f64> {
        let query = Query::parse(text).unwrap();
        let mut data = QueryData::default();
        for (key, selection) in query.selections(QuerySteps::once(END)).unwrap() {
            data.put(key, store.select(&selection).unwrap().with_job_labels());
        }
        match query.evaluate_instant(END, &data).unwrap() {
            QueryResult::Vector(rows) => rows.into_iter().map(|(_, _, value)| value).collect(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn queries_keep_their_answers_across_an_upgrade() {
        let dir = tempfile::tempdir().unwrap();
        let store = SeriesStore::open(dir.path(), 1 << 30, BEGIN).unwrap();
        for batch in (0..10).map(batch) {
            store.append(&batch, &batch.pack().unwrap(), batch.at).unwrap();
        }
        // In memory, then in a file.
        for now in [END, END + 86_400_000] {
            store.tick(now);
            for (text, expected) in [
                ("sum(workers)", &[12.0][..]),
                ("round(increase(done_total{exported_job='mail'}[2m]))", &[120.0, 120.0]),
                ("count_over_time(workers{job='shop/web.1/web'}[5m])", &[10.0]),
                ("count(container_threads{job='cadvisor'})", &[2.0]),
                ("container_threads{job=''}", &[]),
                ("workers / container_threads", &[3.0, 3.0]),
                ("workers unless container_threads", &[]),
                ("sum by (instance) (container_threads) / machine_cpu_cores", &[1.0]),
                ("workers / on (instance, job) workers", &[1.0, 1.0]),
                ("workers / on (name, job) container_threads", &[]),
                ("sum by (job) (workers) / sum by (job) (workers)", &[1.0, 1.0]),
                ("rate(node_cpu_seconds_total[2m]) > 1.01", &[]),
                ("count_over_time(node_cpu_seconds_total{job='node',cpu='average'}[5m])", &[8.0]),
            ] {
                assert_eq!(ask(&store, text), expected, "{text}");
            }
        }
    }

    #[test]
    fn only_series_of_a_node_get_the_label() {
        for (name, job) in [(NODE, HOST), (ALLOCATION, STATE), (PROXY_CLIENTS, PROXY)] {
            assert_eq!(added(&Labels::new(name, [(INSTANCE, "n1")])).unwrap().get(LABEL), job);
        }
        assert_eq!(added(&Labels::new(RESERVED_CPU, [])), None);
    }
}
