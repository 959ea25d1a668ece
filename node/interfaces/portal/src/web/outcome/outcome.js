// Keeps the result of a form from being repeated or from growing old. The pages work without it.
"use strict";

// Hides the confirmation of the last form. An error stays. The space stays too, so that no button moves during a click.
function dropConfirmation() {
  document.querySelector("#outcome[role=status]")?.style.setProperty("visibility", "hidden");
}

(() => {
  const LIVE_PAGE_MS = 10000;
  // This turns the answer to a POST into an ordinary entry of the history, so reload and Back send nothing again.
  const page = document.getElementById("outcome")?.dataset.page ?? location.href;
  history.replaceState(history.state, "", page);
  // The browser may keep the page for Back.
  addEventListener("pagehide", dropConfirmation);
  // A page that updates itself may soon contradict the confirmation.
  if (document.querySelector("#live, [data-live]:not(#updated)")) setTimeout(dropConfirmation, LIVE_PAGE_MS);
})();
