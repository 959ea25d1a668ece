// Drafts stay in the browser until they are sent or discarded, or their writer signs out.
//
// A draft has the values of its form's fields, and `isPosted`: Send was pressed for exactly this text, and no answer
// has settled it. Its nonce identifies it, and its key is the URL of its form. Only a node knows whether it was sent.
// It is asked about each draft with `wasPosted`: Send was pressed for this version or an earlier one.
const WRITE_PATH = "/inbox/write";

const drafts = {
  // A browser may refuse its storage. Then the form works without drafts.
  stored(writer) { try { return JSON.parse(localStorage.getItem(`drafts of ${writer}`)) ?? {}; } catch { return {}; } },
  change(writer, how) {
    const all = this.stored(writer);
    how(all);
    try { localStorage.setItem(`drafts of ${writer}`, JSON.stringify(all)); } catch { /* as above */ }
  },
  forget(writer) { try { localStorage.removeItem(`drafts of ${writer}`); } catch { /* as above */ } },
  // Each draft with its URL. The storage also has the writer's name.
  of(writer) { return Object.entries(this.stored(writer)).filter(([url]) => url.startsWith(WRITE_PATH)); },
  discard(writer, nonce) {
    this.change(writer, (all) => { for (const url in all) if (all[url].nonce === nonce) delete all[url]; });
  },
};

function draftUrl(origin, nonce, writer) {
  const url = new URL(origin || WRITE_PATH, location.href);
  url.searchParams.set("draft", nonce);
  url.searchParams.set("as", writer);
  return url.pathname + url.search;
}

function discardButton(discard) {
  return Object.assign(element("button", { type: "button", class: "plain" }, "Discard draft"), { onclick: discard });
}

async function wasSent(writer, nonce) {
  const page = await fetch(draftUrl(WRITE_PATH, nonce, writer)).then((answer) => answer.text()).catch(() => "");
  return parsed(page).querySelector("#already-sent") !== null;
}

// Tells drafts with the same subject apart. A draft of release 0.6.0 has no time.
function draftDetails({ to, savedAt, text }) {
  const start = text?.trim().split("\n", 1)[0].replace(/^(.{60}).+/u, "$1…");
  const parts = [to && `To ${to}`, savedAt && TIME_STYLES.minute(timeParts(new Date(savedAt))), start];
  return element("span", { class: "hint" }, parts.filter(Boolean).join(" · "));
}

// A draft that the node calls sent is not deleted unasked, because the sent version may be an earlier one.
async function offerDraft(place, writer, [url, draft]) {
  const { nonce, subject, isPosted, wasPosted } = draft;
  const says = (state) => `${state}: ${subject || "(no subject)"}`;
  const words = element("span", {}, says(isPosted ? "Sending was not confirmed" : "Not sent yet"));
  const link = element("a", { href: draftUrl(url, nonce, writer) }, "Continue writing");
  const discard = () => { drafts.discard(writer, nonce); notice.remove(); };
  const about = element("p", {}, words, element("br", {}), draftDetails(draft));
  const notice = element("div", { class: "notice plain" }, about, link, discardButton(discard));
  place.append(notice);
  if (!wasPosted || !await wasSent(writer, nonce)) return;
  words.textContent = says(isPosted ? "Already sent" : "Sent without your last changes");
  link.textContent = "Open the draft";
}

function keepDraft(form) {
  const { writer, answer } = form.dataset;
  const { origin, nonce, references, text, name } = form.elements;
  const kept = [...form.elements].filter((it) => /^(from|name|to|cc|bcc|subject|text|along\d+)$/.test(it.name));
  const property = (field) => (field.type === "checkbox" ? "checked" : "value");
  // The form of a sent draft has a new nonce. The draft takes it when it is sent as a new message.
  let id = form.dataset.draft;
  const all = drafts.of(writer);
  const [, draft] = all.find(([, it]) => it.nonce === id) ?? [];
  const sent = form.querySelector("#already-sent");
  let wasPosted = Boolean(draft?.wasPosted || sent);
  const save = (isPosted) => {
    wasPosted ||= isPosted;
    const url = draftUrl(origin.value, id, writer);
    const values = Object.fromEntries(kept.map((it) => [it.name, it[property(it)]]));
    drafts.change(writer, (stored) => {
      for (const key in stored) if ([id, form.dataset.draft].includes(stored[key].nonce)) delete stored[key];
      stored[url] = { ...values, references: references.value, nonce: id, isPosted, wasPosted, savedAt: Date.now() };
      stored.name = name.value;
    });
    if (url !== location.pathname + location.search) history.replaceState(history.state, "", url);
  };
  const restore = () => {
    for (const field of kept) if (field.name in draft) field[property(field)] = draft[field.name];
    // The answered message may be gone.
    references.value ||= draft.references ?? "";
    form.querySelector("details").open ||= Boolean(draft.cc || draft.bcc);
    const discard = discardButton(() => { drafts.discard(writer, id); location.replace(document.querySelector(".back a").href); });
    if (sent) {
      for (const part of form.querySelectorAll(".heading button, #later-changes, #draft-fields")) part.hidden = false;
      sent.append(discard);
      return;
    }
    const state = draft.isPosted ? "Sending this draft was not confirmed. Press Send again: it will not go out twice." : "This is your unsent draft.";
    const words = element("p", {}, `${state} Choose its files again, if it had any.`);
    form.querySelector(".heading").after(element("div", { class: "notice plain" }, words, discard));
  };

  if (answer) {
    save(answer === "unconfirmed");
  } else if (draft) {
    restore();
  } else {
    name.value = drafts.stored(writer).name || name.value;
    // Only the line above the quotation is ours.
    text.value = text.value.replace(/^\s*(On |-+ Forwarded message -+\nFrom: .*\nDate: ).*/, (line) => line.replace(UTC_TIME, localTime));
    // The person may have begun to answer the same message before.
    const earlier = all.filter(([url]) => origin.value.includes("?") && url.startsWith(origin.value));
    for (const entry of earlier) offerDraft(document.getElementById("earlier-drafts"), writer, entry);
  }
  // An answer begins above the quoted text.
  text.setSelectionRange(0, 0);
  text.scrollTop = 0;
  form.addEventListener("input", () => save(false));
  form.addEventListener("submit", () => {
    id = nonce.value;
    save(true);
    // Back may show the page as it was, but the draft may be sent by then.
    addEventListener("pageshow", (event) => { if (event.persisted) location.reload(); });
  });
}
for (const form of document.querySelectorAll("form[data-writer]")) keepDraft(form);

for (const place of document.querySelectorAll("[data-drafts]")) {
  const [writer, sent] = [place.dataset.drafts, document.querySelector("[data-sent]")?.dataset.sent];
  const show = () => {
    place.replaceChildren();
    for (const entry of drafts.of(writer)) offerDraft(place, writer, entry);
  };
  // Another tab may have changed the draft since.
  if (drafts.of(writer).some(([, it]) => it.nonce === sent && it.isPosted !== false)) drafts.discard(writer, sent);
  show();
  addEventListener("pageshow", (event) => { if (event.persisted) show(); });
}

// After a sign-out, the other tabs must not show the writer's drafts or save them again.
const SIGN_OUTS = "inbox sign-outs";
for (const page of document.querySelectorAll("[data-signed-out]")) {
  drafts.forget(page.dataset.signedOut);
  new BroadcastChannel(SIGN_OUTS).postMessage(page.dataset.signedOut);
}
for (const place of document.querySelectorAll("form[data-writer], [data-drafts]")) {
  const writer = place.dataset.writer ?? place.dataset.drafts;
  new BroadcastChannel(SIGN_OUTS).onmessage = ({ data }) => {
    if (data === writer) location.replace(`/inbox?as=${encodeURIComponent(writer)}`);
  };
}
