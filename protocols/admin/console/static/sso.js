// Single sign-on: the visit to the identity provider, and the return from it.
import { request, startSession } from "./api.js";
import { createStore } from "./state.js";

const flowKey = "trivium.sso.flow";

/** Why the last single sign-on failed, or null. */
export const ssoError = createStore(null);

const send = (method, name, body) => request(method, name, { body, base: "sso/" });

/** Returns the providers as [{name, label}]. */
export const listProviders = () => send("GET", "providers");

/** Leaves the console for the provider's login page. */
export async function startSSO(provider) {
  try {
    const flow = { provider, redirect_uri: location.origin + location.pathname };
    const { url, secret } = await send("POST", "start", flow);
    sessionStorage.setItem(flowKey, JSON.stringify({ ...flow, secret, hash: location.hash }));
    location.assign(url);
  } catch (error) {
    ssoError.set(error);
  }
}

/** Logs in if the page is the provider's answer to a login that this tab started. Reports whether it did. */
export async function finishSSO() {
  const answer = Object.fromEntries(new URLSearchParams(location.search));
  if (!answer.state) return false;
  const { hash = "", ...flow } = JSON.parse(sessionStorage.getItem(flowKey)) ?? {};
  sessionStorage.removeItem(flowKey);
  history.replaceState(null, "", location.pathname + hash);
  dispatchEvent(new HashChangeEvent("hashchange"));
  try {
    if (!flow.secret) throw new Error("The login was not started in this tab. Log in again.");
    if (answer.error)
      throw new Error(`The identity provider refused the login: ${answer.error_description ?? answer.error}`);
    startSession(
      await send("POST", "finish", { ...flow, code: answer.code, state: answer.state, iss: answer.iss }),
      flow.provider,
    );
    return true;
  } catch (error) {
    ssoError.set(error);
    return false;
  }
}
