//! Settings whose default has less effect than the same value has if the operator writes it.

use crate::reader::SettingReader;

/// Which of these settings have their default because they are not written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OmittedSettings {
    /// A web UI that is off by default tells its visitors how to turn it on.
    pub ui_enabled: bool,
    /// The default shortens the undo of no earlier removal.
    pub retention_undo: bool,
    /// The default shortens the protection by no earlier pull or mark.
    pub retention_in_use: bool,
}

impl OmittedSettings {
    pub(crate) fn read(reader: &SettingReader<'_>) -> Self {
        let lacks = |key| !reader.is_set(key);
        let has_retention = !reader.is_blank("retention");
        Self {
            ui_enabled: lacks("ui.enabled"),
            retention_undo: has_retention && lacks("retention.undo") && lacks("history.undo"),
            retention_in_use: has_retention && lacks("retention.inuse"),
        }
    }
}
