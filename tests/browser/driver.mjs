// Chromium, driven by `chromedriver`.
//
// Source: W3C WebDriver. Holds: the browser keeps to a folder of its own, and ends with `stop`.

import { spawn } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { end, IS_LONG, says, until } from "../../clients/javascript/test/support.js";

export const [TAB, ENTER, UP, DOWN] = ["\uE004", "\uE007", "\uE013", "\uE015"];

const FLAGS = `headless disable-gpu disable-quic no-first-run no-proxy-server disable-dev-shm-usage
  disable-background-networking disable-component-update disable-sync`.split(/\s+/);
/** These save frames, and messages between processes. */
const CHEAP_FLAGS = `disable-smooth-scrolling disable-software-rasterizer in-process-gpu
  enable-features=NetworkServiceInProcess2`.split(/\s+/);

/** Debian's build of the same engine without the browser around it, which is cheaper to run. */
const SHELL = "/usr/lib/chromium/chromium-headless-shell";

export class Browser {
  folder = mkdtempSync(join(tmpdir(), "consortium-browser-"));
  downloads = join(this.folder, "Downloads");
  /** The long run uses the whole browser, which also decides whether a download is safe. */
  #isShell = !IS_LONG && existsSync(SHELL);

  async start(...flags) {
    mkdirSync(this.downloads);
    const home = { HOME: this.folder, XDG_CONFIG_HOME: this.folder, XDG_CACHE_HOME: this.folder };
    // The page chooses the separator of its downloads by the browser's language.
    const env = { ...process.env, ...home, LANGUAGE: "en_US", LC_ALL: "C.UTF-8" };
    this.driver = spawn("chromedriver", ["--port=0"], { env });
    const [, port] = await says(this.driver, /started successfully on port (\d+)\./);
    const profile = join(this.folder, "profile");
    const args = [...FLAGS, ...CHEAP_FLAGS, ...flags, `user-data-dir=${profile}`];
    // As root it does not start otherwise.
    if (process.getuid() === 0) args.push("no-sandbox");
    const alwaysMatch = {
      "goog:chromeOptions": { args },
      "goog:loggingPrefs": { browser: "ALL" },
    };
    if (this.#isShell) {
      alwaysMatch.browserName = "chrome-headless-shell";
      alwaysMatch["goog:chromeOptions"].binary = SHELL;
    }
    this.url = `http://127.0.0.1:${port}/session`;
    this.url += `/${(await this.send("", { capabilities: { alwaysMatch } })).sessionId}`;
    if (this.#isShell) {
      const saving = { behavior: "allow", downloadPath: this.downloads };
      await this.devtools("Browser.setDownloadBehavior", saving);
    }
    await this.screen(1100, 760);
  }

  async stop() {
    if (this.url) await fetch(this.url, { method: "DELETE" }).catch(() => {});
    if (this.driver) await end(this.driver);
    rmSync(this.folder, { recursive: true, force: true, maxRetries: 10 });
  }

  async send(path, given = {}) {
    const answer = await fetch(this.url + path, { method: "POST", body: JSON.stringify(given) });
    const { value } = await answer.json();
    if (!answer.ok) throw new Error(`${path}: ${value.message}`);
    return value;
  }

  devtools(cmd, params = {}) {
    return this.send("/goog/cdp/execute", { cmd, params });
  }

  /** What `script` gives in the page. */
  run(script, ...args) {
    return this.send("/execute/sync", { script: `return (${script})(...arguments)`, args });
  }

  /** The text of the view once it is there and has `pattern`. */
  async sees(pattern) {
    const read = () => document.querySelector('main[aria-busy="false"]')?.innerText ?? "";
    let shown;
    const has = async () => {
      shown = await this.run(read);
      return pattern.test(shown);
    };
    await until(pattern, has).catch((error) => {
      throw new Error(`${error.message} in:\n${shown}`);
    });
    return shown;
  }

  open(url) {
    return this.send("/url", { url });
  }

  /** Opens a view of the current page, and returns its text once that matches `pattern`. */
  async visit(place, pattern) {
    // The page marks itself as busy before this returns, so the previous view is never read.
    await this.run((hash) => {
      history.pushState(null, "", hash);
      dispatchEvent(new Event("hashchange"));
    }, `#/${place}`);
    return this.sees(pattern);
  }

  /** Returns the text of each element that `selector` finds. */
  texts(selector) {
    const read = (it) => [...document.querySelectorAll(it)].map((one) => one.innerText);
    return this.run(read, selector);
  }

  /** Drops files on the page with the mouse. */
  async drop(...files) {
    const data = { items: [], files, dragOperationsMask: 1 };
    for (const type of ["dragEnter", "dragOver", "drop"]) {
      await this.devtools("Input.dispatchDragEvent", { type, x: 300, y: 300, data });
    }
  }

  /** Clicks the first link, button or label of the view whose text has `words`. */
  async click(words) {
    const value = `//main//*[self::a or self::button or self::label][contains(., "${words}")]`;
    const click = async () => {
      const [id] = Object.values(await this.send("/element", { using: "xpath", value }));
      await this.send(`/element/${id}/click`);
      return true;
    };
    // A view that updates itself may replace the element between the two requests.
    const tryAgain = (error) => {
      if (!/stale element|no such element/.test(error.message)) throw error;
    };
    await until(`a click on "${words}"`, () => click().catch(tryAgain));
  }

  /** Presses keys, wherever the focus is. */
  press(keys) {
    const actions = [...keys].flatMap((value) =>
      ["keyDown", "keyUp"].map((type) => ({ type, value })),
    );
    return this.send("/actions", { actions: [{ type: "key", id: "keyboard", actions }] });
  }

  /** Pastes `text` where the focus is, and presses Enter. */
  async enter(text) {
    await this.devtools("Input.insertText", { text });
    await this.press(ENTER);
  }

  screen(width, height) {
    const metrics = { width, height, deviceScaleFactor: 1, mobile: width < 500 };
    return this.devtools("Emulation.setDeviceMetricsOverride", metrics);
  }

  colours(value) {
    return this.devtools("Emulation.setEmulatedMedia", {
      features: [{ name: "prefers-color-scheme", value }],
    });
  }

  /** Keeps a picture in the folder that `PICTURES` names, for people to look at. */
  async picture(name) {
    if (!process.env.PICTURES) return;
    const { width, height } = (await this.devtools("Page.getLayoutMetrics")).cssContentSize;
    const whole = { captureBeyondViewport: true, clip: { x: 0, y: 0, width, height, scale: 1 } };
    const { data } = await this.devtools("Page.captureScreenshot", whole);
    writeFileSync(join(process.env.PICTURES, `${name}.png`), data, "base64");
  }
}
