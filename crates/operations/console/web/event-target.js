// The dialog that adds a target for bucket notifications.

import { command, getJson } from "./api.js";
import { notify, openDialog } from "./dialogs.js";
import { choice, field, fill, h, input, select, sideBySide } from "./dom.js";
import { showPage } from "./router.js";

/**
 * The fields for one kind of target, and a function that reads its settings from them.
 * @typedef {{content: Content, read: () => Record<string, string>}} Form
 */

const SET = "/minio/admin/holdfast/v1/events/set";
const SERVERS_HINT = "HOST:PORT, separated by commas. Every node must be able to reach them.";

const secretInput = () => input({ type: "password", autocomplete: "new-password" });

/** @param {boolean} isOn */
const onOff = (isOn) => (isOn ? "on" : "off");

/** @returns {Form} */
function webhookForm() {
  const url = input({ type: "url", required: true, placeholder: "https://HOST:PORT/PATH" });
  const token = secretInput();
  return {
    content: [
      field("URL", url, "Each event is sent there as a POST. Every node must be able to reach it."),
      field("Bearer token", token, "Optional."),
    ],
    read: () => ({ endpoint: url.value.trim(), auth_token: token.value }),
  };
}

/** @returns {Form} */
function kafkaForm() {
  const brokers = input({ required: true });
  const topic = input({ required: true });
  const user = input();
  const password = secretInput();
  const mechanism = select([
    ["plain", "PLAIN"],
    ["sha256", "SCRAM-SHA-256"],
    ["sha512", "SCRAM-SHA-512"],
  ]);
  const tls = input({ type: "checkbox" });
  return {
    content: [
      field("Brokers", brokers, SERVERS_HINT),
      field("Topic", topic),
      sideBySide(field("SASL user", user), field("SASL password", password)),
      field("SASL mechanism", mechanism, "Used only with a SASL user."),
      choice("Connect with TLS", tls),
    ],
    read: () => ({
      brokers: brokers.value.trim(),
      topic: topic.value.trim(),
      sasl: onOff(user.value !== ""),
      sasl_username: user.value,
      sasl_password: password.value,
      sasl_mechanism: user.value && mechanism.value,
      tls: onOff(tls.checked),
    }),
  };
}

/** @returns {Form} */
function natsForm() {
  const servers = input({ required: true });
  const subject = input({ required: true });
  const user = input();
  const password = secretInput();
  const token = secretInput();
  const jetstream = input({ type: "checkbox" });
  const tls = input({ type: "checkbox" });
  return {
    content: [
      field("Servers", servers, SERVERS_HINT),
      field("Subject", subject),
      sideBySide(field("User", user), field("Password", password)),
      field("Token", token, "Instead of a user and password."),
      choice("Wait until JetStream has stored each event", jetstream),
      choice("Require TLS", tls),
    ],
    read: () => ({
      address: servers.value.trim(),
      subject: subject.value.trim(),
      username: user.value,
      password: password.value,
      token: token.value,
      jetstream: onOff(jetstream.checked),
      tls: onOff(tls.checked),
    }),
  };
}

/**
 * Setting a target that exists would redirect its events, so the dialog refuses that.
 * @param {string} target
 */
async function refuseIfTaken(target) {
  /** @type {{name: string, address: string}[]} */
  const targets = await getJson("/_admin/v1/events");
  // A removed target is listed, without an address, while events wait for it.
  if (targets.some(({ name, address }) => name === target && address)) {
    throw new Error(`Target ${target} already exists. Choose another name.`);
  }
}

export function addTarget() {
  /** @type {Record<string, Form>} */
  const forms = { webhook: webhookForm(), kafka: kafkaForm(), nats: natsForm() };
  const name = input({ required: true });
  const kind = select([
    ["webhook", "Webhook"],
    ["kafka", "Kafka"],
    ["nats", "NATS"],
  ]);
  const format = select([
    ["minio", "MinIO"],
    ["aws", "AWS"],
  ]);
  const buckets = input();
  const fields = h("div", { class: "stack" }, forms.webhook.content);
  kind.addEventListener("change", () => fill(fields, forms[kind.value].content));
  async function submit() {
    const target = `${name.value.trim()}:${kind.value}`;
    await refuseIfTaken(target);
    const common = { format: format.value, buckets: buckets.value.trim() };
    const body = JSON.stringify({ ...forms[kind.value].read(), ...common });
    notify(await command(SET, { query: { target }, body }));
    showPage();
  }
  const content = [
    sideBySide(field("Name", name), field("Type", kind)),
    fields,
    field("Event format", format),
    field("Allowed buckets", buckets, "Separate them with commas. Leave it empty to allow all."),
  ];
  openDialog("Add target", content, { label: "Add", submit });
}
