//! Parses a template, and refuses unknown functions and variables.

use super::functions::FUNCTIONS;
use crate::limits::ALERT_TEMPLATE_DEPTH_MAX;

/// The variables that Prometheus defines, with the field of `.` that each stands for.
pub(super) const VARIABLES: [(&str, &str); 4] = [
    ("$labels", "Labels"),
    ("$value", "Value"),
    ("$externalLabels", "ExternalLabels"),
    ("$externalURL", "ExternalURL"),
];

/// Why a text is not a valid template.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TemplateSyntaxError {
    #[error("unexpected end; add {0}")]
    UnexpectedEnd(&'static str),
    #[error("unexpected {found:?}; write {expected} there")]
    Unexpected { found: String, expected: &'static str },
    #[error("{0} without if, with or range; remove it")]
    Unopened(&'static str),
    #[error("{0} is not closed; add {{{{ end }}}}")]
    Unclosed(&'static str),
    #[error("undefined variable {name}; use $labels or $value, or define it with :=")]
    UndefinedVariable { name: String },
    #[error("nested deeper than {ALERT_TEMPLATE_DEPTH_MAX} levels; simplify it")]
    TooDeep,
    #[error("{text} is not a valid number; use for example 1.5")]
    InvalidNumber { text: String },
    #[error("{word} is not supported; use if, with, range or a function of: orch help alerts")]
    Unsupported { word: String },
}

/// A parsed template.
pub(crate) struct Template(pub(super) Vec<TemplateNode>);

pub(super) enum TemplateNode {
    Text(String),
    Action(Pipeline),
    /// `if`, `with` or `range`, with its body and its `else`.
    Block(&'static str, Pipeline, Vec<TemplateNode>, Vec<TemplateNode>),
}

pub(super) struct Pipeline {
    /// The variables that get its value.
    pub(super) variables: Vec<String>,
    /// With `:=`, not `=`.
    pub(super) declares: bool,
    pub(super) commands: Vec<Vec<Operand>>,
}

pub(super) enum Operand {
    Text(String),
    Integer(i64),
    Float(f64),
    Bool(bool),
    Function(&'static str),
    /// A variable, or `.` without a name, and fields of it.
    Path(String, Vec<String>),
    Nested(Pipeline, Vec<String>),
}

impl Template {
    pub(crate) fn parse(text: &str) -> Result<Self, TemplateSyntaxError> {
        let variables = VARIABLES.iter().map(|(name, _)| *name).chain(["$"]).collect();
        match (TemplateParser { rest: text, variables }).nodes(0)? {
            (nodes, "") => Ok(Self(nodes)),
            (_, word) => Err(TemplateSyntaxError::Unopened(word)),
        }
    }
}

struct TemplateParser<'t> {
    rest: &'t str,
    variables: Vec<&'t str>,
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

impl<'t> TemplateParser<'t> {
    /// Skips spaces and `token`, if that is next.
    fn eat(&mut self, token: &str) -> bool {
        let rest = self.rest.trim_start().strip_prefix(token);
        let rest = rest.filter(|rest| !(token.ends_with(is_word) && rest.starts_with(is_word)));
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn take(&mut self, wanted: fn(char) -> bool) -> &'t str {
        let end = self.rest.find(|c| !wanted(c)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(end);
        self.rest = rest;
        taken
    }

    fn expected(&self, what: &'static str) -> TemplateSyntaxError {
        let found: String = self.rest.trim_start().chars().take(20).collect();
        if found.is_empty() {
            TemplateSyntaxError::UnexpectedEnd(what)
        } else {
            TemplateSyntaxError::Unexpected { found, expected: what }
        }
    }

    fn until(&mut self, end: &'static str) -> Result<&'t str, TemplateSyntaxError> {
        let (text, rest) =
            self.rest.split_once(end).ok_or(TemplateSyntaxError::UnexpectedEnd(end))?;
        self.rest = rest;
        Ok(text)
    }

    fn close(&mut self) -> Result<(), TemplateSyntaxError> {
        if self.eat("-}}") {
            self.rest = self.rest.trim_start();
        } else if !self.eat("}}") {
            return Err(self.expected("}}"));
        }
        Ok(())
    }

    fn keyword(&mut self, words: &[&'static str]) -> Option<&'static str> {
        words.iter().copied().find(|word| self.eat(word))
    }

    /// Up to the end of the text, or the returned word `end` or `else`.
    fn nodes(
        &mut self,
        depth: usize,
    ) -> Result<(Vec<TemplateNode>, &'static str), TemplateSyntaxError> {
        let mut nodes = Vec::new();
        while let Some((text, rest)) = self.rest.split_once("{{") {
            let trimmed =
                rest.strip_prefix('-').filter(|rest| rest.starts_with(char::is_whitespace));
            let text = if trimmed.is_some() { text.trim_end() } else { text };
            nodes.push(TemplateNode::Text(text.to_owned()));
            self.rest = trimmed.unwrap_or(rest);
            match self.keyword(&["end", "else", "/*", "if", "with", "range"]) {
                Some(word @ ("end" | "else")) => return Ok((nodes, word)),
                Some("/*") => {
                    self.until("*/")?;
                }
                Some(word) => nodes.push(self.block(word, depth + 1)?),
                None => nodes.push(TemplateNode::Action(self.pipeline(depth)?)),
            }
            self.close()?;
        }
        nodes.push(TemplateNode::Text(std::mem::take(&mut self.rest).to_owned()));
        Ok((nodes, ""))
    }

    /// Up to and including the word `end`.
    fn block(
        &mut self,
        word: &'static str,
        depth: usize,
    ) -> Result<TemplateNode, TemplateSyntaxError> {
        let outer = self.variables.len();
        let pipeline = self.pipeline(depth)?;
        self.close()?;
        let (body, last) = self.nodes(depth)?;
        let (otherwise, last) = if last != "else" {
            (Vec::new(), last)
        } else if let Some(word) = self.keyword(&["if", "with"]) {
            (vec![self.block(word, depth + 1)?], "end")
        } else {
            self.close()?;
            self.nodes(depth)?
        };
        if last != "end" {
            return Err(TemplateSyntaxError::Unclosed(word));
        }
        self.variables.truncate(outer);
        Ok(TemplateNode::Block(word, pipeline, body, otherwise))
    }

    fn variable(&mut self) -> Option<&'t str> {
        self.rest = self.rest.trim_start();
        self.rest.starts_with('$').then(|| self.take(|c| c == '$' || is_word(c)))
    }

    fn check_defined(&self, name: &str) -> Result<(), TemplateSyntaxError> {
        if self.variables.contains(&name) {
            return Ok(());
        }
        Err(TemplateSyntaxError::UndefinedVariable { name: name.to_owned() })
    }

    fn pipeline(&mut self, depth: usize) -> Result<Pipeline, TemplateSyntaxError> {
        if depth > ALERT_TEMPLATE_DEPTH_MAX {
            return Err(TemplateSyntaxError::TooDeep);
        }
        let start = self.rest;
        let mut names: Vec<&str> = self.variable().into_iter().collect();
        if self.eat(",") {
            names.extend(self.variable());
        }
        let declares = self.eat(":=");
        if names.is_empty() || !(declares || self.eat("=")) {
            names.clear();
            self.rest = start;
        }
        let mut commands = Vec::new();
        while commands.is_empty() || self.eat("|") {
            let mut command = vec![self.operand(depth)?];
            while !self.rest.trim_start().is_empty()
                && !["|", ")", "}", "-}}"].iter().any(|end| self.rest.trim_start().starts_with(end))
            {
                command.push(self.operand(depth)?);
            }
            commands.push(command);
        }
        if declares {
            self.variables.extend(&names);
        }
        names.iter().try_for_each(|name| self.check_defined(name))?;
        Ok(Pipeline {
            variables: names.into_iter().map(str::to_owned).collect(),
            declares,
            commands,
        })
    }

    fn fields(&mut self) -> Vec<String> {
        let path = self.take(|c| c == '.' || is_word(c));
        path.split('.').filter(|field| !field.is_empty()).map(str::to_owned).collect()
    }

    fn operand(&mut self, depth: usize) -> Result<Operand, TemplateSyntaxError> {
        if let Some(name) = self.variable() {
            self.check_defined(name)?;
            return Ok(Operand::Path(name.to_owned(), self.fields()));
        }
        if self.rest.trim_start_matches(['-', '+', '.']).starts_with(|c: char| c.is_ascii_digit()) {
            let text = self.take(|c| is_word(c) || "+-.".contains(c));
            let number =
                text.parse().map(Operand::Integer).or_else(|_| text.parse().map(Operand::Float));
            return number
                .map_err(|_| TemplateSyntaxError::InvalidNumber { text: text.to_owned() });
        }
        if self.rest.starts_with('.') {
            return Ok(Operand::Path(String::new(), self.fields()));
        }
        if self.eat("(") {
            let inner = self.pipeline(depth + 1)?;
            return if self.eat(")") {
                Ok(Operand::Nested(inner, self.fields()))
            } else {
                Err(self.expected(")"))
            };
        }
        if self.eat("`") {
            return Ok(Operand::Text(self.until("`")?.to_owned()));
        }
        if self.rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
            let Some(Ok(text)) = strings.next() else {
                return Err(self.expected("a string in backquotes, or with the escapes of JSON"));
            };
            self.rest = &self.rest[strings.byte_offset()..];
            return Ok(Operand::Text(text));
        }
        match self.take(is_word) {
            "" => Err(self.expected("a value")),
            word @ ("true" | "false") => Ok(Operand::Bool(word == "true")),
            word => FUNCTIONS
                .split(' ')
                .find(|known| *known == word)
                .map(Operand::Function)
                .ok_or_else(|| TemplateSyntaxError::Unsupported { word: word.to_owned() }),
        }
    }
}
