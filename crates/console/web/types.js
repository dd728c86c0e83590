// Types for the checker alone. This file is not a module, so its names are global, and it is not
// embedded. The admin API's documents are defined in crates/types/src/view.rs.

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
 * @typedef {object} Session
 * @property {string} user
 * @property {string} access_key
 * @property {boolean} is_root
 * @property {boolean} is_temporary
 * @property {string} csrf_token
 * @property {string | null} public_url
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
