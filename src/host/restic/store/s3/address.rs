//! Where a bucket is, and where S3's answers say that it is instead.

use orch_env::egress::Url;
use rusty_s3::{Bucket, BucketError, UrlStyle};

use super::error::{S3Error, S3Refusal};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BucketAddress {
    /// Without the bucket.
    pub(super) endpoint: Url,
    pub(super) name: String,
    pub(super) region: String,
    /// Whether the bucket is in the host name, instead of the path.
    pub(super) is_virtual_host: bool,
}

impl BucketAddress {
    pub(super) fn bucket(&self) -> Result<Bucket, BucketError> {
        let style = if self.is_virtual_host { UrlStyle::VirtualHost } else { UrlStyle::Path };
        Bucket::new(self.endpoint.clone(), style, self.name.clone(), self.region.clone())
    }

    /// None if the two make no host name.
    pub(super) fn as_virtual_host(&self) -> Option<Self> {
        let address = Self { is_virtual_host: true, ..self.clone() };
        (self.endpoint.domain().is_some() && address.bucket().is_ok()).then_some(address)
    }

    /// The address to try after a refusal of the request for `key`. The region changes before the
    /// host, since many servers need no more than that.
    pub(super) fn after(&self, refusal: &S3Refusal, key: &str) -> Result<Option<Self>, S3Error> {
        if let Some(region) = &refusal.region
            && *region != self.region
            && (refusal.is_redirect() || refusal.status == 400)
        {
            return Ok(Some(Self { region: region.clone(), ..self.clone() }));
        }
        let Some(url) = self.named_url(refusal) else { return Ok(None) };
        let scheme = url.scheme();
        if scheme != "https" && scheme != self.endpoint.scheme() {
            return Err(S3Error::InsecureRedirect);
        }
        let mut next = Self { endpoint: url.clone(), is_virtual_host: false, ..self.clone() };
        next.endpoint.set_path("/");
        next.endpoint.set_query(None);
        let name = &self.name;
        if let Some(host) = url.domain().and_then(|it| it.strip_prefix(&format!("{name}.")))
            && url.path() != format!("/{name}/{key}")
            && next.endpoint.set_host(Some(host)).is_ok()
        {
            // A wildcard certificate covers no name with dots.
            next.is_virtual_host = scheme != "https" || !name.contains('.');
        }
        Ok((next != *self).then_some(next))
    }

    fn named_url(&self, refusal: &S3Refusal) -> Option<Url> {
        // Amazon's newer regions answer with this code instead of a redirect.
        if !refusal.is_redirect() && refusal.code != "IllegalLocationConstraintException" {
            return None;
        }
        let is_amazon = self.endpoint.domain().is_some_and(|it| it.ends_with(".amazonaws.com"));
        let regional = is_amazon.then(|| format!("s3.{}.amazonaws.com", self.region));
        let text = refusal.location.as_ref().or(refusal.endpoint.as_ref()).or(regional.as_ref())?;
        if text.contains("://") {
            return text.parse().ok();
        }
        let has_host = !text.starts_with('/');
        has_host.then(|| format!("{}://{text}", self.endpoint.scheme()))?.parse().ok()
    }
}
