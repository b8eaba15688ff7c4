// Search of the manual. The index is generated at build time, and downloaded when the search field is first used.
(() => {
  const RESULTS_MAX = 12;
  const EXCERPT_LENGTH = 170;
  /** Characters of an excerpt before the first match. */
  const EXCERPT_LEAD = 50;

  /** Words of a question that do not identify its topic. */
  const STOP_WORDS = new Set(
    "a an and are can can't do does for how i in is it me my of on our the to we what when where why with won't".split(" "),
  );
  /** Each word also finds the others of its group. */
  const SYNONYMS = [
    "forgot forget forgotten lost lose reset",
    "lost dead died failed broken",
    "login signin sign",
    "delete remove",
    "undelete undo revert restore recover roll",
    "add join",
    "member node server host machine",
    "quorum majority",
    "upgrade update",
    "rollback downgrade",
    "tls ssl https",
    "console ui dashboard gui",
    "notification alert",
    "full exceeded",
    "expired expiry renew",
    "stolen theft compromised hacked breached",
    "without disable",
  ].map((group) => group.split(" ").map(stem));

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

  /** Removes an English ending, so that "rotating" finds "rotate" and "rotation". */
  function stem(word) {
    return word.replace(/(?<=^[a-z]{3,})(?<!s(?=s$))s$/, "").replace(/(?<=^[a-z]{4,})(ing|ion|ed|e)$/, "");
  }

  /** Returns a pattern for words that start with one of the stems. `typing` is the stem that may be incomplete. */
  function pattern(stems, typing) {
    // "add" must not find "address".
    const ending = (text) => (text.length > 3 || text === typing ? "[a-z]*" : "(?:s|ed|ing)?(?![a-z])");
    const words = stems.map((text) => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&") + ending(text));
    return new RegExp(`(?<![a-z])(${words.join("|")})`, "gi");
  }

  /** Returns the phrase, a term for each significant word, and a pattern for all terms. */
  function parse(text) {
    const words = text.toLowerCase().replace(/[?,"]/g, " ").replace(/\blog in\b/, "login").split(/\s+/).filter(Boolean);
    const significant = words.filter((word) => !STOP_WORDS.has(word));
    const stems = (significant.length ? significant : words).map(stem);
    const related = stems.map((word) => [word, ...SYNONYMS.filter((group) => group.includes(word)).flat()]);

    const typing = stems.at(-1);
    const terms = related.map((all) => ({ own: pattern([all[0]], typing), related: pattern(all, typing) }));
    return { phrase: words.join(" "), terms, any: pattern(related.flat(), typing) };
  }

  /** Returns the relevance of a passage and the number of terms it lacks. Headings count more than text, and synonyms half. */
  function rank({ url, title, heading, text }, { phrase, terms }) {
    const points = (word) =>
      (heading.match(word) ? 8 : 0) + (title.match(word) ? 4 : 0) + Math.min(text.match(word)?.length ?? 0, 3);
    const scores = terms.map(({ own, related }) => (points(own) + points(related)) / 2);

    let score = scores.reduce((sum, points) => sum + points);
    if (heading.toLowerCase() === phrase) score += 20;
    if (phrase.includes(" ") && `${heading} ${text}`.toLowerCase().includes(phrase)) score += 10;

    // A command's entry repeats its name in its summary and usage, which would put it before the guide to the same task.
    if (url.startsWith("/manual/commands#")) score -= 2 * terms.length;

    return { score, missing: scores.filter((points) => !points).length };
  }

  /** Returns the text around the phrase, or else around the first word that it contains. */
  function excerpt(text, { phrase, terms, any }) {
    const positions = [text.toLowerCase().indexOf(phrase), ...terms.map(({ own }) => text.search(own)), text.search(any)];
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

  function result({ url, title, text }, query) {
    const parts = excerpt(text, query).split(query.any);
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

    const query = parse(input.value);
    if (!query.phrase || document.activeElement !== input) return show("");

    // If no passage has all terms, show those that lack one.
    const ranked = passages.map((passage) => ({ ...passage, ...rank(passage, query) }));
    const allowed = ranked.some(({ missing }) => !missing) ? 0 : Math.min(1, query.terms.length - 1);
    const found = ranked.filter(({ missing }) => missing <= allowed).sort((a, b) => b.score - a.score);

    const items = found.slice(0, RESULTS_MAX).map((passage) => result(passage, query));
    const shown = found.length > items.length ? `${items.length} of ` : "";
    const kind = allowed && found.length ? "partial result" : "result";
    show(`${shown}${found.length || "No"} ${kind}${found.length === 1 ? "" : "s"}`, items);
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
