//! Reads a protobuf message in JSON, in the forms that clients send.
//!
//! A null or empty field is unset, a number may be a string, and one message may stand for a list.
//! Only the levels that are read are parsed, so that unknown fields cost no memory.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::error::{MesosError, MesosFieldFault};
use crate::limits::MESOS_ID_BYTES_MAX;
use crate::model::time::Millis;

/// The fields of a message that are set. Errors begin with the path of the field.
pub(super) struct Message<'a> {
    path: String,
    /// The message as it was sent.
    pub(super) json: &'a str,
    fields: BTreeMap<String, &'a RawValue>,
}

/// A 64-bit integer as protobuf.js writes it.
#[derive(Deserialize)]
struct SplitInteger {
    low: i32,
    high: i32,
}

fn is_unset(json: &str) -> bool {
    let inside = json.strip_prefix(['{', '[']).map(str::trim_start);
    matches!(json, "null" | "\"\"") || matches!(inside, Some("}" | "]"))
}

impl<'a> Message<'a> {
    /// Parses a whole document.
    pub(super) fn parse(json: &'a str) -> Result<Self, MesosError> {
        Self::at(String::new(), json)
    }

    fn at(path: String, json: &'a str) -> Result<Self, MesosError> {
        match serde_json::from_str::<BTreeMap<String, &RawValue>>(json) {
            Ok(mut fields) => {
                fields.retain(|_, value| !is_unset(value.get()));
                Ok(Self { path, json, fields })
            }
            Err(_) if !path.is_empty() => {
                Err(MesosError::Field { path, fault: MesosFieldFault::Expected("an object") })
            }
            Err(error) if error.is_data() => Err(MesosError::NotObject),
            Err(error) => Err(MesosError::NotJson(error)),
        }
    }

    fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    fn raw(&self, key: &str) -> Option<&'a str> {
        self.fields.get(key).copied().map(RawValue::get)
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.fields.contains_key(key)
    }

    pub(super) fn error(&self, key: &str, fault: MesosFieldFault) -> MesosError {
        MesosError::Field { path: self.path_of(key), fault }
    }

    /// The error for a value that orch has no equivalent for.
    pub(super) fn unsupported(&self, key: &str, value: &str, remedy: &'static str) -> MesosError {
        self.error(key, MesosFieldFault::UnsupportedValue { value: value.to_owned(), remedy })
    }

    /// Fails if one of the fields is set.
    pub(super) fn refuse(&self, keys: &[&str], remedy: &'static str) -> Result<(), MesosError> {
        let found = keys.iter().find(|key| self.has(key));
        found.map_or(Ok(()), |key| Err(self.error(key, MesosFieldFault::Unsupported { remedy })))
    }

    fn typed<T: Deserialize<'a>>(
        &self,
        key: &str,
        kind: &'static str,
    ) -> Result<Option<T>, MesosError> {
        let value = self.raw(key).map(serde_json::from_str::<T>).transpose();
        value.map_err(|_| self.error(key, MesosFieldFault::Expected(kind)))
    }

    /// A nested message; without fields if it is unset.
    pub(super) fn message(&self, key: &str) -> Result<Self, MesosError> {
        Self::at(self.path_of(key), self.raw(key).unwrap_or("{}"))
    }

    /// Reads each message of a list.
    pub(super) fn each<T>(
        &self,
        key: &str,
        mut read: impl FnMut(Self) -> Result<T, MesosError>,
    ) -> Result<Vec<T>, MesosError> {
        let items: Vec<&'a RawValue> = match self.fields.get(key) {
            None => return Ok(Vec::new()),
            Some(one) if one.get().starts_with('{') => vec![*one],
            Some(_) => self.typed(key, "a list")?.unwrap_or_default(),
        };
        let path = self.path_of(key);
        let items = items.into_iter().enumerate();
        items.map(|(i, item)| read(Self::at(format!("{path}[{i}]"), item.get())?)).collect()
    }

    /// A string; empty if it is unset.
    pub(super) fn text(&self, key: &str) -> Result<String, MesosError> {
        Ok(self.typed(key, "a string")?.unwrap_or_default())
    }

    pub(super) fn texts(&self, key: &str) -> Result<Vec<String>, MesosError> {
        Ok(self.typed(key, "a list of strings")?.unwrap_or_default())
    }

    /// A short string of one line, or the value of an enum; empty if it is unset.
    pub(super) fn name(&self, key: &str) -> Result<String, MesosError> {
        self.checked_name(key, self.text(key)?)
    }

    pub(super) fn checked_name(&self, key: &str, name: String) -> Result<String, MesosError> {
        if name.len() > MESOS_ID_BYTES_MAX || name.contains(char::is_control) {
            return Err(self.error(key, MesosFieldFault::InvalidName));
        }
        Ok(name)
    }

    pub(super) fn required_name(&self, key: &str) -> Result<String, MesosError> {
        if self.has(key) { self.name(key) } else { Err(self.missing(key)) }
    }

    pub(super) fn missing(&self, key: &str) -> MesosError {
        self.error(key, MesosFieldFault::Missing)
    }

    /// An ID: `{ "value": "…" }`.
    pub(super) fn id(&self, key: &str) -> Result<Option<String>, MesosError> {
        Ok(Some(self.message(key)?.name("value")?).filter(|id| !id.is_empty()))
    }

    pub(super) fn required_id(&self, key: &str) -> Result<String, MesosError> {
        self.message(key)?.required_name("value")
    }

    pub(super) fn boolean(&self, key: &str, default: bool) -> Result<bool, MesosError> {
        match self.raw(key) {
            None => Ok(default),
            Some(raw) => raw
                .trim_matches('"')
                .parse()
                .map_err(|_| self.error(key, MesosFieldFault::Expected("true or false"))),
        }
    }

    /// A number that is not negative, or `"Infinity"`.
    pub(super) fn number(&self, key: &str) -> Result<Option<f64>, MesosError> {
        let Some(raw) = self.raw(key) else { return Ok(None) };
        let number = raw.trim_matches('"').parse::<f64>().ok().or_else(|| {
            let SplitInteger { low, high } = serde_json::from_str(raw).ok()?;
            Some(((i64::from(high) << 32) | i64::from(low.cast_unsigned())) as f64)
        });
        match number {
            Some(number) if number >= 0.0 => Ok(Some(number)),
            _ => Err(self.error(key, MesosFieldFault::Expected("a number, 0 or more"))),
        }
    }

    pub(super) fn seconds(&self, key: &str, default: u64) -> Result<Millis, MesosError> {
        let given = self.number(key)?.map(|seconds| Millis((seconds * 1000.0).round() as u64));
        Ok(given.unwrap_or(Millis::from_secs(default)))
    }

    pub(super) fn port(&self, key: &str) -> Result<u16, MesosError> {
        let is_port = |number: &f64| number.fract() == 0.0 && (1.0..=65_535.0).contains(number);
        let port = self.number(key)?.filter(is_port).map(|port| port as u16);
        port.ok_or_else(|| self.error(key, MesosFieldFault::Expected("a port from 1 to 65535")))
    }
}
