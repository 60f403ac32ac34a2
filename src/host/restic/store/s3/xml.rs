//! Reads S3's listings and errors by the local names of their elements, since providers use
//! different namespaces, or none.

use http::HeaderMap;
use percent_encoding::percent_decode_str;
use xmlparser::{ElementEnd, Token, Tokenizer};

use super::error::{S3Error, S3Refusal};
use crate::store::StoreReply;

/// The part of a body in which an error is looked for.
const ERROR_BYTES: usize = 16 << 10;
/// What is shown of an error's message.
const MESSAGE_CHARS: usize = 250;

/// Where a listing continues.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ListCursor {
    /// For `ListObjectsV2`; empty at the start.
    Token(String),
    /// For the older `ListObjects`; empty at the start.
    Marker(String),
}

/// The reply to one request. Only a listing has further pages.
#[derive(Default)]
pub(super) struct S3Page {
    pub(super) reply: StoreReply,
    pub(super) next: Option<ListCursor>,
}

#[derive(Default)]
struct ListedObject {
    key: String,
    size: Option<u64>,
    etag: Option<String>,
}

struct XmlRoot<'t> {
    /// Empty if the text is not XML.
    name: &'t str,
    is_closed: bool,
}

fn entity(name: &str) -> Option<char> {
    let number = match name {
        "amp" => return Some('&'),
        "lt" => return Some('<'),
        "gt" => return Some('>'),
        "quot" => return Some('"'),
        "apos" => return Some('\''),
        _ => name.strip_prefix('#')?,
    };
    let code = match number.strip_prefix('x') {
        Some(digits) => u32::from_str_radix(digits, 16),
        None => number.parse(),
    };
    char::from_u32(code.ok()?)
}

fn unescape(text: &str) -> String {
    let mut parts = text.split('&');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        if let Some((name, rest)) = part.split_once(';')
            && let Some(character) = entity(name)
        {
            plain.push(character);
            plain.push_str(rest);
        } else {
            plain.push('&');
            plain.push_str(part);
        }
    }
    plain
}

/// Calls `visit` at the end of each element with its depth, name and text, up to the first fault.
fn walk(text: &str, mut visit: impl FnMut(usize, &str, &str)) -> XmlRoot<'_> {
    let mut root = XmlRoot { name: "", is_closed: false };
    let mut open = Vec::new();
    let mut content = String::new();
    for token in Tokenizer::from(text.trim_start()).map_while(Result::ok) {
        match token {
            Token::ElementStart { local, .. } => {
                open.push(local.as_str());
                root.name = open[0];
                content.clear();
            }
            Token::Text { text } => content.push_str(&unescape(text.as_str())),
            Token::Cdata { text, .. } => content.push_str(text.as_str()),
            Token::ElementEnd { end: ElementEnd::Open, .. } => {}
            Token::ElementEnd { end, .. } => {
                let Some(name) = open.pop() else { break };
                if matches!(end, ElementEnd::Close(_, local) if local.as_str() != name) {
                    break;
                }
                visit(open.len(), name, content.trim());
                content.clear();
                root.is_closed = open.is_empty();
            }
            _ => {}
        }
    }
    root
}

/// One bounded line, without the signed URLs that some servers repeat.
fn printable(message: &str) -> String {
    let words = message.split(|c: char| c.is_whitespace() || c.is_control());
    let is_signed = |word: &str| word.contains("X-Amz-") && word.contains('=');
    let words = Vec::from_iter(words.filter(|word| !word.is_empty() && !is_signed(word)));
    words.join(" ").trim_end_matches('.').chars().take(MESSAGE_CHARS).collect()
}

/// The error in an answer, also in one with the status 200.
pub(super) fn refusal(status: u16, headers: &HeaderMap, body: &[u8]) -> Option<S3Refusal> {
    let text = String::from_utf8_lossy(&body[..body.len().min(ERROR_BYTES)]);
    let text = text.replace(char::is_control, " ");
    let mut found = S3Refusal { status, ..S3Refusal::default() };
    let root = walk(&text, |_, name, value| match name {
        "Code" => {
            found.code = value.chars().take_while(char::is_ascii_alphanumeric).take(64).collect();
        }
        "Message" => found.message = printable(value),
        "Region" => found.region = Some(value.to_owned()),
        "Endpoint" => found.endpoint = Some(value.to_owned()),
        _ => {}
    });
    if !root.name.starts_with("Error") {
        // Nothing else is shown, since the server may be anything.
        found.message.clear();
        // A gateway's page is no object, and no confirmation of a write.
        let start = format!("{:.20}", text.trim_start()).to_ascii_lowercase();
        let is_page = start.starts_with("<!doctype html") || start.starts_with("<html");
        if (200..300).contains(&status) && !is_page {
            return None;
        }
    }
    let header = |name: &str| Some(headers.get(name)?.to_str().ok()?.to_owned());
    let is_region = |region: &String| {
        (1..=64).contains(&region.len())
            && region.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    };
    found.region = header("x-amz-bucket-region").or(found.region).filter(is_region);
    found.location = header("location");
    Some(found)
}

/// A page of a listing. It fails unless the page is whole, and says where a truncated one continues.
pub(super) fn listing(body: &[u8]) -> Result<S3Page, S3Error> {
    let text = String::from_utf8_lossy(body);
    let mut objects = Vec::new();
    let mut object = ListedObject::default();
    let mut is_truncated = None;
    let mut token = None;
    let mut marker = None;
    let mut is_encoded = false;
    let mut has_fault = false;
    let root = walk(&text, |depth, name, value| match (depth, name) {
        (2, "Key") => object.key = value.to_owned(),
        (2, "Size") => object.size = value.parse().ok(),
        (2, "ETag") => object.etag = Some(value.to_owned()),
        (1, "Contents") => {
            // Some servers list directories, without a size.
            let has_size = object.size.is_some() || object.key.ends_with('/');
            has_fault |= object.key.is_empty() || !has_size;
            objects.push(std::mem::take(&mut object));
        }
        (1, "IsTruncated") => is_truncated = Some(!value.eq_ignore_ascii_case("false")),
        (1, "NextContinuationToken") if !value.is_empty() => token = Some(value.to_owned()),
        (1, "NextMarker") if !value.is_empty() => marker = Some(value.to_owned()),
        (1, "EncodingType") => is_encoded = value == "url",
        (_, "Error") => has_fault = true,
        _ => {}
    });
    if !matches!(root.name, "" | "ListBucketResult") {
        return Err(S3Error::NotS3);
    }
    if !root.is_closed || has_fault {
        return Err(S3Error::UnreadableListing);
    }
    let decode = |key: &str| {
        if is_encoded {
            percent_decode_str(key).decode_utf8_lossy().into_owned()
        } else {
            key.to_owned()
        }
    };
    let mut page = S3Page::default();
    if is_truncated.unwrap_or(token.is_some() || marker.is_some()) {
        let last = marker.as_ref().or(objects.last().map(|it| &it.key));
        let after = last.map(|key| ListCursor::Marker(decode(key)));
        page.next = Some(token.map(ListCursor::Token).or(after).ok_or(S3Error::EndlessListing)?);
    }
    for ListedObject { key, size, etag } in objects {
        let name = decode(&key).rsplit('/').next().unwrap_or_default().to_owned();
        page.reply.etags.extend(etag.map(|etag| (name.clone(), etag)));
        page.reply.files.push((name, size.unwrap_or_default()));
    }
    Ok(page)
}

/// The number of objects in a listing, and the text of an error with the status 200. For fuzzing.
pub fn read_s3_answer(body: &[u8]) -> (Option<usize>, Option<String>) {
    let error = refusal(200, &HeaderMap::new(), body).map(|it| it.to_string());
    (listing(body).ok().map(|page| page.reply.files.len()), error)
}
