import type { FleetNotificationView } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { announce } from "../../ui/outcome";
import { Page } from "../../ui/Page";
import { Empty, Load, Notes } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { operand } from "../../ui/text";
import { Status, Time } from "../../ui/values";
import { destinations, eventTitles } from "../edit/forms";
import { DeleteButton, EditButton, NewButton } from "../edit/kinds";
import { ActionButton } from "../windows/ActionButton";

function Delivery({ of: notification }: { of: FleetNotificationView }) {
  if (notification.Problem) return <Status value="Cannot send" tone="bad" />;
  if (notification.FailingSince) return <Status value="Failing" tone="bad" />;
  if (notification.LastSent) return <Status value="Delivering" tone="good" />;
  return <Status value="Nothing sent yet" />;
}

function eventsOf({ On, Pattern }: FleetNotificationView): string {
  const titles = (On ?? []).map((event) => eventTitles[event] ?? event);
  if (Pattern) titles.push("A pattern");
  return titles.join(", ");
}

function notesOf(notification: FleetNotificationView): string[] {
  const texts = [notification.Problem, notification.Error, ...(notification.Notes ?? [])].filter(Boolean);
  return texts.map((text) => `${notification.Name}: ${text}`);
}

export function Notifications(_: { path: string[] }) {
  const may = useMay();
  const query = useQuery("notifications.list", {}, { every: 5 });

  const actions = ({ Name }: FleetNotificationView) => (
    <span class="row end">
      {may("DefineNotification") && (
        <ActionButton
          verb="Test"
          label={`Test ${Name}`}
          title={`Send a test event to ${Name}?`}
          route="notifications.test"
          request={{ Name }}
          command={["notify", "test", operand(Name)]}
          onDone={(outcome) => announce(`The destination of ${Name} accepted the test event.`, outcome)}
        >
          Every voter sends one now, and reports the result.
        </ActionButton>
      )}
      <EditButton kind="notification" name={Name} />
      <DeleteButton kind="notification" name={Name} onDone={query.reload} />
    </span>
  );

  const columns: Column<FleetNotificationView>[] = [
    { title: "Name", cell: (n) => <b>{n.Name}</b> },
    { title: "Status", class: "wide", cell: (n) => <Delivery of={n} /> },
    { title: "Destination", class: "wide", cell: (n) => Object.keys(destinations).find((kind) => kind in n) },
    { title: "Events", class: "wide wrap", cell: eventsOf },
    { title: "Last sent", class: "wide", cell: (n) => <Time at={n.LastSent} /> },
    { title: "Actions", class: "actions", cell: actions },
  ];

  return (
    <Page title="Notifications" command={["notify", "ls"]} actions={<NewButton kind="notification" primary />}>
      <Load query={query}>
        {(all) => (
          <>
            <Notes notes={all?.flatMap(notesOf)} />
            <Table
              label="Notifications"
              rows={all}
              columns={columns}
              rowKey={(n) => n.Name}
              empty={
                <Empty title="No notifications" limited>
                  <p>A notification sends failures, reports and other events by mail, to a chat or to a webhook.</p>
                </Empty>
              }
            />
          </>
        )}
      </Load>
    </Page>
  );
}
