//! The formats of Xet, the protocol in which Hugging Face's clients send and fetch large files.
//!
//! A file is cut into *chunks*, which travel in *xorbs*. A *term* is a run of chunks of one xorb,
//! and a *shard* lists the terms of files and the chunks of xorbs.
//!
//! Every pushed byte passes through this crate, so it is optimised in every profile.

pub mod chunk;
pub mod shard;
pub mod xorb;
