//! Limits on logins with a password.

use std::time::Duration;

/// Limits on the work of password verification.
#[derive(Debug, Clone, Copy)]
pub struct VerifyLimits {
    /// Passwords hashed in parallel.
    pub at_once: usize,
    /// Passwords that are being hashed or wait for it. Further requests are refused.
    pub waiting: usize,
    /// Remembered credentials.
    pub remembered: usize,
    /// How long credentials are remembered after their verification.
    pub remembered_for: Duration,
}

impl Default for VerifyLimits {
    fn default() -> Self {
        // Half the processors, so that the other half serves clients with known credentials.
        let processors = std::thread::available_parallelism().map_or(2, usize::from);
        Self {
            at_once: (processors / 2).max(1),
            // At a few milliseconds each with Apache's cost, the last one waits for less than a second.
            waiting: 256,
            remembered: 10_000,
            remembered_for: Duration::from_mins(10),
        }
    }
}

/// Limits on guessing. Only wrong credentials count.
#[derive(Debug, Clone, Copy)]
pub struct GuessLimits {
    /// Delay of the answer to a wrong password.
    pub delay: Duration,
    /// Wrong passwords from one client for one user before it is refused.
    pub per_user: u32,
    /// After this time one more is allowed.
    pub per_user_every: Duration,
    /// Wrong passwords from one client for all users.
    pub per_client: u32,
    /// After this time one more is allowed.
    pub per_client_every: Duration,
    /// Clients, and pairs of client and user, with a counter.
    pub table: usize,
}

impl Default for GuessLimits {
    fn default() -> Self {
        Self {
            delay: Duration::from_secs(1),
            per_user: 10,
            // 2880 guesses a day.
            per_user_every: Duration::from_secs(30),
            // Several people behind the address of an office may mistype at the same time.
            per_client: 100,
            per_client_every: Duration::from_secs(3),
            table: 65_536,
        }
    }
}
