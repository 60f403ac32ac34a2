//! `orch graph`: shows the dependencies between jobs.

use clap::Args;

use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::output::Cell;
use crate::common::output::format::job_name;
use crate::common::target::ProjectFlag;
use crate::view::jobs::graph::GraphRow;
use crate::view::query::ProjectRead;

/// Flags of `orch graph`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch graph                               jobs that need others, and whether those are ready
  orch graph -o dot | dot -Tsvg > jobs.svg draw them with Graphviz

depends_on and placement.with in a job file say what a job needs.")]
pub(crate) struct GraphArgs {
    #[command(flatten)]
    project: ProjectFlag,
}

pub(crate) async fn run(args: GraphArgs, context: &Context) -> Outcome {
    let rows = fetch(args.project.name(), context).await?;
    if context.output.is_dot() {
        context.output.text(&dot(&rows))?;
        return Ok(Exit::DONE);
    }
    let headers = ["JOB", "NEEDS", "UNTIL", "NOW"];
    context.output.rows(&rows, &headers, "no job needs another one", |row| {
        vec![
            job_name(&row.project, &row.job).into(),
            job_name(&row.needs_project, &row.needs).into(),
            row.until.clone().into(),
            if row.met { Cell::state("yes") } else { row.message.clone().into() },
        ]
    })?;
    Ok(Exit::DONE)
}

/// The graph of a project, or of all.
async fn fetch(project: Option<String>, context: &Context) -> Result<Vec<GraphRow>, Failure> {
    let query = ProjectRead { project, consistency: context.consistency };
    context.client.json(ApiCall::get(["graph"]).query(&query)).await
}

/// The graph in Graphviz's DOT language.
fn dot(rows: &[GraphRow]) -> String {
    // Names have no characters that would have to be escaped.
    let line = |row: &GraphRow| {
        let job = job_name(&row.project, &row.job);
        let needs = job_name(&row.needs_project, &row.needs);
        let style = if row.until == "with" { ", style=dashed" } else { "" };
        format!("  \"{job}\" -> \"{needs}\" [label=\"{}\"{style}];\n", row.until)
    };
    let lines: String = rows.iter().map(line).collect();
    format!("digraph jobs {{\n  rankdir=LR;\n  node [shape=box];\n{lines}}}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(job: &str, needs: &str, until: &str) -> GraphRow {
        GraphRow {
            project: "default".into(),
            job: job.into(),
            needs_project: "default".into(),
            needs: needs.into(),
            until: until.into(),
            met: true,
            message: String::new(),
        }
    }

    #[test]
    fn graphviz_reads_the_graph() {
        let text = dot(&[row("web", "db", "healthy"), row("web", "cache", "with")]);
        assert!(text.starts_with("digraph jobs {") && text.ends_with("}\n"));
        assert!(text.contains("  \"web\" -> \"db\" [label=\"healthy\"];\n"), "{text}");
        assert!(text.contains("[label=\"with\", style=dashed];"), "{text}");
    }
}
