// A form edits the keys that it knows in a file's JSON, and keeps the others.
import { Plus, Trash2 } from "lucide-preact";
import type { ComponentChildren, ComponentProps } from "preact";
import { useState } from "preact/hooks";
import { Field } from "../../ui/forms";

export type Tree = Record<string, unknown>;

/** An object in the file. */
export interface Part {
  value: Tree;
  /** Sets some keys, and removes those whose value is empty. */
  set(changes: Tree): void;
}

const isEmpty = (v: unknown) =>
  v === undefined || v === "" || v === false || (typeof v === "object" && !Object.keys(v ?? {}).length);

export const merge = (old: Tree, changes: Tree): Tree =>
  Object.fromEntries(Object.entries({ ...old, ...changes }).filter(([key, v]) => !(key in changes && isEmpty(v))));

export function partOf(p: Part, key: string): Part {
  const value = (p.value[key] ?? {}) as Tree;
  return { value, set: (changes) => p.set({ [key]: merge(value, changes) }) };
}

export const listOf = (p: Part, key: string) => [p.value[key] ?? []].flat() as string[];

export const text = (p: Part, key: string) => ({
  value: String(p.value[key] ?? ""),
  onChange: (typed: string) => p.set({ [key]: typed }),
});

/** Is text for a whole number. */
export const integer = (p: Part, key: string) => ({
  ...text(p, key),
  onChange: (typed: string) => p.set({ [key]: /^(0|[1-9]\d{0,8})$/.test(typed) ? Number(typed) : typed }),
});

export const checked = (p: Part, key: string) => ({
  checked: !!p.value[key],
  onChange: (on: boolean) => p.set({ [key]: on }),
});

/** Splits at commas and spaces outside the brackets of node sets. */
export const splitNames = (typed: string): string[] => typed.match(/(?:[^\s,[]|\[[^\]]*\]?)+/g) ?? [];

type ListProps = Omit<ComponentProps<typeof Field>, "value" | "onChange"> & {
  items: string[];
  onChange(items: string[]): void;
  split?(typed: string): string[];
};

/** Edits a list in one line. */
export function ListField({ items, onChange, split = splitNames, ...field }: ListProps) {
  const [typed, setTyped] = useState("");
  const sorted = (list: string[]) => JSON.stringify(list.toSorted());
  const shown = sorted(split(typed)) === sorted(items) ? typed : items.map((s) => s.replace(/=(.* .*)/, '="$1"')).join(" ");
  const change = (next: string) => {
    setTyped(next);
    onChange(split(next));
  };
  return <Field {...field} value={shown} onChange={change} />;
}

export const list = (p: Part, key: string) => ({ items: listOf(p, key), onChange: (items: string[]) => p.set({ [key]: items }) });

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
  return (
    <>
      {all.map((value, i) => (
        <fieldset key={`${i} of ${all.length}`} class="edit-item stack" aria-label={`${noun} ${i + 1}`}>
          {children({ value, set: (changes) => set(all.with(i, merge(value, changes))) })}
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
