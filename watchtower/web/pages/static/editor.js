// Draws line numbers, colours and the server's errors behind the text area. Without it, errors are only listed.
"use strict";
(() => {
  const area = document.getElementById("text");
  const marks = document.getElementById("marks");
  const links = [...document.querySelectorAll("a[data-line]")];
  const height = parseFloat(getComputedStyle(area).lineHeight);
  const checked = area.defaultValue.split("\n");
  let lines = area.value.split("\n");
  let isDirty = false;

  // Each line is coloured separately. A wrong guess inside a text block affects only its colour.
  const COLOURED_CHARS_MAX = 500;
  const TOKEN = new RegExp([
    /(?<comment>(?:^|\s)#.*)/,
    /(?<variable>\$\{[^}]*\}|__secret_\w+__)/,
    /(?<string>\B"(?:[^"\\]|\\.)*"|\B'[^']*')/,
    /(?<name>[\w.-]+(?=:(?:\s|$)))/,
  ].map((part) => part.source).join("|"), "g");

  function coloured(text) {
    const line = document.createElement("span");
    let at = 0;
    for (const match of text.length > COLOURED_CHARS_MAX ? [] : text.matchAll(TOKEN)) {
      const token = document.createElement("span");
      token.className = `yaml-${Object.keys(match.groups).find((name) => match.groups[name])}`;
      token.textContent = match[0];
      line.append(text.slice(at, match.index), token);
      at = match.index + match[0].length;
    }
    line.append(text.slice(at));
    return line;
  }

  // Only the visible lines are drawn, because a file may have a hundred thousand.
  function draw() {
    const first = Math.floor(area.scrollTop / height);
    const visible = lines.slice(first, first + Math.ceil(area.clientHeight / height) + 1);
    marks.style.transform = `translate(${-area.scrollLeft}px, ${first * height - area.scrollTop}px)`;
    marks.replaceChildren(...visible.map((text, offset) => {
      const index = first + offset;
      const row = document.createElement("div");
      row.dataset.number = index + 1;
      const error = text === checked[index] && links.find((link) => Number(link.dataset.line) === index + 1);
      if (error) row.dataset.error = `   ${error.dataset.what}`;
      row.append(coloured(text));
      return row;
    }));
  }

  function select({ line, column, width }) {
    const start = lines.slice(0, line - 1).reduce((sum, text) => sum + text.length + 1, column - 1);
    area.focus({ preventScroll: true });
    area.setSelectionRange(start, start + Number(width));
    area.scrollTop = (line - 6) * height;
  }

  for (const link of links) link.addEventListener("click", () => select(link.dataset));
  area.addEventListener("scroll", draw);
  area.addEventListener("input", () => { lines = area.value.split("\n"); isDirty = true; draw(); });
  area.form.addEventListener("submit", () => { isDirty = false; });
  addEventListener("beforeunload", (event) => { if (isDirty) event.preventDefault(); });
  // Going back restores what was typed without an input event.
  addEventListener("pageshow", () => setTimeout(() => { lines = area.value.split("\n"); draw(); }));
  new ResizeObserver(draw).observe(area);
  if (links.length) select(links[0].dataset);
})();
