//! The input of an automatic decision, with how much of it is known.

/// On partial or missing input, a decision may add capacity or wait. It never removes, promotes or
/// resolves. The texts say what is missing, and how to go on without it.
#[derive(Debug, Clone, PartialEq)]
pub enum Measured<T> {
    /// Every reporter has contributed.
    Complete(T),
    /// A reporter is silent.
    Partial(T, String),
    Missing(String),
}

impl<T> Measured<T> {
    /// Partial if there is a gap.
    pub fn new(value: T, gap: Option<String>) -> Self {
        match gap {
            Some(gap) => Self::Partial(value, gap),
            None => Self::Complete(value),
        }
    }

    /// What is known, which may be a part.
    pub fn known(&self) -> Option<&T> {
        match self {
            Self::Complete(value) | Self::Partial(value, _) => Some(value),
            Self::Missing(_) => None,
        }
    }

    /// What is missing; none if it is complete.
    pub fn gap(&self) -> Option<&str> {
        match self {
            Self::Complete(_) => None,
            Self::Partial(_, gap) | Self::Missing(gap) => Some(gap),
        }
    }

    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Measured<U> {
        match self {
            Self::Complete(value) => Measured::Complete(change(value)),
            Self::Partial(value, gap) => Measured::Partial(change(value), gap),
            Self::Missing(gap) => Measured::Missing(gap),
        }
    }
}
