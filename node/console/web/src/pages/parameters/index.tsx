import { Folder, Plus } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import { useLocation } from "preact-iso";
import type { ParameterVersion } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { SearchBox } from "../../ui/forms";
import { Command, Page } from "../../ui/Page";
import { Cut, Empty, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { flag, number } from "../../ui/text";
import { href, usePage, useParams } from "../../ui/url";
import { valueColumns, versionText } from "./columns";
import { Editor } from "./Editor";
import { type Change, ChangeReport, Parameter, saved } from "./Parameter";
import "./parameters.css";

export function Parameters(_: { path: string[] }) {
  const [params] = useParams();
  const { url, route } = useLocation();

  // The last change is reported until the user leaves its page.
  const [last, setLast] = useState<Change>();
  const ifOnThisPage = (change?: Change) => (change?.url === url ? change : undefined);
  useEffect(() => setLast(ifOnThisPage), [url]);

  const shared = {
    change: ifOnThisPage(last),
    onChange(change: Change) {
      setLast(change);
      route(change.url, change.url === url);
    },
  };

  const name = params.get("name")?.trim();
  if (!name) return <ParameterList {...shared} />;
  return <Parameter key={name} name={name} version={params.get("version")?.trim() ?? ""} {...shared} />;
}

const columns: Column<ParameterVersion>[] = [
  { title: "Name", class: "wrap", cell: (v) => <a href={href(["parameters"], { name: v.Name })}>{v.Name}</a> },
  ...valueColumns.slice(0, 2),
  { title: "Version", class: "wide", cell: versionText },
  ...valueColumns.slice(2),
];

function ParameterList(props: { change?: Change; onChange(change: Change): void }) {
  const [params, setParams] = useParams();
  const levels = (params.get("path") ?? "").trim().split("/").filter(Boolean);
  const pathOf = (depth: number) => (depth ? `/${levels.slice(0, depth).join("/")}/` : "");
  const path = pathOf(levels.length);
  const text = params.get("q") ?? "";
  const page = usePage();

  const query = useQuery(
    "parameters.list",
    { Path: path, Text: text, Page: page },
    { every: 10, delay: text ? 150 : 0, keep: true },
  );

  const may = useMay();
  const [creating, setCreating] = useState(false);
  const link = (path: string) => href(["parameters"], { path, q: text });

  return (
    <Page
      title="Parameters"
      status={
        <span class="muted" role="status">
          {query.data && number(query.data.Paging.Total)}
        </span>
      }
      command={["param", "ls", path || undefined, flag("--search", text.trim())]}
      actions={
        may("DefineParameter") && (
          <button type="button" onClick={() => setCreating(true)}>
            <Plus />
            Create
          </button>
        )
      }
    >
      <ChangeReport change={props.change} />
      <SearchBox
        label="Search parameters"
        placeholder="Search by name or description"
        value={text}
        onChange={(q) => setParams({ q, page: "" })}
      />
      {path && (
        <nav class="row parameter-path" aria-label="Path">
          {["All", ...levels].map((level, depth) => (
            <span key={pathOf(depth)}>
              {depth < levels.length ? <a href={link(pathOf(depth))}>{level}</a> : <b>{level}</b>} /
            </span>
          ))}
        </nav>
      )}
      <Load query={query}>
        {(found) => (
          <>
            {found.Paths && (
              <nav class="row parameter-paths" aria-label="Paths below">
                {found.Paths.map(({ Path, Count }) => (
                  <a key={Path} class="button" href={link(Path)}>
                    <Folder />
                    {Path.split("/").at(-2)} <span class="muted">{number(Count)}</span>
                  </a>
                ))}
              </nav>
            )}
            <Cut shown={found.Paths} total={found.TotalPaths} noun="paths" />
            <Table
              label="Parameters"
              rows={found.Parameters}
              columns={columns}
              rowKey={(v) => v.Name}
              paging={found.Paging}
              empty={text.trim() ? <NoMatches /> : <NoParameters path={path} />}
            />
          </>
        )}
      </Load>
      {creating && <Editor path={path} onSaved={(result) => props.onChange(saved(result))} onClose={() => setCreating(false)} />}
    </Page>
  );
}

const NoMatches = () => (
  <Empty title="No parameters match">
    <a href="/parameters">Show all parameters</a>
  </Empty>
);

function NoParameters({ path }: { path: string }) {
  const where = path ? ` below ${path}` : "";
  return (
    <Empty title={`No parameters${where}`} limited>
      <p>Parameters are versioned settings and secrets for applications and documents.</p>
      <Command words={["param", "put", `${path || "/app/"}port`, "8080"]} />
    </Empty>
  );
}
