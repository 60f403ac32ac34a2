//! Reads the JSON of a request field by field, and refuses the remaining ones by name.
//!
//! Clients send every field that they know, so an empty value, 0 and -1 mean "not set".

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::error::{ApiError, ApiResult};
use crate::limits::JETSTREAM_REQUEST_BYTES_MAX;
use crate::model::time::Millis;

pub(super) const NANOS_PER_MILLI: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct Fields(pub(super) Map<String, Value>);

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(number) => !matches!(number.as_i64(), Some(0 | -1)),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => fields.values().any(is_set),
    }
}

impl Fields {
    pub(super) fn parse(body: &[u8]) -> ApiResult<Self> {
        if body.len() > JETSTREAM_REQUEST_BYTES_MAX {
            let max = JETSTREAM_REQUEST_BYTES_MAX;
            return Err(ApiError::invalid(format!("request: must be at most {max} bytes")));
        }
        if body.trim_ascii().is_empty() {
            return Ok(Self::default());
        }
        match serde_json::from_slice::<Value>(body) {
            Ok(Value::Object(fields)) => Ok(Self(fields)),
            Ok(Value::Null) => Ok(Self::default()),
            _ => Err(ApiError::new(400, 10025, "request: not a valid JSON object")),
        }
    }

    /// Whether a [`Self::limit`] is given.
    pub(super) fn has_limit(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|value| is_set(value) || value.as_i64() == Some(-1))
    }

    pub(super) fn take<T: DeserializeOwned>(&mut self, name: &str) -> ApiResult<Option<T>> {
        let value = self.0.remove(name).filter(is_set).map(serde_json::from_value::<T>);
        value.transpose().map_err(|error| ApiError::invalid(format!("{name}: {error}")))
    }

    pub(super) fn duration(&mut self, name: &str) -> ApiResult<Option<Millis>> {
        Ok(self.take::<u64>(name)?.map(from_nanos))
    }

    /// A positive number; -1 is `u32::MAX`.
    pub(super) fn limit(&mut self, name: &str) -> ApiResult<Option<u32>> {
        let is_unlimited = self.0.get(name).and_then(Value::as_i64) == Some(-1);
        Ok(self.take::<u32>(name)?.or(is_unlimited.then_some(u32::MAX)))
    }

    /// One of the supported values, of which the first is the default.
    pub(super) fn choice(
        &mut self,
        name: &str,
        values: &[&'static str],
    ) -> ApiResult<&'static str> {
        let Some(given) = self.take::<String>(name)? else { return Ok(values[0]) };
        values.iter().copied().find(|value| *value == given).ok_or_else(|| {
            let values = values.join(" or ");
            ApiError::invalid(format!("{name}: {given:?} is not supported by orch; use {values}"))
        })
    }

    /// Refuses a field that is set and was not taken.
    pub(super) fn finish(self) -> ApiResult<()> {
        let unknown = self.0.iter().find(|(_, value)| is_set(value));
        unknown.map_or(Ok(()), |(name, _)| Err(ApiError::unsupported(name)))
    }
}

pub(super) fn from_nanos(nanos: u64) -> Millis {
    Millis(nanos.div_ceil(NANOS_PER_MILLI))
}

pub(super) fn to_nanos(duration: Millis) -> u64 {
    duration.0.saturating_mul(NANOS_PER_MILLI)
}
