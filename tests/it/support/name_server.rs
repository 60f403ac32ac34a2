//! A DNS server whose records the test supplies.

use std::net::Ipv4Addr;

use tokio::net::UdpSocket;

/// Answers queries for IPv4 addresses on port 53 of `address`, until its runtime ends. `find` gets
/// the name without its trailing dot; without a result there is no answer.
pub async fn name_server(
    address: &'static str,
    find: impl Fn(&str) -> Option<Ipv4Addr> + Send + 'static,
) {
    let socket = UdpSocket::bind((address, 53)).await.unwrap();
    let mut question = [0; 512];
    while let Ok((length, from)) = socket.recv_from(&mut question).await {
        let Some((name, end)) = name(&question[..length]) else { continue };
        let Some(found) = find(&name) else { continue };
        // The type and the class follow the name.
        let is_address = question.get(end..end + 2) == Some(&[0, 1]);
        let mut answer = question[..end + 4].to_vec();
        answer[2..4].copy_from_slice(&[0x81, 0x80]);
        answer[6..12].copy_from_slice(&[0, u8::from(is_address), 0, 0, 0, 0]);
        if is_address {
            answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
            answer.extend(found.octets());
        }
        let _ = socket.send_to(&answer, from).await;
    }
}

/// The name in a query, and where it ends.
fn name(question: &[u8]) -> Option<(String, usize)> {
    let mut at = 12;
    let mut labels = Vec::new();
    loop {
        let length = usize::from(*question.get(at)?);
        at += 1;
        if length == 0 {
            return Some((labels.join("."), at));
        }
        labels.push(String::from_utf8_lossy(question.get(at..at + length)?).to_ascii_lowercase());
        at += length;
    }
}
