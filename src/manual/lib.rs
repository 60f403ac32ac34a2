//! The manual: the Markdown pages of this directory, built into the binary in reading order.
//!
//! Each page begins with `# Title`, an empty line, and a one-sentence summary.

/// One topic of the manual.
#[derive(Debug, Clone, Copy)]
pub struct Page {
    /// The argument of `orch help`; the file's name without `.md`.
    pub name: &'static str,
    /// The whole page, in Markdown.
    pub text: &'static str,
}

/// A section that contains all searched words.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SearchHit {
    pub page: &'static str,
    /// Its heading.
    pub section: &'static str,
}

macro_rules! pages {
    ($($name:literal)*) => {
        &[$(Page { name: $name, text: include_str!(concat!($name, ".md")) }),*]
    };
}

/// All pages, in reading order.
pub const PAGES: &[Page] = pages![
    "troubleshooting"
    "start"
    "console"
    "install"
    "declared"
    "hosts"
    "kubernetes"
    "security"
    "access"
    "upgrade"
    "backup" "scheduled-backups"
    "volumes" "volume-moves"
    "operations"
    "pools"
    "on-call"
    "builtin-alerts"
    "monitoring"
    "anomalies"
    "autoscaling"
    "automation"
    "alerts"
    "jobs"
    "scheduling"
    "fetch"
    "compose"
    "deployments"
    "sources"
    "source-files"
    "topics"
    "topic-jobs"
    "nats"
    "jetstream"
    "previews"
    "images"
    "workflows"
    "step-cache"
    "steps"
    "pipelines"
    "budgets"
    "configuration"
    "secrets"
    "projects"
    "advice"
    "policies"
    "notifications"
    "networking"
    "cluster-network-hosts"
    "cluster-networks"
    "load-balancer"
    "route-rules"
    "commands"
    "settings"
    "metrics"
    "series"
    "traces"
    "api"
    "marathon"
    "marathon-api"
    "mesos"
    "mesos-site"
    "cron"
    "zookeeper"
    "zookeeper-migration"
    "zookeeper-import"
    "limits"
    "comparison"
    "benchmarks"
    "terms"
];

/// The page of that name.
pub fn page(name: &str) -> Option<&'static Page> {
    PAGES.iter().find(|page| page.name == name)
}

impl Page {
    /// The first line.
    pub fn title(&self) -> &'static str {
        self.text.lines().next().unwrap_or_default().trim_start_matches("# ")
    }

    /// The sentence below the title.
    pub fn summary(&self) -> &'static str {
        self.text.lines().nth(2).unwrap_or_default()
    }

    /// The page without the comments around its generated tables.
    pub fn plain(&self) -> String {
        let mut plain = String::with_capacity(self.text.len());
        let mut after_comment = false;
        for line in self.text.split_inclusive('\n') {
            let comment = line.starts_with("<!--");
            let skipped = comment || (after_comment && line == "\n");
            if !skipped {
                plain.push_str(line);
            }
            after_comment = comment;
        }
        plain
    }

    /// The sections that contain all of `words`, whatever their case, in the page's order.
    pub fn find(&self, words: &[&str]) -> Vec<SearchHit> {
        let mut sections = vec![(self.title(), String::new())];
        let mut in_code = false;
        for line in self.text.lines() {
            in_code ^= line.starts_with("```");
            if !in_code && line.starts_with("##") {
                sections.push((line.trim_start_matches('#').trim_start(), String::new()));
            }
            if let Some((_, text)) = sections.last_mut() {
                text.push_str(&line.to_lowercase());
                text.push('\n');
            }
        }
        let words: Vec<String> = words.iter().map(|word| word.to_lowercase()).collect();
        let has_all = |text: &str| words.iter().all(|word| text.contains(word));
        let found = sections.into_iter().filter(|(_, text)| has_all(text));
        found.map(|(section, _)| SearchHit { page: self.name, section }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_see_no_comments() {
        let text = "# A\n\n<!-- table: x -->\n\n| x |\n\n<!-- end -->\n\nEnd.\n";
        assert_eq!(Page { name: "a", text }.plain(), "# A\n\n| x |\n\nEnd.\n");
    }

    #[test]
    fn a_word_is_found_with_its_section() {
        let text = "# Jobs\n\nHow to write them.\n\n## Ports\n\nA free\nPort.\n```\n## no\n```\n";
        let page = Page { name: "jobs", text };
        assert_eq!((page.title(), page.summary()), ("Jobs", "How to write them."));
        assert_eq!(page.find(&["PORT", "free"]), [SearchHit { page: "jobs", section: "Ports" }]);
        assert_eq!(page.find(&["write"]), [SearchHit { page: "jobs", section: "Jobs" }]);
        assert_eq!(page.find(&["write", "port"]), []);
    }
}
