//! The flags of `orch project set` for the budget of a project's runs.

use clap::Args;

use crate::model::workflow::budget::{Amount, parse_threshold};
use crate::view::budget::SetBudget;

#[derive(Debug, Args)]
pub(super) struct BudgetFlags {
    /// What its runs may spend in a period, for example cost=2000; cost=none removes it
    #[arg(long, value_name = "NAME=AMOUNT", value_delimiter = ',', value_parser = parse_limit)]
    budget: Vec<(String, Option<f64>)>,
    /// The period of the budget, in UTC [default: month]
    #[arg(long, value_name = "PERIOD", value_parser = ["day", "week", "month"])]
    budget_period: Option<String>,
    /// Warn at these shares of the budget [default: 80%,95%]
    #[arg(long, value_name = "PERCENT", value_delimiter = ',', value_parser = parse_threshold)]
    budget_warn: Option<Vec<u8>>,
    /// Whether runs fail at the limit, or wait for a higher one [default: fail]
    #[arg(long, value_name = "ACTION", value_parser = ["fail", "approve"])]
    budget_else: Option<String>,
}

fn parse_limit(text: &str) -> Result<(String, Option<f64>), String> {
    match text.split_once('=') {
        Some((name, "none")) => Ok((name.to_owned(), None)),
        Some((name, amount)) => Ok((name.to_owned(), Some(amount.parse::<Amount>()?.as_f64()))),
        None => Err("use NAME=AMOUNT, for example cost=2000".to_owned()),
    }
}

impl BudgetFlags {
    /// The request; none without a flag.
    pub(super) fn request(self) -> Option<SetBudget> {
        let ask = SetBudget {
            limits: self.budget.into_iter().collect(),
            period: self.budget_period,
            warn: self.budget_warn,
            otherwise: self.budget_else,
        };
        (ask != SetBudget::default()).then_some(ask)
    }
}
