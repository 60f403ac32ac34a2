//! Regular expressions for labels, with what they cost.

use regex::{Captures, Regex, RegexBuilder};
use regex_syntax::ast::{self, Ast, ClassSetItem, Flag, Visitor};

use super::budget::{BudgetError, QueryBudget};
use super::re2::GROWTH;
use crate::limits::{
    QUERY_FOLDED_CLASSES_MAX, SERIES_PATTERN_BYTES_MAX, SERIES_PATTERN_MEMORY_BYTES_MAX,
    SERIES_PATTERN_STEPS_MAX,
};

/// The library does not report the size of an expression, only whether it is within a limit.
const SIZES: [usize; 4] = [16 << 10, 128 << 10, 1 << 20, SERIES_PATTERN_MEMORY_BYTES_MAX];
/// Bytes of one state of a compiled expression.
const STATE_BYTES: usize = 32;
/// Bytes of the cache that makes searches fast, at least.
const CACHE_BYTES: usize = 64 << 10;
/// Groups whose positions are copied in the time of one step.
const GROUPS_PER_STEP: usize = 8;

/// Why a regular expression can't be used.
#[derive(Debug, thiserror::Error)]
pub enum LabelPatternError {
    #[error("the pattern has more than {SERIES_PATTERN_BYTES_MAX} bytes")]
    TooLong,
    #[error("the pattern {pattern:?} has an invalid escape or character class")]
    InvalidEscape { pattern: String },
    #[error("{0}")]
    Syntax(Box<ast::Error>),
    #[error("{0}")]
    Compile(regex::Error),
    #[error("the compiled pattern is too large; use fewer or smaller repetitions")]
    CompiledTooLarge,
    #[error(
        "patterns with (?i) have more than {QUERY_FOLDED_CLASSES_MAX} classes beyond ASCII; use \
         fewer, or remove (?i)"
    )]
    TooManyFoldedClasses,
}

/// A regular expression that has to match the whole value.
#[derive(Debug, Clone)]
pub(crate) struct LabelPattern {
    regex: Regex,
    /// The first of [`SIZES`] that it fits into.
    size: usize,
    /// See [`FoldedClasses`].
    pub(crate) folded_classes: usize,
}

impl LabelPattern {
    /// From the syntax of `regex`, to which `re2` translates and which servers send each other.
    pub(crate) fn new(text: &str) -> Result<Self, LabelPatternError> {
        if text.len() > GROWTH * SERIES_PATTERN_BYTES_MAX {
            return Err(LabelPatternError::TooLong);
        }
        let whole = format!("^(?s:{text})$");
        let tree = ast::parse::Parser::new()
            .parse(&whole)
            .map_err(|error| LabelPatternError::Syntax(Box::new(error)))?;
        let Ok(folded_classes) = ast::visit(&tree, FoldedClasses::default());
        check_folded_classes(folded_classes)?;
        let mut builder = RegexBuilder::new(&whole);
        for size in SIZES {
            match builder.size_limit(size).dfa_size_limit(size.max(CACHE_BYTES)).build() {
                Ok(regex) => return Ok(Self { regex, size, folded_classes }),
                Err(regex::Error::CompiledTooBig(_)) => {}
                Err(error) => return Err(LabelPatternError::Compile(error)),
            }
        }
        Err(LabelPatternError::CompiledTooLarge)
    }

    /// Memory of the automata for both directions, and of their caches.
    pub(crate) fn bytes(&self) -> usize {
        2 * (self.size + self.size.max(CACHE_BYTES))
    }

    /// Further memory of a search for groups: their positions in each state.
    pub(crate) fn group_bytes(&self) -> usize {
        self.size * self.regex.captures_len()
    }

    pub(crate) fn is_match(&self, value: &str, budget: &QueryBudget) -> Result<bool, BudgetError> {
        self.admit(value, 1, budget)?;
        Ok(self.regex.is_match(value))
    }

    pub(crate) fn captures<'v>(
        &self,
        value: &'v str,
        budget: &QueryBudget,
    ) -> Result<Option<Captures<'v>>, BudgetError> {
        self.admit(value, self.regex.captures_len().div_ceil(GROUPS_PER_STEP), budget)?;
        Ok(self.regex.captures(value))
    }

    /// A search can't be interrupted, so that its worst case has to be short.
    fn admit(&self, value: &str, factor: usize, budget: &QueryBudget) -> Result<(), BudgetError> {
        let steps = (self.size / STATE_BYTES * factor).saturating_mul(value.len());
        if steps > SERIES_PATTERN_STEPS_MAX { Err(BudgetError::Pattern) } else { budget.check() }
    }
}

pub(crate) fn check_folded_classes(count: usize) -> Result<(), LabelPatternError> {
    if count > QUERY_FOLDED_CLASSES_MAX {
        return Err(LabelPatternError::TooManyFoldedClasses);
    }
    Ok(())
}

/// Counts the classes beyond ASCII of a case-insensitive expression. Compiling it looks up the cases
/// of each of their characters, up to a million, and can't be interrupted.
#[derive(Default)]
struct FoldedClasses {
    ignores_case: bool,
    count: usize,
}

impl Visitor for FoldedClasses {
    type Output = usize;
    type Err = std::convert::Infallible;

    fn finish(self) -> Result<usize, Self::Err> {
        Ok(if self.ignores_case { self.count } else { 0 })
    }

    fn visit_pre(&mut self, ast: &Ast) -> Result<(), Self::Err> {
        let flags = match ast {
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            _ => None,
        };
        self.ignores_case |=
            flags.and_then(|flags| flags.flag_state(Flag::CaseInsensitive)) == Some(true);
        self.count += usize::from(matches!(ast, Ast::ClassUnicode(_)));
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Self::Err> {
        self.count += usize::from(match item {
            ClassSetItem::Empty(_) | ClassSetItem::Literal(_) | ClassSetItem::Union(_) => false,
            ClassSetItem::Range(range) => !range.end.c.is_ascii(),
            ClassSetItem::Ascii(class) => class.negated,
            ClassSetItem::Unicode(_) | ClassSetItem::Perl(_) | ClassSetItem::Bracketed(_) => true,
        });
        Ok(())
    }
}
