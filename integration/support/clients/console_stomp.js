// Looks for a STOMP client that subscribes to the queue jobs and to a topic. Argument: the broker's HTTP address.
const { checkAccessibility, openPage, run } = require("./console_session.js");

run(async (page) => {
  await page.getByText("STOMP", { exact: true }).first().waitFor(); // the legend of a chart
  await checkAccessibility(page, "stomp-overview");

  await openPage(page, "Flow map");
  for (const name of ["STOMP clients, publish", "STOMP consumers, of jobs"]) {
    await page.getByRole("link", { name: `Flow of ${name}`, exact: true }).waitFor();
  }
  await checkAccessibility(page, "stomp-flow");

  await openPage(page, "Connections");
  await page.getByText("STOMP 1.2").waitFor();
  await checkAccessibility(page, "stomp-connections");
});
