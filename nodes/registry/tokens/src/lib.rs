//! Access tokens and ended sessions: their records in the storage, and the copy that each process keeps in memory.

mod access_tokens;
mod ended_sessions;
mod logins;

pub use access_tokens::{
    AccessTokenAdmin, AccessTokenCache, AccessTokenError, AccessTokenLog, CreatedAccessToken,
    NewAccessToken, RevokedAccessToken, TakenTokens, TokenFiles, TokenList, TokenOwner,
    is_robot_within,
};
pub use ended_sessions::EndedSessions;
pub use logins::Logins;
