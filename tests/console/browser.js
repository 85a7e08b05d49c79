// Drives headless Chromium for the other scripts here, and checks every page that it shows.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import axe from "axe-core";
import { chromium } from "playwright-core";

export const { CONSOLE: url, CLUSTER_DIR: dir, PICTURES: pictures, HOSTILE: hostile } = process.env;
export const admin = { user: "admin", password: process.env.ADMIN_PASSWORD };
export const PATIENCE_MS = 60_000;

const executablePath = execFileSync("sh", ["-c", "command -v chromium"]).toString().trim();
export const browser = await chromium.launch({ executablePath, args: ["--disable-gpu"] });

/** What a page has done that none may: a dialog, an error, or a load from elsewhere. */
const misdeeds = [];

export async function open(credentials, options = {}) {
  const context = await browser.newContext({ baseURL: url, viewport: { width: 1280, height: 800 }, ...options });
  context.setDefaultTimeout(PATIENCE_MS);
  const page = await context.newPage();
  page.on("dialog", (dialog) => misdeeds.push(`a dialog at ${page.url()}`) && dialog.dismiss());
  page.on("pageerror", (error) => misdeeds.push(`${error} at ${page.url()}`));
  page.on("request", (request) => request.url().startsWith(url) || misdeeds.push(`a load of ${request.url()}`));
  if (credentials) {
    await page.goto(`${url}/sign-in`);
    await signIn(page, credentials);
    await page.waitForURL(/\/(overview|groups)$/);
  }
  return page;
}

export async function signIn(page, { user, password }) {
  await page.fill("[name=user]", user);
  await page.fill("[name=password]", password);
  await page.keyboard.press("Enter");
}

/** Waits until an element holds a text. A live page must get there without a reload. */
export const sees = (page, selector, text) => page.locator(selector, { hasText: text }).first().waitFor();

/** Repeats a check until it passes. */
export async function eventually(check) {
  for (const end = Date.now() + PATIENCE_MS; ; await new Promise((resolve) => setTimeout(resolve, 500))) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > end) throw error;
    }
  }
}

/** Loads a page until an element holds a text. */
export const shows = (page, path, selector, text) =>
  eventually(async () => {
    await page.goto(path);
    assert.ok(await page.locator(selector, { hasText: text }).count(), `${path} lacks ${text} in ${selector}`);
  });

/** Clicks a button or a link, and waits for the next page. */
export async function press(scope, name) {
  const page = scope.page?.() ?? scope;
  const target = scope.getByRole("button", { name, exact: true }).or(scope.getByRole("link", { name, exact: true }));
  await Promise.all([page.waitForEvent("load"), target.first().click()]);
}

/** Runs a command line in bash, as the cluster's Super user. */
export function shell(line) {
  const env = { ...process.env, LEDGERMQ_CREDENTIALS: `${dir}/credentials.toml` };
  return execFileSync("bash", ["-c", `ledgermq() { "$PROGRAM" "$@"; }; ${line}`], { env }).toString();
}

export const clusterFile = () => JSON.parse(readFileSync(`${dir}/cluster.json`));

/** Fails if the page has a serious flaw of accessibility, or if a user's text has become markup. */
export async function audit(page) {
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => axe.run({ resultTypes: ["violations"], preload: false }));
  const serious = violations.filter(({ impact }) => ["serious", "critical"].includes(impact));
  assert.deepEqual(serious.map(({ id, nodes }) => `${page.url()}: ${id}: ${nodes[0].html}`), []);
  assert.equal(await page.locator("main img, main script, [onerror]").count(), 0, page.url());
  const overflow = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
  assert.ok(overflow <= 0, `${page.url()} is ${overflow} px wider than the window`);
}

export async function picture(page, name) {
  if (pictures) await page.screenshot({ path: `${pictures}/${name}.png`, fullPage: true });
}

/** Runs all steps, so that one run names every failure. */
export async function run(steps) {
  for (const [name, step] of Object.entries(steps)) {
    const began = Date.now();
    try {
      await step();
      assert.deepEqual(misdeeds.splice(0), []);
      console.log(`ok, ${Math.round((Date.now() - began) / 1000)} s: ${name}`);
    } catch (error) {
      process.exitCode = 1;
      console.log(`FAILED: ${name}\n${error.stack}`);
      for (const page of browser.contexts().flatMap((context) => context.pages())) {
        console.log(`${page.url()} shows: ${(await page.innerText("main, [role=main]").catch(String)).slice(0, 1500)}`);
      }
    }
    await Promise.all(browser.contexts().map((context) => context.close()));
  }
  await browser.close();
}
