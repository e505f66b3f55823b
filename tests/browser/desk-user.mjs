// A browser with the steps that a person takes at a desk. Controls are found by their labels.

import { spawn } from "node:child_process";
import { mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";

import { until } from "../../clients/javascript/test/support.js";
import { Browser, ENTER, TAB } from "./driver.mjs";

export const ESCAPE = "\uE00C";

/** Starts a desk whose key and directory have this name, and returns its process. */
export async function startDesk(ledger, company, name, settings) {
  const as = ["--dir", "ledger", "--as", company];
  await ledger.run("client", "add", name, ...as);
  await ledger.run("client", "readers", "--add", name, ...as);
  mkdirSync(join(ledger.folder, name));
  writeFileSync(join(ledger.folder, name, "desk.toml"), settings);

  const env = { ...process.env, CONSORTIUM_HOME: join(ledger.folder, "home") };
  const words = ["desk", "start", "--key", name, "--dir", "ledger", "--desk-dir", name];
  const desk = spawn(process.env.PROGRAM ?? "consortium", words, {
    cwd: ledger.folder,
    env,
    stdio: "ignore",
  });
  await until("the desk", async () => {
    try {
      return (await fetch(`${ledger.read(`${name}/address`).trim()}/health`)).ok;
    } catch {
      return false;
    }
  }).catch((error) => {
    desk.kill();
    throw error;
  });
  return desk;
}

/** Runs in the page, and returns the last usable control whose label begins with `label`. */
function findControl(label) {
  const root = document.querySelector("dialog[open]") ?? document;
  const labelOf = (control) => control.ariaLabel ?? (control.labels?.[0] ?? control).innerText;
  const isUsable = (control) =>
    control.checkVisibility() && !control.disabled && control.ariaDisabled !== "true";
  const controls = [...root.querySelectorAll("a, button, input, select, textarea, summary")];
  const matches = controls.filter((it) => isUsable(it) && labelOf(it).trim().startsWith(label));
  return matches.findLast((it) => labelOf(it).trim() === label) ?? matches.at(-1);
}

export class DeskUser extends Browser {
  /** Waits for a control, and returns WebDriver's reference to it. */
  control(label) {
    return until(`the control "${label}"`, () => this.run(findControl, label));
  }

  /** Sends a WebDriver command to a control, which the page may replace at any moment. */
  async #command(label, command, body) {
    const attempt = async () => {
      const [id] = Object.values(await this.control(label));
      await this.send(`/element/${id}/${command}`, body);
      return true;
    };
    const tryAgain = (error) => {
      if (!/stale element/.test(error.message)) throw error;
    };
    await until(`the control "${label}"`, () => attempt().catch(tryAgain));
  }

  click(label) {
    return this.#command(label, "click");
  }

  /** Moves to a control with the Tab key, and presses Enter. */
  async choose(label) {
    await until(`the focus on "${label}"`, async () => {
      await this.press(TAB);
      return this.run((control) => control === document.activeElement, await this.control(label));
    });
    await this.press(ENTER);
  }

  /** Pastes text into a control. */
  async paste(label, text) {
    const paste = (control, text) => {
      const clipboardData = new DataTransfer();
      clipboardData.setData("text/plain", text);
      control.dispatchEvent(new ClipboardEvent("paste", { clipboardData, bubbles: true }));
    };
    await this.run(paste, await this.control(label), text);
  }

  async signIn(link) {
    await this.open("about:blank");
    await this.open(link);
    await this.click("Sign in with this link");
    await this.sees(/Inbox/);
  }

  async signAndSave() {
    await this.click("Review");
    await this.click("Sign and save");
    await until("the dialog to close", async () => (await this.texts("dialog")).length === 0);
  }

  /** Clicks twice before the page can react to the first click. */
  async clickTwice(label) {
    await this.run((control) => [control.click(), control.click()], await this.control(label));
  }

  /** Enters text, options or the paths of files into the controls with these labels. */
  async fill(values) {
    for (const [label, text] of Object.entries(values)) {
      await this.run((control) => control.select?.(), await this.control(label));
      await this.#command(label, "value", { text });
    }
  }

  /** Returns the text of the open dialog once it matches `pattern`. */
  async seesInDialog(pattern) {
    let shown;
    const matches = async () => pattern.test((shown = (await this.texts("dialog[open]")).join()));
    await until(pattern, matches).catch((error) => {
      throw new Error(`${error.message} in:\n${shown}`);
    });
    return shown;
  }

  /** Returns the problem that a form shows beside a field. */
  async problemBeside(label) {
    const read = (control) =>
      control.ariaInvalid === "true" &&
      control.closest(".field").querySelector(".problem").innerText;
    return until(`a problem beside "${label}"`, async () =>
      this.run(read, await this.control(label)),
    );
  }

  /** Clicks a control, and returns the path of the downloaded file whose name matches. */
  async download(label, pattern) {
    await this.click(label);
    const find = () => readdirSync(this.downloads).find((name) => pattern.test(name));
    return join(this.downloads, await until(`the file ${pattern}`, find));
  }
}
