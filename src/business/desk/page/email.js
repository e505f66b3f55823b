// @ts-check
// Asks where and how often the person wants email about their inbox.

import { el, remark } from "../dom.js";
import { words } from "../shown.js";
import { request } from "./api.js";
import { action, choice, Dialog, labelled, toast, warning } from "./controls.js";

const PATH = "v1/me/email";
const INTERVALS_MINUTES = {
  0: "At once",
  60: "At most every hour",
  240: "At most every four hours",
  1440: "At most once a day",
  10080: "At most once a week",
};
const REMINDERS_HOURS = {
  0: "None",
  24: "A day before a deadline",
  48: "Two days before a deadline",
  168: "A week before a deadline",
};

/** Also offers a value that was set through the API. @param {Record<number, string>} usual */
const period = (usual, /** @type {number} */ chosen, /** @type {string} */ unit) =>
  choice({}, Object.entries({ [chosen]: `${chosen} ${unit}`, ...usual }), String(chosen));

/** Returns a warning if the person's address is refused. */
export async function emailWarning() {
  /** @type {import("./types.js").Email} */
  const { problem } = await request("GET", PATH);
  return problem && warning("You get no email. Check your email settings.", words(problem));
}

/** @param {() => unknown} onSaved */
export async function openEmailSettings(onSaved) {
  /** @type {import("./types.js").Email} */
  const settings = await request("GET", PATH);
  const dialog = new Dialog("small");
  if (!settings.is_available) {
    const advice = "This desk has no mail server. Ask the person who runs it to set one up.";
    dialog.show("Email", [remark(advice)], [action("OK", () => dialog.close())]);
    return;
  }

  const address = el("input", {
    type: "email",
    autocomplete: "email",
    value: settings.address ?? "",
  });
  const interval = period(INTERVALS_MINUTES, settings.interval_minutes, "minutes");
  const reminder = period(REMINDERS_HOURS, settings.reminder_hours, "hours");
  const save = async () => {
    const body = {
      address: address.value || undefined,
      interval_minutes: Number(interval.value),
      reminder_hours: Number(reminder.value),
    };
    await request("PUT", PATH, { body });
    dialog.close();
    toast(body.address ? "You will get email when work waits for you." : "You will get no email.");
    await onSaved();
  };

  const hint = `Use an address at ${settings.domains.join(" or ")}, or none to get no email.`;
  const fields = [
    settings.problem && warning("The mail server refuses your email.", words(settings.problem)),
    labelled("Address", address, hint),
    labelled("How often", interval),
    labelled("Reminder", reminder),
  ];
  dialog.ask("Email", fields, "Save", save);
}
