//! Opens connections to mail servers. The SMTP library accepts no TLS configuration, so it gets a
//! stream that is already encrypted.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use lettre::transport::smtp::client::{AsyncSmtpConnection, AsyncTokioStream};
use lettre::transport::smtp::commands;
use lettre::transport::smtp::extension::ClientId;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::{EgressError, MailEncryption};
use crate::tls::{ServerTrust, client_config};

/// For each address of the server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns once the server has answered EHLO.
pub(super) async fn connect(
    address: SocketAddr,
    host: &str,
    encryption: MailEncryption,
    trust: ServerTrust,
) -> Result<AsyncSmtpConnection, EgressError> {
    let hello = ClientId::Domain(crate::net::host_name());
    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    let stream = connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    let greeting: &[u8] = match encryption {
        MailEncryption::None => {
            return Ok(AsyncSmtpConnection::connect_with_transport(Box::new(stream), &hello).await?);
        }
        MailEncryption::Tls => b"",
        MailEncryption::StartTls => {
            // The library keeps the stream that it gets, so it gets a duplicate. Clear text that it
            // has read ahead is dropped with it.
            let duplicate = TcpStream::from_std(stream.as_fd().try_clone_to_owned()?.into())?;
            let mut clear =
                AsyncSmtpConnection::connect_with_transport(Box::new(duplicate), &hello).await?;
            if !clear.can_starttls() {
                return Err(EgressError::Failed("STARTTLS is not supported on this server".into()));
            }
            clear.command(commands::Starttls).await?;
            b"220 ready\r\n"
        }
    };
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let mut config = client_config(trust).map_err(io::Error::other)?;
    config.alpn_protocols.clear();
    let tls = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
    let encrypted = Box::new(EncryptedSmtpStream { greeting, tls });
    Ok(AsyncSmtpConnection::connect_with_transport(encrypted, &hello).await?)
}

#[derive(Debug)]
struct EncryptedSmtpStream {
    /// Read first: the library waits for a greeting, and a server sends none after STARTTLS.
    greeting: &'static [u8],
    tls: TlsStream<TcpStream>,
}

impl AsyncTokioStream for EncryptedSmtpStream {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.tls.get_ref().0.peer_addr()
    }
}

impl AsyncRead for EncryptedSmtpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.greeting.is_empty() {
            Pin::new(&mut self.tls).poll_read(context, buffer)
        } else {
            Pin::new(&mut self.greeting).poll_read(context, buffer)
        }
    }
}

impl AsyncWrite for EncryptedSmtpStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tls).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;
    use crate::tls::CertificateRefusal;
    use crate::tls::tests::Openssl;

    /// Sends each response, and reads a command between two of them.
    async fn converse(stream: impl AsyncRead + AsyncWrite + Unpin, responses: &[&str]) {
        let mut stream = BufReader::new(stream);
        for (index, response) in responses.iter().enumerate() {
            if index > 0 {
                stream.read_line(&mut String::new()).await.unwrap();
            }
            stream.write_all(response.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_mail_server_with_a_self_signed_certificate_is_verified() {
        let openssl = Openssl::new();
        openssl.make("mail", "/CN=mail -addext subjectAltName=DNS:mail.example");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        for (encryption, host, is_accepted) in [
            (MailEncryption::Tls, "mail.example", true),
            (MailEncryption::StartTls, "mail.example", true),
            (MailEncryption::StartTls, "other.example", false),
        ] {
            let server = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut greeting = "220 mail\r\n";
                if encryption == MailEncryption::StartTls {
                    let offer = "250-clear\r\n250 STARTTLS\r\n";
                    converse(&mut stream, &[greeting, offer, "220 go\r\n"]).await;
                    greeting = "";
                }
                if let Ok(tls) = openssl.acceptor("mail", "mail", None).accept(stream).await {
                    converse(tls, &[greeting, "250 encrypted\r\n"]).await;
                }
            };
            let trust = ServerTrust::Given(openssl.trusted("mail"));
            let (connected, ()) = tokio::join!(connect(address, host, encryption, trust), server);
            let name = connected.map(|connection| connection.server_info().name().to_owned());
            if is_accepted {
                assert_eq!(name.unwrap(), "encrypted");
            } else {
                let refusal = CertificateRefusal::OtherNames(vec!["mail.example".to_owned()]);
                assert_eq!(name, Err(EgressError::Certificate(refusal)));
            }
        }
    }
}
