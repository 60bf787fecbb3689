// A form edits the keys that it knows in a file's JSON, and keeps the others.
import { Plus, Trash2 } from "lucide-preact";
import type { ComponentChildren, ComponentProps } from "preact";
import { useState } from "preact/hooks";
import { Field } from "../../ui/forms";
import { quoteLabel } from "../../ui/HostPicker";

export type Tree = Record<string, unknown>;

/** An object in the file. */
export interface Part {
  value: Tree;
  /** Sets some keys, and removes those whose value is empty. */
  set(changes: Tree): void;
}

function isEmpty(value: unknown): boolean {
  if (typeof value === "object") return Object.keys(value ?? {}).length === 0;
  return value === undefined || value === "" || value === false;
}

/** Applies changes to a copy of a tree. A key that is changed to an empty value is removed. */
export function merge(old: Tree, changes: Tree): Tree {
  const merged = { ...old, ...changes };
  for (const [key, value] of Object.entries(merged)) {
    if (key in changes && isEmpty(value)) delete merged[key];
  }
  return merged;
}

/** Returns the object under a key, which need not exist yet. */
export function partOf(parent: Part, key: string): Part {
  const value = (parent.value[key] ?? {}) as Tree;
  return {
    value,
    set: (changes) => parent.set({ [key]: merge(value, changes) }),
  };
}

/** Reads a key that holds a list or a single value. */
export const listOf = (part: Part, key: string) => [part.value[key] ?? []].flat() as string[];

/** Binds a Field to a key. */
export const text = (part: Part, key: string) => ({
  value: String(part.value[key] ?? ""),
  onChange: (typed: string) => part.set({ [key]: typed }),
});

/** Binds a Field to a key that holds a whole number. Other input is kept as text. */
export const integer = (part: Part, key: string) => ({
  ...text(part, key),
  onChange(typed: string) {
    const isInteger = /^(0|[1-9]\d{0,8})$/.test(typed);
    part.set({ [key]: isInteger ? Number(typed) : typed });
  },
});

/** Binds a Check to a key. */
export const checked = (part: Part, key: string) => ({
  checked: !!part.value[key],
  onChange: (on: boolean) => part.set({ [key]: on }),
});

/** Splits at commas and spaces outside the brackets of node sets. */
export const splitNames = (typed: string): string[] => typed.match(/(?:[^\s,[]|\[[^\]]*\]?)+/g) ?? [];

type ListProps = Omit<ComponentProps<typeof Field>, "value" | "onChange"> & {
  items: string[];
  onChange(items: string[]): void;
  split?(typed: string): string[];
};

const sameItems = (a: string[], b: string[]) => JSON.stringify(a.toSorted()) === JSON.stringify(b.toSorted());

/** Edits a list in one line. */
export function ListField({ items, onChange, split = splitNames, ...field }: ListProps) {
  const [typed, setTyped] = useState("");

  // The typed text stays while it means the same list. Otherwise, a separator would vanish as it is typed.
  const shown = sameItems(split(typed), items) ? typed : items.map(quoteLabel).join(" ");

  const change = (next: string) => {
    setTyped(next);
    onChange(split(next));
  };
  return <Field {...field} value={shown} onChange={change} />;
}

/** Binds a ListField to a key. */
export const list = (part: Part, key: string) => ({
  items: listOf(part, key),
  onChange: (items: string[]) => part.set({ [key]: items }),
});

interface ItemsProps {
  of: Part;
  name: string;
  noun: string;
  create(others: Tree[]): Tree;
  children(item: Part): ComponentChildren;
}

/** Edits a list of objects, which cannot become empty. */
export function Items({ of, name, noun, create, children }: ItemsProps) {
  const all = (of.value[name] ?? []) as Tree[];
  const set = (items: Tree[]) => of.set({ [name]: items });
  const itemPart = (value: Tree, index: number): Part => ({
    value,
    set: (changes) => set(all.with(index, merge(value, changes))),
  });

  // The keys include the length, so that no item inherits the field state of a removed one.
  return (
    <>
      {all.map((value, i) => (
        <fieldset key={`${i} of ${all.length}`} class="edit-item stack" aria-label={`${noun} ${i + 1}`}>
          {children(itemPart(value, i))}
          {all.length > 1 && (
            <button type="button" onClick={() => set(all.toSpliced(i, 1))}>
              <Trash2 />
              Remove {noun.toLowerCase()} {i + 1}
            </button>
          )}
        </fieldset>
      ))}
      <button type="button" class="edit-add" onClick={() => set([...all, create(all)])}>
        <Plus />
        Add a {noun.toLowerCase()}
      </button>
    </>
  );
}
