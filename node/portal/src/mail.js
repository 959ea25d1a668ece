// Times of mail are shown in the browser's time zone.
for (const time of document.querySelectorAll(".letters time, .message time")) {
  const at = new Date(time.dateTime);
  const isToday = at.toDateString() === new Date().toDateString();
  const short = isToday ? { timeStyle: "short" } : { month: "short", day: "numeric" };
  time.textContent = at.toLocaleString([], "short" in time.dataset ? short : { dateStyle: "medium", timeStyle: "short" });
}
// Checks the size of attachments before the browser sends them, so that the text is not lost.
for (const input of document.querySelectorAll("input[data-total]")) {
  input.addEventListener("change", () => {
    const total = [...input.files].reduce((sum, file) => sum + file.size, 0);
    input.setCustomValidity(total > Number(input.dataset.total) ? "These files are too large for one message." : "");
    input.reportValidity();
  });
}
// An answer begins above the quoted text.
document.querySelector(".write textarea")?.setSelectionRange(0, 0);
for (const button of document.querySelectorAll("button[data-print]")) {
  button.hidden = false;
  button.addEventListener("click", () => print());
}
