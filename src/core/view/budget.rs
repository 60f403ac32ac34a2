//! Budgets, and the costs of runs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::query::ConsistencyChoice;
use super::time::Time;

/// What a project, a workflow, a run or a step has spent.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct Spending {
    /// The project.
    pub project: String,
    /// The workflow; empty for a whole project.
    pub job: String,
    /// The number of the run; none for several.
    pub run: Option<u32>,
    /// The step; empty for all.
    pub step: String,
    /// The amounts by name: `cost`, and what steps have reported.
    pub spent: BTreeMap<String, f64>,
    /// The amounts that running steps have left of their estimates.
    pub reserved: BTreeMap<String, f64>,
    /// The limits of the budget, by name; empty if there is no budget.
    pub limits: BTreeMap<String, f64>,
    /// The period of a project's budget: `day`, `week` or `month`.
    pub period: Option<String>,
    /// The amounts and limits in words.
    pub message: String,
}

/// The costs of runs. Each list starts with the most expensive.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CostReport {
    /// The start of the report: midnight in UTC before the time that was asked for.
    pub since: Time,
    /// The unit of `cost`, from `orch/prices`; may be empty.
    pub currency: String,
    /// Whether `orch/prices` is set; if not, `cost` has only what steps report.
    pub has_prices: bool,
    /// The sums of the amounts since `since`, by name.
    pub total: BTreeMap<String, f64>,
    /// The cost in this calendar month.
    pub month: f64,
    /// The projected cost at the end of this month, at its daily average so far.
    pub projection: f64,
    /// The total and the projection in words.
    pub message: String,
    /// The budgets of projects in their current periods; empty with `job`.
    pub budgets: Vec<Spending>,
    /// The spending of each workflow, without the workflows that it starts.
    pub workflows: Vec<Spending>,
    /// The spending of each step, without the workflows that it starts.
    pub steps: Vec<Spending>,
    /// The most expensive runs that are still kept, each with the runs that it has started.
    pub runs: Vec<Spending>,
}

impl CostReport {
    /// A header, and a line for each amount of a workflow, step and run.
    pub fn csv(&self) -> String {
        let mut text = "kind,project,job,run,step,name,amount\n".to_owned();
        for (kind, rows) in
            [("workflow", &self.workflows), ("step", &self.steps), ("run", &self.runs)]
        {
            for Spending { project, job, run, step, spent, .. } in rows {
                let run = run.map(|run| run.to_string()).unwrap_or_default();
                for (name, amount) in spent {
                    text.push_str(&format!(
                        "{kind},{project},{job},{run},{step},{name},{amount}\n"
                    ));
                }
            }
        }
        text
    }
}

/// Which costs are reported.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct CostQuery {
    /// Only this project.
    pub project: Option<String>,
    /// Only this workflow.
    pub job: Option<String>,
    /// A time on the first day to report [default: 30 days ago].
    pub since: Option<String>,
    /// The consistency of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
}

/// Higher limits for a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RaiseBudget {
    /// The step that has the budget; none: the run.
    pub step: Option<String>,
    /// The new totals, by name.
    pub limits: BTreeMap<String, f64>,
}

/// Changes of a project's budget; what is not named stays.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SetBudget {
    /// Limits by name; null removes one.
    pub limits: BTreeMap<String, Option<f64>>,
    /// The budget's period: `day`, `week` or `month`.
    pub period: Option<String>,
    /// The percentages of a limit that cause a warning.
    #[schema(value_type = Option<Vec<u32>>)]
    pub warn: Option<Vec<u8>>,
    /// The action at a limit: with `fail` runs fail, and with `approve` they wait for a higher
    /// limit or the next period.
    #[serde(rename = "else")]
    pub otherwise: Option<String>,
}
