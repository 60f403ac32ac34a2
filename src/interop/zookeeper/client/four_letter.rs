//! Sends four-letter commands, which servers answer in plain text on the client port.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::error::WireError;
use crate::limits::ZK_FOUR_LETTER_BYTES_MAX;
use crate::net::SharedNet;

/// Sends a command to the server at `addr` (`host:port`) and returns its output. Empty if the
/// server does not know the command, or is shutting down.
///
/// # Errors
/// If the server can't be reached, or does not finish within `wait`.
pub async fn four_letter(
    net: &SharedNet,
    addr: &str,
    word: &str,
    wait: Duration,
) -> Result<String, WireError> {
    let ask = async {
        let mut stream = net.connect(addr.to_owned(), wait).await?;
        stream.write_all(word.as_bytes()).await?;
        let mut answer = Vec::new();
        let max = ZK_FOUR_LETTER_BYTES_MAX;
        stream.take(max as u64 + 1).read_to_end(&mut answer).await?;
        if answer.len() > max {
            return Err(WireError::Length { length: i32::MAX, max });
        }
        Ok(String::from_utf8_lossy(&answer).into_owned())
    };
    match tokio::time::timeout(wait, ask).await {
        Ok(answer) => answer,
        Err(_) => Err(WireError::Timeout(wait.as_millis())),
    }
}
