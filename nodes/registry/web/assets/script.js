// Comfort for browsers with scripts: a choice of the theme, buttons that copy, and selecting all tags at once.
// Every page works without it.
"use strict";

const root = document.documentElement;
const themes = ["light", "dark"];

function storedTheme() {
  try {
    return localStorage.getItem("theme");
  } catch {
    return null; // Storage is forbidden in some private windows.
  }
}

function setTheme(theme) {
  if (themes.includes(theme)) root.dataset.theme = theme;
}

setTheme(storedTheme());

function button(label, className) {
  const made = document.createElement("button");
  made.type = "button";
  made.className = className;
  made.textContent = label;
  return made;
}

function addThemeButton() {
  const toggle = button("", "theme");
  const system = matchMedia("(prefers-color-scheme: dark)");
  const isDark = () => (root.dataset.theme ? root.dataset.theme === "dark" : system.matches);
  const show = () => {
    toggle.title = isDark() ? "Use the light theme" : "Use the dark theme";
    toggle.setAttribute("aria-label", toggle.title);
  };
  toggle.addEventListener("click", () => {
    const theme = isDark() ? "light" : "dark";
    setTheme(theme);
    try {
      localStorage.setItem("theme", theme);
    } catch {
      // The choice lasts for this page.
    }
    show();
  });
  system.addEventListener("change", show);
  show();
  document.querySelector("header nav").append(toggle);
}

// Browsers offer the clipboard only over TLS and on this machine. Elsewhere they copy a selection, or the visitor does.
async function copyText(code) {
  try {
    await navigator.clipboard.writeText(code.textContent);
    return true;
  } catch {
    getSelection().selectAllChildren(code);
    return document.execCommand("copy");
  }
}

function addCopyButtons() {
  for (const code of document.querySelectorAll(".commands code, .facts code")) {
    const copy = button("Copy", "copy plain");
    copy.setAttribute("aria-label", `Copy ${code.textContent}`);
    copy.addEventListener("click", async () => {
      copy.textContent = (await copyText(code)) ? "Copied" : "Selected";
      setTimeout(() => (copy.textContent = "Copy"), 1500);
    });
    code.after(copy);
  }
}

function addSelectAll() {
  const place = document.querySelector("table.tags th.check");
  const boxes = [...document.querySelectorAll("table.tags td.check input")];
  const remove = document.querySelector(".actions button[value=tags], .actions button[value=images]");
  if (!place || !remove) return;
  const all = document.createElement("input");
  all.type = "checkbox";
  all.setAttribute("aria-label", "Select all images on this page");
  const label = remove.textContent;
  const show = () => {
    const selected = boxes.filter((box) => box.checked).length;
    all.checked = selected === boxes.length;
    all.indeterminate = selected > 0 && !all.checked;
    remove.disabled = selected === 0;
    remove.textContent = selected > 0 ? `Delete ${selected} selected…` : label;
  };
  all.addEventListener("change", () => {
    for (const box of boxes) box.checked = all.checked;
    show();
  });
  for (const box of boxes) box.addEventListener("change", show);
  place.replaceChildren(all);
  show();
}

document.addEventListener("DOMContentLoaded", () => {
  addThemeButton();
  addCopyButtons();
  addSelectAll();
});
