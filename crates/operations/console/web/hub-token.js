// Creates a token of the model hub, with an access key of its own.

import { change, IAM } from "./access.js";
import { call, getJson, may, session } from "./api.js";
import { copyField, openDialog } from "./dialogs.js";
import { choice, field, h, input, mono, select, warning } from "./dom.js";

/** @type {[days: number, label: string][]} */
const LIFETIMES = [
  [1, "In 1 day"],
  [30, "In 30 days"],
  [365, "In 1 year"],
];

const READ = ["s3:GetObject", "s3:ListBucket"];
const PUSH = [
  "s3:PutObject",
  "s3:DeleteObject",
  "s3:AbortMultipartUpload",
  "s3:ListMultipartUploadParts",
  "s3:ListBucketMultipartUploads",
  "s3:CreateBucket",
];

/** The most questions that `may` takes. */
const PREFIXES_MAX = 32;

/** Whether the user may read, push and fetch anywhere in the hub. */
async function abilities() {
  const bucket = session.hub_bucket ?? "";
  const kinds = ["models/", "datasets/", "kernels/"];
  /** @type {string[]} */
  const own = await getJson(`${IAM}own-prefixes`, { query: { bucket } });
  const inHub = own.filter((prefix) => kinds.some((kind) => prefix.startsWith(kind)));
  const prefixes = [...kinds, ...inHub].slice(0, PREFIXES_MAX);
  /** @param {string} action */
  async function isAllowed(action) {
    const questions = prefixes.map((prefix) => [prefix, [action, `${bucket}/${prefix}*`]]);
    return Object.values(await may(Object.fromEntries(questions))).includes(true);
  }
  return Promise.all(["s3:GetObject", "s3:PutObject", "s3:FetchModel"].map(isAllowed));
}

export async function createToken() {
  // If the cluster cannot decide now, creating the key shows the real error.
  const [mayRead, mayPush, mayFetch] = await abilities().catch(() => [true, true, true]);
  if (!mayRead) {
    const refusal = warning(
      "Your policies do not allow reading the hub, so a token of yours would load nothing. ",
      "Ask an administrator for ",
      mono("s3:GetObject"),
      " on a prefix such as ",
      mono(`${session.hub_bucket}/models/ORG/`),
      ".",
    );
    openDialog("No token can be created", refusal);
    return;
  }
  const name = input({ value: "Model hub" });
  // The keys of SSO users expire after 90 days at the latest.
  const life = select(session.is_sso ? LIFETIMES.slice(0, 2) : LIFETIMES, 30);
  const pushes = input({ type: "checkbox" });
  const fetches = input({ type: "checkbox", checked: mayFetch });
  async function submit() {
    const expires_at = Math.floor(Date.now() / 1000) + Number(life.value) * 86_400;
    const arn = `arn:aws:s3:::${session.hub_bucket}`;
    const Action = [
      READ,
      pushes.checked ? PUSH : [],
      fetches.checked ? "s3:FetchModel" : [],
    ].flat();
    const Statement = [
      { Effect: "Allow", Action, Resource: [arn, `${arn}/*`] },
      // The user's permissions on its marker open a private repository. A token that only reads
      // cannot change the marker, because nobody gets this key's secret.
      { Effect: "Allow", Action: "s3:*", Resource: `${arn}/*/.private` },
    ];
    const policy = JSON.stringify({ Version: "2012-10-17", Statement });
    const form = { user: "", name: name.value, description: "", policy, expires_at };
    const { access_key, secret_key } = JSON.parse(await change("add-access-key", form));
    const key = { access_key, secret_key, expires_at, may_write: pushes.checked };
    const { token } = await call("hub-token", key);
    openDialog("New token", [
      h("p", {}, "Copy the token now. It is not shown again."),
      copyField("HF_TOKEN", token),
      h("p", {}, "To revoke it, delete the access key ", mono(access_key), "."),
    ]);
  }
  const content = [
    h("p", {}, "The token gets its own access key, which can do no more than you can."),
    field("Name", name, "What the token is for."),
    field("Expires", life),
    mayPush && choice("Push and delete", pushes),
    mayFetch && choice("Fetch missing models from upstream", fetches),
  ];
  openDialog("Create token", content, { label: "Create", submit });
}
