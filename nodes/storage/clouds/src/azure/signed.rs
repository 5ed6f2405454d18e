//! URLs that permit one operation on an object for a limited time.

use http::{HeaderValue, Method};
use roadstead_objects::{Failure, SignatureValidity};
use roadstead_util::TimeFormat;

use super::AzureService;
use super::sas::{self, DelegationKey, Permission, SasSigner, SignedResource};
use crate::call::Call;

/// More than the answer with a key has.
const ANSWER: usize = 64 << 10;

impl AzureService {
    /// The URL of an object, with permission for a limited time.
    pub(super) async fn signed(
        &self,
        key: &str,
        permission: Permission,
        valid: SignatureValidity,
    ) -> Result<String, Failure> {
        let resource = SignedResource {
            account: &self.account,
            container: &self.container,
            key,
            permission,
            starts: valid.since - sas::BACKDATED,
            expires: valid.since + valid.lifetime,
        };
        let query = match &self.signer {
            SasSigner::Account(key) => resource.by_account(key),
            SasSigner::Delegated(known) => {
                let mut known = known.lock().await;
                let key = match &*known {
                    Some(key) if key.is_fresh(valid.since) => key,
                    _ => known.insert(self.delegation_key(valid).await?),
                };
                resource.by_delegation(key)
            }
        };
        Ok(format!("{}?{query}", self.object(key)))
    }

    async fn delegation_key(&self, valid: SignatureValidity) -> Result<DelegationKey, Failure> {
        let what = "azure get a key for signatures";
        let expires = valid.since + sas::KEY_VALID;
        let body = format!(
            "<?xml version=\"1.0\" encoding=\"utf-8\"?><KeyInfo><Start>{}</Start><Expiry>{}</Expiry></KeyInfo>",
            TimeFormat::Second.of(valid.since - sas::BACKDATED * 2),
            TimeFormat::Second.of(expires)
        );
        let url = format!("{}/?restype=service&comp=userdelegationkey", self.url);
        let call = Call::new(Method::POST, url).body(body.into());
        let answer = self.call(what.to_owned(), call).await;
        let answer = answer.map_err(|failure| match failure.status {
            Some(403) => self.bucket.signing.missing(what, &failure.code),
            _ => failure,
        })?;
        let key: Result<DelegationKey, _> =
            quick_xml::de::from_reader(&*answer.bytes(ANSWER).await?);
        let mut key =
            key.map_err(|_may_show_the_key| Failure::invalid(what, "the answer is not valid"))?;
        key.expires = expires;
        Ok(key)
    }
}

/// A URL as a header's value.
pub(super) fn header(url: &str) -> Result<HeaderValue, Failure> {
    let value = HeaderValue::try_from(url);
    let mut value =
        value.map_err(|_invalid| Failure::invalid("copy", "the URL is not a header's value"))?;
    value.set_sensitive(true);
    Ok(value)
}
