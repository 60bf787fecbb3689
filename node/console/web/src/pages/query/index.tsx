import "./query.css";
import { Play } from "lucide-preact";
import { useRef, useState } from "preact/hooks";
import type { QueryRequest, QueryResult } from "../../../api.gen";
import { useAction } from "../../api/hooks";
import { Field, verbatim } from "../../ui/forms";
import { Page } from "../../ui/Page";
import { Empty, Failure, Loading, Notice } from "../../ui/states";
import { flag, operand } from "../../ui/text";
import { href, useParams } from "../../ui/url";
import { examples } from "./examples";
import { Result } from "./Result";
import { Schema } from "./Schema";

// The console rejects much longer request headers, so a longer link could not be reloaded.
const maxLink = 24_000;

interface LastRun {
  request: QueryRequest;
  result?: QueryResult;
}

export function Query(_: { path: string[] }) {
  const [params, setParams] = useParams();
  const [long, setLong] = useState(""); // a query that does not fit into the URL
  const sql = params.get("sql") ?? long;
  const at = params.get("at") ?? "";

  const action = useAction("query.run");
  const [last, setLast] = useState<LastRun>();
  const editor = useRef<HTMLTextAreaElement>(null);

  const edit = (text: string) => {
    const fits = href([], { sql: text }).length <= maxLink;
    setLong(fits ? "" : text);
    setParams({ sql: fits && text });
  };

  const insert = (name: string) => {
    const area = editor.current;
    if (!area) return;

    const text = sql.trim() ? name : `SELECT * FROM ${name} LIMIT 100`;
    area.setRangeText(text, area.selectionStart, area.selectionEnd, "end");
    area.focus();
    edit(area.value);
  };

  const run = async (e: Event) => {
    e.preventDefault();
    if (action.busy) return;

    const request = { SQL: editor.current?.value ?? sql, At: at };
    const result = await action.run(request);
    setLast({ request, result });
  };

  const runOnCtrlEnter = (e: KeyboardEvent) => {
    const hasModifier = e.ctrlKey || e.metaKey;
    if (hasModifier && e.key === "Enter") void run(e);
  };

  const statement = sql.trim();
  const commandArgs = statement ? [flag("--at", at.trim()), operand(statement)] : "--schema";
  const isExample = examples.some(([text]) => text === sql);

  return (
    <Page title="Query" command={["query", commandArgs]}>
      <div class="query">
        <div class="stack">
          <form class="stack" onSubmit={run} onKeyDown={runOnCtrlEnter}>
            <textarea
              {...verbatim}
              ref={editor}
              aria-label="SQL"
              rows={7}
              placeholder="SELECT node, version FROM application WHERE name = 'openssl'"
              value={sql}
              onInput={(e) => edit(e.currentTarget.value)}
            />
            <div class="row query-controls">
              <button type="submit" class="primary" title="Ctrl+Enter">
                <Play />
                Run query
              </button>
              <Field
                label="Example"
                value={isExample ? sql : ""}
                options={[["", "Choose…"], ...examples]}
                onChange={(text) => text && edit(text)}
              />
              <Field
                label="As of (UTC)"
                placeholder="yesterday, 7d, 2026-11-30"
                value={at}
                onChange={(at) => setParams({ at })}
              />
            </div>
          </form>
          {long && long === sql && <Notice tone="info">This query is too long for a link. Copy it before you leave.</Notice>}
          <div class="stack" aria-busy={action.busy}>
            <Failure problem={action.problem} />
            {action.busy ? <Loading /> : <LastResult last={last} sql={sql} at={at} />}
          </div>
        </div>
        <Schema onTable={insert} />
      </div>
    </Page>
  );
}

/** Shows the result of the last run. sql and at are what the form holds now. */
function LastResult({ last, sql, at }: { last?: LastRun; sql: string; at: string }) {
  if (!last) {
    return (
      <Empty title={sql ? "This query has not run yet" : "Query the inventory of your hosts with SQL"}>
        <p>
          <kbd>Ctrl</kbd> <kbd>Enter</kbd> runs it. Queries are read-only SQLite.
        </p>
      </Empty>
    );
  }
  if (!last.result) return null;

  const edited = last.request.SQL !== sql || last.request.At !== at;
  return <Result result={last.result} edited={edited} />;
}
