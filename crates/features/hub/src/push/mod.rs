//! Pushes by Hugging Face's clients.
//!
//! A client first sends its large files, with Xet or Git LFS, and then a commit that names them by
//! their SHA-256. Until the commit, the files are *staged* in the bucket, so any node can serve any
//! request of a push.
//!
//! | module | holds |
//! |---|---|
//! | `route` | parsing of paths |
//! | `dispatch` | the checks that every write passes |
//! | `memory`, `space` | the memory of pushes, and their share of the quota and the drives |
//! | `request` | the caller, the repository and the errors of a push |
//! | `limits`, `body` | the limits, and reading a request's body within them |
//! | `repositories` | creating repositories, branches and tags |
//! | `housekeeping`, `copying` | settings, squashing, and deleting or moving a repository |
//! | `forms` | the JSON bodies of those requests |
//! | `preupload`, `gitignore` | telling a client how to send each file |
//! | `new_files` | finding out beforehand whether the files can fit |
//! | `xet`, `lfs` | the two ways to send large files |
//! | `pieces`, `staging` | receiving those files, and keeping them until their commit |
//! | `sessions`, `expiry` | deleting what was staged once it is not needed, or after a day |
//! | `chunk_lists` | the chunks of stored files, which clients need not send |
//! | `changes`, `commit`, `slow` | parsing a commit, publishing it, and keeping its connection |
//! | `sources`, `files`, `assembly` | finding its files, storing them, and copying a large one |

mod assembly;
mod body;
pub(crate) mod changes;
mod chunk_lists;
mod commit;
mod copying;
pub(crate) mod dispatch;
pub(crate) mod expiry;
mod files;
pub(crate) mod forms;
pub(crate) mod gitignore;
mod housekeeping;
mod lfs;
mod limits;
pub(crate) mod memory;
mod new_files;
mod pieces;
mod preupload;
mod repositories;
mod request;
pub(crate) mod route;
mod sessions;
mod slow;
mod sources;
pub(crate) mod space;
mod staging;
mod xet;

pub(crate) use self::body::discard_body;
