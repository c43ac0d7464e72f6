// Runs a script that imports @stomp/stompjs as a page in Chromium, and prints the page's console until the process is ended.
// Args: the page's origin, and the script.
const { execFileSync } = require("child_process");
const path = require("path");
const { chromium } = require("playwright-core");

const [origin, script] = process.argv.slice(2);
const library = path.join(__dirname, "node_modules", "@stomp", "stompjs", "esm6");
const html = `<meta charset="utf-8">
  <script type="importmap">{"imports": {"@stomp/stompjs": "/stompjs/index.js"}}</script>
  <script type="module">${script}</script>`;

async function main() {
  const browser = await chromium.launch({
    executablePath: execFileSync("sh", ["-c", "command -v chromium"]).toString().trim(),
    // The page stands for one on the internet, which would have to ask its visitor before it connects to this machine.
    args: ["--no-sandbox", "--ignore-certificate-errors", "--disable-features=LocalNetworkAccessChecks"],
  });
  const page = await browser.newPage();
  page.on("console", (message) => console.log(message.text()));
  page.on("pageerror", (error) => console.log(error.stack));

  await page.route(`${origin}/**`, (route) => {
    const [, file] = route.request().url().split("/stompjs/");
    return route.fulfill(file ? { path: path.join(library, file) } : { contentType: "text/html", body: html });
  });
  await page.goto(`${origin}/`);
}

main();
