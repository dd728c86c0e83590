//! Two simulated clusters that replicate. Each has faults of its own, as a single cluster does,
//! and so has the network between them. The clusters are called sides: 0 is the first source.
//!
//! | Module | Job |
//! |---|---|
//! | `plan` | What a seed picks |
//! | `scenario` | The phases of one run |
//! | `pair` | The state that all parts of a run share |
//! | `wan` | The network between the clusters, which loses and delays requests |
//! | `waves` | The faults of both sides and of the WAN |
//! | `isolation` | A lasting fault of one node's link to the other side |
//! | `operator` | The admin requests |
//! | `failover` | Switching sites, and promoting the standby |
//! | `writer` | The clients |
//! | `snapshot` | Reading what a cluster has, through S3 |
//! | `incident` | The events that put the last copy of an object at risk |
//! | `loss`, `rename`, `expiry` | The runs with such an incident |
//! | `mistake` | The run in which a promotion is taken back |
//! | `obstacle` | The runs with a full destination or an unreadable object |
//! | `recovery` | The operator who follows `status` at the end of every run |
//! | `copies` | Their client, which checks that each object has a copy |

mod advice;
mod copies;
mod expiry;
mod failover;
mod incident;
mod isolation;
mod loss;
mod mistake;
mod obstacle;
mod operator;
mod pair;
mod plan;
mod recovery;
mod rename;
mod scenario;
mod snapshot;
mod wan;
mod waves;
mod writer;

pub(super) use self::{plan::PairPlan, scenario::run};
use super::history;
