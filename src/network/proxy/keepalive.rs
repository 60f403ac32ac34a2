//! A connection to a replica that fails soon after the replica's host dies.
//!
//! Sent data has to be acknowledged in time. That misses a host which acknowledges a request and
//! dies before it responds, so the kernel sends keepalive probes while a response is late. Only
//! then: there are many idle connections, and most responses come sooner.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

/// Time in which a host has to acknowledge sent data.
const ACK_TIMEOUT: Duration = Duration::from_secs(3);
/// Time without a response after which the host is probed, and between probes that it answers.
const PROBE_DELAY: Duration = Duration::from_secs(4);
/// Time between unanswered probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Time in which a probed host has to respond: a few lost packets must not fail a slow request.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes a connection fail if its host acknowledges nothing, and also if the replica stops reading
/// for long.
pub(super) fn set_ack_timeout(stream: &TcpStream) -> io::Result<()> {
    Ok(sockopt::set_tcp_user_timeout(stream, ACK_TIMEOUT.as_millis() as u32)?)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProbePhase {
    /// Nothing was written since the last read.
    Answered,
    Waiting,
    Probing,
}

/// An HTTP/1.1 connection that probes its peer while a response is late.
#[derive(Debug)]
pub(super) struct KeepaliveStream {
    stream: TcpStream,
    phase: ProbePhase,
    probe_timer: Pin<Box<Sleep>>,
}

impl KeepaliveStream {
    pub(super) fn new(stream: TcpStream) -> io::Result<Self> {
        set_ack_timeout(&stream)?;
        Ok(Self { stream, phase: ProbePhase::Answered, probe_timer: Box::pin(sleep(PROBE_DELAY)) })
    }

    fn on_write(&mut self, cx: &mut Context<'_>) {
        if self.phase != ProbePhase::Probing {
            self.phase = ProbePhase::Waiting;
            self.probe_timer.as_mut().reset(Instant::now() + PROBE_DELAY);
            // Wakes the task, which need not read again until then.
            let _ = self.probe_timer.as_mut().poll(cx);
        }
    }

    fn start_probes(&mut self) -> io::Result<()> {
        self.phase = ProbePhase::Probing;
        sockopt::set_tcp_user_timeout(&self.stream, PROBE_TIMEOUT.as_millis() as u32)?;
        sockopt::set_tcp_keepidle(&self.stream, PROBE_DELAY)?;
        sockopt::set_tcp_keepintvl(&self.stream, PROBE_INTERVAL)?;
        Ok(sockopt::set_socket_keepalive(&self.stream, true)?)
    }

    fn on_read(&mut self) -> io::Result<()> {
        if std::mem::replace(&mut self.phase, ProbePhase::Answered) == ProbePhase::Probing {
            sockopt::set_socket_keepalive(&self.stream, false)?;
            set_ack_timeout(&self.stream)?;
        }
        Ok(())
    }
}

impl AsyncRead for KeepaliveStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if Pin::new(&mut self.stream).poll_read(cx, buffer)?.is_ready() {
            return Poll::Ready(self.on_read());
        }
        if self.phase == ProbePhase::Waiting && self.probe_timer.as_mut().poll(cx).is_ready() {
            self.start_probes()?;
        }
        Poll::Pending
    }
}

impl AsyncWrite for KeepaliveStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.on_write(cx);
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.on_write(cx);
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    /// Whether the host is probed after some more time without a response, and how long it may be silent.
    async fn after(time: Duration, ours: &mut KeepaliveStream) -> (bool, Duration) {
        assert!(timeout(time, ours.read(&mut [0])).await.is_err());
        let silent = sockopt::tcp_user_timeout(&ours.stream).unwrap();
        (sockopt::socket_keepalive(&ours.stream).unwrap(), Duration::from_millis(silent.into()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_is_probed_only_while_a_response_is_late() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ours = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut ours = KeepaliveStream::new(ours).unwrap();
        let (mut replica, _) = listener.accept().await.unwrap();
        for _ in 0..2 {
            assert_eq!(after(2 * PROBE_DELAY, &mut ours).await, (false, ACK_TIMEOUT));
            ours.write_all(b"?").await.unwrap();
            assert_eq!(after(PROBE_DELAY / 2, &mut ours).await, (false, ACK_TIMEOUT));
            assert_eq!(after(PROBE_DELAY, &mut ours).await, (true, PROBE_TIMEOUT));
            replica.write_all(b"!").await.unwrap();
            assert_eq!(ours.read_u8().await.unwrap(), b'!');
        }
    }
}
