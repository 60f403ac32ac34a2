//! A client's connection that times out if the client sends nothing at first, or stops reading for
//! too long.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// How long a write to a client may be blocked.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a client may take to send enough bytes to detect its protocol.
const PROTOCOL_DETECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The HTTP/2 connection preface.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A stream whose first read and whose writes fail after a while without progress.
#[derive(Debug)]
pub(super) struct TimeoutStream<S> {
    stream: S,
    /// Until the protocol is known: the timer, and how many bytes of the preface have arrived.
    detecting: Option<(Pin<Box<Sleep>>, usize)>,
    write_timer: Option<Pin<Box<Sleep>>>,
}

impl<S> TimeoutStream<S> {
    pub(super) fn new(stream: S) -> Self {
        Self {
            stream,
            detecting: Some((Box::pin(tokio::time::sleep(PROTOCOL_DETECT_TIMEOUT)), 0)),
            write_timer: None,
        }
    }

    /// Matches the first bytes of a client against the preface.
    fn detect_protocol(&mut self, new: &[u8]) {
        if let Some((_, come)) = &mut self.detecting {
            let rest = PREFACE.get(*come..).unwrap_or_default();
            *come += new.len();
            if new.is_empty() || new.len() >= rest.len() || !rest.starts_with(new) {
                self.detecting = None;
            }
        }
    }

    fn with_write_timeout<T>(
        &mut self,
        cx: &mut Context<'_>,
        done: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if done.is_ready() {
            self.write_timer = None;
            return done;
        }
        let stalled =
            self.write_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(WRITE_TIMEOUT)));
        stalled.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TimeoutStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if let Some((left, _)) = &mut self.detecting {
            match read {
                Poll::Ready(_) => {
                    self.detect_protocol(buffer.filled().get(before..).unwrap_or_default())
                }
                Poll::Pending => {
                    return left.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()));
                }
            }
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TimeoutStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let done = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.with_write_timeout(cx, done)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let done = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.with_write_timeout(cx, done)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let done = Pin::new(&mut self.stream).poll_flush(cx);
        self.with_write_timeout(cx, done)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_has_its_time_to_say_what_it_speaks() {
        for (first, is_known) in
            [("", false), ("P", false), ("PRI * HTTP/1.1", true), ("GET", true)]
        {
            let (ours, mut client) = tokio::io::duplex(100);
            let mut ours = TimeoutStream::new(ours);
            client.write_all(first.as_bytes()).await.unwrap();
            let mut all = [0; 100];
            if !first.is_empty() {
                assert_eq!(ours.read(&mut all).await.unwrap(), first.len());
            }
            let more = tokio::time::timeout(2 * PROTOCOL_DETECT_TIMEOUT, ours.read(&mut all)).await;
            assert_eq!(more.is_err(), is_known, "{first}: {more:?}");
        }
        let (ours, mut client) = tokio::io::duplex(100);
        let mut ours = TimeoutStream::new(ours);
        for part in PREFACE.chunks(5) {
            client.write_all(part).await.unwrap();
            ours.read_exact(&mut vec![0; part.len()]).await.unwrap();
        }
        assert!(
            tokio::time::timeout(2 * PROTOCOL_DETECT_TIMEOUT, ours.read(&mut [0])).await.is_err()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_takes_nothing_is_given_up() {
        let (ours, mut client) = tokio::io::duplex(10);
        let mut ours = TimeoutStream::new(ours);
        ours.write_all(&[0; 10]).await.unwrap();
        let mut buffer = [0; 10];
        let (wrote, read) = tokio::join!(ours.write_all(&[0; 10]), async {
            tokio::time::sleep(WRITE_TIMEOUT / 2).await;
            client.read_exact(&mut buffer).await
        });
        assert!(wrote.is_ok() && read.is_ok());
        let error = ours.write_all(&[0; 10]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
