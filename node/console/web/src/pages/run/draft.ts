// The draft of the Run page's form. It is kept outside the page, so that it survives visits to other pages. While it
// has a script or parameter that was not sent, it is also saved in the tab, so that it survives a reload or a new login.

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

interface SavedDraft {
  typed: [field: string, text: string][];
  /** The contents of unsent. */
  fields: string[];
}

export function edit(field: string, text: string): void {
  draft.set(new Map(draft.value).set(field, text));

  // Only the fields of parameters have a space in their names: see parameterField.
  const isScriptOrParameter = field === "Script" || field.includes(" ");
  if (isScriptOrParameter && text.trim()) {
    unsent.add(field);
  } else {
    unsent.delete(field);
  }
  saveDraft();
}

/** Keeps the form in the tab for as long as something in it is unsent. */
function saveDraft(): void {
  const saved: SavedDraft = { typed: [...draft.value], fields: [...unsent] };
  save("run", unsent.size ? saved : null);
}

// A saved draft belongs to an operator, so it can be restored only once the status names them.
let restoredFor: string | undefined;
fleetStatus.subscribe((status) => {
  if (!status || status.Operator === restoredFor) return;
  restoredFor = status.Operator;

  // What has been typed in the meantime takes precedence.
  const saved = readSaved<SavedDraft>("run");
  if (!saved || unsent.size) return saveDraft();

  draft.set(new Map(saved.typed));
  for (const field of saved.fields) unsent.add(field);
});

/** Records that the script, or else the parameters of a document, were sent. */
export function markSent(document: string): void {
  for (const field of unsent) {
    const wasSent = document ? field.startsWith(`${document} `) : field === "Script";
    if (wasSent) unsent.delete(field);
  }
  saveDraft();
}

// When the session ends, clear the draft so that the next person in this browser cannot read it. If the same person
// logs in again after an expiry, the saved copy is restored above.
login.subscribe((state) => {
  if (state === "in") return;
  draft.set(new Map());
  unsent.clear();
  restoredFor = undefined;
});

// Warn before the tab closes with unsent text, even if another page is open by then.
addEventListener("beforeunload", (e) => {
  if (unsent.size > 0) e.preventDefault();
});

/** Each document has its own values, so that none is passed to another by accident. */
export const parameterField = (document: string, parameter: RunParameter) => `${document} ${parameter.Name}`;

export const isList = (parameter: RunParameter) => parameter.Type === "StringList" || parameter.Type === "MapList";

export const defaultText = (parameter: RunParameter) => (parameter.Default ?? []).join("\n");

/** Splits a parameter's text into its values. */
function valuesOf(parameter: RunParameter, text: string): string[] {
  if (parameter.Type === "String") return [text];
  if (!text.trim()) return [];
  if (!isList(parameter)) return [text.trim()];

  // The blank lines of a script may be significant.
  const lines = text.replace(/\n+$/, "").split("\n");
  const isScript = parameter.Multiline && parameter.Type === "StringList";
  return isScript ? lines : lines.filter((line) => line.trim());
}

/** Returns the KEY=VALUE arguments for a parameter's text; none if the default applies. */
export function parameterWords(parameter: RunParameter, text = defaultText(parameter)): string[] {
  if (text === defaultText(parameter)) return [];
  return valuesOf(parameter, text).map((value) => `${parameter.Name}=${value}`);
}
