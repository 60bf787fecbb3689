import { useState } from "preact/hooks";
import type { ParameterChanged, ParameterVersion } from "../../../api.gen";
import { useAction } from "../../api/hooks";
import { Check, Confirm, Field } from "../../ui/forms";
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
  const [old] = useState(newest); // the version with which the editor was opened
  const [form, setForm] = useState({
    Name: old?.Name ?? (path || "/"),
    Version: old?.Version ?? 0,
    Type: old?.Type ?? "String",
    Description: old?.Description ?? "",
    Pattern: old?.Pattern ?? "",
    Value: old?.Value ?? "",
  });
  const [notSecret, setNotSecret] = useState(false);
  const put = useAction("parameters.put");

  const field = (name: "Name" | "Type" | "Description" | "Pattern" | "Value") => ({
    value: form[name],
    onChange: (value: string) => setForm((f) => ({ ...f, [name]: value })),
  });
  const name = form.Name.trim();
  const secret = form.Type === secretType;
  // String is preselected, so it is sent only once the user has confirmed it. Without a type, passwords are refused.
  const isString = form.Type === "String";
  const statedType = isString && !notSecret ? "" : form.Type;
  const needsConfirmation = isString && (notSecret || put.problem?.code === "LooksLikeSecret");

  const save = async () => {
    // The form never has a secret's current value, so an empty field keeps it.
    const keepsValue = old?.Secret && !form.Value;
    const result = await put.run({ ...form, Name: name, Type: statedType, Value: keepsValue ? null : form.Value });
    if (result) {
      onSaved(result);
    } else {
      onFailed?.();
    }
  };

  const savedMeanwhile = newest && newest.Version > form.Version;
  const replace = (version: ParameterVersion) =>
    setForm((current) => ({
      ...current,
      Version: version.Version,
      // A parameter that became a secret meanwhile stays one.
      Type: version.Secret ? secretType : current.Type,
    }));

  const flagIfChanged = (flag: string, key: "Description" | "Pattern") => {
    const before = old?.[key] ?? "";
    return form[key] === before ? [] : [flag, form[key]];
  };
  const typeFlag = statedType || old?.Type === "StringList" ? ["--type", form.Type] : [];
  const command = [
    ["param", "put", operand(name || "NAME")],
    secret ? "--secret" : typeFlag,
    ["--raw", "--file", "FILE"],
    flagIfChanged("--description", "Description"),
    flagIfChanged("--pattern", "Pattern"),
    ["--if-version", String(form.Version)],
  ];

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
      {needsConfirmation && <Check label="This is not a secret" checked={notSecret} onChange={setNotSecret} />}
      <div class="fields">
        <Field label="Description" {...field("Description")} />
        <Field label="Allowed pattern" {...field("Pattern")} placeholder="A regular expression" />
      </div>
      {savedMeanwhile && (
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
      <Command words={command} />
    </Confirm>
  );
}
