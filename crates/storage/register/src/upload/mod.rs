//! The life of a multipart upload: its parts, the completion that freezes them, and what is freed afterwards.
//!
//! An upload and each of its parts are registers of their own in the object's set. A part is accepted by a drive
//! only while its own copy of the upload's register is open (INV-UPLOAD-1): what R drives that have frozen or
//! forgotten the upload do not show can never be acknowledged any more.
//!
//! | module | holds |
//! |---|---|
//! | [`status`] | [`UploadStatus`], what the upload's register says, and the legal transitions of it |
//! | [`change`] | [`UploadChange`], which writes parts, completes, aborts, and settles what others left half-way |
//! | [`parts`] | which parts make the object |
//! | [`sweep`] | [`UploadSweep`], which frees the parts of a finished upload |

pub mod change;
pub mod parts;
pub mod status;
pub mod sweep;

pub use change::{UploadChange, UploadCommand, UploadOutcome, UploadReply};
pub use parts::{Frozen, Misnamed, choose, distinct, written_by};
pub use status::{UploadPhase, UploadRuling, UploadStatus, UploadTransition};
pub use sweep::{RemainingPart, SweepCommand, SweepReply, UploadSweep};
