//! The two reasons why provisioning fails.
//!
//! A *manifest* here is a parsed provisioning file.

use holdfast_engine_api::StoreError;
use holdfast_provision::LineError;
use holdfast_s3_gateway::admin::error::AdminError;

/// Why a manifest was not applied.
#[derive(Debug)]
pub enum ProvisionError {
    /// The manifest is invalid for this cluster. Nothing was changed.
    Invalid(LineError),
    /// A read or a write failed. Some changes may have been made, and a retry makes the rest.
    Interrupted(AdminError),
}

impl From<AdminError> for ProvisionError {
    fn from(error: AdminError) -> Self {
        Self::Interrupted(error)
    }
}

impl From<StoreError> for ProvisionError {
    fn from(error: StoreError) -> Self {
        Self::Interrupted(error.into())
    }
}
