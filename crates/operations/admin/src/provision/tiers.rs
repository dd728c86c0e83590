//! The differences between the cluster's tiers and those of a provisioning file.

use std::collections::BTreeSet;

use holdfast_provision::{Difference, LineError, Located, Manifest, TierRequest};
use holdfast_s3_gateway::admin::error::{AdminResult, invalid};

use super::{edits::FileEdits, error::ProvisionError};
use crate::{operations::Admin, tiers};

/// The tiers that a file adds or changes.
pub(super) struct TierPlan<'a> {
    /// Each request, and whether it adds its tier.
    changes: Vec<(&'a TierRequest, bool)>,
    /// The tiers that exist after the changes.
    pub(super) names: BTreeSet<String>,
}

impl<'a> TierPlan<'a> {
    /// Contacts no tier, so [`Self::write`] may still refuse one.
    pub(super) async fn new(
        admin: &Admin,
        manifest: &'a Manifest,
        edits: Option<&FileEdits<'_>>,
    ) -> Result<Self, ProvisionError> {
        let existing = tiers::existing(admin).await?;
        let names = existing.iter().map(|tier| tier.settings.name.clone()).collect();
        let mut plan = Self { changes: Vec::new(), names };
        for Located { line, value: request } in &manifest.tiers {
            let name = &request.name;
            let stored = existing.iter().map(|tier| &tier.settings).find(|it| it.name == *name);
            if !edits.is_none_or(|edits| edits.applies_tier(name, stored.is_some())) {
                continue;
            }
            let wanted = request.settings(stored).map_err(|why| {
                let cause = format!("tier {name}: {why}");
                ProvisionError::Invalid(LineError { line: *line, cause })
            })?;
            let is_same = stored == Some(&wanted)
                && match &request.secret_key {
                    Some(secret) => admin.services.tiers()?.has_secret_key(name, &secret.0).await?,
                    None => true,
                };
            if !is_same {
                plan.changes.push((request, stored.is_none()));
                plan.names.insert(name.clone());
            }
        }
        Ok(plan)
    }

    pub(super) async fn write(&self, admin: &Admin) -> AdminResult<()> {
        for &(request, is_new) in &self.changes {
            let written = match is_new {
                true => tiers::add(admin, request).await,
                false => tiers::edit(admin, request).await,
            };
            written.map_err(|error| match error.is_temporary() {
                true => error,
                false => {
                    invalid(error.code(), format!("tier {}: {}", request.name, error.message()))
                }
            })?;
        }
        Ok(())
    }

    pub(super) fn differences(&self) -> Vec<Difference> {
        let difference = |&(request, is_new): &(&TierRequest, bool)| Difference {
            subject: format!("tier {}", request.name),
            action: if is_new { "create" } else { "set settings" }.to_owned(),
            old: None,
            new: None,
        };
        self.changes.iter().map(difference).collect()
    }
}
