// Sets MiniSearch up for questions in English or Chinese, and shows its results. A page need not have every word.
// stemmer.js defines EnglishStemmer, synonyms.js defines SYNONYMS, and search-sections.js defines PAGES.
"use strict";

/** Words that say nothing about a question's subject. The manual seldom has some of them, so they would weigh most. */
const FILLERS = new Set(
  `a about an and are as at be by can could do does for from how i if in into is it its me my of on or our should
   that the their there this to want was we what when where which why will with would you your`.split(/\s+/),
);
const CHINESE_FILLERS = /为什么|怎么办|怎么样|怎么|怎样|如何|什么是|是什么|什么|是否|能否|可以|[吗呢的了我]/g;

/** How much a match counts in each field. MiniSearch already favours titles, because few titles share a word. */
const BOOST = { title: 1, contents: 2, heading: 1, text: 1 };
const SYNONYM_BOOST = 0.7;
const QUOTE_BOOST = 10;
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
 * Returns the terms of a text, each with its position. Chinese has no spaces, so each two neighbouring characters
 * count as a word. A name such as `data_dir` or "fail-over" counts by its parts, and as one word.
 */
function termsOf(text) {
  const terms = [];
  for (let { 0: token, index: at } of text.matchAll(TOKENS)) {
    if (isChinese(token)) {
      for (let i = 0; i < token.length - 1; i++) terms.push({ term: token.slice(i, i + 2), at: at + i, length: 2 });
      if (token.length === 1) terms.push({ term: token, at, length: 1 });
      continue;
    }
    const words = token.toLowerCase().split(/[_.-]/);
    if (words.length > 1) terms.push({ term: stem(words.join("")), at, length: 0 });
    for (const word of words) {
      if (!FILLERS.has(word)) terms.push({ term: stem(word), at, length: word.length });
      at += word.length + 1;
    }
  }
  return terms;
}

const tokenize = (text) => termsOf(text).map(({ term }) => term);

function indexOf(fields, documents) {
  const index = new MiniSearch({ fields, tokenize, processTerm: (term) => term, searchOptions: { boost: BOOST } });
  index.addAll(documents.map((entry, id) => ({ ...entry, id })));
  return index;
}

const whole = (page, field) => page.sections.map((section) => section[field]).join("\n");
const pages = indexOf(
  ["title", "contents", "heading", "text"],
  PAGES.map((page) => ({ ...page, heading: whole(page, "heading"), text: whole(page, "text") })),
);

/** Returns MiniSearch's query. An unknown word may be unfinished, so it stands for the words that it begins. */
function understand(question) {
  const words = question.normalize("NFKC").replace(CHINESE_FILLERS, " ");
  const has = (word) => (isChinese(word) ? words.includes(word) : tokenize(words).includes(stem(word)));
  const meanings = Object.keys(SYNONYMS).filter(has).map((word) => SYNONYMS[word]);
  const prefix = (term) => (isChinese(term) ? term.length === 1 : term.length > 2 && pages.search(term).length === 0);
  return { queries: [{ queries: [words], prefix }, { queries: meanings, boostTerm: () => SYNONYM_BOOST }] };
}

/** Returns whether a page has the question word for word. A pasted key, metric or error belongs to such a page. */
function quoter(question) {
  const quote = question.trim().toLowerCase();
  const isPasted = quote.includes("_") || quote.split(/\s+/).length > 2;
  const has = ({ heading, text }) => `${heading} ${text}`.toLowerCase().includes(quote);
  return (page) => isPasted && page.sections.some(has);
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

function draw({ id, terms }, query) {
  const [page, asked] = [PAGES[id], new Set(terms)];
  page.index ??= indexOf(["heading", "text"], page.sections);
  const sections = page.index.search(query).slice(0, SECTIONS_MAX).map(({ id }) => page.sections[id]);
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
  const query = understand(box.value);
  const quotes = quoter(box.value);
  const weights = PAGES.map((page) => page.weight * (quotes(page) ? QUOTE_BOOST : 1));
  const results = pages.search(query, { boostDocument: (id) => weights[id] }).slice(0, RESULTS_MAX);
  list.replaceChildren(...results.map((result) => draw(result, query)));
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
