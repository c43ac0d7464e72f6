// Prints how long each page of the console takes until it is usable, and fails if one takes more than two seconds.
// Arguments: those of onOneNodeAndWithOneHung, for a broker with the queues q1 to q10000, the users u1 to u10000, and
// retained messages on devices/dev-1/state to devices/dev-100000/state.
const assert = require("node:assert");
const mqtt = require("mqtt");
const { entries, openPage, origin, run, screenshot } = require("./console_session.js");

const limit = 2000; // ms
const tooSlow = [];

/** Prints the median time of three runs of act, each after prepare. */
async function time(page, what, prepare, act) {
  const times = [];
  for (let i = 0; i < 3; i++) {
    await prepare();
    const begin = Date.now();
    await act();
    await page.evaluate(() => new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)))); // it is drawn
    times.push(Date.now() - begin);
  }

  const median = times.toSorted((a, b) => a - b)[1];
  console.log(`${what.padEnd(32)} ${String(median).padStart(5)} ms (${times.join(", ")})`);
  if (median > limit) tooSlow.push(what);
  await screenshot(page, `scale-${what.replace(/\W+/g, "-")}`);
}

/** Waits until a condition holds in the page. The test's own queries would be slower than a large page. */
const until = (page, condition, argument) => page.waitForFunction(condition, argument, { polling: 20 });
const shows = (page, text) => until(page, (wanted) => document.querySelector("main")?.textContent.includes(wanted), text);

/** Times the loading of an address in an empty tab, until nothing loads any more and the texts are there. */
function timePage(page, what, url, ...texts) {
  return time(page, what, () => page.goto("about:blank"), async () => {
    await page.goto(url);
    await until(page, () => document.querySelector("main h1") && !document.querySelector("main .spinner-border"));
    for (const text of texts) await shows(page, text);
  });
}

// What a page must show before it counts as usable.
const contents = {
  "Flow map": ["10,000 queues"],
  Queues: ["of 10,000"],
  Users: ["of 10,001"],
  "Topic tree": ["100,000 topics", '{"device":1}'],
  "Retained messages": ["of 100,000", '{"device":1}'],
};

async function eachPage(page) {
  for (const name of ["Overview", "Flow map", "Queues", "Topics", "Find a message", ...Object.values(entries).flat()]) {
    await openPage(page, name);
    await page.getByRole("heading", { name, level: 1 }).waitFor();
    await timePage(page, name, page.url(), ...(contents[name] ?? []));
  }
  for (const path of ["queues/%2F/q9999", "exchanges/%2F/amq.direct", "users/u9999", "roles/staff", "route-test?exchange=amq.direct&key=x&run=1"]) {
    await timePage(page, path.split("?")[0], `${origin}/#/${path}`);
  }
}

async function eachDeviceIsInReach(page) {
  async function openTree() {
    await page.goto("about:blank");
    await page.goto(`${origin}/#/tree`);
    await shows(page, "100,000 topics");
  }

  await time(page, "Scrolling to the last device", openTree, async () => {
    await page.locator(".tree-scroller").evaluate((element) => element.scrollTo(0, element.scrollHeight));
    await shows(page, '{"device":100000}');
  });
  await time(page, "Typing a part of a name", openTree, async () => {
    await page.locator(".search input").fill("v-76543");
    await shows(page, '{"device":76543}');
  });
}

// These devices retain nothing, so the tree learns of them only from their messages.
async function liveDevicesAppear(page) {
  await page.goto(`${origin}/#/tree?search=${encodeURIComponent("live/#")}`);
  await shows(page, "No topic matches yet");
  const gateway = await mqtt.connectAsync(`mqtt://${process.argv[4]}`);
  for (let first = 0; first < 100000; first += 250) {
    const sent = Array.from({ length: 250 }, (_, i) => gateway.publishAsync(`live/dev-${first + i}`, "1", { qos: 1 }));
    await Promise.all([...sent, new Promise((resolve) => setTimeout(resolve, 50))]); // 5,000 messages a second
  }
  await shows(page, "100,000 topics");
}

run(async (page) => {
  await eachPage(page);
  await eachDeviceIsInReach(page);
  assert.deepStrictEqual(tooSlow, [], `the pages that take more than ${limit} ms`);
  await liveDevicesAppear(page);
});
