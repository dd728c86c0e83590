//! One cluster whose lifecycle rules move versions to a faulty tier, while it has faults itself.
//!
//! | Module | Job |
//! |---|---|
//! | `plan` | What a seed picks |
//! | `scenario` | The phases of one run |
//! | `state` | The state that all parts of a run share |
//! | `bucket` | The tier's bucket, as an S3 server in memory |
//! | `server` | The faults between the nodes and that bucket |
//! | `operator` | The admin requests and the rules |
//! | `client` | The clients, which check each read against the history |
//! | `audit` | The checks of all versions, and of the tier's bucket |

mod audit;
mod bucket;
mod client;
mod operator;
mod plan;
mod scenario;
mod server;
mod state;

pub(super) use self::{plan::TierPlan, scenario::run};
