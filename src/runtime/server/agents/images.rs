//! Asks an agent what an image name resolves to.

use crate::model::image::{ImageLookup, ImageQuery};
use crate::model::name::{AllocId, NodeName};
use crate::rpc::v1::SessionRequest;
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::session_request::Kind;
use crate::{SessionChannels, SessionError, rpc};

/// Resolves an image name on a node. Credentials in a secret are those of `alloc`.
///
/// # Errors
/// The node or the registry does not answer.
pub async fn look_up_image<F: Future<Output = Result<SessionChannels, SessionError>>>(
    open_session: impl FnOnce(SessionRequest) -> F,
    node: &NodeName,
    alloc: Option<AllocId>,
    query: &ImageQuery,
) -> Result<ImageLookup, String> {
    let query = rpc::pack(query).map_err(|error| error.to_string())?;
    let request = SessionRequest {
        node: node.to_string(),
        alloc: alloc.map_or(0, |alloc| alloc.0),
        task: String::new(),
        kind: Some(Kind::Image(query.into())),
    };
    let mut session = open_session(request).await.map_err(|error| error.to_string())?;
    match session.from.recv().await.and_then(|frame| frame.frame) {
        Some(Frame::Stdout(bytes)) => rpc::unpack(&bytes).map_err(|error| error.to_string()),
        Some(Frame::Error(error)) => Err(error.message),
        _ => Err("no response from its agent".to_owned()),
    }
}
