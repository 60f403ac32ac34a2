//! The manual: the Markdown pages of this directory, built into the binary in reading order.
//!
//! Each page begins with `# Title`, an empty line, and a one-sentence summary.

/// One topic of the manual.
#[derive(Debug, Clone, Copy)]
pub struct Page {
    /// The part of the manual that has it.
    pub part: &'static str,
    /// The argument of `orch help`; the file's name without `.md`.
    pub name: &'static str,
    /// Names that released programs have for its sections.
    pub aliases: &'static [&'static str],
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
    ($($part:literal { $($name:literal $(($($alias:literal)*))?)* })*) => {
        &[$($(Page {
            part: $part,
            name: $name,
            aliases: &[$($($alias),*)?],
            text: include_str!(concat!($name, ".md")),
        },)*)*]
    };
}

/// All pages by part, in reading order, with their aliases.
pub static PAGES: &[Page] = pages! {
    "Start" {
        "start" "concepts" "tutorial" "compose" "ship" "console"
    }
    "Install" {
        "download" "one-host" "install" "declared" "kubernetes" "checklist"
    }
    "Run applications" {
        "jobs" "deployments" "images" "secrets" "configuration" "databases"
        "volumes" ("volume-moves") "scheduling" "autoscaling"
    }
    "Network" {
        "networking" "load-balancer" ("route-rules") "cluster-networks" ("cluster-network-hosts")
    }
    "Automate" {
        "scheduled-jobs" "workflows" ("steps" "step-cache" "budgets")
        "sources" ("source-files" "pipelines" "previews")
        "topics" ("topic-jobs" "nats" "jetstream")
    }
    "Watch" {
        "monitoring" ("on-call") "alerts" ("notifications" "builtin-alerts") "advice" ("anomalies")
        "traces"
    }
    "Operate" {
        "operations" ("pools" "hosts" "automation") "backup" "scheduled-backups" "upgrade"
        "troubleshooting"
    }
    "People" {
        "security" "access" "projects" "policies"
    }
    "Move to orch" {
        "mesos-site" "marathon" "marathon-api" "mesos" "cron" "metronome" "zookeeper"
        "zookeeper-migration" "zookeeper-import" "comparison"
    }
    "Reference" {
        "job-file" ("fetch") "compose-keys" "permissions" "commands" "settings" "api"
        "metrics" ("series") "limits" "terms" "benchmarks"
        "jobs-reference" "volumes-reference" "backup-reference" "network-reference"
        "automation-reference" "monitoring-reference" "cluster-reference" "security-reference"
        "migration-reference"
    }
};

/// The page of that name or alias.
pub fn page(name: &str) -> Option<&'static Page> {
    PAGES.iter().find(|page| page.name == name || page.aliases.contains(&name))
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
        assert_eq!(Page { text, ..PAGES[0] }.plain(), "# A\n\n| x |\n\nEnd.\n");
    }

    #[test]
    fn a_word_is_found_with_its_section() {
        let text = "# Jobs\n\nHow to write them.\n\n## Ports\n\nA free\nPort.\n```\n## no\n```\n";
        let page = Page { name: "jobs", text, ..PAGES[0] };
        assert_eq!((page.title(), page.summary()), ("Jobs", "How to write them."));
        assert_eq!(page.find(&["PORT", "free"]), [SearchHit { page: "jobs", section: "Ports" }]);
        assert_eq!(page.find(&["write"]), [SearchHit { page: "jobs", section: "Jobs" }]);
        assert_eq!(page.find(&["write", "port"]), []);
    }
}
