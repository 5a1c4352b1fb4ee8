//! The reasons for which a change of tenants is refused.

use std::fmt;
use std::sync::Arc;

/// The reason for refusing a change of tenants. Over the client protocol, all are `BadArguments`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TenantError {
    /// The feature level is too low.
    Unsupported,
    Invalid {
        what: &'static str,
        value: String,
        expected: &'static str,
    },
    /// The subtree contains this tenant's subtree, or lies in it.
    Overlap {
        tenant: Arc<str>,
        subtree: Arc<str>,
    },
    /// Another tenant has this identity or network.
    Taken {
        client: String,
        tenant: Arc<str>,
    },
    /// There is a quota on this path, above or below the subtree.
    NestedQuota(String),
    /// The znode at this path is needed, but has the wrong kind or content.
    Occupied(String),
}

impl TenantError {
    pub fn remedy(&self) -> &'static str {
        match self {
            TenantError::Unsupported => "Upgrade and start all members; `ostler status` shows them.",
            TenantError::Invalid { .. } => "Correct the value.",
            TenantError::Overlap { .. } => "Choose another subtree, or remove that tenant.",
            TenantError::Taken { .. } => "Remove it from that tenant first.",
            TenantError::NestedQuota(_) => "Delete that quota with `delquota` in `ostler shell`.",
            TenantError::Occupied(_) => "Delete that znode as the super user.",
        }
    }
}

impl fmt::Display for TenantError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TenantError::Unsupported => f.write_str(
                "Tenants are not available: a member runs an older release, or the members have not all been \
                 connected since they were installed or upgraded.",
            ),
            TenantError::Invalid { what, value, expected } => {
                write!(f, "Invalid {what} {value:?}: expected {expected}.")
            }
            TenantError::Overlap { tenant, subtree } => {
                write!(f, "The subtree overlaps {subtree} of tenant {tenant}.")
            }
            TenantError::Taken { client, tenant } => {
                write!(f, "{client} already belongs to tenant {tenant}.")
            }
            TenantError::NestedQuota(path) => {
                write!(f, "The subtree overlaps the quota on {path}, and quotas cannot be nested.")
            }
            TenantError::Occupied(path) => write!(f, "The znode {path} exists, and a tenant cannot use it."),
        }
    }
}

impl std::error::Error for TenantError {}
