import { shared } from "./login";

/** An error to show. Kinds are those of fleet.Kind, "logged out" and "disconnected". */
export class Problem extends Error {
  constructor(
    readonly kind: string,
    message: string,
    readonly hint?: string,
  ) {
    super(message);
  }

  static of(e: { Kind: string; Message: string; Hint?: string }): Problem {
    return new Problem(e.Kind, e.Message, e.Hint);
  }

  static from(e: unknown): Problem {
    return e instanceof Problem ? e : new Problem("internal", String(e));
  }
}

export const disconnected = () =>
  new Problem(
    "disconnected",
    "The console does not respond.",
    shared ? "Check your network connection. If it works, ask an administrator." : "Check that fleet console is still running.",
  );
