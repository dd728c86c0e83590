// Requests to the console's API, and through it to S3 and the admin API.

import { parseXml, text } from "./xml.js";

/** The signed-in user. */
export const session = /** @type {Session} */ ({ csrf_token: "none" });

/** Codes after which the session may have ended. */
const SESSION_CODES =
  /^(SignedOut|Invalid(CsrfToken|AccessKeyId|Token)|ExpiredToken|SignatureDoes)/;

export class ApiError extends Error {
  /** @param {number} status 0 without a response. @param {string} body XML or JSON. */
  constructor(status, body) {
    super();
    const json = body.startsWith("{") ? JSON.parse(body) : {};
    const xml = parseXml(body);
    const field = (/** @type {string} */ name) => json[name] ?? text(xml, name);
    this.status = status;
    this.code = field("Code") || (status ? `HTTP ${status}` : "NetworkError");
    const message = field("Message").replace(/\.$/, "");
    const detail = field("Detail");
    // The detail repeats these standard messages, with the name of the bucket or key.
    const isRepeated = detail && /^NoSuch(Bucket|Key)$/.test(this.code);
    this.message = isRepeated ? detail : [message, detail].filter(Boolean).join(": ");
    if (!status) this.message = "The node did not respond. Check that it runs, then try again";
    if (SESSION_CODES.test(this.code)) dispatchEvent(new Event("sessiondoubt"));
  }
}

/**
 * Whether an error is S3's with one of these codes.
 * @param {unknown} error @param {RegExp} codes
 */
export const hasCode = (error, codes) => error instanceof ApiError && codes.test(error.code);

/** @param {Query} query */
export function encodeQuery(query) {
  const pairs = Object.entries(query).filter(([, value]) => value !== undefined);
  return String(new URLSearchParams(pairs.map(([name, value]) => [name, String(value)])));
}

/** @param {string} method @param {string} url @param {RequestOptions} options */
async function send(method, url, { headers, body, signal }) {
  const init = {
    method,
    body,
    signal,
    headers: { ...headers, "x-csrf-token": session.csrf_token },
  };
  const response = await fetch(new Request(url, init)).catch((error) => {
    throw signal?.aborted ? error : new ApiError(0, "");
  });
  if (!response.ok) throw new ApiError(response.status, await response.text());
  return response;
}

/**
 * Calls a route of the console: GET, or POST with a body.
 * @param {string} route @param {unknown} [body] @param {AbortSignal} [signal]
 */
export async function call(route, body, signal) {
  const options = { body: JSON.stringify(body), signal };
  return (await send(body ? "POST" : "GET", `api/${route}`, options)).json();
}

/**
 * The name under which this console stores the CSRF token of the session that it started. Pages on
 * other ports and sibling hosts can set the console's cookie, but cannot write to its storage.
 */
const OWN_SESSION = `session ${new URL(".", location.href).pathname}`;

/**
 * Signs in, and records the new session as this browser's own.
 * @param {"sign-in" | "openid-finish"} route @param {unknown} body
 */
export async function startSession(route, body) {
  const state = await call(route, body);
  localStorage.setItem(OWN_SESSION, state.session.csrf_token);
  return state;
}

/** The state of the cookie's session. One that was not started here counts as none. */
export async function readSession() {
  const state = await call("session");
  if (!state.session || state.session.csrf_token === localStorage.getItem(OWN_SESSION))
    return state;
  return { ...state, session: undefined, has_foreign_cookie: true };
}

/** @param {string} path @param {RequestOptions} options */
export function requestUrl(path, { query = {}, node }) {
  return `api/request?${encodeQuery({ path, query: encodeQuery(query), node })}`;
}

/**
 * Sends an S3 or admin request as the user. `path` is not escaped.
 * @param {string} method @param {string} path @param {RequestOptions} options
 */
export function request(method, path, options = {}) {
  return send(method, requestUrl(path, options), options);
}

/**
 * The same for a response in XML.
 * @param {Parameters<typeof request>} args
 */
export async function requestXml(...args) {
  const body = await (await request(...args)).text();
  const xml = parseXml(body);
  // A slow copy or completion reports its error after the status 200.
  if (xml.name === "Error") throw new ApiError(500, body);
  return xml;
}

/**
 * Reads a JSON document of the admin API.
 * @param {string} path @param {RequestOptions} [options]
 */
export async function getJson(path, options) {
  return (await request("GET", path, options)).json();
}

/**
 * Sends an admin command with a one-time ticket, and returns the response's text.
 * @param {string} path @param {RequestOptions} options
 */
export async function command(path, options = {}) {
  const { ticket } = await getJson("/_admin/v1/ticket", { node: options.node });
  return (await request("POST", path, { ...options, query: { ...options.query, ticket } })).text();
}

/**
 * Asks the authorizer what the user may do, so that a page offers only those controls. A resource
 * that ends with `*` is allowed if some name in its place is.
 * @template {string} Name
 * @param {Record<Name, Question>} questions
 * @returns {Promise<Record<Name, boolean>>}
 */
export async function may(questions) {
  const asked = Object.values(questions).map(([action, resource, prefix]) => ({
    action,
    resource,
    prefix,
  }));
  const answers = await call("permissions", asked);
  return /** @type {any} */ (
    Object.fromEntries(Object.keys(questions).map((name, at) => [name, answers[at]]))
  );
}

/** The URL at which S3 clients reach the cluster. */
export function s3Endpoint() {
  const direct = `${session.is_tls ? "https" : "http"}://${location.hostname}:${session.s3_port}`;
  return new URL(session.public_url ?? direct).origin;
}
