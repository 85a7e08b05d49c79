// Reads the manual's site through the console. tests/tests/console/manual.rs builds and serves it.
import assert from "node:assert/strict";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { pathToFileURL } from "node:url";
import { browser, open, picture, press, run, url } from "./browser.js";

const { SITE: site, RELEASED_LINKS: releasedLinks } = process.env;
const base = `${url}/manual/`;
const NARROW = { viewport: { width: 375, height: 700 } };

/** Questions in a user's words, with the page that answers each. On a miss, mend the search or the page. */
const ENGLISH = {
  "how do I run my first cluster": "getting-started",
  "test my application in a container": "standalone",
  "deploy on three machines": "deployment",
  "how to add a node": "growing",
  "give a team its rights": "teams",
  "find missed messages": "account",
  "restore from a backup": "restore",
  "switch to the other site": "switch-sites",
  "migrate from RocketMQ": "migration",
  "the disk is full": "operations",
};
const CHINESE = {
  如何启动第一个集群: "zh/getting-started",
  怎么发送第一条消息: "zh/getting-started",
  从RocketMQ迁移: "zh/migration",
  迁移失败怎么回滚: "zh/migration",
  消费位点会保留吗: "zh/migration",
  节点宕机会丢消息吗: "zh/concepts",
  副本和多数派: "zh/concepts",
  什么是死信: "zh/glossary",
  故障演练: "zh/getting-started",
  添加节点: "zh/getting-started",
};

/** Texts that a user pastes from a dashboard, a config or a terminal. */
const PASTED = {
  ledgermq_commit_index: "metrics",
  ledgermq_delayed_messages: "metrics",
  lag_hold_ms: "configuration",
  "check signature failed": "teams",
};

const files = readdirSync(site, { recursive: true });
/** The folder docs has only pages that forward. */
const places = files.filter((file) => file.endsWith(".html") && !file.startsWith("docs/"));

/** Types a question into the search box, and returns the addresses of the pages found. */
async function ask(page, question) {
  await page.fill(".sidebar-search", question);
  await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
  return page.$$eval("#results > li > a", (links) => links.map((link) => link.href));
}

async function askAll(start, questions) {
  const [page, misses] = [await open(), []];
  await page.goto(base + start);
  for (const [question, answer] of Object.entries(questions)) {
    const found = (await ask(page, question)).map((address) => address.slice(base.length, -".html".length));
    const rank = found.indexOf(answer) + 1;
    console.log(`  ${rank || "no"}. ${question}`);
    if (rank < 1 || rank > 3) misses.push(`${question}: ${answer} is not among ${found.slice(0, 3).join(", ")}`);
  }
  await picture(page, `manual-search${start && "-zh"}`);
  assert.deepEqual(misses, []);
}

/** Runs in the browser. */
function describe() {
  const all = (selector) => [...document.querySelectorAll(selector)];
  const prose = document.querySelector("article").cloneNode(true);
  prose.querySelectorAll("pre, code").forEach((code) => code.remove());
  return {
    language: document.documentElement.lang,
    anchors: all("[id]").map(({ id }) => id),
    links: all("a[href], link[href], form[action]").map((it) => it.getAttribute("href") ?? it.getAttribute("action")),
    deadPictures: all("img").filter((image) => image.naturalWidth === 0).map(({ src }) => src),
    markup: prose.textContent.match(/<!--|\*\*|\]\(/)?.[0],
    overflow: document.documentElement.scrollWidth - innerWidth,
  };
}

function problemOfLink(link, place, pages) {
  if (/^(https?|mailto):/.test(link)) return undefined;
  const { href, pathname, hash } = new URL(link, base + place);
  if (link.startsWith("/") || !href.startsWith(base)) return "leaves the site";
  const target = decodeURIComponent(pathname.slice(new URL(base).pathname.length));
  if (!existsSync(`${site}/${target}`)) return "is dead";
  return hash && !pages.get(target)?.anchors.includes(decodeURIComponent(hash.slice(1))) ? "has no anchor" : undefined;
}

await run({
  "the search answers English questions": () => askAll("", ENGLISH),
  "the search finds a pasted name or error": () => askAll("", PASTED),
  "the search answers Chinese questions": () => askAll("zh/", CHINESE),

  async "the search takes keys, synonyms, unfinished words and nonsense"() {
    const page = await open();
    await page.goto(base);
    const answers = { backup_keep_ms: "backup", k8s: "kubernetes", 更换证书: "tls", kuberne: "kubernetes" };
    for (const [question, answer] of Object.entries(answers)) {
      assert.ok((await ask(page, question)).slice(0, 3).includes(`${base}${answer}.html`), question);
    }
    for (const question of ["qqqzzz", "<qqq zzz='(*['>"]) {
      assert.deepEqual(await ask(page, question), []);
      assert.match(await page.innerText("#verdict"), /^No page/);
    }
    await page.fill("#question", "quotas");
    assert.match(await page.locator("#results mark").first().innerText(), /quota/i);
  },

  async "every page is whole, and fits a telephone"() {
    const [page, pages, problems] = [await open(undefined, NARROW), new Map(), []];
    // The browser reports here what it could not load, and what the Content-Security-Policy has blocked.
    page.on("console", (message) => message.type() === "error" && problems.push(`${page.url()}: ${message.text()}`));
    for (const place of places) {
      await page.goto(base + place);
      pages.set(place, await page.evaluate(describe));
    }
    for (const [place, { language, links, deadPictures, markup, overflow }] of pages) {
      const note = (problem) => problems.push(`${place}: ${problem}`);
      if (language !== (place.startsWith("zh/") ? "zh-CN" : "en")) note(`its language is ${language}`);
      if (markup) note(`it shows the markup ${markup}`);
      if (overflow > 0) note(`it is ${overflow} px wider than the window`);
      deadPictures.forEach((address) => note(`the picture ${address} is dead`));
      for (const link of new Set(links)) {
        const problem = problemOfLink(link, place, pages);
        if (problem) note(`the link ${link} ${problem}`);
      }
    }
    assert.ok(pages.has("repository/CHANGELOG.html") && pages.has("internals/manual.html"));
    assert.equal(problems.join("\n"), "");
  },

  async "the links of released alerts and errors lead to their headings"() {
    const page = await open();
    for (const link of releasedLinks.split(" ")) {
      await page.goto(base + link, { waitUntil: "commit" });
      await page.waitForURL(base + link.replace(/^docs\/(.*)\.md/, "$1.html"));
      assert.equal(await page.locator(link.includes("#") ? "section:target" : "article h1").count(), 1, link);
    }
  },

  async "the console links to the manual in its language"() {
    for (const [locale, name, other] of [["en", "Manual", "中文"], ["zh-CN", "手册", "English"]]) {
      const page = await open(undefined, { locale });
      await page.goto(`${url}/sign-in`);
      await press(page, name);
      assert.equal(await page.getAttribute("html", "lang"), locale);
      await picture(page, `manual-${locale}`);
      await press(page.locator(".sidebar-drawer"), other);
      assert.notEqual(await page.getAttribute("html", "lang"), locale);
    }
  },

  async "the site works as files, with its search"() {
    const [page, folder] = [await browser.newPage({ offline: true }), `${pathToFileURL(site)}/`];
    await page.goto(`${folder}index.html`);
    assert.equal((await ask(page, "kubernetes"))[0], `${folder}kubernetes.html`);
    await Promise.all([page.waitForEvent("load"), page.click("#results > li > a")]);
    assert.match(await page.innerText("article h1"), /Kubernetes/);
  },

  "the site has the licences of its scripts, and no source maps"() {
    const licences = readFileSync(`${site}/licences.txt`, "utf8");
    const holders = ["Pradyun Gedam", "Chris Ferdinandi", "Martin Porter", "Luca Ongaro"];
    for (const holder of holders) assert.match(licences, RegExp(holder));
    assert.deepEqual(files.filter((file) => file.endsWith(".map")), []);
  },
});
