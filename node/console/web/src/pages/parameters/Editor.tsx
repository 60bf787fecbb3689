import { useState } from "preact/hooks";
import type { ParameterChanged, ParameterVersion } from "../../../api.gen";
import { useAction } from "../../api/hooks";
import { Confirm, Field } from "../../ui/forms";
import { Command, Output } from "../../ui/Page";
import { Notice } from "../../ui/states";
import { operand } from "../../ui/text";
import { ValueField } from "./ValueField";

const secretType = "SecureString";
const types = [
  ["String", "String"],
  ["StringList", "StringList (comma-separated)"],
  [secretType, "SecureString (secret)"],
] as const;

interface Props {
  /** The start of a new parameter's name. */
  path?: string;
  /** The newest version, which may change while the editor is open. Without one at first, it creates a parameter. */
  newest?: ParameterVersion;
  onFailed?(): void;
  onSaved(result: ParameterChanged): void;
  onClose(): void;
}

export function Editor({ path, newest, onFailed, onSaved, onClose }: Props) {
  const [old] = useState(newest);
  const [form, setForm] = useState({
    Name: old?.Name ?? (path || "/"),
    Version: old?.Version ?? 0,
    Type: old?.Type ?? "String",
    Description: old?.Description ?? "",
    Pattern: old?.Pattern ?? "",
    Value: old?.Value ?? "",
  });
  const put = useAction("parameters.put");
  const field = (name: "Name" | "Type" | "Description" | "Pattern" | "Value") => ({
    value: form[name],
    onChange: (value: string) => setForm((f) => ({ ...f, [name]: value })),
  });
  const name = form.Name.trim();
  const secret = form.Type === secretType;
  const save = async () => {
    const result = await put.run({ ...form, Name: name, Value: old?.Secret && !form.Value ? null : form.Value });
    if (result) onSaved(result);
    else onFailed?.();
  };
  // A parameter that became a secret meanwhile stays one.
  const replace = (v: ParameterVersion) => setForm((f) => ({ ...f, Version: v.Version, Type: v.Secret ? secretType : f.Type }));
  const changed = (flag: string, key: "Description" | "Pattern") => form[key] !== (old?.[key] ?? "") && [flag, form[key]];

  return (
    <Confirm title={old ? `Edit ${old.Name}` : "Create a parameter"} verb="Save" action={put} onConfirm={save} onClose={onClose}>
      {!old && <Field label="Name" {...field("Name")} required placeholder="/app/db/url" />}
      {!old?.Secret && (
        <Field
          label="Type"
          {...field("Type")}
          options={types}
          help={
            secret
              ? "Encrypted. Reading it requires permission to read secrets."
              : "Not encrypted. Use SecureString for passwords and keys."
          }
        />
      )}
      <ValueField {...field("Value")} secret={secret} optional={!!old?.Secret} />
      <div class="fields">
        <Field label="Description" {...field("Description")} />
        <Field label="Allowed pattern" {...field("Pattern")} placeholder="A regular expression" />
      </div>
      {newest && newest.Version > form.Version && (
        <Notice>
          <div class="stack">
            <p>
              {newest.Operator} saved version {newest.Version} while you were editing.
            </p>
            {!newest.Secret && <Output text={newest.Value} />}
            <button type="button" onClick={() => replace(newest)}>
              Replace version {newest.Version} when I save
            </button>
          </div>
        </Notice>
      )}
      <Command
        words={[
          ["param", "put", operand(name || "NAME"), secret ? "--secret" : ["--type", form.Type], "--raw", "--file", "FILE"],
          [changed("--description", "Description"), changed("--pattern", "Pattern"), "--if-version", String(form.Version)],
        ]}
      />
    </Confirm>
  );
}
