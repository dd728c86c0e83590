//! The life cycle of a multipart upload: writing parts, completing or aborting, and freeing parts.
//!
//! An upload and each of its parts are registers in the object's set. A drive accepts a client's
//! new part only while its own copy of the upload is in the phase `Open` (INV-UPLOAD-1). A
//! completion *freezes* the upload, so that drives accept no more parts from clients. Once R drives
//! have frozen or removed the upload, a part that none of them shows can never be acknowledged.
//!
//! | module | contents |
//! |---|---|
//! | [`status`] | [`UploadStatus`], the value of the upload's register, and its transitions |
//! | [`change`] | [`UploadChange`], which writes a part, or completes or aborts an upload |
//! | [`parts`] | the choice of the parts that form the object |
//! | [`sweep`] | [`UploadSweep`], which frees the parts of a finished upload |

pub mod change;
pub mod parts;
pub mod status;
pub mod sweep;

pub use change::{UploadChange, UploadCommand, UploadOutcome, UploadReply};
pub use parts::{FreezeStatus, PartListError, choose, distinct, written_by};
pub use status::{TransitionDecision, UploadPhase, UploadStatus, UploadTransition};
pub use sweep::{RemainingPart, SweepCommand, SweepReply, UploadSweep};
