//! The names by which users configure the trash. Its rules are in `cairn_metadata::trash`.

/// Name of the setting that has the trash keep what `Unlink` and `Rmdir` remove.
pub const UNLINKS_SETTING: &str = "trash_unlinks";
/// Name of the setting for the age below which a file is *young*.
pub const MIN_AGE_SETTING: &str = "trash_min_age_ms";
/// Name of the setting for the maximum number of removed names.
pub const MAX_NAMES_SETTING: &str = "trash_max_names";
/// No removed names are kept below a directory with this extended attribute, whatever its value is.
pub const OPT_OUT_XATTR: &str = "user.cairn.skip_trash";
