// A host's labels as text, with one KEY=VALUE on each line.

type Labels = Record<string, string>;

export interface LabelChanges {
  set: { Key: string; Value: string }[];
  remove: string[];
  /** Why the text is invalid. There are no changes then. */
  problem?: string;
}

const lineOf = ([key, value]: [string, string]) => `${key}=${value}`;

export const formatLabels = (labels: Labels) => Object.entries(labels).map(lineOf).join("\n");

const invalid = (problem: string): LabelChanges => ({ set: [], remove: [], problem });

function parseLine(line: string): [key: string, value: string] | undefined {
  const separator = line.indexOf("=");
  if (separator < 0) return undefined;
  return [line.slice(0, separator).trim(), line.slice(separator + 1).trim()];
}

/** Returns the changes that turn the original labels into those of a text. */
export function labelChanges(original: Labels, text: string): LabelChanges {
  const wanted = new Map<string, string>();
  for (const line of text.split("\n")) {
    if (!line.trim()) continue;

    // Parsing would alter a label that has "=" in its key or spaces at its ends, so untouched lines are not parsed.
    const untouched = Object.entries(original).find((label) => lineOf(label) === line);
    const label = untouched ?? parseLine(line);
    if (!label) return invalid(`"${line}" needs a value, as in role=web.`);

    const [key, value] = label;
    if (wanted.has(key)) return invalid(`"${key}" is listed twice. A label has one value.`);
    wanted.set(key, value);
  }

  const differing = [...wanted].filter(([key, value]) => original[key] !== value);
  return {
    set: differing.map(([Key, Value]) => ({ Key, Value })),
    remove: Object.keys(original).filter((key) => !wanted.has(key)),
  };
}

/** Returns the changes for a text with labels to set, and one with keys to remove. */
export function labelsToSetAndRemove(toSet: string, toRemove: string): LabelChanges {
  const { set, problem } = labelChanges({}, toSet);
  if (problem) return invalid(problem);

  const lines = toRemove.split("\n").map((line) => line.trim());
  const remove = [...new Set(lines.filter(Boolean))];
  const withValue = remove.find((key) => key.includes("="));
  if (withValue) return invalid(`To remove "${withValue}", give only its key. It is removed whatever its value.`);

  const inBoth = set.find(({ Key }) => remove.includes(Key));
  if (inBoth) return invalid(`"${inBoth.Key}" cannot be both set and removed.`);
  return { set, remove };
}
