//! Provisioning files: the tiers, buckets, policies, users, groups and access keys of a cluster.
//!
//! This crate defines the file format, and the [`Manifest`] that a file becomes once its secrets
//! are read. It does no I/O and never sees a cluster: `holdfast-admin` validates a manifest against
//! the cluster's state, and applies it.
//!
//! | module | holds |
//! |---|---|
//! | `manifest` | [`Manifest`], and the [`ApplyReport`] that a node returns for it |
//! | `file` | the top level of a file, and its users, groups, access keys and secrets |
//! | `buckets` | a file's buckets, and the list in `HOLDFAST_DEFAULT_BUCKETS` |
//! | `tiers` | [`TierRequest`], the settings of a tier |
//! | `policies` | policies as documents, and as the statements of MinIO's Helm chart |
//! | `settings` | the conversion of bucket settings from aws-cli's JSON to S3's XML |
//! | `placeholder` | unexpanded variables in place of secrets |
//! | `size` | sizes with fractions and Kubernetes units |
//! | `fields` | a manifest as names and hashes |
//! | `history` | [`ProvisionHistory`], which finds the changes in a node's file |
//! | `omitted` | [`OmittedFields`], the fields that were removed from a file, and withdrawals |
//! | `value` | values that know their line, and [`LineError`] |
//! | `yaml` | YAML and JSON text as such values |

mod buckets;
mod fields;
mod file;
mod history;
mod manifest;
mod omitted;
mod placeholder;
mod policies;
mod settings;
mod size;
mod tiers;
mod value;
mod yaml;

pub use buckets::parse_default_buckets;
pub use fields::{FileSection, field};
pub use file::{SecretSources, parse_file};
pub use history::{EntryEdits, ProvisionHistory, StartupFile};
pub use manifest::{
    AccessKeySpec, AnonymousAccess, ApplyReport, BucketSpec, Difference, GroupSpec, Located,
    Manifest, OmittedAction, PolicySpec, PolicyText, SettingSpec, UserSpec,
};
pub use omitted::{OmittedEntry, OmittedFields};
pub use size::parse_quantity;
pub use tiers::TierRequest;
pub use value::LineError;
