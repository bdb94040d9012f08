// Keeps the page current, and says so when that fails. The page is complete without this script.
"use strict";
const POLL_S = 15;
const main = document.querySelector("main");
const byId = (id) => document.getElementById(id);
const served = new Map([...main.children].map((part) => [part.id, part.innerHTML]));
const local = new Intl.DateTimeFormat(undefined, {
  month: "short", day: "numeric", hour: "numeric", minute: "2-digit", timeZoneName: "short",
});
// The server's clock minus the visitor's, which may be wrong.
let offsetMs = 0;
let headline = main.querySelector("h2").textContent;
let query = "";

function enhance() {
  for (const time of main.querySelectorAll("time:not([title])")) {
    const at = new Date(time.dateTime);
    const day = new Date(at - at.getTimezoneOffset() * 60000).toISOString().slice(0, 10);
    // The bars have the days of the page's zone. Where the visitor's day is another, an outage shows both.
    const hasOtherDay = time.closest("#past, .outages") && !time.textContent.startsWith(day);
    time.title = time.textContent;
    time.textContent = hasOtherDay ? `${time.title} (${local.format(at)})` : local.format(at);
  }
  if (!byId("search")) return;
  Object.assign(byId("search"), { hidden: false, value: query });
  const fits = (name) => name?.textContent.toLowerCase().includes(query.trim().toLowerCase());
  for (const group of main.querySelectorAll(".group")) {
    const rows = [...group.querySelectorAll("li")];
    const isWanted = fits(group.querySelector("h2"));
    for (const row of rows) row.hidden = !isWanted && !fits(row.querySelector("h3"));
    group.hidden = rows.every((row) => row.hidden);
  }
  byId("no-match").hidden = !!main.querySelector(".group:not([hidden])");
}

function checkAge() {
  const isStale = Date.now() + offsetMs - Date.parse(main.dataset.at) > main.dataset.staleAfter * 1000;
  main.classList.toggle("stale", isStale);
  byId("stale").hidden = !isStale;
  const shown = main.querySelector(isStale ? "#stale h2" : "h2").textContent;
  if (shown !== headline) byId("announce").textContent = headline = shown;
}

// Only parts that changed are replaced, so that focus and selection survive.
function show(next) {
  const wasSearching = document.activeElement === byId("search");
  for (const part of [...next.children]) {
    if (served.get(part.id) === part.innerHTML) continue;
    served.set(part.id, part.innerHTML);
    const lists = part.querySelectorAll("details");
    byId(part.id).querySelectorAll("details").forEach((old, at) => lists[at]?.toggleAttribute("open", old.open));
    byId(part.id).replaceWith(part);
  }
  Object.assign(main.dataset, next.dataset);
  enhance();
  if (wasSearching) byId("search")?.focus({ preventScroll: true });
}

async function refresh() {
  if (document.hidden || location.protocol === "file:") return;
  try {
    const answer = await fetch(location.pathname, { cache: "no-cache", signal: AbortSignal.timeout(10000) });
    const next = new DOMParser().parseFromString(await answer.text(), "text/html").querySelector("main[data-at]");
    if (!answer.ok || !next) return;
    // A cache that repeats an old Date adds Age.
    const sentMs = Date.parse(answer.headers.get("Date")) + 1000 * answer.headers.get("Age");
    if (sentMs) offsetMs = sentMs - Date.now();
    show(next);
    checkAge();
  } catch {
    // The data grows old, which checkAge shows.
  }
}

// Touch screens do not show the titles in an SVG.
function showTip(event) {
  const tip = byId("tip");
  const day = event.target.closest(".bar path");
  const title = day?.querySelector("title");
  if (title) day.dataset.tip = day.removeChild(title).textContent;
  tip.hidden = !day?.dataset.tip;
  if (tip.hidden) return;
  tip.textContent = day.dataset.tip;
  const rightmost = document.documentElement.clientWidth - tip.offsetWidth - 8;
  tip.style.left = `${Math.max(8, Math.min(event.pageX - tip.offsetWidth / 2, rightmost))}px`;
  tip.style.top = `${scrollY + day.getBoundingClientRect().top - tip.offsetHeight - 6}px`;
}

main.addEventListener("input", (event) => {
  query = event.target.value;
  enhance();
});
document.addEventListener("pointermove", showTip);
document.addEventListener("pointerdown", showTip);
document.addEventListener("visibilitychange", refresh);
enhance();
checkAge();
if (main.classList.contains("stale")) refresh();
setInterval(checkAge, 1000);
setInterval(refresh, 1000 * Math.min(POLL_S, main.dataset.staleAfter / 3));
