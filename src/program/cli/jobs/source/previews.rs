//! The flags of previews, and their part of `orch source status`.

use clap::Args;

use super::duration_text;
use super::show::section;
use crate::model::source::short_commit;
use crate::model::time::Millis;
use crate::output::format::{or_dash, printable};
use crate::output::{Cell, Output};
use crate::view::preview::{PreviewRow, PreviewSettings};
use crate::view::source::SourceStatus;

#[derive(Debug, Args)]
pub(super) struct PreviewArgs {
    /// Give each matching branch a project, for example 'pr/*'; see orch help previews
    #[arg(long, value_name = "PATTERN")]
    previews: Option<String>,
    /// The template of previews [default: the source's project]
    #[arg(long, value_name = "PROJECT", requires = "previews")]
    preview_like: Option<String>,
    /// The quota of each [default: at most cpu=2,memory=4Gi,replicas=20,jobs=20]
    #[arg(long, value_name = "RESOURCE=AMOUNT,…", requires = "previews")]
    preview_max: Option<String>,
    /// How long each stays without a new commit [default: 3d]
    #[arg(long, value_name = "DURATION", requires = "previews")]
    preview_lifetime: Option<Millis>,
    /// How many exist at once [default: 10]
    #[arg(long, value_name = "NUMBER", requires = "previews")]
    preview_limit: Option<u32>,
    /// The domain of their host names [default: localhost]
    #[arg(long, value_name = "DOMAIN", requires = "previews")]
    preview_domain: Option<String>,
    /// Let the schedules of their workflows start runs
    #[arg(long, requires = "previews")]
    preview_schedules: bool,
    /// Give them the secrets of --preview-like, which everybody who can push can then read
    #[arg(long, requires = "preview_like")]
    preview_secrets: bool,
}

impl PreviewArgs {
    pub(super) fn settings(self) -> Option<PreviewSettings> {
        Some(PreviewSettings {
            branches: self.previews?,
            like: self.preview_like,
            max: self.preview_max,
            lifetime: self.preview_lifetime.map(duration_text),
            limit: self.preview_limit,
            domain: self.preview_domain,
            schedules: self.preview_schedules,
            secrets: self.preview_secrets,
        })
    }
}

pub(super) fn describe(status: &SourceStatus, output: &Output) -> String {
    let cells = |row: &PreviewRow| -> Vec<Cell> {
        vec![
            row.branch.clone().into(),
            row.project.clone().into(),
            short_commit(&row.commit).into(),
            Cell::state(row.state.as_str()),
            or_dash(row.expires_at.map(|at| at.to_string()).unwrap_or_default()).into(),
            or_dash(row.hosts.join(", ")).into(),
            row.message.clone().into(),
        ]
    };
    let warning = |why: &str| format!("warning: previews: {}\n", printable(why));
    let text = status.previews_error.as_deref().map(warning).unwrap_or_default();
    let headers = ["PREVIEW", "PROJECT", "COMMIT", "STATE", "EXPIRES", "HOSTS", "MESSAGE"];
    text + &section(&headers, status.previews.iter().map(cells).collect(), output)
}
