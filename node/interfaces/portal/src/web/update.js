// Changes a page that is open into its next version.
"use strict";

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

// Makes the content of `old` that of `fresh`. Elements that are in both stay in place, with their focus and input.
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
