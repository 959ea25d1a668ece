// Keeps a page with an element `live` up to date: all its parts that have `data-live`.
"use strict";
(() => {
  const PAUSE_MS = 4000;
  const ANSWER_MS_MAX = 20000;
  // The pause is at least so many times as long as the node needs for the page.
  const SHARE = 4;
  if (!document.getElementById("live")) return;
  const toggle = document.getElementById("pause");
  const warning = document.getElementById("stale");
  let isPaused = false;

  // The headline that says what state the node, the domain or the drill is in.
  const state = (page) => page.querySelector("#live .banner h2")?.textContent;

  // Returns why the page is out of date, or nothing.
  const refresh = async () => {
    const answer = await fetch(location.href, { signal: AbortSignal.timeout(ANSWER_MS_MAX) });
    if (answer.redirected) return "Your session has ended. Reload the page, and sign in again.";
    if (!answer.ok) return "This page is out of date: the node cannot render it now. Reload it to see why.";
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    showLocalTimes(page);
    if (state(page) !== state(document)) dropConfirmation();
    for (const old of document.querySelectorAll("[data-live]")) {
      const fresh = page.getElementById(old.id);
      if (fresh) update(old, fresh);
    }
    return "";
  };

  const keep = async () => {
    const began = performance.now();
    if (!isPaused && !document.hidden) {
      const why = await refresh().catch(() => "This page is out of date: the node does not answer.");
      if (warning.textContent !== why) warning.textContent = why;
      // A colour that may be out of date is not shown.
      document.body.classList.toggle("stale", why !== "");
    }
    setTimeout(keep, Math.min(Math.max(PAUSE_MS, (performance.now() - began) * SHARE), ANSWER_MS_MAX));
  };

  toggle.hidden = false;
  toggle.addEventListener("click", () => {
    isPaused = !isPaused;
    toggle.textContent = isPaused ? "Resume updates" : "Pause updates";
  });
  setTimeout(keep, PAUSE_MS);
})();
