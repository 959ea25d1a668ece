// What pages do with scripts. Every page works without them.
"use strict";

// Screen readers read this aloud.
function announce(text) {
  document.getElementById("news").textContent = text;
}

// The children of a node, each under a key that names it in the next version of the page too.
function childrenByKey(parent) {
  const [children, seen] = [new Map(), new Map()];
  for (const node of parent.childNodes) {
    const marks = ["id", "href", "action", "data-key"].map((name) => node.getAttribute?.(name));
    const kind = [node.nodeName, ...marks].join(" ");
    seen.set(kind, (seen.get(kind) ?? 0) + 1);
    children.set(`${kind} ${seen.get(kind)}`, node);
  }
  return children;
}

// Makes the content of `old` that of `fresh`. Elements that are in both stay in place, and so keep the focus.
function updateChildren(old, fresh) {
  const [present, wanted] = [childrenByKey(old), childrenByKey(fresh)];
  for (const [key, node] of present) if (!wanted.has(key)) node.remove();
  let next = old.firstChild;
  for (const [key, node] of wanted) {
    const kept = present.get(key);
    if (!kept) { old.insertBefore(node, next); continue; }
    // Text that is in the way moves instead, because an element that moves loses the focus.
    while (kept instanceof Element && next !== kept && !(next instanceof Element)) next = next.nextSibling;
    if (kept === next) next = next.nextSibling;
    else old.insertBefore(kept, next);
    update(kept, node);
  }
}

function update(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  if (!(old instanceof Element)) { old.nodeValue = fresh.nodeValue; return; }
  // Whether details are open is the reader's choice.
  for (const name of old.getAttributeNames()) if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  updateChildren(old, fresh);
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
