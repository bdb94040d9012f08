// Keeps the page current: on an event it fetches the page's HTML again and changes what differs.
// Everything it inserts was rendered and escaped by the server. Without it the page reloads itself.
"use strict";
(() => {
  const byId = (id) => document.getElementById(id);
  const live = byId("live");

  // Times. The server writes UTC, and marks with `data-local` what to show in the browser's zone.

  const two = (number) => String(number).padStart(2, "0");
  const zones = new Intl.DateTimeFormat(undefined, { timeZoneName: "short" });
  const zoneOf = (at) => zones.formatToParts(at).find((part) => part.type === "timeZoneName").value;

  function localTime(at, pattern = "%Y-%m-%d %H:%M:%S") {
    const parts = {
      Y: at.getFullYear(), m: at.getMonth() + 1, d: at.getDate(),
      H: at.getHours(), M: at.getMinutes(), S: at.getSeconds(),
    };
    return `${pattern.replace(/%(.)/g, (_, letter) => two(parts[letter]))} ${zoneOf(at)}`;
  }

  // Recorded sentences have their times as text: "until 19:31 UTC (20:31 Europe/Berlin)".
  const IN_TEXT = /(?:(\d{4}-\d\d-\d\d) |(?<=until |back by ))(\d\d:\d\d(:\d\d)?) UTC(?: \([\d :-]{5,16} [\w/+-]+\))?/;
  const HAS_ZONE = /T.*(Z|[+-]\d\d:\d\d)$/;
  const DAY_MS = 86400000;

  function markTime(node) {
    const found = IN_TEXT.exec(node.data);
    if (!found || node.parentElement.closest("time, svg, pre, code, textarea, option, .editor")) return;
    const [text, day, clock, seconds] = found;
    // A time without a date is within a day after the sentence was written, rounded down to the minute.
    const from = new Date(new Date(node.parentElement.closest("[data-written]")?.dataset.written ?? Date.now()) - 60000);
    const at = new Date(`${day ?? from.toISOString().slice(0, 10)}T${clock}Z`);
    if (Number.isNaN(+at)) return;
    const time = document.createElement("time");
    time.dateTime = new Date(+at + (!day && at < from ? DAY_MS : 0)).toISOString();
    time.dataset.local = `${day ? "%Y-%m-%d " : ""}%H:%M${seconds ? ":%S" : ""}`;
    time.textContent = text;
    node.after(time, node.data.slice(found.index + text.length));
    node.data = node.data.slice(0, found.index);
  }

  function localize(root) {
    const texts = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
    while (texts.nextNode()) markTime(texts.currentNode);
    for (const time of root.querySelectorAll("time")) {
      const at = new Date(time.dateTime);
      if (time.dataset.local) {
        time.title = time.textContent;
        time.textContent = localTime(at, time.dataset.local);
      } else time.title = localTime(at);
    }
    for (const title of root.querySelectorAll("svg title")) {
      if (!title.textContent.includes(" UTC")) continue;
      title.textContent = title.textContent.replace(
        /^([\d-]{10}) (\d\d:\d\d) UTC/, (_, day, time) => localTime(new Date(`${day}T${time}Z`), "%Y-%m-%d %H:%M"));
    }
    for (const zone of root.querySelectorAll("[data-zone]")) zone.textContent = zones.resolvedOptions().timeZone;
    for (const input of root.querySelectorAll("[data-local-input]")) {
      if (!HAS_ZONE.test(input.dataset.localInput)) continue;
      input.defaultValue = localTime(new Date(input.dataset.localInput), "%Y-%m-%dT%H:%M").split(" ")[0];
    }
    for (const input of root.querySelectorAll("[data-own-zone]")) scheduleInOwnZone(input);
  }

  // A schedule that is filled in from a start must name the day and the time that this zone has then.
  function scheduleInOwnZone(input) {
    input.defaultValue = zones.resolvedOptions().timeZone;
    if (!HAS_ZONE.test(input.dataset.ownZone)) return;
    const start = new Date(input.dataset.ownZone);
    const { at, days, month_day: monthDay } = input.form.elements;
    at.defaultValue = `${two(start.getHours())}:${two(start.getMinutes())}`;
    days.forEach((day, index) => { day.defaultChecked = index === (start.getDay() + 6) % 7; });
    monthDay.value = start.getDate();
  }

  document.documentElement.classList.add("scripted");
  localize(live);
  live.addEventListener("formdata", ({ target, formData }) => {
    for (const input of target.querySelectorAll("[data-local-input]")) {
      if (!input.value) continue;
      // In the hour that autumn repeats, the field does not tell which of the two times it shows.
      if (input.value === input.defaultValue && HAS_ZONE.test(input.dataset.localInput)) {
        formData.set(input.name, input.dataset.localInput);
        continue;
      }
      const east = -new Date(input.value).getTimezoneOffset();
      const offset = `${east < 0 ? "-" : "+"}${two(Math.floor(Math.abs(east) / 60))}:${two(Math.abs(east) % 60)}`;
      formData.set(input.name, input.value + offset);
    }
  }, true);

  const suggestion = byId("browser-zone");
  if (suggestion) {
    suggestion.value = zones.resolvedOptions().timeZone;
    suggestion.hidden = suggestion.value === byId("timezone").value;
  }

  // The menu, and the buttons that copy and tick

  const menu = byId("menu");
  document.addEventListener("click", ({ target }) => { if (menu && !menu.contains(target)) menu.open = false; });
  document.addEventListener("keydown", ({ key }) => {
    if (key !== "Escape" || !menu?.open) return;
    menu.open = false;
    menu.firstElementChild.focus();
  });
  live.addEventListener("click", ({ target }) => {
    if (!target.dataset.copy) return;
    getSelection().selectAllChildren(byId(target.dataset.copy));
    // navigator.clipboard is not available on a page without TLS.
    if (document.execCommand("copy")) target.textContent = "Copied";
  });

  live.addEventListener("click", ({ target }) => {
    if (!("tickAll" in target.dataset)) return;
    const boxes = [...target.form.elements].filter((one) => one.type === "checkbox" && one.checkVisibility());
    const isTicked = !boxes.every((box) => box.checked);
    for (const box of boxes) box.checked = isTicked;
  });

  // A link to a section that has become a page of its own.
  const anchor = byId(location.hash.slice(1));
  if (anchor?.hasAttribute("data-moved")) location.replace(anchor.href);

  const state = byId("link-state");
  if (!live.dataset.source || !state) return;

  // Changing the page in place keeps focus, selection, typed text and a screen reader's position.

  const keyOf = (node) => `${node.nodeName}#${node.getAttribute?.("id") ?? ""}`;

  function morphChildren(old, fresh) {
    const unused = new Map();
    for (const node of old.childNodes) {
      if (!unused.has(keyOf(node))) unused.set(keyOf(node), []);
      unused.get(keyOf(node)).push(node);
    }
    const wanted = [...fresh.childNodes].map((node) => morph(unused.get(keyOf(node))?.shift(), node));
    for (const node of [...unused.values()].flat()) node.remove();
    // A node that is moved loses the focus, so the others move around that one.
    let next = null;
    for (const node of wanted.reverse()) {
      const isPlaced = node.parentNode === old && node.nextSibling === next;
      if (!isPlaced && !node.contains(document.activeElement)) old.insertBefore(node, next);
      next = node;
    }
  }

  function morph(old, fresh) {
    if (!old) return fresh;
    if (old.isEqualNode(fresh) || old.dataset?.touched) return old;
    if (old.nodeType !== Node.ELEMENT_NODE) {
      old.nodeValue = fresh.nodeValue;
      return old;
    }
    for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    if (old.matches("#filter option")) old.selected = fresh.defaultSelected;
    morphChildren(old, fresh);
    return old;
  }

  // What the user has opened or collapsed stays so in this tab.

  let opened = {};
  try { opened = JSON.parse(sessionStorage.opened ?? "{}"); } catch { /* storage is switched off */ }

  function reopen(root) {
    for (const details of root.querySelectorAll("details[id]")) details.open = opened[details.id] ?? details.open;
  }

  live.addEventListener("click", ({ target }) => {
    const details = target.closest("summary")?.parentElement;
    if (!details?.id) return;
    opened[details.id] = !details.open;
    try { sessionStorage.opened = JSON.stringify(opened); } catch { /* storage is switched off */ }
  });

  // Updates

  const AGE_MS = 10000;      // so that "2 min ago" stays true
  const SILENT_MS = 12000;   // the server sends something every 5 s
  const RETRY_MS = 1000;
  const GRACE_MS = 4000;     // a proxy has found another peer by then
  const START_MS = 200;
  const TYPING_MS = 150;
  let stream = null;
  let streamTimer = null;
  let lostTimer = null;
  let typingTimer = null;
  let isBusy = false;
  let isOutdated = false;
  let updatedAt = new Date();
  let title = document.title;
  let icon = byId("favicon").getAttribute("href");

  function showTab(text, href) {
    document.title = text;
    if (byId("favicon").getAttribute("href") !== href) byId("favicon").href = href;
  }

  function showState(text, isLost = false) {
    state.textContent = text;
    state.classList.toggle("lost", isLost);
    state.classList.toggle("waiting", text !== "live");
    live.classList.toggle("stale", isLost);
    byId("lost").hidden = !isLost;
  }

  function succeeded(isPaused) {
    clearTimeout(lostTimer);
    lostTimer = null;
    const isLive = stream?.readyState === EventSource.OPEN;
    showState(isPaused ? "paused while you edit" : isLive ? "live" : "updated every 10 s");
    showTab(title, icon);
  }

  function failed() {
    if (lostTimer !== null) return;
    showState("reconnecting");
    lostTimer = setTimeout(() => {
      byId("lost-since").textContent = localTime(updatedAt);
      for (const link of byId("lost").querySelectorAll("a")) link.search = location.search;
      showState("connection lost", true);
      showTab(`NOT UPDATED · ${title}`, `${live.dataset.static}blind.svg`);
    }, GRACE_MS);
  }

  // Returns false if the update would take away a preview, an error, or a form that is being filled in.
  function adopt(text) {
    const page = new DOMParser().parseFromString(text, "text/html");
    const fresh = page.getElementById("live");
    if (!fresh) throw new Error("not our page: a proxy has answered");
    const touched = [...live.querySelectorAll("form[data-touched]")];
    if (live.querySelector("[data-hold]") || touched.some((form) => !page.getElementById(form.getAttribute("id")))) return false;
    const headline = (root) => root.querySelector("[data-headline]")?.dataset.headline;
    if (headline(fresh) !== headline(live)) byId("announce").textContent = headline(fresh) ?? "";
    localize(fresh);
    reopen(fresh);
    morphChildren(live, fresh);
    // Behind a proxy, another peer may have answered.
    for (const id of ["where", "lost", "account", "menu-account"]) {
      if (page.getElementById(id)) morphChildren(byId(id), page.getElementById(id));
    }
    title = page.title;
    icon = page.getElementById("favicon").getAttribute("href");
    updatedAt = new Date();
    return true;
  }

  async function refresh() {
    if (isBusy) { isOutdated = true; return; }
    isBusy = true;
    try {
      const source = live.dataset.source;
      // Resolve against the origin, because fetch refuses a URL that contains credentials.
      const answer = await fetch(new URL(source, location.origin), {
        headers: { Accept: "text/html" }, cache: "no-store", signal: AbortSignal.timeout(8000),
      });
      if (answer.status === 401) { location.reload(); return; }
      if (!answer.ok && answer.status !== 404) throw new Error(String(answer.status));
      const text = await answer.text();
      if (source === live.dataset.source) succeeded(!adopt(text));
    } catch {
      if (lostTimer === null) setTimeout(refresh, RETRY_MS);
      failed();
    } finally {
      isBusy = false;
      if (isOutdated) { isOutdated = false; refresh(); }
    }
  }

  function stopListening() {
    clearTimeout(streamTimer);
    stream?.close();
  }

  // A hidden tab only polls: a browser has six connections to a host, and each stream takes one.
  function listen(failures = 0) {
    stopListening();
    if (document.hidden) return;
    const retry = () => {
      stopListening();
      if (failures === 0) failed();
      streamTimer = setTimeout(() => {
        // A peer that is stopping ends its streams first, and may still answer for a moment.
        if (lostTimer !== null || failures < 3) refresh();
        listen(failures + 1);
      }, RETRY_MS * (Math.min(failures, 3) + 0.5 + Math.random() / 2));
    };
    const expectMore = () => {
      clearTimeout(streamTimer);
      streamTimer = setTimeout(retry, SILENT_MS);
    };
    stream = new EventSource(live.dataset.events);
    stream.onopen = () => { failures = 0; refresh(); };
    stream.onmessage = ({ data }) => { expectMore(); if (data === "changed") refresh(); };
    stream.onerror = retry;
    expectMore();
  }

  // Search and filters. They are in the address, so a view can be bookmarked.

  function filter(form) {
    const query = new URLSearchParams([...new FormData(form)].filter(([, value]) => value)).toString();
    live.dataset.source = location.pathname + (query && `?${query}`);
    history.replaceState(null, "", live.dataset.source);
    clearTimeout(typingTimer);
    typingTimer = setTimeout(refresh, TYPING_MS);
  }

  live.addEventListener("input", ({ target: { form } }) => {
    if (form?.matches("#filter")) filter(form);
    else if (form && !form.matches("#selection")) form.dataset.touched = "yes";
  });
  live.addEventListener("submit", (event) => {
    if (event.target.matches("#filter")) event.preventDefault();
  });
  document.addEventListener("keydown", (event) => {
    const isTyping = event.target.matches("input, select, textarea");
    if (event.key !== "/" || event.ctrlKey || event.metaKey || isTyping || !byId("search")) return;
    event.preventDefault();
    byId("search").focus();
  });

  reopen(live);
  // Wait for the load event, or the first update would compete with drawing the page.
  addEventListener("load", () => setTimeout(() => {
    listen();
    new Image().src = `${live.dataset.static}blind.svg`;  // it is needed when the peer no longer answers
  }, START_MS));
  setInterval(() => { if (Math.abs(new Date() - updatedAt) > AGE_MS / 2) refresh(); }, AGE_MS);
  document.addEventListener("visibilitychange", () => listen());
  addEventListener("pagehide", stopListening);
})();
