import { useState } from "preact/hooks";
import { useQuery } from "../../api/hooks";
import { Choice, Field } from "../../ui/forms";
import { sentence } from "../../ui/values";
import { actionWords } from "../../ui/words";

// Each has the name of its flag, also in the URL.
const fields = [
  ["since", "Since", "2h, yesterday, 2026-11-01"],
  ["until", "Until", "monday 9:30"],
  ["operator", "Operator", ""],
  ["host", "Host", "db1, web[01-20]"],
  ["action", "Action", ""],
  ["outcome", "Outcome", "Failed"],
  ["target", "Target", "Name, path or ID"],
  ["address", "Client address", "10.1.0.0/16"],
  ["grep", "Contains", ""],
] as const;

export const filterNames = [...fields.map(([name]) => name), "kind"];

interface Props {
  value(name: string): string;
  onChange(changes: Record<string, string>): void;
  /** Called if the form is submitted without changes. */
  onRepeat(): void;
}

/** A search can read a year of lines, so typed text applies only when it is submitted. */
export function Filters({ value, onChange, onRepeat }: Props) {
  const choices = useQuery("audit.choices", {}).data;
  const suggestions: Record<string, string[] | null | undefined> = { outcome: choices?.Outcomes };
  const applied = JSON.stringify(fields.map(([name]) => value(name)));
  const [edits, setEdits] = useState<{ of: string; values: Record<string, string> }>();
  const draft = edits?.of === applied ? edits.values : {}; // following a link discards it
  const actions = [
    ["", "Any"] as const,
    ...[...new Set([...(choices?.Actions ?? []), value("action")])]
      .filter(Boolean)
      .map((a) => [a, actionWords(a)] as const)
      .sort((a, b) => a[1].localeCompare(b[1])),
  ];
  const apply = (more: Record<string, string>) => {
    const changes = { ...draft, ...more };
    setEdits(undefined);
    if (Object.entries(changes).some(([name, text]) => text.trim() !== value(name))) onChange(changes);
    else onRepeat();
  };
  const submit = (e: Event) => {
    e.preventDefault();
    apply({});
  };
  return (
    <form class="stack" aria-label="Filters" onSubmit={submit}>
      <div class="fields audit-fields">
        {fields.map(([name, label, placeholder]) => (
          <Field
            key={name}
            label={label}
            placeholder={placeholder}
            suggestions={suggestions[name]}
            options={name === "action" ? actions : undefined}
            value={draft[name] ?? value(name)}
            onChange={(text) =>
              setEdits((old) => ({ of: applied, values: { ...(old?.of === applied && old.values), [name]: text } }))
            }
          />
        ))}
        <button type="submit" class="primary">
          Search
        </button>
      </div>
      <div class="row">
        <Choice
          label="Kind"
          value={value("kind").toLowerCase()}
          options={[["", "All"], ...(choices?.Kinds ?? []).map((kind) => [kind, `${sentence(kind)}s`] as const)]}
          onChange={(kind) => apply({ kind })}
        />
        <label class="row">
          <input
            type="checkbox"
            checked={value("all") !== ""}
            onChange={(e) => apply({ all: e.currentTarget.checked ? "1" : "" })}
          />
          Include host results and other events
        </label>
      </div>
    </form>
  );
}
