//! `holdfastd cache`: a caching proxy for S3 and the model hub, in front of Holdfast or MinIO.
//!
//! The store behind the cache is the *upstream*. The cache checks no signature. It forwards every
//! request with the client's own signature, and serves cached bytes only after the upstream has
//! accepted that request and named those bytes (INV-CACHE-4). Its own key, if it has one, is only
//! for warming, repairs and finding peers. It connects only to the upstream's nodes and to the
//! peers that they name, and never follows a redirect.
//!
//! ```text
//! request --> not a plain GET of an object -------------------------------> passes through
//!    |
//!    +--> GET, with the ID of the cached bytes --304--------------------> cached pieces
//!           |                                                              ^    ^
//!           +--200, 206--> cached or on their way? --yes: drop the body----+    |
//!                                  +--no--> shared fetch -----------------------+
//! ```
//!
//! An object is cut into *blocks*. A *piece* is the part of one block that lies in a range. A piece
//! that is less than its block is a *fragment*.
//!
//! | module | holds |
//! |---|---|
//! | `service` | [`CacheProxy`]: the path of a request |
//! | `plan` | where the bytes of a response come from |
//! | `reader` | the body of a cached response |
//! | `fetch` | upstream bodies that several readers share |
//! | `pace` | which of them crawl, and are worth replacing |
//! | `spares` | responses that stay open for readers that fall behind |
//! | `warming` | how the warmer and clients avoid fetching the same bytes |
//! | `blocks`, `memory`, `disk` | where pieces are kept |
//! | `handout` | [`ModelDirectories`]: requests for a model as a directory of plain files |
//! | `models` | those directories and files on the disk |
//! | `known` | what a conditional request asks, and the response that a 304 stands for |
//! | `content` | what names an object's bytes |
//! | `own_key` | [`KeyedClient`]: listing and fetching for the warmer |
//! | `fill`, `peers` | fetching from other caches, and what they are offered |
//! | `upload` | requests with a long body |
//! | `upstream` | the choice of a node, and failover |
//! | `node`, `ranking` | which nodes are down, and which fail requests or are slow |
//! | `balancer` | a load balancer that does not know a client's `Host` |
//! | `request` | the request as it is forwarded, and whether it may be cached |
//! | `error` | the cache's own error responses |
//! | `limits` | sizes and timeouts |

mod balancer;
mod blocks;
mod content;
mod disk;
mod error;
mod fetch;
mod fill;
mod handout;
mod known;
mod limits;
mod memory;
mod models;
mod node;
mod own_key;
mod pace;
mod peers;
mod plan;
mod ranking;
mod reader;
mod request;
mod service;
mod spares;
mod upload;
mod upstream;
mod warming;

pub use content::shared_content;
pub use handout::{ModelDirectories, ModelDirectoryStats, is_valid_directory_request};
pub use limits::ProxyMemory;
pub use memory::MemoryCacheStats;
pub use own_key::{KeyedCallError, KeyedClient, UpstreamObject};
pub use peers::share_with_peers;
pub use request::VIA_HEADER;
pub use service::{CacheProxy, ProxyStats};
