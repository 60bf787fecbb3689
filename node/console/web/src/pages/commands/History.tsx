import "./commands.css";
import type { ComponentChildren } from "preact";
import type { CommandHistory, CommandRow } from "../../../api.gen";
import type { Query } from "../../api/hooks";
import { titleOf } from "../../ui/names";
import { Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { number, withPerson } from "../../ui/text";
import { href } from "../../ui/url";
import { Status, Time } from "../../ui/values";

export const defaultLimit = 20;

export const CommandStatus = ({ of }: { of: { Status: string } }) => <Status value={of.Status} />;

const pageOf = (c: CommandRow) => href([c.DocumentName === "Fleet-Session" ? "sessions" : "commands", c.CommandId]);

const columns: Column<CommandRow>[] = [
  { title: "ID", class: "mono", cell: (c) => <a href={pageOf(c)}>{c.CommandId.slice(0, 8)}</a> },
  { title: "Status", cell: (c) => <CommandStatus of={c} /> },
  {
    title: "Command",
    class: "commands-summary",
    cell: (c) => (
      <>
        {c.Summary === c.DocumentName ? (
          <span>{titleOf(c.DocumentName)}</span>
        ) : (
          <code data-verbatim>{c.Summary.replaceAll("\n", " ↵ ")}</code>
        )}
        {c.Comment && (
          <small class="muted" data-verbatim>
            {c.Comment}
          </small>
        )}
      </>
    ),
  },
  { title: "Finished", class: "wide number", cell: (c) => `${number(c.CompletedCount)}/${number(c.TargetCount)}` },
  { title: "Failed", class: "wide number", cell: (c) => number(c.ErrorCount) },
  { title: "Operator", class: "wide", cell: (c) => titleOf(withPerson(c)) },
  { title: "Sent", class: "wide", cell: (c) => <Time at={c.RequestedDateTime} /> },
];

interface HistoryProps {
  query: Query<CommandHistory>;
  empty: ComponentChildren;
  more: ComponentChildren;
}

/** Lists commands. more is shown if the list is cut. */
export function History(props: HistoryProps) {
  return (
    <Load query={props.query}>
      {({ Commands, More }) => (
        <>
          <Table label="Commands" rows={Commands} columns={columns} rowKey={(c) => c.CommandId} empty={props.empty} />
          {More && (
            <p class="muted">
              These are the newest {Commands?.length}. {props.more}
            </p>
          )}
        </>
      )}
    </Load>
  );
}
