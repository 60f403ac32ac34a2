//! Bounds a query before the parser sees it, from the tokens of the parser's own lexer.
//!
//! The parser checks, and drops, its tree by recursion, and compiles each regular expression. So
//! those are translated here.

use std::time::Duration;

use lrpar::{Lexeme as _, Lexer as _, NonStreamingLexer as _};
use promql_parser::parser::lexer;
use promql_parser::parser::token::{
    T_ADD, T_AT, T_COLON, T_EQL, T_EQL_REGEX, T_LEFT_BRACKET, T_LEFT_PAREN, T_NEQ_REGEX, T_NUMBER,
    T_OFFSET, T_STRING, T_SUB, TokenId, TokenType,
};
use promql_parser::util::{escape_string, parse_str_radix, unquote_string};

use super::QueryError;
use crate::budget::QueryBudget;
use crate::limits::{QUERY_BYTES_MAX, QUERY_DEPTH_MAX};
use crate::pattern::{LabelPattern, check_folded_classes};
use crate::re2;

/// Bytes of memory of tokens and tree for each byte of a query.
const TREE_BYTES: usize = 64;

/// Refuses what the parser must not see, and reserves the memory of the parsed query. Returns the
/// text for the parser.
pub(super) fn check(text: &str, budget: &QueryBudget) -> Result<String, QueryError> {
    if text.len() > QUERY_BYTES_MAX {
        return Err(QueryError::Invalid(format!(
            "the query has more than {QUERY_BYTES_MAX} bytes"
        )));
    }
    budget.reserve(TREE_BYTES * text.len())?;
    let query = quote_raw_strings(text);
    let mut translated = String::new();
    let mut copied = 0;
    let lexer = lexer(&query).map_err(|error| invalid(&error))?;
    let tokens: Vec<_> = lexer.iter().flatten().collect();
    if tokens.iter().filter(|token| nests(token.tok_id())).count() > QUERY_DEPTH_MAX {
        let what = format!("the query has more than {QUERY_DEPTH_MAX} operators and parentheses");
        return Err(QueryError::Invalid(what));
    }
    let mut before = None;
    let mut folded_classes = 0;
    for token in tokens {
        let text = lexer.span_str(token.span());
        match (before, token.tok_id()) {
            (Some(T_EQL_REGEX | T_NEQ_REGEX), T_STRING) => {
                let pattern = unquote_string(text).map_err(|error| invalid(&error))?;
                let pattern =
                    re2::translate(&pattern).map_err(|error| invalid(&error.to_string()))?;
                let escaped = escape_string(&pattern);
                translated.extend([
                    &query[copied..token.span().start()],
                    "\"",
                    escaped.as_str(),
                    "\"",
                ]);
                copied = token.span().end();
                let pattern =
                    LabelPattern::new(&pattern).map_err(|error| invalid(&error.to_string()))?;
                folded_classes += pattern.folded_classes;
                check_folded_classes(folded_classes)
                    .map_err(|error| QueryError::Invalid(error.to_string()))?;
                // Once in the tree, and once in its selection.
                budget.reserve(2 * pattern.bytes())?;
            }
            (Some(T_OFFSET), T_ADD | T_SUB) => continue,
            // The parser panics at seconds that are no duration.
            (Some(T_OFFSET | T_LEFT_BRACKET | T_COLON), T_NUMBER)
                if parse_str_radix(text)
                    .is_ok_and(|by| Duration::try_from_secs_f64(by).is_err()) =>
            {
                return Err(invalid(&format!(
                    "{text} is not a valid duration; use for example 5m"
                )));
            }
            _ => {}
        }
        before = Some(token.tok_id());
    }
    translated.push_str(&query[copied..]);
    Ok(translated)
}

/// Replaces backticks with double quotes, since the lexer looks for escapes between them too.
fn quote_raw_strings(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    // `end` ends the current string or comment.
    let mut chars = text.chars();
    let mut end = None;
    while let Some(c) = chars.next() {
        if c == '`'
            && end.is_none()
            && let Some((raw, rest)) = chars.as_str().split_once('`')
        {
            out.extend(["\"", escape_string(raw).as_str(), "\""]);
            chars = rest.chars();
            continue;
        }
        out.push(c);
        match (end, c) {
            (None, '"' | '\'') => end = Some(c),
            (None, '#') => end = Some('\n'),
            (Some('"' | '\''), '\\') => out.extend(chars.next()),
            _ if end == Some(c) => end = None,
            _ => {}
        }
    }
    out
}

/// Whether a token counts as an operator or a parenthesis. No other adds a level to the tree.
fn nests(token: TokenId) -> bool {
    (TokenType::new(token).is_operator() && token != T_AT)
        || matches!(token, T_LEFT_PAREN | T_LEFT_BRACKET | T_EQL)
}

/// The refusal for an error of the lexer or the parser.
pub(super) fn invalid(error: &str) -> QueryError {
    QueryError::Invalid(match error {
        "" | "invalid promql query" => "invalid PromQL".to_owned(),
        error => format!("invalid PromQL: {error}"),
    })
}
