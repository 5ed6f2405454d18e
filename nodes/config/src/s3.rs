//! `storage.s3`: a bucket.

use crate::reader::{SettingReader, root_prefix};
use crate::scalar::{self, InvalidValue};
use crate::secret::{Secret, SecretSource};

const MIB: u64 = 1 << 20;
/// S3's limits for the parts of a multipart upload except the last.
const LEAST_PART: u64 = 5 * MIB;
const MOST_PART: u64 = 5 << 30;
/// As in the CNCF registry. A push buffers this much of each layer in memory.
const CHUNK: u64 = 10 * MIB;
/// The CNCF registry's size of parts that S3 copies itself, and of objects that it copies whole.
const COPY_CHUNK: u64 = 32 * MIB;
/// As in the CNCF registry.
const COPY_CONCURRENCY: usize = 100;

/// Settings under `storage.s3`, or `storage.s3aws`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Settings {
    /// `bucket` (text): an existing bucket. Required.
    pub bucket: String,
    /// `region` (text): region of the bucket. Required without `regionendpoint`.
    pub region: Option<String>,
    /// `regionendpoint` (URL or host): address of an S3-compatible store. Default: Amazon's.
    /// `secure` (boolean): HTTPS for a `regionendpoint` without a scheme. Default: true.
    pub endpoint: Option<String>,
    /// `forcepathstyle` (boolean): bucket in the path instead of the host's name. Default: true with a `regionendpoint`
    /// other than Amazon's or Alibaba's. As in release 2.
    pub force_path_style: bool,
    /// `rootdirectory` (path): prefix of all keys. Default: none. Without slashes at its ends.
    pub root: String,
    /// `{accesskey,secretkey,sessiontoken}` (texts): credentials. Default: [Amazon's chain](storage.md#s3-credentials).
    /// The CNCF registry does not read `sessiontoken`.
    /// `{accesskeyfile,secretkeyfile}` (paths): Roadstead only; [files](security.md#secrets-in-files) in place of
    /// `accesskey` and `secretkey`.
    pub credentials: Option<S3Credentials>,
    /// `skipverify` (boolean): accepts any certificate. Default: false.
    pub skip_verify: bool,
    pub encryption: S3Encryption,
    /// `storageclass` (word): or `NONE`, `STANDARD_IA`, `ONEZONE_IA`, `INTELLIGENT_TIERING`, `OUTPOSTS`, `GLACIER_IR`,
    /// `REDUCED_REDUNDANCY`, or outside Amazon `EXPRESS_ONEZONE`. Default: `STANDARD`. `None` for `NONE`.
    pub storage_class: Option<String>,
    /// `objectacl` (word): canned ACL. Default: `private`.
    pub object_acl: String,
    pub parts: S3Parts,
    /// `{usedualstack,accelerate,usefipsendpoint}` (booleans): selects Amazon's endpoint. `regionendpoint` wins over
    /// them, and so does `redirectendpoint` for redirects, with a warning. Default: false.
    pub variants: S3Variants,
    /// `redirectendpoint` (URL): scheme and host in redirects. Default: the endpoint.
    pub redirect_endpoint: Option<String>,
    /// `useragent` (text): `User-Agent` of requests to the store. Default: Roadstead's.
    pub user_agent: Option<String>,
}

/// An access key with its secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Credentials {
    pub access_key: SecretSource,
    pub secret_key: SecretSource,
    pub session_token: Option<Secret>,
}

/// Encryption by the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum S3Encryption {
    /// The bucket's default.
    #[default]
    None,
    /// `encrypt` (boolean): server-side encryption, by SSE-S3. Default: false.
    Aes256,
    /// `keyid` (text): SSE-KMS with this key. Without `encrypt: true` it is an error.
    Kms(String),
}

/// Sizes and numbers of parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct S3Parts {
    /// `chunksize` (bytes): size of a part; 5 MiB to 5 GiB. Default: 10485760 (10 MiB).
    pub chunk: u64,
    /// `multipartcopychunksize` (bytes): size of a copied part; 5 MiB to 5 GiB. Default: 33554432 (32 MiB).
    pub copy_chunk: u64,
    /// `multipartcopymaxconcurrency` (number): concurrent part copies. Default: 100.
    pub copy_concurrency: usize,
    /// `multipartcopythresholdsize` (bytes): largest single copy, up to 5 GiB. Default: 33554432 (32 MiB).
    pub copy_threshold: u64,
}

/// Variants of Amazon's endpoints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct S3Variants {
    /// `usedualstack`: IPv6 and IPv4.
    pub dual_stack: bool,
    /// `accelerate`: the nearest of Amazon's edge locations.
    pub accelerate: bool,
    /// `usefipsendpoint`: validated cryptography.
    pub fips: bool,
}

const STORAGE_CLASSES: &[&str] = &[
    "STANDARD",
    "NONE",
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    "OUTPOSTS",
    "GLACIER_IR",
    "EXPRESS_ONEZONE",
    "REDUCED_REDUNDANCY",
];

const AMAZON_DOMAINS: [&str; 2] = ["amazonaws.com", "amazonaws.com.cn"];

/// The ends of the names of directory buckets, and of their access points.
const DIRECTORY_BUCKET_SUFFIXES: [&str; 2] = ["--x-s3", "--xa-s3"];

const ACLS: &[&str] = &[
    "private",
    "public-read",
    "public-read-write",
    "authenticated-read",
    "aws-exec-read",
    "bucket-owner-read",
    "bucket-owner-full-control",
];

impl S3Settings {
    /// A bucket with everything else at its default.
    pub fn new(bucket: impl Into<String>) -> Self {
        SettingReader::defaults("storage.s3", |s3| Self::read_for(bucket.into(), s3))
    }

    /// `None` if a mandatory setting is missing.
    pub(crate) fn read(s3: &mut SettingReader<'_>) -> Option<Self> {
        let bucket = s3.required(
            "bucket",
            "write the name of a bucket that exists",
            scalar::text,
        );
        Some(Self::read_for(bucket.unwrap_or_default(), s3)).filter(|read| !read.bucket.is_empty())
    }

    fn read_for(bucket: String, s3: &mut SettingReader<'_>) -> Self {
        let (region, endpoint) = (s3.text("region"), endpoint(s3));
        if region.is_none() && endpoint.is_none() {
            s3.missing(
                "region",
                "write it, or regionendpoint for a store that is not Amazon's",
            );
        }
        if !s3.driver_flag("v4auth", true) {
            let text = "has no effect: requests are always signed by version 4";
            s3.warning("v4auth", text);
        }
        let redirect_endpoint = s3.read("redirectendpoint", redirect_endpoint);
        let winner = match (&endpoint, &redirect_endpoint) {
            (Some(_), _) => Some("with regionendpoint"),
            (None, Some(_)) => Some("on redirects to redirectendpoint"),
            (None, None) => None,
        };
        let path_style = endpoint.as_deref().is_some_and(wants_path_style);
        let storage_class = storage_class(s3);
        refuse_directory_bucket(s3, &bucket, endpoint.as_deref(), storage_class.as_deref());
        Self {
            force_path_style: s3.driver_flag("forcepathstyle", path_style),
            root: root_prefix(s3),
            credentials: credentials(s3),
            skip_verify: s3.driver_flag("skipverify", false),
            encryption: encryption(s3),
            storage_class,
            object_acl: s3
                .read_or("objectacl", |text| scalar::word(text, ACLS), "private")
                .to_owned(),
            parts: S3Parts::read(s3),
            variants: S3Variants {
                dual_stack: variant(s3, "usedualstack", winner),
                accelerate: variant(s3, "accelerate", winner),
                fips: variant(s3, "usefipsendpoint", winner),
            },
            redirect_endpoint,
            user_agent: s3.read("useragent", crate::headers::header_value),
            region,
            endpoint,
            bucket,
        }
    }
}

impl S3Parts {
    fn read(s3: &mut SettingReader<'_>) -> Self {
        let part = |text: &str| scalar::within(text, LEAST_PART, MOST_PART);
        let some = |text: &str| scalar::within(text, 1, u32::MAX as usize);
        let threshold = |text: &str| scalar::within(text, 0, MOST_PART);
        Self {
            chunk: s3.read_or("chunksize", part, CHUNK),
            copy_chunk: s3.read_or("multipartcopychunksize", part, COPY_CHUNK),
            copy_concurrency: s3.read_or("multipartcopymaxconcurrency", some, COPY_CONCURRENCY),
            copy_threshold: s3.read_or("multipartcopythresholdsize", threshold, COPY_CHUNK),
        }
    }
}

/// Reads a switch such as `accelerate`. Warns if a configured endpoint, which `winner` names, overrides it.
fn variant(s3: &mut SettingReader<'_>, key: &str, winner: Option<&str>) -> bool {
    let is_on = s3.driver_flag(key, false);
    if let Some(winner) = winner.filter(|_| is_on) {
        s3.warning(
            key,
            format!("has no effect {winner}, which is used as written"),
        );
    }
    is_on
}

/// The endpoint as a URL.
fn endpoint(s3: &mut SettingReader<'_>) -> Option<String> {
    let scheme = s3
        .read("secure", scalar::driver_boolean)
        .map(|secure| if secure { "https" } else { "http" });
    let with_scheme = |text: &str| {
        if text.contains(['?', '#']) {
            // It may be a signed URL, and the library repeats it in its errors.
            return Err(InvalidValue::new("must end before the ? or #").hide());
        }
        let text = text.trim_end_matches('/');
        let has_scheme = text.contains("://");
        let url = if has_scheme {
            text.to_owned()
        } else {
            format!("{}://{text}", scheme.unwrap_or("https"))
        };
        crate::url::split(&url).map(|_parts| url)
    };
    let endpoint = s3.read("regionendpoint", with_scheme);
    if endpoint.is_none() && scheme == Some("http") {
        let text = "has no effect without regionendpoint: Amazon's endpoints use HTTPS";
        s3.warning("secure", text);
    }
    endpoint
}

/// Whether the bucket is part of the path, if `forcepathstyle` is not set. The CNCF registry 2 assumed so for every
/// endpoint, and 3 needs the setting. Only Amazon's and Alibaba's stores demand the bucket in the host name.
fn wants_path_style(endpoint: &str) -> bool {
    !is_below(endpoint, &AMAZON_DOMAINS) && !is_below(endpoint, &["aliyuncs.com"])
}

fn is_below(endpoint: &str, domains: &[&str]) -> bool {
    let host = crate::url::parse(endpoint).map_or_default(|url| url.host().to_string());
    domains
        .iter()
        .any(|domain| host.ends_with(&format!(".{domain}")))
}

/// Amazon's directory buckets list keys in no order, and take only prefixes that end in a slash. Other stores, such as
/// that of OVH, use the name of their storage class for ordinary buckets.
fn refuse_directory_bucket(
    s3: &mut SettingReader<'_>,
    bucket: &str,
    endpoint: Option<&str>,
    class: Option<&str>,
) {
    const REASON: &str = "a directory bucket (S3 Express One Zone), in which the registry cannot list its content in order; \
        copy the content to a general purpose bucket";

    let is_amazon = endpoint.is_none_or(|endpoint| is_below(endpoint, &AMAZON_DOMAINS));
    if DIRECTORY_BUCKET_SUFFIXES
        .iter()
        .any(|suffix| bucket.ends_with(suffix))
    {
        s3.mistake("bucket", format!("names {REASON}"));
    } else if is_amazon && class == Some("EXPRESS_ONEZONE") {
        let reason = format!(
            "EXPRESS_ONEZONE at Amazon needs {REASON}, or name another store in regionendpoint"
        );
        s3.mistake("storageclass", reason);
    }
}

fn storage_class(s3: &mut SettingReader<'_>) -> Option<String> {
    let class = s3.read("storageclass", |text| scalar::word(text, STORAGE_CLASSES));
    (class != Some("NONE")).then(|| class.unwrap_or("STANDARD").to_owned())
}

/// The CNCF registry ignores one key without the other.
fn credentials(s3: &mut SettingReader<'_>) -> Option<S3Credentials> {
    let session_token = s3.secret("sessiontoken");
    let access_key = s3.secret_or_file("accesskey");
    let secret_key = s3.secret_or_file("secretkey");
    match (&access_key, &secret_key, &session_token) {
        (Some(_), None, _) => s3.missing("secretkey", "it belongs to the accesskey"),
        (None, Some(_), _) => s3.missing("accesskey", "it belongs to the secretkey"),
        (None, None, Some(_)) => s3.missing(
            "accesskey",
            "a sessiontoken belongs to accesskey and secretkey",
        ),
        _ => {}
    }
    Some(S3Credentials {
        access_key: access_key?,
        secret_key: secret_key?,
        session_token,
    })
}

fn encryption(s3: &mut SettingReader<'_>) -> S3Encryption {
    let encrypt = s3.driver_flag("encrypt", false);
    match s3.text("keyid") {
        Some(key) if encrypt => S3Encryption::Kms(key),
        None if encrypt => S3Encryption::Aes256,
        None => S3Encryption::None,
        Some(_) => {
            s3.mistake(
                "keyid",
                "has no effect without encrypt: true; write both, or remove it",
            );
            S3Encryption::None
        }
    }
}

fn redirect_endpoint(text: &str) -> Result<String, InvalidValue> {
    match crate::url::split(text)? {
        (origin, path) if path.is_empty() => Ok(origin),
        _ => Err(InvalidValue::new(
            "has a path; only scheme and host are used",
        )),
    }
}

#[cfg(test)]
mod tests;
