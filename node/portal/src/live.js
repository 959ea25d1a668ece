// Updates the overview of a domain while the page is open. Without scripts, the page shows the state of when it was
// loaded.
"use strict";
(() => {
  const summary = document.getElementById("summary");
  if (!summary || !window.EventSource) return;
  const state = document.getElementById("live-state");
  const say = (text) => { if (state) state.textContent = text; };
  const source = new EventSource(summary.dataset.live);
  const news = document.getElementById("news");
  const rules = document.getElementById("rules");
  source.addEventListener("picture", (event) => {
    const [first, second] = event.data.split("<!-- says -->");
    // Parts that are the same stay, so that their buttons keep the focus.
    const fresh = document.createElement("template");
    fresh.innerHTML = first;
    const [parts, old] = [[...fresh.content.children], [...summary.children]];
    if (parts.length !== old.length) summary.replaceChildren(...parts);
    else parts.forEach((part, at) => { if (!part.isEqualNode(old[at])) old[at].replaceWith(part); });
    if (rules && second) rules.innerHTML = second;
    const headline = summary.querySelector(".headline").textContent.trim();
    const domain = document.title.split(" · ").pop();
    document.title = headline + " · " + domain;
    // Screen readers read this aloud when it changes.
    if (news && news.textContent !== headline) news.textContent = headline;
  });
  // A colour that may be outdated is not shown.
  for (const kind of ["open", "error"]) source.addEventListener(kind, () => summary.classList.toggle("stale", kind === "error"));
  source.addEventListener("open", () => say("This page is live."));
  // The browser connects again by itself, possibly to another node.
  source.addEventListener("error", () => say(source.readyState === EventSource.CLOSED
    ? "This page is no longer live. Reload it, and sign in again if asked."
    : "Not live: connecting again …"));
})();
// Checks the size of a file before the browser sends it.
for (const input of document.querySelectorAll("input[data-max]")) {
  input.addEventListener("change", () => {
    const isTooLarge = [...input.files].some((file) => file.size > Number(input.dataset.max));
    input.setCustomValidity(isTooLarge ? "The file is too large. Save only the column with the addresses." : "");
    input.reportValidity();
  });
}
// A sign-in link needs no click.
document.querySelector("form[data-submit]")?.submit();
