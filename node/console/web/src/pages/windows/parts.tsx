// What the pages of windows and associations share.
import type { WindowTask } from "../../../api.gen";
import { Facts, Output } from "../../ui/Page";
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
