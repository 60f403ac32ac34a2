//! Expands a template for one sample, within a number of steps and bytes.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use serde_json::Value;

use super::format::print;
use super::functions::call;
use super::parse::{Operand, Pipeline, Template, TemplateNode, VARIABLES};
use crate::alerts::RuleError;
use crate::limits::{
    ALERT_BYTES_MAX, ALERT_TEMPLATE_STEPS_MAX, NOTIFICATION_BODY_BYTES_MAX, TEMPLATE_QUERIES_MAX,
};
use crate::series::Labels;

/// The results of the function `query` by their expression.
pub(crate) type TemplateQueries = BTreeMap<String, Result<Vec<(Labels, f64)>, Arc<RuleError>>>;

/// Why an expansion has no result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExpandError {
    /// The result of this expression is missing. A rule evaluates it, and expands again.
    #[error("query only works in rules")]
    NeedsQuery(String),
    #[error("{0}")]
    Query(Arc<RuleError>),
    #[error("more than {TEMPLATE_QUERIES_MAX} queries")]
    TooManyQueries,
    #[error("more than {steps_max} steps or {bytes_max} bytes")]
    TooLarge { steps_max: usize, bytes_max: usize },
    #[error("can't evaluate field {name}")]
    UnknownField { name: String },
    #[error("undefined variable {name}")]
    UndefinedVariable { name: String },
    #[error("range needs labels or the result of a query")]
    NotIterable,
    #[error("can't give an argument to a non-function")]
    NotAFunction,
    #[error("invalid arguments for {function}")]
    InvalidArguments { function: String },
}

#[derive(Clone)]
pub(super) enum TemplateValue<'a> {
    Text(String),
    Integer(i64),
    Float(f64),
    Bool(bool),
    /// None: empty.
    Map(Option<&'a Labels>),
    Sample(&'a Labels, f64),
    Samples(Rc<[&'a (Labels, f64)]>),
    /// An object or an array.
    Json(&'a Value),
}

use TemplateValue::{Bool, Float, Integer, Json, Map, Sample, Samples, Text};

impl<'a> From<&'a Value> for TemplateValue<'a> {
    fn from(value: &'a Value) -> Self {
        match value {
            Value::Null => Text(String::new()),
            Value::Bool(is) => Bool(*is),
            Value::Number(number) => Integer(number.as_i64().unwrap_or_default()),
            Value::String(text) => Text(text.clone()),
            Value::Array(_) | Value::Object(_) => Json(value),
        }
    }
}

impl TemplateValue<'_> {
    pub(super) fn size(&self) -> Option<usize> {
        match self {
            Text(text) => Some(text.len()),
            Map(labels) => Some(labels.map_or(0, |labels| labels.with_name().count())),
            Samples(all) => Some(all.len()),
            Json(Value::Array(all)) => Some(all.len()),
            Json(Value::Object(all)) => Some(all.len()),
            _ => None,
        }
    }

    pub(super) fn is_true(&self) -> bool {
        match self {
            Integer(number) => *number != 0,
            Float(number) => *number != 0.0,
            Bool(is) => *is,
            other => other.size() != Some(0),
        }
    }

    pub(super) fn field(&self, name: &str) -> Result<Self, ExpandError> {
        Ok(match (self, name) {
            (Map(labels), _) => Text(labels.map_or("", |labels| labels.get(name)).to_owned()),
            // Alertmanager's fields begin with a capital in templates, and not in its JSON.
            (&Json(Value::Object(all)), _) => {
                let (first, rest) = name.split_at(name.ceil_char_boundary(1));
                let found = all.get(name).or_else(|| all.get(&(first.to_lowercase() + rest)));
                found.unwrap_or(&Value::Null).into()
            }
            (&Sample(labels, _), "Labels") => Map(Some(labels)),
            (Sample(_, value), "Value") => Float(*value),
            (Sample(..), "ExternalLabels") => Map(None),
            (Sample(..), "ExternalURL") => Text(String::new()),
            _ => return Err(ExpandError::UnknownField { name: name.to_owned() }),
        })
    }
}

impl Template {
    pub(crate) fn expand(
        &self,
        labels: &Labels,
        value: f64,
        queries: &TemplateQueries,
    ) -> Result<String, ExpandError> {
        if let [TemplateNode::Text(text)] = self.0.as_slice() {
            return Ok(text.clone());
        }
        let dot = Sample(labels, value);
        let mut variables = vec![("$", dot.clone())];
        for (name, field) in VARIABLES {
            variables.push((name, dot.field(field)?));
        }
        let max = (ALERT_TEMPLATE_STEPS_MAX, ALERT_BYTES_MAX);
        let mut expansion =
            TemplateExpansion { queries, variables, text: String::new(), steps: 0, max };
        expansion.nodes(&self.0, &dot)?;
        Ok(expansion.text)
    }

    /// Expands it for the message of a notification.
    pub(crate) fn expand_message(&self, message: &Value) -> Result<String, ExpandError> {
        let queries = &TemplateQueries::new();
        let variables = vec![("$", Json(message))];
        let max = (20 * ALERT_TEMPLATE_STEPS_MAX, NOTIFICATION_BODY_BYTES_MAX);
        let mut expansion =
            TemplateExpansion { queries, variables, text: String::new(), steps: 0, max };
        expansion.nodes(&self.0, &Json(message))?;
        Ok(expansion.text)
    }
}

struct TemplateExpansion<'a> {
    queries: &'a TemplateQueries,
    variables: Vec<(&'a str, TemplateValue<'a>)>,
    text: String,
    steps: usize,
    /// Steps and bytes.
    max: (usize, usize),
}

type Evaluated<'a> = Result<TemplateValue<'a>, ExpandError>;

impl<'a> TemplateExpansion<'a> {
    fn spend(&mut self, steps: usize, bytes: usize) -> Result<(), ExpandError> {
        self.steps += steps;
        let (steps_max, bytes_max) = self.max;
        if self.steps > steps_max || bytes > bytes_max {
            return Err(ExpandError::TooLarge { steps_max, bytes_max });
        }
        Ok(())
    }

    fn nodes(
        &mut self,
        nodes: &'a [TemplateNode],
        dot: &TemplateValue<'a>,
    ) -> Result<(), ExpandError> {
        for node in nodes {
            match node {
                TemplateNode::Text(text) => self.text.push_str(text),
                TemplateNode::Action(pipeline) => {
                    let value = self.pipeline(pipeline, dot)?;
                    if pipeline.variables.is_empty() {
                        self.text.push_str(&print(&value));
                    }
                }
                TemplateNode::Block(word, pipeline, body, otherwise) => {
                    let outer = self.variables.len();
                    let value = self.pipeline(pipeline, dot)?;
                    match *word {
                        _ if !value.is_true() => self.nodes(otherwise, dot)?,
                        "if" => self.nodes(body, dot)?,
                        "with" => self.nodes(body, &value)?,
                        _ => self.range(pipeline, value, body)?,
                    }
                    self.variables.truncate(outer);
                }
            }
            self.spend(1, self.text.len())?;
        }
        Ok(())
    }

    fn range(
        &mut self,
        pipeline: &'a Pipeline,
        over: TemplateValue<'a>,
        body: &'a [TemplateNode],
    ) -> Result<(), ExpandError> {
        let items: Vec<[TemplateValue<'a>; 2]> = match over {
            Map(Some(labels)) => labels
                .with_name()
                .map(|(name, value)| [Text(value.into()), Text(name.into())])
                .collect(),
            Samples(all) => all
                .iter()
                .copied()
                .zip(0..)
                .map(|(one, index)| [Sample(&one.0, one.1), Integer(index)])
                .collect(),
            Json(Value::Array(all)) => {
                all.iter().zip(0..).map(|(one, index)| [one.into(), Integer(index)]).collect()
            }
            Json(Value::Object(all)) => {
                all.iter().map(|(name, one)| [one.into(), Text(name.clone())]).collect()
            }
            _ => return Err(ExpandError::NotIterable),
        };
        let outer = self.variables.len();
        for item in items {
            let names = pipeline.variables.iter().rev().map(String::as_str);
            self.variables.extend(names.zip(item.iter().cloned()));
            self.nodes(body, &item[0])?;
            self.variables.truncate(outer);
        }
        Ok(())
    }

    fn variable(&mut self, name: &str) -> Result<&mut TemplateValue<'a>, ExpandError> {
        let found = self.variables.iter_mut().rfind(|(known, _)| *known == name);
        found
            .map(|(_, value)| value)
            .ok_or_else(|| ExpandError::UndefinedVariable { name: name.to_owned() })
    }

    fn pipeline(&mut self, pipeline: &'a Pipeline, dot: &TemplateValue<'a>) -> Evaluated<'a> {
        let mut last = None;
        for command in &pipeline.commands {
            last = Some(match command.as_slice() {
                [Operand::Function(name), operands @ ..] => self.call(name, operands, last, dot)?,
                [only] if last.is_none() => self.operand(only, dot)?,
                _ => return Err(ExpandError::NotAFunction),
            });
        }
        let value = last.unwrap_or(Bool(false));
        for name in &pipeline.variables {
            if pipeline.declares {
                self.variables.push((name.as_str(), value.clone()));
            } else {
                *self.variable(name)? = value.clone();
            }
        }
        Ok(value)
    }

    fn call(
        &mut self,
        name: &str,
        operands: &'a [Operand],
        piped: Option<TemplateValue<'a>>,
        dot: &TemplateValue<'a>,
    ) -> Evaluated<'a> {
        let mut arguments = Vec::new();
        for operand in operands {
            let value = self.operand(operand, dot)?;
            if matches!((name, value.is_true()), ("and", false) | ("or", true)) {
                return Ok(value);
            }
            arguments.push(value);
        }
        arguments.extend(piped);
        let queries = self.queries;
        let value = match (name, arguments.as_slice()) {
            ("query", [Text(expr)]) => match queries.get(expr) {
                Some(Ok(samples)) => Samples(samples.iter().collect()),
                Some(Err(why)) => return Err(ExpandError::Query(why.clone())),
                None => return Err(ExpandError::NeedsQuery(expr.clone())),
            },
            _ => call(name, &arguments)
                .ok_or_else(|| ExpandError::InvalidArguments { function: name.to_owned() })?,
        };
        let size = value.size().unwrap_or_default();
        let steps = if matches!(name, "match" | "reReplaceAll") { 100 } else { 1 };
        self.spend(steps + size / 16, size)?;
        Ok(value)
    }

    fn operand(&mut self, operand: &'a Operand, dot: &TemplateValue<'a>) -> Evaluated<'a> {
        let none: &[String] = &[];
        let (value, fields) = match operand {
            Operand::Text(text) => (Text(text.clone()), none),
            Operand::Integer(number) => (Integer(*number), none),
            Operand::Float(number) => (Float(*number), none),
            Operand::Bool(is) => (Bool(*is), none),
            Operand::Function(name) => (self.call(name, &[], None, dot)?, none),
            Operand::Path(name, fields) if name.is_empty() => (dot.clone(), fields.as_slice()),
            Operand::Path(name, fields) => (self.variable(name)?.clone(), fields.as_slice()),
            Operand::Nested(inner, fields) => (self.pipeline(inner, dot)?, fields.as_slice()),
        };
        self.spend(1 + value.size().unwrap_or_default() / 64, 0)?;
        fields.iter().try_fold(value, |value, name| value.field(name))
    }
}
