// Writing of named objects. Creating one never replaces another, and saving one never undoes another user's change.
import { request } from "./api.js";
import { closeForm, notify, openForm } from "./dialogs.js";

/**
 * Sends a change. accessSubmitter in access.js returns such a function too.
 * @typedef {(method: string, url: string, body: *, headers: Object<string, string>) => Promise<*>} Sender
 */

/** @type {Sender} */
const sendPlainly = (method, url, body, headers) => request(method, url, { body, headers });

/** Sends a conditional PUT. If its condition fails, the error's message is a sentence. */
async function put(url, body, headers, send) {
  try {
    return await send("PUT", url, body, headers);
  } catch (error) {
    if (error.status === 412) error.message = `${error.message[0].toUpperCase()}${error.message.slice(1)}.`;
    throw error;
  }
}

/**
 * Creates an object. If it exists, nothing is changed, and the error has the kind "already_exists".
 * @param {string} url
 * @param {*} body
 * @param {Sender} [send]
 */
export const create = (url, body, send = sendPlainly) => put(url, body, { "If-None-Match": "*" }, send);

/**
 * Returns an object with its ETag, or {} if it does not exist.
 * @param {string} url
 * @returns {Promise<{current?: *, etag?: string}>}
 */
export async function read(url) {
  let etag;
  const onHeaders = (headers) => {
    etag = headers.get("ETag");
  };
  try {
    const current = await request("GET", url, { onHeaders });
    return { current, etag };
  } catch (error) {
    if (error.status === 404) return {};
    throw error;
  }
}

/**
 * @typedef {object} Step
 * @property {string} url
 * @property {*} body
 * @property {string} label Names the object at the start of a sentence, as in "The queue orders".
 * @property {string} [undo] The URL that deletes the object, but only while it is empty.
 * @property {boolean} [reuse] If the object exists, it is used as it is.
 */

/**
 * Creates several objects in order, after it has checked that none exists. If one still fails, it deletes those that it
 * has created, and the error names any that remain.
 * @param {Step[]} steps
 * @returns {Promise<Step[]>} the steps whose objects were created
 */
export async function createAll(steps) {
  const found = await Promise.all(steps.map((step) => read(step.url)));
  const taken = steps.find((step, i) => found[i].etag && !step.reuse);
  if (taken) throw new Error(`${taken.label} already exists.`);

  const created = [];
  for (const step of steps.filter((_, i) => !found[i].etag)) {
    try {
      await create(step.url, step.body);
      created.push(step);
    } catch (error) {
      if (step.reuse && error.kind === "already_exists") continue;
      error.message = [error.message, ...(await undo(created, error))].join(" ");
      throw error;
    }
  }
  return created;
}

/** Deletes the objects of steps after a failure, and returns a sentence for each that remains. */
async function undo(steps, failure) {
  // Without a clear refusal, the failed step may have created an object that needs the earlier ones.
  const isRefusal = failure.status >= 400 && failure.status < 500;
  const remains = [];
  for (const step of steps.toReversed()) {
    const isDeleted = isRefusal && step.undo && (await succeeds(request("DELETE", step.undo)));
    if (!isDeleted) remains.push(`${step.label} was created, and remains.`);
  }
  return remains;
}

const succeeds = (promise) => promise.then(() => true).catch(() => false);

/**
 * Reads an object, and then opens the form that edits it. The form's save(body, to) sends a PUT to the URL to, which is by
 * default that of the object. It fails if the object has been changed since it was read, and the form then offers to read it again.
 * @param {string} url
 * @param {(current: *, save: (body: *, to?: string) => Promise<*>) => object} describeForm
 * @param {object} [options]
 * @param {boolean} [options.mayBeMissing] For a missing object, current is null, and save creates it.
 * @param {Sender} [options.send]
 * @param {() => Promise<{current?: *, etag?: string}>} [options.load] Replaces the GET of url.
 */
export async function openEditor(url, describeForm, options = {}) {
  const { mayBeMissing, send = sendPlainly, load = () => read(url) } = options;
  const page = location.hash;
  try {
    const { current = null, etag } = await load();
    if (location.hash !== page) return;
    if (current === null && !mayBeMissing) throw new Error("It no longer exists.");

    const save = (body, to = url) => (etag ? put(to, body, { "If-Match": etag }, send) : create(to, body, send));
    openForm({ reload: () => openEditor(url, describeForm, options), ...describeForm(current, save) });
  } catch (error) {
    closeForm();
    notify(`Failed to open the form. ${error.message}`);
  }
}
