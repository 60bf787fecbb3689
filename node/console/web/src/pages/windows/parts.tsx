// What the pages of windows and associations share.
import type { WindowTask } from "../../../api.gen";
import { Card, Command, Facts, Output } from "../../ui/Page";
import "./windows.css";

/** Shows what a task runs: its parameters and its script. */
export function TaskInput({ task }: { task: WindowTask }) {
  const values = Object.entries(task.Parameters ?? {});
  return (
    <>
      {values.length > 0 && (
        <Facts
          facts={Object.fromEntries(
            values.map(([name, list]) => [
              name,
              <code key={name} class="task-value">
                {list?.join("\n")}
              </code>,
            ]),
          )}
        />
      )}
      {task.Script && <Output text={task.Script} />}
    </>
  );
}

export const HowToEdit = ({ noun, name }: { noun: "window" | "state"; name: string }) => (
  <Card title="Edit">
    <p class="muted">
      Save the output of the first command as {name}.yaml, edit it, and store it with the second. If you keep the file in Git,
      change it there and run <code>fleet apply</code>.
    </p>
    <Command words={[noun, "show", name, "--content"]} />
    <Command words={[noun, "put", "--file", `${name}.yaml`]} />
  </Card>
);
