//! A connection to a replica that fails soon after the replica's host is gone.
//!
//! What is sent has to be confirmed in time. That misses a host which confirms a request and is gone before
//! it answers, so the kernel probes the host while a response is late. Only then: there are many idle
//! connections, and most responses come sooner.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

/// Time in which a host has to confirm what it is sent.
const CONFIRM: Duration = Duration::from_secs(3);
/// Time without a response after which the host is probed, and between probes that it answers.
const LATE: Duration = Duration::from_secs(4);
/// Time between probes that it does not answer.
const PROBE_AGAIN: Duration = Duration::from_secs(1);
/// Time in which a host that is probed has to give a sign: a few lost packets end no slow request.
const SILENCE: Duration = Duration::from_secs(10);

/// Makes a connection fail if its host confirms nothing, and also if the replica takes nothing for long.
pub(super) fn expect_confirmations(stream: &TcpStream) -> io::Result<()> {
    Ok(sockopt::set_tcp_user_timeout(stream, CONFIRM.as_millis() as u32)?)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Nothing was sent since the replica last said something.
    Answered,
    Waiting,
    Probing,
}

/// A connection for one request after the other.
#[derive(Debug)]
pub(super) struct Watched {
    stream: TcpStream,
    phase: Phase,
    late: Pin<Box<Sleep>>,
}

impl Watched {
    pub(super) fn new(stream: TcpStream) -> io::Result<Self> {
        expect_confirmations(&stream)?;
        Ok(Self { stream, phase: Phase::Answered, late: Box::pin(sleep(LATE)) })
    }

    fn sends(&mut self, cx: &mut Context<'_>) {
        if self.phase != Phase::Probing {
            self.phase = Phase::Waiting;
            self.late.as_mut().reset(Instant::now() + LATE);
            // Wakes the task, which need not read again until then.
            let _ = self.late.as_mut().poll(cx);
        }
    }

    fn start_probes(&mut self) -> io::Result<()> {
        self.phase = Phase::Probing;
        sockopt::set_tcp_user_timeout(&self.stream, SILENCE.as_millis() as u32)?;
        sockopt::set_tcp_keepidle(&self.stream, LATE)?;
        sockopt::set_tcp_keepintvl(&self.stream, PROBE_AGAIN)?;
        Ok(sockopt::set_socket_keepalive(&self.stream, true)?)
    }

    fn is_answered(&mut self) -> io::Result<()> {
        if std::mem::replace(&mut self.phase, Phase::Answered) == Phase::Probing {
            sockopt::set_socket_keepalive(&self.stream, false)?;
            expect_confirmations(&self.stream)?;
        }
        Ok(())
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if Pin::new(&mut self.stream).poll_read(cx, buffer)?.is_ready() {
            return Poll::Ready(self.is_answered());
        }
        if self.phase == Phase::Waiting && self.late.as_mut().poll(cx).is_ready() {
            self.start_probes()?;
        }
        Poll::Pending
    }
}

impl AsyncWrite for Watched {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.sends(cx);
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.sends(cx);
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
    async fn after(time: Duration, ours: &mut Watched) -> (bool, Duration) {
        assert!(timeout(time, ours.read(&mut [0])).await.is_err());
        let silent = sockopt::tcp_user_timeout(&ours.stream).unwrap();
        (sockopt::socket_keepalive(&ours.stream).unwrap(), Duration::from_millis(silent.into()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_is_probed_only_while_a_response_is_late() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ours = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut ours = Watched::new(ours).unwrap();
        let (mut replica, _) = listener.accept().await.unwrap();
        for _ in 0..2 {
            assert_eq!(after(2 * LATE, &mut ours).await, (false, CONFIRM));
            ours.write_all(b"?").await.unwrap();
            assert_eq!(after(LATE / 2, &mut ours).await, (false, CONFIRM));
            assert_eq!(after(LATE, &mut ours).await, (true, SILENCE));
            replica.write_all(b"!").await.unwrap();
            assert_eq!(ours.read_u8().await.unwrap(), b'!');
        }
    }
}
