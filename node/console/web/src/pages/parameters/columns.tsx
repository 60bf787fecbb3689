import type { ParameterVersion } from "../../../api.gen";
import type { Column } from "../../ui/Table";
import { href } from "../../ui/url";
import { Time } from "../../ui/values";
import { Hidden } from "./Value";

export const versionText = (v: ParameterVersion) => (v.Version === v.Newest ? `${v.Version}` : `${v.Version} of ${v.Newest}`);

/** Returns the URL of the path that contains a parameter. */
export function parentOf(name: string): string {
  const path = name.slice(0, name.lastIndexOf("/") + 1);
  return href(["parameters"], { path });
}

function valueCell(version: ParameterVersion) {
  if (version.Removed) return "Deleted";
  if (version.Secret) return <Hidden />;
  return <code>{version.Value}</code>;
}

/** The columns that lists of parameters and of versions share. */
export const valueColumns: Column<ParameterVersion>[] = [
  { title: "Value", class: "wrap", cell: valueCell },
  { title: "Type", class: "wide", cell: (v) => !v.Removed && v.Type },
  { title: "Labels", class: "wide", cell: (v) => v.Labels?.join(", ") },
  { title: "Changed", class: "wide", cell: (v) => <Time at={v.Modified} /> },
  { title: "By", class: "wide", cell: (v) => v.Operator },
];
