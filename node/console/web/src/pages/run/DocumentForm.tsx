import type { RunDocument, RunParameter, RunPlan } from "../../../api.gen";
import { type Query, useQuery } from "../../api/hooks";
import { useStore } from "../../store";
import { Field } from "../../ui/forms";
import { Command } from "../../ui/Page";
import { Empty, Load } from "../../ui/states";
import { count } from "../../ui/text";
import { useParams } from "../../ui/url";
import { defaultText, draft, edit, isList, parameterField } from "./draft";
import { Input } from "./Input";

const maxVersions = 100;

const formats: Record<string, string> = {
  Integer: "A whole number.",
  StringList: "One item per line.",
  StringMap: "A JSON object.",
  MapList: "One JSON object per line.",
};

interface Props {
  name: string;
  version: string;
  document: Query<RunDocument>;
  problems: RunPlan["Fields"] | undefined;
}

export function DocumentForm({ name, version, document, problems }: Props) {
  const [, setParams] = useParams();
  const typed = useStore(draft);
  const list = useQuery("run.documents", {});
  const newest = document.data?.Newest ?? 0;
  const versions = Array.from({ length: Math.min(newest, maxVersions) }, (_, i) => String(newest - i));
  const choices = (names: string[], current: string) => [...new Set([...names, current])].filter(Boolean);
  return (
    <>
      <Load query={list}>
        {({ Stored, BuiltIn, Omitted }) =>
          name || Stored?.length || BuiltIn?.length ? (
            <div class="fields">
              <Field
                label="Document"
                value={name}
                options={[["", "Choose a document"], ...choices([...(Stored ?? []), ...(BuiltIn ?? [])], name)]}
                help={Omitted > 0 && `${count(Omitted, "document")} not listed; open /run?document=NAME`}
                onChange={(document) => setParams({ document, tab: !document && "document" })}
              />
              {name && (
                <Field
                  label="Version"
                  value={version}
                  options={[["", "Default"], ...choices(versions, version)]}
                  onChange={(v) => setParams({ document: v ? `${name}:${v}` : name })}
                />
              )}
            </div>
          ) : (
            <Empty title="Your roles allow no documents">
              <Command words="whoami" />
            </Empty>
          )
        }
      </Load>
      <Load query={document}>
        {(d) => (
          <>
            {d.Description && <p class="muted">{d.Description}</p>}
            <div class="fields run-parameters">
              {d.Parameters?.map((p) => {
                const field = parameterField(name, p);
                return (
                  <Input
                    key={field}
                    {...control(p)}
                    label={p.Name}
                    value={typed.get(field) ?? defaultText(p)}
                    onChange={(text) => edit(field, text)}
                    problem={typed.has(field) ? problems?.[`Parameters.${p.Name}`] : undefined}
                  />
                );
              })}
            </div>
          </>
        )}
      </Load>
    </>
  );
}

/** Chooses a parameter's control and help text. */
export function control(p: RunParameter) {
  const initial = defaultText(p);
  const allowed = isList(p) ? null : (p.Allowed ?? (p.Type === "Boolean" ? ["true", "false"] : null));
  const tall = isList(p) || p.Type === "StringMap" || p.Multiline || initial.includes("\n");
  const help = [
    p.Required && !/required/i.test(p.Description) && "Required.",
    p.Description,
    !allowed && formats[p.Type],
    isList(p) && p.Allowed && `Allowed: ${p.Allowed.join(", ")}.`,
    p.Pattern && p.Pattern.length <= 60 && `Pattern: ${p.Pattern}`,
  ];
  return {
    required: p.Required,
    options: allowed ? [...new Set(allowed.includes(initial) ? allowed : [initial, ...allowed])] : undefined,
    rows: tall && !allowed ? (p.Multiline ? 6 : 2) : undefined,
    placeholder: p.Type === "String" ? undefined : initial,
    help: help.filter(Boolean).join(" "),
  };
}
