//! Request bodies of an import: streamed chunks of rows, and the data of a single step.

use std::time::Duration;

use axum::body::Body;
use futures::StreamExt;

use crate::control::Problem;
use crate::control::zk_uploader::ChunkUploader;
use crate::limits::{API_BODY_TIMEOUT_MS, ZK_CHUNK_BYTES_MAX};
use crate::migrate::zookeeper::chunks::RowChunk;

const BODY_TIMEOUT: Duration = Duration::from_millis(API_BODY_TIMEOUT_MS);

/// Proposes the chunks of a body as they arrive, and waits until all are durable.
pub(super) async fn propose_chunks(body: Body, mut pipe: ChunkUploader) -> Result<(), Problem> {
    let mut stream = body.into_data_stream();
    // Received, but not yet a whole chunk.
    let mut held: Vec<u8> = Vec::new();
    loop {
        let bytes = match tokio::time::timeout(BODY_TIMEOUT, stream.next()).await {
            Ok(Some(bytes)) => bytes,
            Ok(None) => break,
            Err(_) => return Err(Problem::bad_request("timed out waiting for rows")),
        };
        held.extend_from_slice(&bytes.map_err(|error| {
            Problem::bad_request(format!("incomplete upload of rows: {error}"))
        })?);
        let mut used = 0;
        while let Some(length) = held[used..].first_chunk() {
            let length = u32::from_be_bytes(*length) as usize;
            if length > ZK_CHUNK_BYTES_MAX {
                return Err(Problem::too_large(format!(
                    "a chunk of rows has {length} bytes; the limit is {ZK_CHUNK_BYTES_MAX}"
                )));
            }
            let Some(row_chunk) = held.get(used + 4..used + 4 + length) else { break };
            let (buffer, begin) = RowChunk::from(row_chunk).into_parts();
            pipe.send(buffer, begin).await?;
            used += 4 + length;
        }
        held.drain(..used);
    }
    pipe.finish().await?;
    if held.is_empty() {
        Ok(())
    } else {
        Err(Problem::bad_request("the upload ends in the middle of a chunk"))
    }
}

/// The whole body, with the data of one step.
pub(super) async fn read_body(body: Body) -> Result<Vec<u8>, Problem> {
    let read = axum::body::to_bytes(body, ZK_CHUNK_BYTES_MAX);
    match tokio::time::timeout(BODY_TIMEOUT, read).await {
        Ok(Ok(bytes)) => Ok(bytes.to_vec()),
        Ok(Err(_)) => Err(Problem::too_large(format!(
            "the request body is incomplete or exceeds {ZK_CHUNK_BYTES_MAX} bytes"
        ))),
        Err(_) => Err(Problem::bad_request("timed out waiting for the request body")),
    }
}
