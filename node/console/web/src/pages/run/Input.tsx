import type { ComponentProps } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import type { Problem } from "../../../api.gen";
import { Field } from "../../ui/forms";

/** A field that shows the server's objection to its value. */
export function Input({ problem, help, ...field }: ComponentProps<typeof Field> & { problem?: Problem | null }) {
  const ref = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => ref.current?.querySelector("input, select, textarea")?.setAttribute("aria-invalid", String(!!problem)));
  return (
    <div ref={ref} class={(field.rows ?? 0) > 2 ? "run-input wide" : "run-input"}>
      <Field
        {...field}
        help={
          <>
            {problem && (
              <span class="run-error bad" role="alert">
                {field.label}: {[problem.Message, problem.Hint].filter(Boolean).join("; ")}
              </span>
            )}
            {help}
          </>
        }
      />
    </div>
  );
}
