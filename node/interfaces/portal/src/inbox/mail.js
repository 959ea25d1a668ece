// Checks the size of attachments before the browser sends them, so that the text is not lost.
for (const input of document.querySelectorAll("input[data-total]")) {
  input.addEventListener("change", () => {
    const total = [...input.files].reduce((sum, file) => sum + file.size, 0);
    input.setCustomValidity(total > Number(input.dataset.total) ? "These files are too large for one message." : "");
    input.reportValidity();
  });
}
for (const button of document.querySelectorAll("button[data-print]")) {
  button.hidden = false;
  button.addEventListener("click", () => print());
}

// Makes the frame of an HTML message as high as its content, and shrinks content that is wider.
function fit(frame) {
  const { documentElement: root, body } = frame.contentDocument;
  const scrolled = scrollY;
  [body.style.zoom, frame.style.height] = ["", "1px"];
  if (root.scrollWidth > frame.clientWidth) body.style.zoom = Math.max(0.4, frame.clientWidth / root.scrollWidth);
  frame.style.height = `${Math.min(root.scrollHeight + 18, 60000)}px`;
  scrollTo(0, scrolled);
}

// Letters may have stood on a picture that is not loaded. Then they get a colour that shows on their ground.
function keepReadable({ contentDocument: page, contentWindow: view }) {
  const lightness = (colour) => {
    const [red, green, blue, cover = 1] = colour.match(/[\d.]+/g)?.map(Number) ?? [];
    return cover < 0.5 ? null : 0.3 * red + 0.59 * green + 0.11 * blue;
  };
  const grounds = new Map([[null, 255]]);
  for (const element of [page.documentElement, page.body, ...page.body.querySelectorAll("*")].slice(0, 20000)) {
    const style = view.getComputedStyle(element);
    // Nothing is known of a gradient.
    const ground = style.backgroundImage.includes("gradient") ? NaN : lightness(style.backgroundColor) ?? grounds.get(element.parentElement);
    grounds.set(element, ground);
    const hasText = [...element.childNodes].some((node) => node.nodeType === Node.TEXT_NODE && node.data.trim());
    if (hasText && Math.abs((lightness(style.color) ?? ground) - ground) < 45) {
      element.style.setProperty("color", ground < 128 ? "#fff" : "#1a1a1a", "important");
    }
  }
}

for (const frame of document.querySelectorAll(".message iframe")) {
  let width = 0;
  const show = () => {
    if (!frame.contentDocument?.body?.hasChildNodes()) return;
    keepReadable(frame);
    fit(frame);
    width = frame.clientWidth;
  };
  frame.addEventListener("load", show);
  if (frame.contentDocument?.readyState === "complete") show();
  addEventListener("resize", () => { if (frame.clientWidth !== width) show(); });
}

// An open inbox shows new mail by itself.
const LIST_EVERY_MS = 20000;
for (const list of document.querySelectorAll("[data-fresh]")) {
  const state = document.getElementById("list-state");
  const refresh = async () => {
    const answer = await fetch(location.href).catch(() => null);
    const page = parsed(answer?.ok ? await answer.text() : "");
    const fresh = page.querySelector("[data-fresh]");
    state.classList.toggle("lost", !fresh);
    state.textContent = fresh ? "" : answer?.redirected ? "You are signed out. Reload this page." : "No connection. New mail may be missing from this list.";
    if (!fresh) return;
    const rows = list.querySelectorAll("tr.unread").length;
    updateChildren(list, fresh);
    document.title = page.querySelector("title").textContent;
    if (list.querySelectorAll("tr.unread").length > rows) announce("New mail");
  };
  // A tab in the background counts new mail in its title too. The browser slows its timer down.
  setInterval(refresh, LIST_EVERY_MS);
  document.addEventListener("visibilitychange", () => { if (!document.hidden) refresh(); });
  addEventListener("pageshow", (event) => { if (event.persisted) refresh(); });
}

// Suggests colleagues and proven senders for the last recipient in To, Cc and Bcc.
const SUGGESTIONS_MAX = 6;
const wordsOf = (text) => text.toLowerCase().normalize("NFD").replace(/[\u0300-\u036f]/g, "").match(/[\p{L}\p{M}\p{N}]+/gu) ?? [];

async function fetchContacts(url) {
  const { colleagues, senders } = await (await fetch(url)).json();
  const contact = (note) => (text) => ({ text, note, words: wordsOf(text), names: wordsOf(text.slice(0, text.lastIndexOf("@"))) });
  return [...colleagues.map(contact("Your company")), ...senders.map(contact("Has written to you"))];
}

// Where the last recipient begins. A comma in a quoted name separates nothing.
function startOfLast(typed) {
  const separator = [...typed.matchAll(/"(?:\\.|[^"\\])*"?|[,;]/g)].findLast(([token]) => !token.startsWith('"'));
  return separator ? separator.index + 1 : 0;
}

function element(name, attributes, ...children) {
  const made = document.createElement(name);
  for (const pair of Object.entries(attributes)) made.setAttribute(...pair);
  made.append(...children);
  return made;
}

function suggestAddresses(input, contacts) {
  const list = element("ul", { id: `${input.name}-suggestions`, class: "suggestions", role: "listbox", "aria-label": "Addresses" });
  const [label, box] = [input.closest("label"), element("div", { class: "suggesting" })];
  label.replaceWith(box);
  box.append(label, list);
  for (const pair of Object.entries({ role: "combobox", "aria-autocomplete": "list", "aria-controls": list.id })) input.setAttribute(...pair);
  let [found, active] = [[], -1];
  const choose = (contact) => {
    input.value = `${input.value.slice(0, startOfLast(input.value))} ${contact.text}, `.trimStart();
    input.scrollLeft = input.scrollWidth;
    input.dispatchEvent(new Event("input", { bubbles: true }));
  };
  const option = (contact, index) => {
    const item = element("li", { id: `${list.id}-${index}`, role: "option", "aria-selected": index === active }, element("bdi", {}, contact.text), element("small", {}, contact.note));
    item.addEventListener("click", () => choose(contact));
    return item;
  };
  const show = (matches, index = -1) => {
    [found, active] = [matches, index];
    list.replaceChildren(...found.map(option));
    list.hidden = found.length === 0;
    input.setAttribute("aria-expanded", !list.hidden);
    if (found[active]) input.setAttribute("aria-activedescendant", list.children[active].id);
    else input.removeAttribute("aria-activedescendant");
  };
  show([]);
  input.addEventListener("input", async () => {
    const all = await contacts();
    const typed = input.value.slice(startOfLast(input.value));
    const wanted = wordsOf(typed);
    const fits = (words) => wanted.every((start) => words.some((word) => word.startsWith(start)));
    const matches = all.filter(({ text, words }) => fits(words) && !input.value.includes(text));
    // All colleagues share a domain, so a match in the name comes first.
    matches.sort((one, other) => fits(other.names) - fits(one.names));
    const isTyping = document.activeElement === input && wanted.length > 0 && !typed.includes(">");
    // Enter takes the first suggestion for a name. It never replaces an address with a similar one.
    show(isTyping ? matches.slice(0, SUGGESTIONS_MAX) : [], typed.includes("@") ? -1 : 0);
  });
  input.addEventListener("keydown", (event) => {
    if (list.hidden || event.isComposing) return;
    if (event.key === "ArrowDown") show(found, (active + 1) % found.length);
    else if (event.key === "ArrowUp") show(found, (active > 0 ? active : found.length) - 1);
    else if (event.key === "Enter" && found[active]) choose(found[active]);
    else if (event.key === "Escape" || event.key === "Enter") show([]);
    else return;
    event.preventDefault();
  });
  input.addEventListener("blur", () => show([]));
  // The field keeps the focus while a suggestion is pressed.
  list.addEventListener("mousedown", (event) => event.preventDefault());
}

// A field shows one line. A list that is longer than that is repeated below it, so that no recipient is out of sight.
function showWholeList(input) {
  const whole = element("span", { class: "hint whole-list", "aria-hidden": true });
  const show = () => {
    if (input.scrollWidth > input.clientWidth) input.after(whole);
    else whole.remove();
    whole.textContent = input.value;
  };
  input.addEventListener("input", show);
  new ResizeObserver(show).observe(input);
}

for (const form of document.querySelectorAll("form[data-addresses]")) {
  let book;
  // Without the book, the server still completes names when the form is sent.
  const contacts = () => (book ??= fetchContacts(form.dataset.addresses).catch(() => {
    setTimeout(() => { book = undefined; }, 10000);
    return [];
  }));
  for (const name of ["to", "cc", "bcc"]) {
    suggestAddresses(form.elements[name], contacts);
    showWholeList(form.elements[name]);
  }
}
