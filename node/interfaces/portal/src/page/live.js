// What pages do with scripts. Every page works without them.
"use strict";

// Screen readers read this aloud.
function announce(text) {
  document.getElementById("news").textContent = text;
}

function parsed(html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  showLocalTimes(template.content);
  return template.content;
}

// Updates the overview of a domain while it is open.
function keepLive(summary) {
  const [rules, state] = ["rules", "live-state"].map((id) => document.getElementById(id));
  const headline = () => summary.querySelector(".headline");
  const source = new EventSource(summary.dataset.live);
  source.addEventListener("picture", (event) => {
    const [first, second] = event.data.split("<!-- says -->");
    const topic = headline().dataset.topic;
    updateChildren(summary, parsed(first));
    updateChildren(rules, parsed(second));
    const text = headline().textContent.trim();
    const title = `${text} · ${document.title.split(" · ").pop()}`;
    if (document.title !== title) document.title = title;
    // A number that counts up is no news.
    if (headline().dataset.topic !== topic) announce(text);
  });
  const show = (isStale, text) => {
    // A colour that may be outdated is not shown.
    summary.classList.toggle("stale", isStale);
    state.classList.toggle("lost", isStale);
    state.textContent = text;
  };
  source.addEventListener("open", () => show(false, "This page is live."));
  // The browser connects again by itself, possibly to another node.
  source.addEventListener("error", () => show(true, source.readyState === EventSource.CLOSED
    ? "This page is no longer live. Reload it, and sign in again if asked."
    : "Not live: connecting again …"));
}
for (const summary of document.querySelectorAll("[data-live]")) keepLive(summary);

// Copies the text in `data-copy`.
for (const button of document.querySelectorAll("button[data-copy]")) {
  const label = button.textContent;
  button.hidden = !navigator.clipboard;
  button.addEventListener("click", async () => {
    const result = await navigator.clipboard.writeText(button.dataset.copy).then(() => "Copied", () => "Not copied");
    button.textContent = result;
    announce(result);
    setTimeout(() => { button.textContent = label; announce(""); }, 3000);
  });
}

// Ticks all rows of its form, and shows whether they are.
for (const all of document.querySelectorAll("input[data-select-all]")) {
  const boxes = [...all.form.querySelectorAll("input[type=checkbox][name=id]:enabled")];
  all.hidden = false;
  all.form.addEventListener("change", (event) => {
    if (event.target === all) for (const box of boxes) box.checked = all.checked;
    const ticked = boxes.filter((box) => box.checked).length;
    all.checked = ticked > 0 && ticked === boxes.length;
    all.indeterminate = ticked > 0 && ticked < boxes.length;
  });
}

// Checks the size of a file before the browser sends it.
for (const input of document.querySelectorAll("input[data-max]")) {
  input.addEventListener("change", () => {
    const isTooLarge = [...input.files].some((file) => file.size > Number(input.dataset.max));
    input.setCustomValidity(isTooLarge ? "The file is too large. Save only the column with the addresses." : "");
    input.reportValidity();
  });
}

for (const button of document.querySelectorAll("button[data-back]")) {
  button.hidden = false;
  button.addEventListener("click", () => history.back());
}

// A sign-in link needs no click, unless it has just failed.
if (!document.getElementById("outcome")) document.querySelector("form[data-submit]")?.submit();
