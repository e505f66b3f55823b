// @ts-check
// Draws the icons. Each is one stroked path on a grid of 16 units, in the colour of its text.

const SVG = "http://www.w3.org/2000/svg";
const CIRCLE = "M8 1.75a6.25 6.25 0 1 0 0 12.5 6.25 6.25 0 0 0 0-12.5";
const FRAME =
  "M3.5 2.5h9a1.5 1.5 0 0 1 1.5 1.5v8a1.5 1.5 0 0 1-1.5 1.5h-9A1.5 1.5 0 0 1 2 12V4" +
  "a1.5 1.5 0 0 1 1.5-1.5";
const SHEET = "M9 1.75H4.5a1 1 0 0 0-1 1v10.5a1 1 0 0 0 1 1h7a1 1 0 0 0 1-1v-8zv3.5h3.5";
const TRAY = "M2.5 10.5v2a1 1 0 0 0 1 1h9a1 1 0 0 0 1-1v-2";

const PATHS = {
  agreement: "M2.5 5h11M11 2.5 13.5 5 11 7.5M13.5 11h-11M5 8.5 2.5 11 5 13.5",
  ballot: `${FRAME}M5.5 8l2 2 3-4`,
  block: "M8 1.75 13.5 5v6L8 14.25 2.5 11V5zM2.5 5 8 8l5.5-3M8 8v6.25",
  check: "M3 8.5 6.5 12 13 4.5",
  clock: `${CIRCLE}M8 4.75V8l2.25 1.5`,
  close: "M4 4l8 8M12 4l-8 8",
  download: `${TRAY}M8 2.5V10M5 7l3 3 3-3`,
  edit: "M11 2.5 13.5 5l-8 8-3.25.75L3 10.5zM9.5 4 12 6.5",
  file: SHEET,
  filter: "M2 4h12M4.5 8h7M6.5 12h3",
  inbox: `${FRAME}M2 9h3.5l1 1.75h3l1-1.75H14`,
  leave: "M6.5 2.5h-3a1 1 0 0 0-1 1v9a1 1 0 0 0 1 1h3M6.5 8H14M11 5l3 3-3 3",
  list: "M5.5 4H14M5.5 8H14M5.5 12H14M2.25 4h.01M2.25 8h.01M2.25 12h.01",
  lock: "M3.5 7.25h9v6.5h-9zM5.5 7.25V4.75a2.5 2.5 0 0 1 5 0v2.5",
  mail: "M2 3.5h12v9H2zM2 4.5l6 4.25 6-4.25",
  menu: "M2.5 4h11M2.5 8h11M2.5 12h11",
  next: "M6 3.5 10.5 8 6 12.5",
  people:
    "M6 2.5a2.5 2.5 0 1 0 0 5 2.5 2.5 0 0 0 0-5M1.5 13.5c0-4.7 9-4.7 9 0" +
    "M11 2.75a2.5 2.5 0 0 1 0 4.5M12.5 10.25c1.25.6 2 1.7 2 3.25",
  plus: "M8 3v10M3 8h10",
  previous: "M10 3.5 5.5 8l4.5 4.5",
  print: "M4.5 5.5v-3h7v3M4.5 11.5H2v-6h12v6h-2.5M4.5 9h7v4.5h-7z",
  pulse: "M1.5 8h3L6.5 3l3 10 2-5h3",
  search: "M7 2.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9M10.5 10.5 14 14",
  shield:
    "M8 1.75 13.25 3.5V8c0 3-2.25 5.25-5.25 6.25C5 13.25 2.75 11 2.75 8V3.5z" +
    "M5.75 8l1.75 1.75L10.5 6.25",
  spaces: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
  table: `${FRAME}M2 6.25h12M6.25 6.25v7.25`,
  upload: `${TRAY}M8 10V2.5M5 5.5l3-3 3 3`,
  warning: "M8 2 14.5 13.5h-13zM8 6.5v3M8 11.5h.01",
};

/** @typedef {keyof typeof PATHS} IconName */

/** Returns an icon that screen readers skip, so it needs a label beside it. */
export function icon(/** @type {IconName} */ name) {
  const path = document.createElementNS(SVG, "path");
  path.setAttribute("d", PATHS[name]);

  const picture = document.createElementNS(SVG, "svg");
  picture.setAttribute("class", "icon");
  picture.setAttribute("viewBox", "0 0 16 16");
  picture.setAttribute("aria-hidden", "true");
  picture.append(path);
  return picture;
}
