//! The drives of this node: their folders before they are opened, and what is remembered of them.
//!
//! | module | holds |
//! |---|---|
//! | [`storage`], [`local_storage`] | the interface to directories, and the real ones |
//! | [`folders`] | the folders of this node: the steps of formatting, files that every drive keeps |
//! | [`folder_contents`], [`file_names`] | what is in one folder |
//! | [`bucket_folders`] | empty folders that ask for buckets, as with MinIO |
//! | [`path_checks`] | whether a new drive may be made in an empty folder |
//! | [`covering_mounts`] | file systems that hide a drive or are in memory |
//! | [`permissions`] | what keeps this user from a drive's files |
//! | [`handover`] | the folders of a container's drives, given to the user that it serves as |
//! | [`mounts`], [`expected_mounts`] | on which file system a folder is; mount points that wait for their disks |
//! | [`layout_document`] | the layout as drives keep it |
//! | [`incarnations`] | how often each drive of the cluster was opened, and where it was opened last |
//! | [`progress`] | how far each drive has written, which reveals one that went back in time |
//! | [`disk_locations`] | on which disk each drive was, and where in its file system |
//! | [`failure_domains`] | drives that are lost together |
//! | [`quarantine_file`] | objects that cannot be restored, on record |

pub mod bucket_folders;
pub mod covering_mounts;
pub mod disk_locations;
pub mod expected_mounts;
pub mod failure_domains;
pub mod file_names;
pub mod folder_contents;
pub mod folders;
pub mod handover;
pub mod incarnations;
pub mod layout_document;
pub mod local_storage;
pub mod mounts;
pub mod path_checks;
pub mod permissions;
pub mod progress;
pub mod quarantine_file;
pub mod storage;
