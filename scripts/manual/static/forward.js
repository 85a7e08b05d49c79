// Leads from a path of the repository to its page. A refresh by a meta element would lose the anchor.
location.replace(document.getElementById("page")?.getAttribute("href") + location.hash);
