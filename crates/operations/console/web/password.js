// Changes the signed-in user's own password, which is their secret key.

import { change } from "./access.js";
import { hasCode, session, startSession } from "./api.js";
import { notify, openDialog } from "./dialogs.js";
import { field, h, input } from "./dom.js";

/** @param {string} secret_key */
async function signIn(secret_key) {
  const state = await startSession("sign-in", { access_key: session.access_key, secret_key });
  Object.assign(session, state.session);
}

export function changePassword() {
  const secret = { type: "password", required: true, autocomplete: "new-password" };
  const current = input({ ...secret, autocomplete: "current-password" });
  const next = input({ ...secret, minlength: 8 });
  const repeated = input(secret);
  async function submit() {
    if (next.value !== repeated.value) throw new Error("The two new passwords differ");
    await signIn(current.value).catch((error) => {
      throw hasCode(error, /^SignInFailed$/) ? new Error("The current password is wrong") : error;
    });
    await change("set-secret-key", { user: session.user, secret_key: next.value });
    notify("Your password is changed");
    // The session holds the old password.
    await signIn(next.value).catch(() => dispatchEvent(new Event("sessiondoubt")));
  }
  const effect =
    "Your other sessions and your share links end, and S3 clients that use the password as " +
    "their secret key need the new one. Your access keys keep working.";
  const content = [
    field("Current password", current),
    field("New password", next, "At least 8 characters."),
    field("Repeat the new password", repeated),
    h("small", {}, effect),
  ];
  openDialog("Change password", content, { label: "Save", submit });
}
