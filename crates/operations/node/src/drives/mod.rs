//! The directories of this node's drives: the checks before a drive is created or opened in one,
//! and the files that the node keeps in them.
//!
//! | module | holds |
//! |---|---|
//! | [`storage`], [`local_storage`] | the interface to directories, and its real implementation |
//! | [`directories`] | this node's directories: formatting, and files that every drive stores |
//! | [`directory_contents`], [`file_names`] | finding out what one directory contains |
//! | [`volume_contents`] | the directories that a volume has once its pool was widened |
//! | `unlisted_drives` | finding the disks that a widening added and the volumes leave out |
//! | [`bucket_directories`] | empty directories that request buckets, as with MinIO |
//! | [`path_checks`] | whether a new drive may be created in an empty directory |
//! | [`covering_mounts`] | file systems that hide a drive or are in memory |
//! | `bitnami_volume` | a volume that was mounted for Bitnami's image, and would not be used |
//! | [`permissions`] | why this user cannot access a drive's files |
//! | [`handover`] | giving a container's drives to the user that the node runs as |
//! | [`mounts`] | finding the file system of a directory |
//! | [`expected_mounts`] | mount points whose disks are not mounted |
//! | `cluster_record` | the node's cluster, recorded outside its drives |
//! | [`layout_document`] | the layout together with its encoded bytes |
//! | [`incarnations`] | how often each drive of the cluster was opened, and where last |
//! | [`stale_drives`] | how far each drive has written, which reveals a rollback |
//! | [`disk_locations`] | the disk that each drive was on, and its path in that file system |
//! | [`failure_domains`] | warnings about drives that would fail together |
//! | [`fault_history`] | the faults of this node's disks, and its crashes |
//! | [`quarantine_file`] | the stored list of object versions that cannot be restored |

mod bitnami_volume;
pub mod bucket_directories;
pub(crate) mod cluster_record;
pub mod covering_mounts;
pub mod directories;
pub mod directory_contents;
pub mod disk_locations;
pub mod expected_mounts;
pub mod failure_domains;
pub mod fault_history;
pub mod file_names;
pub mod handover;
pub mod incarnations;
pub mod layout_document;
pub mod local_storage;
pub mod mounts;
pub mod path_checks;
pub mod permissions;
pub mod quarantine_file;
pub mod stale_drives;
pub mod storage;
mod unlisted_drives;
pub mod volume_contents;
