// Starts the console: the sign-in form, or the navigation around the pages.

import { call, may, readSession, session, startSession } from "./api.js";
import { errorBox, noticeArea } from "./dialogs.js";
import { button, field, fill, h, icon, iconButton, input, visible } from "./dom.js";
import { healthBanner } from "./health.js";
import { changePassword } from "./password.js";
import { address, leavePage, markCurrentLink, PAGES, showPage } from "./router.js";

const root = document.documentElement;
const app = h("div");
const brand = () => [h("img", { src: "icon.svg", alt: "", width: 24, height: 24 }), "Holdfast"];

/**
 * Shows what fits a response of the session routes.
 * @param {{session?: Session, providers?: SignInProvider[], has_ldap?: boolean}} state @param {Content} [problem]
 */
function enter(state, problem) {
  leavePage();
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  Object.assign(session, state.session ?? { csrf_token: "none" }, { has_ldap: state.has_ldap });
  if (state.session) showShell();
  else showSignIn(state.providers ?? [], state.has_ldap ?? false, problem);
}

/** @param {SignInProvider[]} providers @param {boolean} hasLdap @param {Content} problem */
function showSignIn(providers, hasLdap, problem) {
  const access = input({ required: true, autocomplete: "username" });
  const secret = input({ required: true, autocomplete: "current-password", type: "password" });
  const problems = h("div", {}, problem);
  const fail = (/** @type {unknown} */ error) => fill(problems, errorBox("Sign-in failed", error));
  /** @param {Event} event */
  function onsubmit(event) {
    event.preventDefault();
    startSession("sign-in", { access_key: access.value.trim(), secret_key: secret.value }).then(
      enter,
      fail,
    );
  }
  /** @param {string} provider */
  function startOpenId(provider) {
    sessionStorage.setItem("page", location.hash);
    const redirect_uri = new URL("oauth_callback", location.href).href;
    call("openid-start", { provider, redirect_uri }).then(({ url }) => {
      sessionStorage.setItem("state", new URL(url).searchParams.get("state") ?? "");
      location.assign(url);
    }, fail);
  }
  const form = h(
    "form",
    { onsubmit },
    h("h1", { class: "brand" }, brand()),
    field(hasLdap ? "Access key or user name" : "Access key", access),
    field(hasLdap ? "Secret key or password" : "Secret key", secret),
    problems,
    h("button", { class: "primary" }, "Sign in"),
    providers.map(({ id, label }) => button(`Sign in with ${label}`, () => startOpenId(id))),
  );
  fill(app, h("main", { class: "sign-in" }, form));
  document.title = "Sign in · Holdfast";
  access.focus();
}

async function showShell() {
  const links = h("nav", { "aria-label": "Pages", onclick: () => setMenu(false) });
  const menu = iconButton("Menu", () => setMenu(menu.ariaExpanded !== "true"), "list");
  /** @param {boolean} isOpen */
  function setMenu(isOpen) {
    menu.ariaExpanded = String(isOpen);
  }
  setMenu(false);
  const user = h("bdi", { title: session.user }, visible(session.user));
  // Root's password is a setting of the nodes, and an identity provider keeps those of its users.
  const hasPassword =
    session.user === session.access_key && !session.is_root && !session.is_temporary;
  const controls = [
    hasPassword && iconButton("Change password", changePassword, "key"),
    iconButton("Switch theme", switchTheme, "theme"),
    iconButton("Sign out", signOut, "exit"),
  ];
  const sidebar = h(
    "header",
    { class: "sidebar" },
    button("Skip to content", () => document.querySelector("h1")?.focus(), undefined, "skip"),
    h("div", { class: "brand" }, brand()),
    menu,
    links,
    h("div", { class: "account" }, icon("user"), user, controls),
  );
  const content = h("div", { class: "content" }, healthBanner(), h("main", { class: "page" }));
  fill(app, h("div", { class: "shell" }, sidebar, content));
  showPage();
  const pages = Object.entries(PAGES).filter(([, page]) => page.group);
  /** @type {Record<string, Question>} */
  const questions = {};
  for (const [, { action }] of pages) if (action) questions[action] = [action];
  const allowed = await may(questions).catch(() => undefined);
  let lastGroup;
  for (const [name, { title, group, icon: symbol, action }] of pages) {
    if (action && allowed?.[action] === false) continue;
    if (name === "models" && !session.hub_bucket) continue;
    if (group !== lastGroup) links.append(h("p", {}, group));
    lastGroup = group;
    links.append(h("a", { href: address(name) }, symbol && icon(symbol), title));
  }
  markCurrentLink();
}

function switchTheme() {
  const isDark =
    (root.dataset.theme ?? (matchMedia("(prefers-color-scheme: dark)").matches && "dark")) ===
    "dark";
  root.dataset.theme = isDark ? "light" : "dark";
  localStorage.setItem("theme", root.dataset.theme);
}

async function signOut() {
  dispatchEvent(new Event("signout"));
  try {
    const state = await call("sign-out", {});
    enter(state);
    if (state.sign_out_url) location.assign(state.sign_out_url);
  } catch (error) {
    enter(await readSession().catch(() => ({})), errorBox("Sign-out is incomplete", error));
  }
}

/** Returns to the sign-in form if the session has ended, or follows another tab's sign-in. */
async function checkSession() {
  const state = await readSession().catch(() => undefined);
  if (state && (state.session?.csrf_token ?? "none") !== session.csrf_token) {
    const advice = state.has_foreign_cookie
      ? "Another page has replaced its cookie. Delete this site's cookies, and sign in again."
      : "Sign in again.";
    enter(state, h("p", { class: "callout", role: "alert" }, `Your session has ended. ${advice}`));
  }
}

/**
 * `/` focuses the page's search box, and the arrow keys move between rows.
 * @param {KeyboardEvent} event
 */
function onKey(event) {
  const target = /** @type {HTMLElement} */ (event.target);
  if (
    event.ctrlKey ||
    event.metaKey ||
    event.altKey ||
    target.closest("dialog, pre, .scroll, select")
  )
    return;
  const isSearch = target.matches("[type=search]");
  /** @type {Element | null | undefined} */
  let next;
  if (event.key === "/" && !isSearch) {
    next = document.querySelector("[type=search]");
  } else if (event.key === "ArrowDown" && (isSearch || target.matches("h1"))) {
    next = document.querySelector("tbody a");
  } else if (event.key === "ArrowDown" || event.key === "ArrowUp") {
    const row = target.closest("tr");
    const neighbour =
      event.key === "ArrowUp" ? row?.previousElementSibling : row?.nextElementSibling;
    next = neighbour?.querySelector(target.localName);
  }
  if (!(next instanceof HTMLElement)) return;
  event.preventDefault();
  next.focus();
}

/** Completes a sign-in or sign-out after the identity provider has sent the browser back. */
function finishOpenId() {
  const params = new URLSearchParams(location.search);
  history.replaceState(null, "", `./${sessionStorage.getItem("page") ?? ""}`);
  sessionStorage.removeItem("page");
  if (params.has("error")) {
    const report = [params.get("error"), params.get("error_description")].filter(Boolean);
    throw new Error(`The identity provider reported: ${report.join(": ")}`);
  }
  if (!params.has("code")) return readSession();
  // The node compares the state with a cookie, which another page may have set.
  const state = sessionStorage.getItem("state");
  if (!state || state !== params.get("state"))
    throw new Error("This sign-in was not started in this browser tab. Start it again");
  return startSession("openid-finish", { code: params.get("code"), state });
}

const theme = localStorage.getItem("theme");
if (theme) root.dataset.theme = theme;
document.body.append(app, noticeArea());
addEventListener("hashchange", showPage);
addEventListener("sessiondoubt", checkSession);
addEventListener("keydown", onKey);
try {
  enter(await (location.pathname.endsWith("/oauth_callback") ? finishOpenId() : readSession()));
} catch (error) {
  enter(await readSession().catch(() => ({})), errorBox("Sign-in failed", error));
}
