// Sets the reader's theme before the page is drawn, and keeps the present page visible in the navigation.
document.body.dataset.theme = localStorage.getItem("theme") || "auto";

addEventListener("DOMContentLoaded", () => {
  const [list, entry] = [".sidebar-scroll", ".current-page"].map((selector) => document.querySelector(selector));
  if (!list || !entry) return;
  const top = entry.getBoundingClientRect().top - list.getBoundingClientRect().top;
  if (top > list.clientHeight * 0.8) list.scrollTo({ top: top - list.clientHeight / 2, behavior: "instant" });
});
