//! How servers of format 2 fill a script. They only follow quotes and one here-document, and
//! misread anything nested. The result is replicated: never change what this module returns.

use std::collections::BTreeMap;

use super::{Filled, VARIABLE};
use crate::model::expression::text::{self, Piece};
use crate::model::expression::{ExpressionError, wrong};

/// Where in a script a place is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Inside {
    #[default]
    Nothing,
    Single,
    Double,
    Comment,
}

/// A here-document.
#[derive(Debug)]
struct Here {
    /// The line that ends it.
    end: String,
    /// Its text is taken as it is.
    literal: bool,
    /// The line on which it was announced has ended.
    begun: bool,
    line: String,
}

impl Here {
    /// Reads what follows `<<`.
    fn announced(rest: &str) -> Option<Self> {
        let word = rest.strip_prefix('-').unwrap_or(rest).trim_start_matches(' ');
        let literal = word.starts_with(['\'', '"', '\\']);
        let word = word.trim_start_matches(['\'', '"', '\\']);
        let length = word.find(|c: char| !(c.is_alphanumeric() || c == '_')).unwrap_or(word.len());
        let end = word[..length].to_owned();
        (!end.is_empty()).then_some(Self { end, literal, begun: false, line: String::new() })
    }
}

/// Follows the quotes of a script.
#[derive(Debug, Default)]
struct Quotes {
    inside: Inside,
    escaped: bool,
    /// Whether a `#` would begin a comment.
    begins_word: bool,
    here: Option<Here>,
}

impl Quotes {
    fn follow(&mut self, text: &str) {
        for (at, c) in text.char_indices() {
            if let Some(here) = self.here.as_mut().filter(|here| here.begun) {
                if c != '\n' {
                    here.line.push(c);
                } else if std::mem::take(&mut here.line).trim_start_matches('\t') == here.end {
                    self.here = None;
                }
                continue;
            }
            if std::mem::take(&mut self.escaped) {
                self.begins_word = false;
                continue;
            }
            if c == '\n'
                && matches!(self.inside, Inside::Nothing | Inside::Comment)
                && let Some(here) = &mut self.here
            {
                here.begun = true;
            }
            self.inside = match (self.inside, c) {
                (Inside::Comment, '\n') => Inside::Nothing,
                (Inside::Nothing, '#') if self.begins_word => Inside::Comment,
                (Inside::Nothing, '\'') => Inside::Single,
                (Inside::Nothing, '"') => Inside::Double,
                (Inside::Single, '\'') | (Inside::Double, '"') => Inside::Nothing,
                (Inside::Nothing | Inside::Double, '\\') => {
                    self.escaped = true;
                    self.inside
                }
                (Inside::Nothing, '<') if self.here.is_none() => {
                    self.here = text[at..].strip_prefix("<<").and_then(Here::announced);
                    self.inside
                }
                (inside, _) => inside,
            };
            self.begins_word = c.is_whitespace() || ";&|(".contains(c);
        }
    }

    /// Whether the shell takes the text here as it is.
    fn is_literal(&self) -> bool {
        self.here.as_ref().is_some_and(|here| here.begun && here.literal)
    }

    /// Whether the shell puts values in without splitting them into words.
    fn is_quoted(&self) -> bool {
        self.inside == Inside::Double || self.here.as_ref().is_some_and(|here| here.begun)
    }
}

/// Replaces each expression by a variable; `value` makes the value of one.
pub(super) fn replace(
    script: &str,
    mut value: impl FnMut(&str) -> Result<String, ExpressionError>,
) -> Result<Filled, ExpressionError> {
    let (mut filled, mut variables) = (String::with_capacity(script.len()), BTreeMap::new());
    let mut quotes = Quotes { begins_word: true, ..Quotes::default() };
    for piece in text::pieces(script)? {
        let inside = match piece {
            Piece::Text(text) => {
                quotes.follow(text);
                filled.push_str(text);
                continue;
            }
            Piece::Expression(inside) => inside,
        };
        let name = format!("{VARIABLE}{}", variables.len() + 1);
        match quotes.inside {
            Inside::Comment => continue,
            Inside::Single => {
                let why = format!(
                    "has ${{{{ {inside} }}}} in single quotes, where the shell puts in no value; use \
                     double quotes"
                );
                return Err(wrong(why));
            }
            _ if quotes.is_literal() => {
                let why = format!(
                    "has ${{{{ {inside} }}}} in a quoted here-document, where the shell puts in no \
                     value; write its end without quotes"
                );
                return Err(wrong(why));
            }
            _ if quotes.is_quoted() => filled.push_str(&format!("${{{name}}}")),
            Inside::Nothing | Inside::Double => filled.push_str(&format!("\"${{{name}}}\"")),
        }
        quotes.begins_word = false;
        variables.insert(name, value(inside)?);
    }
    Ok((filled, variables))
}
