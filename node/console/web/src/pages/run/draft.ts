import type { RunParameter } from "../../../api.gen";
import { login } from "../../api/login";
import { readSaved, save } from "../../api/saved";
import { fleetStatus } from "../../api/status";
import { Store } from "../../store";

/**
 * What is typed into the form, by field. A link must not be able to fill it in, so it is not in the URL.
 */
export const draft = new Store<ReadonlyMap<string, string>>(new Map());

/** The scripts and parameters that were edited and not sent. */
const unsent = new Set<string>();

export function edit(field: string, text: string): void {
  draft.set(new Map(draft.value).set(field, text));
  if (text.trim() && (field === "Script" || field.includes(" "))) unsent.add(field);
  else unsent.delete(field);
  keep();
}

/** Keeps the form in the tab for as long as something in it is unsent. */
const keep = () => save("run", unsent.size ? { typed: [...draft.value], fields: [...unsent] } : null);

let restoredFor: string | undefined;
fleetStatus.subscribe((status) => {
  if (!status || status.Operator === restoredFor) return;
  restoredFor = status.Operator;
  const saved = readSaved<{ typed: [string, string][]; fields: string[] }>("run");
  if (!saved || unsent.size) return keep();
  draft.set(new Map(saved.typed));
  for (const field of saved.fields) unsent.add(field);
});

/** Records that the script, or else the parameters of a document, were sent. */
export function markSent(document: string): void {
  for (const field of unsent) if (document ? field.startsWith(`${document} `) : field === "Script") unsent.delete(field);
  keep();
}

// The next person in this browser must not find it. The same one gets the saved copy back.
login.subscribe((state) => {
  if (state === "in") return;
  draft.set(new Map());
  unsent.clear();
  restoredFor = undefined;
});

// The draft outlives its page, so the warning does too.
addEventListener("beforeunload", (e) => unsent.size > 0 && e.preventDefault());

/** Each document has its own values, so that none is passed to another by accident. */
export const parameterField = (document: string, p: RunParameter) => `${document} ${p.Name}`;

export const isList = (p: RunParameter) => p.Type === "StringList" || p.Type === "MapList";

export const defaultText = (p: RunParameter) => (p.Default ?? []).join("\n");

/** Returns the KEY=VALUE arguments for a parameter's text; none if the default applies. */
export function parameterWords(p: RunParameter, text = defaultText(p)): string[] {
  if (text === defaultText(p) || (p.Type !== "String" && !text.trim())) return [];
  let values = [p.Type === "String" ? text : text.trim()];
  if (isList(p)) {
    const lines = text.replace(/\n+$/, "").split("\n");
    // The blank lines of a script may be significant.
    values = p.Multiline && p.Type === "StringList" ? lines : lines.filter((line) => line.trim());
  }
  return values.map((value) => `${p.Name}=${value}`);
}
