//! S3's answers, redirects and routes, without a server.

use std::pin::Pin;
use std::sync::Arc;

use http::HeaderMap;
use orch_env::egress::{
    Egress, EgressClient, EgressError, EgressRequest, EgressResponse, EgressRoute, EgressRules,
    Mail, SharedEgress,
};

use super::error::S3Refusal;
use super::*;

type Sending<'a, T> = Pin<Box<dyn Future<Output = Result<T, EgressError>> + Send + 'a>>;

/// Has one status and body for all requests. Without them, it can't be reached. With the status
/// 0, it never answers.
#[derive(Debug)]
struct FixedEgress(Option<(u16, &'static str)>);

impl Egress for FixedEgress {
    fn send<'a>(&'a self, _: &'a EgressClient, _: EgressRequest) -> Sending<'a, EgressResponse> {
        Box::pin(async move {
            let Some((status, body)) = self.0 else {
                return Err(EgressError::Failed("no route".to_owned()));
            };
            if status == 0 {
                std::future::pending::<()>().await;
            }
            Ok(EgressResponse::new(http::Response::builder().status(status).body(body).unwrap()))
        })
    }

    fn send_mail(&self, _: Mail, _: Loopback) -> Sending<'_, Vec<String>> {
        unreachable!()
    }
}

fn address(endpoint: &str, name: &str) -> BucketAddress {
    BucketAddress {
        endpoint: endpoint.parse().unwrap(),
        name: name.to_owned(),
        region: "us-east-1".to_owned(),
        is_virtual_host: false,
    }
}

fn refusal(status: u16, fields: &str) -> S3Refusal {
    let body = format!("<?xml version=\"1.0\"?>\n \n<Error>{fields}</Error>");
    xml::refusal(status, &HeaderMap::new(), body.as_bytes()).unwrap()
}

#[test]
fn a_restore_bears_an_outage_but_does_not_wait_for_its_lock() {
    let restore = LongRetries::ExceptLocks;
    assert!(restore.allows("config", 60, 899) && !restore.allows("data/00", 60, 900));
    assert!(restore.allows("locks", 5, 15) && !restore.allows("locks/00", 6, 31));
    assert!(!LongRetries::of(&WorkerTask::List).allows("config", 3, 3));
}

#[test]
fn a_short_body_counts_only_if_the_object_ends_there() {
    let accepts = |range: Option<(u32, u32)>, name: &'static str, value: &str| {
        let mut headers = HeaderMap::new();
        headers.insert(name, value.parse().unwrap());
        client::is_complete(&StoreRequest::Read("data/00".to_owned(), range), &headers, b"1234")
    };
    assert!(accepts(Some((10, 8)), "content-range", "bytes 10-13/14"));
    assert!(!accepts(Some((10, 8)), "content-range", "bytes 10-17/99"));
    assert!(!accepts(Some((10, 2)), "content-length", "4"));
    assert!(accepts(None, "content-length", "4") && !accepts(None, "connection", "close"));
}

#[test]
fn a_listing_is_whole_or_an_error() {
    let read = |fields: &str| {
        xml::listing(format!("<ListBucketResult>{fields}</ListBucketResult>").as_bytes())
    };
    let object = "<Contents><Key>b%2Fk&amp;</Key><Size>7</Size></Contents>";
    let truncated = "<IsTruncated>true</IsTruncated>";
    let page = read(&format!("{object}{truncated}<EncodingType>url</EncodingType>")).unwrap();
    assert_eq!(page.reply.files, [("k&".to_owned(), 7)]);
    assert_eq!(page.next, Some(ListCursor::Marker("b/k&".to_owned())));
    for fields in [truncated, "<Contents><Key>k</Key></Contents>", "<Contents>", "<Error/>"] {
        assert!(read(fields).is_err(), "{fields}");
    }
    for body in ["", "ok", "<ListBucketResult>", "<ListAllMyBucketsResult/>"] {
        assert!(xml::listing(body.as_bytes()).is_err(), "{body}");
    }
}

#[test]
fn an_error_has_the_message_of_s3_and_only_advice_that_fits() {
    for (status, code, message, end) in [
        (403, "AccessDenied", "Download cap exceeded.", ": Download cap exceeded"),
        (403, "AccessDenied", "Access Denied.", "; check the access key's permissions"),
        (401, "Unauthorized", "", " Unauthorized; check the access key and its secret"),
        (200, "QuotaExceeded", "a\u{1b}&#10;&#39;b&#x27; /k?X-Amz-Signature=1", ": a 'b'"),
    ] {
        let text = refusal(status, &format!("<Code>{code}</Code><Message>{message}</Message>"));
        let text = text.to_string();
        assert!(text.starts_with(&format!("S3 answered {status} {code}")), "{text}");
        assert!(text.ends_with(end), "{text}");
    }
    assert!(S3Error::Refused(refusal(200, "<Code>InternalError</Code>").into()).is_temporary());
    assert!(xml::refusal(200, &HeaderMap::new(), b"<!doctype html><p>Log in").is_some());
}

#[test]
fn a_redirect_changes_the_region_and_then_the_host_but_keeps_tls() {
    let follow = |mut at: BucketAddress, refusal: &S3Refusal| {
        while let Some(next) = at.after(refusal, "config").unwrap() {
            at = next;
        }
        format!("{} {}", at.bucket().unwrap().base_url(), at.region)
    };
    let amazon = |name| address("https://s3.amazonaws.com", name);
    let moved = refusal(301, "<Region>eu-west-1</Region>");
    assert_eq!(follow(amazon("b"), &moved), "https://s3.eu-west-1.amazonaws.com/b/ eu-west-1");
    let moved = refusal(301, "<Endpoint>a.b.s3.test</Endpoint>");
    assert_eq!(follow(amazon("a"), &moved), "https://a.b.s3.test/ us-east-1");
    assert_eq!(follow(amazon("a.b"), &moved), "https://s3.test/a.b/ us-east-1");
    let to = |url: &str| S3Refusal { location: Some(url.to_owned()), ..refusal(307, "") };
    assert_eq!(follow(amazon("b"), &to("https://b.test/b/config")), "https://b.test/b/ us-east-1");
    let plain = amazon("b").after(&to("http://s3.test/b/config"), "config");
    assert!(matches!(plain, Err(S3Error::InsecureRedirect)));
}

#[test]
fn a_bucket_is_called_directly_if_it_does_not_work_through_the_proxy() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let bucket = address("https://s3.test", "b").bucket().unwrap();
    let request = StoreRequest::Read("config".to_owned(), None);
    let cursor = ListCursor::Token(String::new());
    let call = S3Call { request: &request, key: "config".to_owned(), cursor };
    let client = |answer: Option<(u16, &'static str)>| {
        let egress: SharedEgress = Arc::new(FixedEgress(answer));
        EgressClient::new(&egress, EgressRules::new(EgressRoute::Direct))
    };
    let denied = Some((403, "<Error><Code>AccessDenied</Code></Error>"));
    for (proxy, direct, expected) in [
        (Some((200, "by proxy")), Some((200, "directly")), "by proxy"),
        (None, Some((200, "directly")), "directly"),
        (Some((503, "<html/>")), Some((200, "directly")), "directly"),
        (Some((0, "")), Some((200, "directly")), "directly"),
        (denied, Some((200, "directly")), "directly"),
        (denied, None, "S3 answered 403 AccessDenied"),
        (None, None, "through the proxy: no route; directly: no route"),
    ] {
        let both = S3Client {
            credentials: None,
            loopback: Loopback::Refused,
            direct: client(direct),
            proxy: client(proxy),
            uses_proxy: Mutex::new([(bucket.base_url().to_string(), true)].into()),
        };
        let text = match runtime.block_on(both.send(&bucket, &call)) {
            Ok(page) => String::from_utf8(page.reply.contents.unwrap().to_vec()).unwrap(),
            Err(error) => error.to_string(),
        };
        assert!(text.starts_with(expected), "{text}");
    }
}
