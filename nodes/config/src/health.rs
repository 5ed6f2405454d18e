//! `health`: health checks, their intervals and thresholds.

use std::path::PathBuf;
use std::time::Duration;

use crate::address::HostPort;
use crate::headers;
use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};
use crate::secret::Secret;
use crate::url::{self, HttpUrl};

/// As in the CNCF registry: often enough for a load balancer, seldom enough for a bucket that charges for each request.
const INTERVAL: Duration = Duration::from_secs(10);
/// As in the CNCF registry.
const STATUS: u16 = 200;

/// Settings under `health`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthSettings {
    /// `storagedriver`, if `enabled`: a check of the storage. Default: none.
    pub storage_driver: Option<CheckSchedule>,
    /// `file`: files that must not exist.
    pub files: Vec<FileCheck>,
    /// `http`: URLs that must answer.
    pub http: Vec<HttpCheck>,
    /// `tcp`: addresses that must accept connections.
    pub tcp: Vec<TcpCheck>,
}

/// The interval and the threshold of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckSchedule {
    /// `interval`: the time between two checks. Default, and meaning of 0: 10 s.
    pub interval: Duration,
    /// `threshold`: failures in a row after which the check counts as failed. Default and minimum: 1.
    pub threshold: u32,
}

/// An item of `health.file`. The check fails while the file exists, so that `touch` takes a registry out of service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileCheck {
    /// `file`.
    pub file: PathBuf,
    /// `interval` and `threshold`.
    pub schedule: CheckSchedule,
}

/// An item of `health.http`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpCheck {
    /// `uri`: the URL, requested with HEAD.
    pub uri: HttpUrl,
    /// `headers` of the request.
    pub headers: Vec<(String, Vec<Secret>)>,
    /// `statuscode`: the expected status. Default: 200.
    pub status: u16,
    /// `timeout`: the time limit for the answer. Default, and meaning of 0: the interval.
    pub timeout: Duration,
    /// `interval` and `threshold`.
    pub schedule: CheckSchedule,
}

/// An item of `health.tcp`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TcpCheck {
    /// `addr`: the address to connect to.
    pub addr: HostPort,
    /// `timeout`: the time limit for the connection. Default, and meaning of 0: the interval.
    pub timeout: Duration,
    /// `interval` and `threshold`.
    pub schedule: CheckSchedule,
}

impl HealthSettings {
    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Self {
        let health = &mut reader.below("health");
        let driver = &mut health.below("storagedriver");
        let enabled = driver.flag("enabled");
        let schedule = CheckSchedule::read(driver);
        Self {
            storage_driver: enabled.then_some(schedule),
            files: health.each("file", FileCheck::read),
            http: health.each("http", HttpCheck::read),
            tcp: health.each("tcp", TcpCheck::read),
        }
    }
}

impl CheckSchedule {
    fn read(check: &mut SettingReader<'_>) -> Self {
        Self {
            interval: check.nonzero_duration_or("interval", INTERVAL),
            threshold: check.read_or("threshold", |text| scalar::count_or(text, 1), 1),
        }
    }
}

impl FileCheck {
    fn read(check: &mut SettingReader<'_>) -> Option<Self> {
        let schedule = CheckSchedule::read(check);
        let file = check.path("file");
        if file.is_none() {
            check.warning("", "has no file, so nothing is checked; write its path");
        }
        Some(Self {
            file: file?,
            schedule,
        })
    }
}

impl HttpCheck {
    fn read(check: &mut SettingReader<'_>) -> Option<Self> {
        let schedule = CheckSchedule::read(check);
        let uri = check.required("uri", "write the URL to ask", url::parse);
        let headers = headers::read_secret(check, "headers");
        let status = check.read("statuscode", status).unwrap_or(STATUS);
        let timeout = check.nonzero_duration_or("timeout", schedule.interval);
        Some(Self {
            uri: uri?,
            headers,
            status,
            timeout,
            schedule,
        })
    }
}

impl TcpCheck {
    fn read(check: &mut SettingReader<'_>) -> Option<Self> {
        let schedule = CheckSchedule::read(check);
        let addr = check.required("addr", "write for example db.example:5432", destination);
        let timeout = check.nonzero_duration_or("timeout", schedule.interval);
        Some(Self {
            addr: addr?,
            timeout,
            schedule,
        })
    }
}

/// Zero means the default.
fn status(text: &str) -> Result<u16, InvalidValue> {
    match scalar::count(text)? {
        0 => Ok(STATUS),
        status @ 100..=599 => Ok(status),
        _ => Err(InvalidValue::new("is not a status of HTTP")),
    }
}

fn destination(text: &str) -> Result<HostPort, InvalidValue> {
    let addr = scalar::address(text)?;
    match addr.port {
        0 => Err(InvalidValue::new("names no port to connect to")),
        _ => Ok(addr),
    }
}

#[cfg(test)]
mod tests;
