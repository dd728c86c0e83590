// Types for the checker alone. This file is not a module, so its names are global, and it is not
// embedded. The admin API's documents are defined in crates/base/types/src/view.rs.

/**
 * @typedef {Node | string | number | false | null | undefined} Leaf
 * @typedef {Leaf | (Leaf | Leaf[])[]} Content
 * @typedef {(event: any) => unknown} Listener
 * @typedef {Record<string, string | number | boolean | undefined | Listener>} Attributes
 * @typedef {Record<string, string | number | undefined>} Query
 * @typedef {{name: string, text: string, children: XmlNode[]}} XmlNode
 * @typedef {[action: string, resource?: string, prefix?: string]} Question
 * @typedef {{key: string, size?: number, modified?: string}} Entry A directory has no size.
 * @typedef {[name: string, value: string]} Pair
 */

/**
 * @typedef {object} Page What the router gives a page.
 * @property {HTMLElement} main An empty element to fill.
 * @property {URLSearchParams} params The query of the page's address.
 * @property {AbortSignal} signal Aborts when the user leaves the page.
 */

/**
 * The model hub's documents, which are defined in ../src/hub.rs. `readRepository` adds `tags`.
 * @typedef {{repository: string, revision: string, tags: string[], prefix: string, files: number,
 *   kind: "commit" | "incomplete" | "shared" | "directory", bytes: number, modified: string,
 *   unfetched_files: number, damage: string | null, unchecked: boolean, pinned: boolean,
 *   branches: string[], title: string, author: string | null, private: boolean}} HubRevision
 * @typedef {{name: string, commit: string, is_branch: boolean}} HubTag
 * @typedef {{path: string, size: number, is_stored: boolean}} HubFile
 * @typedef {{name: string, prefix: string, revisions: HubRevision[],
 *   tags: HubTag[], pinned_names: string[], pinned_revisions: string[],
 *   pins_error: string | null}} HubRepository
 */

/** @typedef {{id: string, label: string}} SignInProvider */

/**
 * @typedef {object} Session
 * @property {string} user
 * @property {string} account The name in policies and on access keys.
 * @property {boolean} is_sso
 * @property {boolean} has_ldap Whether the node has an LDAP server.
 * @property {string} access_key
 * @property {boolean} is_root
 * @property {boolean} is_temporary
 * @property {string} csrf_token
 * @property {string | null} public_url
 * @property {string | null} hub_bucket
 * @property {number} s3_port
 * @property {boolean} is_tls
 * @property {string} region
 * @property {string} version
 */

/**
 * @typedef {object} RequestOptions
 * @property {Query} [query]
 * @property {Record<string, string>} [headers]
 * @property {string | Blob} [body]
 * @property {string} [node] The URL of the node that must receive an admin request.
 * @property {AbortSignal} [signal]
 */

/**
 * @typedef {object} Setting A setting of a bucket or an object, as it was read.
 * @property {string} path
 * @property {string} subresource
 * @property {string} [versionId] The object's version.
 * @property {string} body Empty if it is not set.
 * @property {XmlNode} xml
 * @property {string | null} version For a conditional change, if the server supports that.
 * @property {boolean} isMinio Whether it is a policy that follows MinIO's rules.
 * @property {string | null} [websiteHost] The host at which this node serves the website.
 */

/**
 * @typedef {object} RuleKind A configuration that is a list of rules.
 * @property {string} title
 * @property {string} noun What one rule is called.
 * @property {string} subresource
 * @property {string} root The name of the document's element.
 * @property {string[]} rules The names of the rules' elements. A new rule gets the first.
 * @property {boolean} [savesEmptyList] Whether S3 has no DELETE for the configuration.
 * @property {import("./dom.js").Column[]} columns
 * @property {(rule: XmlNode) => Content[]} describe
 * @property {(rule: XmlNode) => {content: Content, read: () => XmlNode[]}} form
 */

/**
 * @typedef {object} Version A version of an object, or a delete marker.
 * @property {string} key
 * @property {string} id
 * @property {string} etag
 * @property {boolean} isLatest
 * @property {boolean} isMarker
 * @property {number} size
 * @property {string} modified
 */

/**
 * @typedef {object} Upload A file in the upload queue.
 * @property {File} file
 * @property {string} bucket
 * @property {string} key
 * @property {"queued" | "active" | "done" | "exists" | "failed" | "canceled"} state
 * @property {number} sent Bytes.
 * @property {string} note A retry, a resume or an error, in words.
 * @property {boolean} replaces Whether an existing object may be overwritten.
 * @property {AbortController} controller
 */

/**
 * @typedef {{capacity_bytes: number, used_bytes: number, free_bytes: number}} Space
 * @typedef {{node: string, answers: boolean, drives: number, detail: string}} NodeView
 * @typedef {{set: number, pool: number, drives: number, drives_serving: number,
 *   drives_rebuilding: number, write_failures_left: number | null,
 *   read_failures_left: number | null, uneven: string, cure: string, can_recover: boolean,
 *   redundancy: RedundancyView}} SetView
 * @typedef {{state: "reduced" | "unknown" | "partial" | "full", running: boolean, error: string,
 *   last: {finished_at: number, spare_shards: number, shards_sampled: number} | null
 * }} RedundancyView
 * @typedef {{node: string, drive: string, path: string, state: string, set: number,
 *   capacity_bytes: number, used_bytes: number, free_bytes: number, detail: string,
 *   share?: Space,
 *   moved_from: string, io: {read_bytes: number, written_bytes: number}}} DriveView
 * @typedef {{nodes: NodeView[], sets: SetView[], drives: DriveView[],
 *   total: {capacity_bytes: number, usable_used_bytes: number,
 *   usable_free_bytes: number}}} ClusterView
 * @typedef {{index: number, state: string, argument: string, sets: number, drives: number,
 *   usable_bytes: number, usable_free_bytes: number, share_now: number, share_goal: number,
 *   compared_versions: number, lost_sets?: number[]}} PoolStatus
 * @typedef {{pools: PoolStatus[], command: string, in_progress: boolean, planned_bytes: number,
 *   seconds_left: number | null, obstacles: string[], next_step?: string,
 *   progress: {paused: boolean,
 *   rate_limit: number, bytes_moved: number, bytes_per_second: number, buckets: number,
 *   buckets_left: number, versions_lost?: number,
 *   blockers: {key: string, lacks_space?: boolean}[]}}} PoolsView
 * @typedef {{bucket: string, key: string, version_id: string, part: number | null,
 *   size: number}} LostVersion
 * @typedef {{set: number, pending_versions: number | null, pending_bytes: number | null,
 *   done: number, obstacle: string}} ReencodingView
 * @typedef {{summary: string, has_effect: boolean, next_step: string, pools: {index: number,
 *   usable_bytes: number, stored_bytes: number, final_bytes: number, share_goal: number,
 *   tolerance?: object}[]}} PoolPlan
 * @typedef {{node: string, path: string, phase: string, seen: number, registers: number,
 *   bytes: number, rate: number, seconds_left: number | null, short_count: number,
 *   error: string}} RebuildView
 * @typedef {{paused: boolean, bytes_per_second: number, rebuilds: RebuildView[],
 *   workers: {name: string, error: string}[], reencoding?: ReencodingView[]}} HealView
 * @typedef {{register: string, bucket: string, key: string, good: number, need: number,
 *   why: string}} QuarantineRow
 * @typedef {{node: string, heal?: HealView,
 *   quarantine?: {entries: QuarantineRow[]}, error: string}} NodeCondition
 * @typedef {{node: string, path: string, state: string, bytes_per_second: number,
 *   bytes_read: number, bytes_left: number, found: number, seconds_left: number | null,
 *   last_complete: {finished_at: number} | null, error: string}} ScrubRow
 * @typedef {{node: string, request_id: string, began_at: number, operation: string, path: string,
 *   bucket: string, key: string, status: number, error: string, received_bytes: number,
 *   sent_bytes: number, duration_micros: number, first_byte_micros: number, client: string,
 *   user: string, user_agent: string, why: string, missed?: number}} RequestView
 * @typedef {{user: string, is_enabled: boolean, policies: string[], groups: string[],
 *   access_keys: number}} UserView
 * @typedef {{group: string, is_enabled: boolean, policies: string[], members: string[]}} GroupView
 * @typedef {{policy: string, is_built_in: boolean, users: string[], groups: string[],
 *   document: string, is_minio?: boolean}} PolicyView
 * @typedef {{access_key: string, user: string, is_enabled: boolean, name: string, policy: string,
 *   expires_at: number}} AccessKeyView
 */
