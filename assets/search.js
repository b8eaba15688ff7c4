// Search of the manual. The index is generated at build time, and downloaded when the search field is first used.
(() => {
  const RESULTS_MAX = 12;
  const EXCERPT_LENGTH = 170;
  /** Characters of an excerpt before the first match. */
  const EXCERPT_LEAD = 50;

  const form = document.querySelector(".search");
  const input = form.querySelector("input");
  const status = form.querySelector("[role=status]");
  const list = form.querySelector("ul");
  let index;

  async function download() {
    const response = await fetch("/manual/search.tsv");
    if (!response.ok) throw new Error(`status ${response.status}`);

    const lines = (await response.text()).split("\n").filter(Boolean);
    return lines.map((line) => {
      const [url, page, heading, text] = line.split("\t");
      return { url, title: page === heading ? page : `${page} › ${heading}`, heading, text };
    });
  }

  /** Returns the relevance of a passage, or 0 if a word is missing. Headings count more than text. */
  function score({ title, heading, text }, words, phrase) {
    const count = (where, word) => where.toLowerCase().split(word).length - 1;
    let total = 0;
    for (const word of words) {
      const points = (count(heading, word) ? 8 : 0) + (count(title, word) ? 4 : 0) + Math.min(count(text, word), 3);
      if (!points) return 0;
      total += points;
    }

    if (heading.toLowerCase() === phrase) total += 20;
    if (words.length > 1 && count(`${heading} ${text}`, phrase)) total += 10;
    return total;
  }

  /** Returns the text around the phrase, or else around the first word that it contains. */
  function excerpt(text, words, phrase) {
    const positions = [phrase, ...words].map((word) => text.toLowerCase().indexOf(word));
    const match = positions.find((position) => position >= 0) ?? 0;
    const start = match > EXCERPT_LEAD ? text.lastIndexOf(" ", match - EXCERPT_LEAD) + 1 : 0;
    const end = text.indexOf(" ", start + EXCERPT_LENGTH);
    return (start ? "… " : "") + (end < 0 ? text.slice(start) : `${text.slice(start, end)} …`);
  }

  function element(name, ...children) {
    const node = document.createElement(name);
    node.append(...children);
    return node;
  }

  function result({ url, title, text }, words, phrase) {
    const pattern = new RegExp(`(${words.map((word) => word.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")).join("|")})`, "i");
    const parts = excerpt(text, words, phrase).split(pattern);
    const marked = parts.map((part, position) => (position % 2 ? element("mark", part) : part));

    const link = element("a", element("strong", title), element("span", ...marked));
    link.href = url;
    return element("li", link);
  }

  function show(message, items = []) {
    status.textContent = message;
    list.replaceChildren(...items);
  }

  async function search() {
    let passages;
    try {
      passages = await (index ??= download());
    } catch {
      index = undefined;
      return show("Failed to load the search index.");
    }

    const words = input.value.toLowerCase().split(/\s+/).filter(Boolean);
    if (!words.length || document.activeElement !== input) return show("");

    const phrase = words.join(" ");
    const scored = passages.map((passage) => ({ ...passage, score: score(passage, words, phrase) }));
    const found = scored.filter((passage) => passage.score).sort((a, b) => b.score - a.score);
    const items = found.slice(0, RESULTS_MAX).map((passage) => result(passage, words, phrase));
    const shown = found.length > items.length ? `${items.length} of ` : "";
    show(`${shown}${found.length || "No"} ${found.length === 1 ? "result" : "results"}`, items);
  }

  input.addEventListener("input", search);
  input.addEventListener("focus", search);
  list.addEventListener("click", () => setTimeout(() => show("")));

  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    await search();
    list.querySelector("a")?.click();
  });

  form.addEventListener("keydown", (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step) {
      const stops = [input, ...list.querySelectorAll("a")];
      stops.at((stops.indexOf(document.activeElement) + step) % stops.length).focus();
      event.preventDefault();
    } else if (event.key === "Escape") {
      input.value = "";
      input.focus();
      show("");
    }
  });

  for (const type of ["pointerdown", "focusin"]) {
    document.addEventListener(type, (event) => {
      if (!form.contains(event.target)) show("");
    });
  }

  document.addEventListener("keydown", (event) => {
    if (event.key !== "/" || event.target === input || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    input.focus();
  });

  form.hidden = false;
})();
