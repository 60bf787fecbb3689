import { useRef, useState } from "preact/hooks";
import type { ApprovalDetail, FleetAnswerView, FleetSubject } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Field } from "../../ui/forms";
import { Card, Facts, Page } from "../../ui/Page";
import { Load, Notice } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { flag, operand } from "../../ui/text";
import { Status, Time } from "../../ui/values";
import { runHref } from "../runbooks/parts";
import { ActionButton } from "../windows/ActionButton";
import { recount } from "./count";
import { approvers, Outcome, progress, purpose } from "./parts";
import { differences, SubjectCards } from "./Subject";

export function RequestPage({ id }: { id: string }) {
  const query = useQuery("approvals.show", { ID: id }, { every: 2 });
  const request = query.data;
  const answered = () => {
    query.reload();
    recount();
  };

  return (
    <Page
      title={request ? purpose(request) : id}
      parent={{ title: "Approvals", href: "/approvals" }}
      command={["approve", operand(id), "--show"]}
      status={request && <Outcome request={request} />}
    >
      <Load query={query}>{(request) => <Request request={request} onAnswer={answered} />}</Load>
    </Page>
  );
}

/** A subject is everything that an approval permits. An approval names it by the digest of its bytes. */
interface Shown {
  subject: FleetSubject;
  digest: string;
  /** How it differs from the one that was shown before. */
  changes?: string[];
}

/**
 * The page polls, and the subject can change while an approver reads it. So that nobody approves what they have not
 * seen, the page keeps showing the first subject, until the approver asks for the latest one.
 */
function usePinnedSubject(request: ApprovalDetail): { shown?: Shown; newer?: Required<Shown>; show(next: Shown): void } {
  const first = useRef<Shown>(undefined);
  const [chosen, show] = useState<Shown>();
  if (!request.Subject) return { show };

  const latest = { subject: request.Subject, digest: request.Digest };
  first.current ??= latest;
  const shown = chosen ?? first.current;
  if (shown.digest === latest.digest) return { shown, show };

  const changes = differences(shown.subject, latest.subject);
  return { shown, newer: { ...latest, changes }, show };
}

function Request({ request, onAnswer }: { request: ApprovalDetail; onAnswer(): void }) {
  const { shown, newer, show } = usePinnedSubject(request);

  return (
    <>
      {newer && <ChangedNotice changes={newer.changes} onShow={() => show(newer)} />}
      {!newer && shown?.changes && <Notice>Review what has changed: {shown.changes.join(", ")}.</Notice>}
      <Card title="Approvers" actions={request.Type !== "Access" && <a href={runHref(request.ID)}>Show the run</a>}>
        <Facts
          facts={{
            Required: approvers(request.Approval.Approvers),
            Approvals: progress(request),
            Expires: request.Approval.Waiting && <Time at={request.Approval.Expires} />,
            Requester: !shown && request.Approval.Requester,
            Message: !shown && request.Approval.Message,
            Result: !shown && request.Reason,
          }}
        />
        <Table label="Answers" rows={request.Approval.Answers} columns={answerColumns} empty={null} />
      </Card>
      {shown && <SubjectCards subject={shown.subject} digest={shown.digest} />}
      {shown && (
        <Card title="Your answer">
          {request.Approval.Obstacle ? (
            <Notice tone="info">You cannot answer: {request.Approval.Obstacle}</Notice>
          ) : (
            <Answer shown={shown} outdated={!!newer} last={request.Missing === 1} onAnswer={onAnswer} />
          )}
        </Card>
      )}
    </>
  );
}

function ChangedNotice({ changes, onShow }: { changes: string[]; onShow(): void }) {
  const show = () => {
    onShow();
    scrollTo(0, 0);
  };

  return (
    <div class="request-changed">
      <Notice tone="bad">
        <strong>The request has changed since you opened it</strong>
        <p>Changed: {changes.join(", ")}. This page still shows the old request, which cannot be approved.</p>
        <button type="button" onClick={show}>
          Show the new request
        </button>
      </Notice>
    </div>
  );
}

function answerStatus(answer: FleetAnswerView) {
  if (!answer.Approved) return <Status value="Denied" />;
  if (answer.Lapsed) return <Status value="Lapsed" tone="warn" />;
  return <Status value="Approved" tone="good" />;
}

const answerColumns: Column<FleetAnswerView>[] = [
  { title: "Person", cell: (a) => a.Person },
  { title: "Answer", cell: answerStatus },
  {
    title: "Comment",
    class: "wrap",
    cell: (a) => (
      <>
        {a.Comment}
        {a.Lapsed && <div class="muted">No longer counts: {a.Lapsed}</div>}
      </>
    ),
  },
  { title: "Time", class: "wide", cell: (a) => <Time at={a.Time} /> },
];

interface AnswerProps {
  shown: Shown;
  outdated: boolean;
  /** Only one more approval is required. */
  last: boolean;
  onAnswer(): void;
}

function Answer({ shown, outdated, last, onAnswer }: AnswerProps) {
  const [comment, setComment] = useState("");
  const { Execution: ID, Step, Requester } = shown.subject;
  const answer = { ID, Step, Comment: comment.trim() };
  const onDone = () => {
    setComment("");
    onAnswer();
  };

  return (
    <>
      <Field
        label="Comment"
        value={comment}
        onChange={setComment}
        help="Optional. The requester and the other approvers see it."
      />
      <div class="row">
        <ActionButton
          verb="Approve"
          title={`Approve the request of ${Requester}?`}
          primary
          disabled={outdated}
          route="approvals.approve"
          request={{ ...answer, Digest: shown.digest }}
          command={["approve", ID, "--digest", shown.digest, flag("--comment", answer.Comment)]}
          onDone={onDone}
        >
          You approve exactly what this page shows.{" "}
          {last ? "Yours is the last approval that is required, so it takes effect at once." : "More approvals are required."}
        </ActionButton>
        <ActionButton
          verb="Deny"
          title={`Deny the request of ${Requester}?`}
          danger
          route="approvals.deny"
          request={answer}
          command={["deny", ID, flag("--comment", answer.Comment)]}
          onDone={onDone}
        >
          One denial ends the request, even if others have approved it.
        </ActionButton>
      </div>
    </>
  );
}
