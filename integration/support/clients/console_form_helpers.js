// Steps that the tests of the console's forms share.
const assert = require("node:assert");
const { origin } = require("./console_session.js");

/**
 * Returns the steps for a page.
 * @param {import("playwright-core").Page} page
 */
function formSteps(page) {
  const dialog = page.getByRole("dialog");
  const button = (name, within = page) => within.getByRole("button", { name, exact: true });
  const field = (label) => dialog.getByLabel(label, { exact: true });

  /** Opens a page afresh, also if it is open already. */
  async function visit(address) {
    await page.goto(`${origin}/#/nowhere`);
    await page.getByText("Page not found").waitFor();
    await page.goto(`${origin}/#/${address}`);
  }

  /** Fills in the open dialog. A value is a text, a boolean for a checkbox, or {option}. */
  async function fill(values) {
    for (const [label, value] of Object.entries(values)) {
      if (typeof value === "boolean") await field(label).setChecked(value);
      else if (value.option) await field(label).selectOption(value.option);
      else await field(label).fill(value);
    }
  }

  /** Submits the open dialog, and waits for its notification. */
  async function submit(action, values, notification) {
    await fill(values);
    await button(action, dialog).click();
    await dialog.waitFor({ state: "hidden" });
    await page.locator(".notifications").getByText(notification).first().waitFor();
  }

  /** Submits the open dialog, and checks that it stays open with an error that is within the window. */
  async function refuse(action, values, error) {
    await fill(values);
    await button(action, dialog).click();
    const alert = dialog.getByRole("alert").filter({ hasText: error });
    const box = await alert.boundingBox();
    const isInSight = box.y >= 0 && box.y + box.height <= page.viewportSize().height;
    assert.ok(isInSight, `the error ${error}: got it at ${box.y} px, want it within the window`);
  }

  async function cancel() {
    await button("Cancel", dialog).click();
    await dialog.waitFor({ state: "hidden" });
  }

  return { dialog, button, field, visit, fill, submit, refuse, cancel };
}

module.exports = { formSteps };
