// Ranks the manual's pages for a question in English or Chinese, with BM25. A page need not have every word.
// stemmer.js defines EnglishStemmer, synonyms.js defines SYNONYMS, and search-sections.js defines PAGES.
"use strict";

/** Words that say nothing about a question's subject. The manual seldom has some of them, so they would weigh most. */
const FILLERS = new Set(
  `a about an and are as at be by can could do does for from how i if in into is it its me my of on or our should
   that the their there this to want was we what when where which why will with would you your`.split(/\s+/),
);
const CHINESE_FILLERS = /为什么|怎么办|怎么样|怎么|怎样|如何|什么是|是什么|什么|是否|能否|可以|[吗呢的了我]/g;

/** How much a term counts in each field of a page, against once in its text. */
const [TITLE, CONTENTS, HEADING] = [12, 4, 4];
/** How much a term of the question counts, against a word. Two neighbouring words form a pair. */
const [NAME, PAIR, CHINESE_CHARACTER, WORD_START, SYNONYM] = [3, 0.5, 0.2, 0.5, 0.7];
/** BM25's usual constants: how soon repetition stops counting, and how much a long text is discounted. */
const [K1, B] = [1.2, 0.75];
const [RESULTS_MAX, SECTIONS_MAX, EXCERPT_CHARACTERS] = [20, 2, 180];

const TOKENS = /\p{Script=Han}+|[a-z0-9]+(?:[_.-][a-z0-9]+)*/giu;
const isChinese = (text) => /\p{Script=Han}/u.test(text);

const stemmer = new EnglishStemmer();
const stems = new Map();

function stem(word) {
  if (!stems.has(word)) stems.set(word, stemmer.stemWord(word));
  return stems.get(word);
}

/**
 * Returns the terms of a text, each with its weight and position. Chinese has no spaces, so each two neighbouring
 * characters count as a word. A name such as `data_dir` or "fail-over" counts by its parts, and as one word.
 */
function termsOf(text) {
  const terms = [];
  let previous = "";
  for (const { 0: token, index: at } of text.matchAll(TOKENS)) {
    if (isChinese(token)) {
      for (let i = 0; i < token.length; i++) {
        terms.push({ term: token[i], weight: CHINESE_CHARACTER, at: at + i, length: 0 });
        if (i > 0) terms.push({ term: token.slice(i - 1, i + 1), weight: 1, at: at + i - 1, length: 2 });
      }
      previous = "";
      continue;
    }
    const words = token.toLowerCase().split(/[_.-]/);
    if (words.length > 1) terms.push({ term: stem(words.join("")), weight: NAME, at, length: 0 });
    let start = at;
    for (const word of words) {
      if (!FILLERS.has(word)) {
        const term = stem(word);
        terms.push({ term, weight: 1, at: start, length: word.length });
        if (previous) terms.push({ term: `${previous} ${term}`, weight: PAIR, at: start, length: 0 });
        previous = term;
      }
      start += word.length + 1;
    }
  }
  return terms;
}

/** The terms of a page or a section. */
class Bag {
  counts = new Map();
  size = 0;
  isChinese = false;

  add(terms, times) {
    for (const { term } of terms) this.counts.set(term, (this.counts.get(term) ?? 0) + times);
    this.size += terms.length;
    this.isChinese ||= terms.some(({ term }) => isChinese(term));
    return this;
  }
}

/** Returns a function that scores one of the bags for the question's terms. */
function scorer(bags, asked) {
  const meanSize = bags.reduce((sum, bag) => sum + bag.size, 0) / bags.length;
  const worths = [...asked].map(([term, weight]) => {
    // Among all sections, every Chinese word would seem rare.
    const peers = isChinese(term) ? bags.filter((bag) => bag.isChinese) : bags;
    const holders = peers.filter((bag) => bag.counts.has(term)).length;
    return [term, weight * Math.log(1 + (peers.length - holders + 0.5) / (holders + 0.5))];
  });
  return (bag) => {
    const damping = K1 * (1 - B + (B * bag.size) / meanSize);
    return worths.reduce((sum, [term, worth]) => {
      const count = bag.counts.get(term) ?? 0;
      return sum + (worth * count) / (count + damping);
    }, 0);
  };
}

for (const page of PAGES) {
  const [title, contents] = [termsOf(page.title), termsOf(page.contents)];
  page.name = new Bag().add(title, 2).add(contents, 1);
  page.bag = new Bag().add(title, TITLE).add(contents, CONTENTS);
  for (const section of page.sections) {
    const [heading, text] = [termsOf(section.heading), termsOf(section.text)];
    section.bag = new Bag().add(heading, HEADING).add(text, 1);
    page.bag.add(heading, HEADING).add(text, 1);
  }
}

/** Returns the weight of each term. An unknown word may be unfinished, so it stands for the words that it begins. */
function understand(question) {
  const terms = termsOf(question.normalize("NFKC").replace(CHINESE_FILLERS, " "));
  const asked = new Map(terms.map(({ term, weight }) => [term, weight]));
  for (const [word, meaning] of Object.entries(SYNONYMS)) {
    if (isChinese(word) ? !question.includes(word) : !asked.has(stem(word))) continue;
    for (const { term, weight } of termsOf(meaning)) if (!asked.has(term)) asked.set(term, weight * SYNONYM);
  }
  for (const start of question.toLowerCase().match(/[a-z]{3,}/g) ?? []) {
    if (FILLERS.has(start) || PAGES.some((page) => page.bag.counts.has(stem(start)))) continue;
    for (const [word, term] of stems) if (word.startsWith(start) && !asked.has(term)) asked.set(term, WORD_START);
  }
  return asked;
}

/** Returns the best pages with their best sections. The page's name, its whole text and its best section count. */
function search(asked) {
  const scoreName = scorer(PAGES.map((page) => page.name), asked);
  const scorePage = scorer(PAGES.map((page) => page.bag), asked);
  const scoreSection = scorer(PAGES.flatMap((page) => page.sections.map((section) => section.bag)), asked);
  const best = (list) => list.filter(({ score }) => score > 0).sort((a, b) => b.score - a.score);
  const results = PAGES.map((page) => {
    const sections = best(page.sections.map((section) => ({ ...section, score: scoreSection(section.bag) })));
    const score = page.weight * (scoreName(page.name) / 2 + scorePage(page.bag) + (sections[0]?.score ?? 0));
    return { page, sections: sections.slice(0, SECTIONS_MAX), score };
  });
  return best(results).slice(0, RESULTS_MAX);
}

function element(tag, properties, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children);
  return node;
}

/** Returns the part of a text that has most of the question's words, with these words marked. */
function excerpt(text, asked) {
  const hits = termsOf(text).filter(({ term, length }) => length > 0 && asked.has(term));
  const near = (from) => hits.filter(({ at }) => at >= from && at < from + EXCERPT_CHARACTERS);
  const variety = (from) => new Set(near(from).map(({ term }) => term)).size;
  const starts = hits.slice(0, 100).map(({ at }) => (at < 40 ? 0 : at - 30));
  const rough = starts.reduce((best, from) => (variety(from) > variety(best) ? from : best), 0);
  // An excerpt begins with a whole word.
  const from = rough && rough + text.slice(rough).match(/^[!-~]{0,28} |/)[0].length;
  const parts = [from > 0 ? "…" : ""];
  let shown = from;
  for (const { at, length } of near(from)) {
    parts.push(text.slice(shown, at), element("mark", {}, text.slice(Math.max(shown, at), at + length)));
    shown = at + length;
  }
  let end = Math.max(shown, from + EXCERPT_CHARACTERS);
  end += text.slice(end).match(/^\w{0,20}/)[0].length;
  return [...parts, text.slice(shown, end), end < text.length ? "…" : ""];
}

function draw({ page, sections }, asked) {
  const href = document.documentElement.dataset.content_root + page.place;
  const lines = sections.map(({ anchor, heading, text }) => {
    const link = heading === page.title ? [] : [element("a", { href: `${href}#${anchor}` }, heading), ": "];
    return element("p", {}, ...link, ...excerpt(text, asked));
  });
  const title = page.place.startsWith("internals/") ? `Internals: ${page.title}` : page.title;
  const lang = page.place.startsWith("zh/") ? "zh-CN" : "en";
  return element("li", { lang }, element("a", { href }, title), ...lines);
}

const [box, verdict, list] = ["question", "verdict", "results"].map((id) => document.getElementById(id));

function answer() {
  const asked = understand(box.value);
  const results = search(asked);
  list.replaceChildren(...results.map((result) => draw(result, asked)));
  const words = results.length > 0 ? verdict.dataset.found : verdict.dataset.none;
  verdict.textContent = box.value.trim() ? words : "";
}

box.value = new URLSearchParams(location.search).get("q") ?? "";
box.addEventListener("input", () => {
  answer();
  // The way back from a result leads to the same question.
  history.replaceState(null, "", `?${new URLSearchParams({ q: box.value })}`);
});
box.focus();
answer();
